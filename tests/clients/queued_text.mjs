// queued_text.mjs: expands the column `text` of a queued event, as docs/reference/queue-schema.md describes it.
import fs from 'node:fs'

const header = fs.readFileSync(new URL('../../src/store/queue/event_dictionary.h', import.meta.url), 'utf8')
const dictionary = Buffer.from(header.match(/^ {4}".*"/gm).map((line) => JSON.parse(line)).join(''))

export function queuedText(row) {
  const block = Buffer.from(row.text)
  if (row.text_bytes === null) return block
  const out = Buffer.concat([dictionary, Buffer.alloc(row.text_bytes)])
  let from = 0
  let to = dictionary.length
  const length = (nibble) => {
    let sum = nibble
    for (let more = nibble === 15; more; more = block[from++] === 255) sum += block[from]
    return sum
  }
  while (from < block.length) {
    const token = block[from++]
    for (let n = length(token >> 4); n > 0; n--) out[to++] = block[from++]
    if (from === block.length) break
    const distance = block.readUInt16LE(from)
    from += 2
    for (let n = length(token & 15) + 4; n > 0; n--, to++) out[to] = out[to - distance]
  }
  return out.subarray(dictionary.length)
}
