// The SQL editor's draft and recent queries. The browser keeps them for each key and project, until sign-out.
import { caller, userStorage } from './api.js';

const RECENT_MAX = 20;

/** @param {string} project */
export function draftStore(project) {
  const [draftKey, recentKey] = ['draft', 'recent'].map(
    (kind) => `tallyman.${kind}.${project}.${caller.name}`,
  );

  /** @returns {string[]} */
  const recent = () => JSON.parse(userStorage().getItem(recentKey) ?? '[]');

  return {
    recent,
    // Each tab has its own draft, and a new tab starts with the latest.
    draft: () => sessionStorage.getItem(draftKey) ?? userStorage().getItem(draftKey),
    /** @param {string} sql */
    saveDraft(sql) {
      for (const storage of [sessionStorage, userStorage()]) storage.setItem(draftKey, sql);
    },
    /** @param {string | null} sql */
    remember(sql) {
      if (!sql?.trim()) return;
      userStorage().setItem(
        recentKey,
        JSON.stringify([...new Set([sql, ...recent()])].slice(0, RECENT_MAX)),
      );
    },
    clearRecent: () => userStorage().removeItem(recentKey),
  };
}
