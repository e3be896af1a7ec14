// Results that the page keeps for a short time, so that returning to them needs no request.
// They are never written to the browser's storage.

/** Counts how often everything was forgotten. A value is valid only in the epoch in which its request began. */
let epoch = 0;
/** @type {Map<string, unknown>[]} */
const allEntries = [];

export function forgetAll() {
  epoch++;
  for (const entries of allEntries) entries.clear();
}

const otherTabs = new BroadcastChannel('tallyman.changes');
/** Several tabs can announce the same erasure. @type {Set<string>} */
const erasures = new Set();

/** After an erasure, the screen is outdated too. @param {string} [erasure] */
function noteChange(erasure) {
  forgetAll();
  if (!erasure || erasures.has(erasure)) return;
  erasures.add(erasure);
  dispatchEvent(new Event('erasure'));
}

otherTabs.onmessage = (/** @type {{ data?: string }} */ { data }) => noteChange(data);

/**
 * Makes every tab of the console in this browser forget its results.
 * @param {string} [erasure] The path of the one that has hidden a person.
 */
export function announceChange(erasure) {
  noteChange(erasure);
  otherTabs.postMessage(erasure);
}

/**
 * Holds the values that were used last, each until it reaches an age.
 * @template T @param {number} entriesMax @param {number} ageMaxMs
 */
export function memory(entriesMax, ageMaxMs) {
  /** In the order of their last use. @type {Map<string, { value: T, madeAt: number }>} */
  const entries = new Map();
  allEntries.push(entries);

  /** @param {string} key */
  function recall(key) {
    const entry = entries.get(key);
    entries.delete(key);
    // The clock may also have been set back.
    if (!entry || Math.abs(Date.now() - entry.madeAt) >= ageMaxMs) return undefined;
    entries.set(key, entry);
    return entry.value;
  }

  /** @param {string} key @param {T} value @param {number} [ageMs] */
  function set(key, value, ageMs = 0) {
    entries.delete(key);
    entries.set(key, { value, madeAt: Date.now() - ageMs });
    if (entries.size > entriesMax) entries.delete([...entries.keys()][0]);
  }

  /**
   * The remembered value, or else a newly loaded one.
   * @param {string} key
   * @param {() => Promise<{ value: T, keep: boolean, ageMs?: number }>} load
   */
  async function get(key, load) {
    const known = recall(key);
    if (known !== undefined) return known;
    const startEpoch = epoch;
    const { value, keep, ageMs } = await load();
    if (keep && epoch === startEpoch) set(key, value, ageMs);
    return value;
  }

  return { recall, set, get };
}
