// The application's own list of files. A deleted file has no owner, and keeps its path until all copies are gone.
import { DatabaseSync } from "node:sqlite";

/** @typedef {{ id: string, owner: string, name: string, path: string }} StoredFile */

/** @param {string} location */
export function openFiles(location) {
  const db = new DatabaseSync(location, { timeout: 5000 });
  db.exec(`CREATE TABLE IF NOT EXISTS files (id TEXT PRIMARY KEY, owner TEXT, name TEXT, path TEXT);
           CREATE INDEX IF NOT EXISTS files_by_owner ON files (owner);
           CREATE INDEX IF NOT EXISTS files_deleting ON files (owner, path) WHERE owner IS NULL`);
  return {
    /** A notice can arrive again, even with another path. For a deleted file, which a restore can
     * bring back, that starts the deletion again. @param {StoredFile} file */
    add: (file) => db.prepare(`INSERT INTO files VALUES (:id, :owner, :name, :path)
                               ON CONFLICT DO UPDATE SET path = :path`).run(file),
    /** @param {string} owner */
    list: (owner) => /** @type {Pick<StoredFile, "id" | "name">[]} */ (
      db.prepare("SELECT id, name FROM files WHERE owner = ? ORDER BY rowid").all(owner)),
    /** @param {string} owner @param {string} id */
    find: (owner, id) => /** @type {StoredFile | undefined} */ (
      db.prepare("SELECT * FROM files WHERE owner = ? AND id = ?").get(owner, id)),
    /** The ID stays, so that a late notice cannot list the file again. @param {string} id */
    hide: (id) => db.prepare("UPDATE files SET owner = NULL, name = NULL WHERE id = ?").run(id),
    deleting: () => /** @type {Pick<StoredFile, "id" | "path">[]} */ (
      db.prepare("SELECT id, path FROM files WHERE owner IS NULL AND path IS NOT NULL").all()),
    /** @param {string} id @param {string} path */
    forgetPath: (id, path) => db.prepare("UPDATE files SET path = NULL WHERE id = ? AND path = ?").run(id, path),
  };
}
