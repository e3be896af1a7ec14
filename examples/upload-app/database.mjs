// The application's own list of files.
// @ts-expect-error The repository's type definitions are older than this module.
import { DatabaseSync } from "node:sqlite";

/** @typedef {{ id: string, owner: string, name: string, path: string }} StoredFile */

/** @param {string} location */
export function openFiles(location) {
  const db = new DatabaseSync(location);
  db.exec(`CREATE TABLE IF NOT EXISTS files (id TEXT PRIMARY KEY, owner TEXT, name TEXT, path TEXT);
           CREATE INDEX IF NOT EXISTS files_by_owner ON files (owner)`);
  return {
    /** A notice can arrive again, even with another path. @param {StoredFile} file */
    add: (file) => db.prepare(`INSERT INTO files VALUES (:id, :owner, :name, :path)
                               ON CONFLICT DO UPDATE SET path = :path WHERE owner IS NOT NULL`).run(file),
    /** @param {string} owner @returns {Pick<StoredFile, "id" | "name">[]} */
    list: (owner) => db.prepare("SELECT id, name FROM files WHERE owner = ? ORDER BY rowid").all(owner),
    /** @param {string} owner @param {string} id @returns {StoredFile | undefined} */
    find: (owner, id) => db.prepare("SELECT * FROM files WHERE owner = ? AND id = ?").get(owner, id),
    /** The ID stays, so that a late notice cannot list the file again. @param {string} id */
    forget: (id) => db.prepare("UPDATE files SET owner = NULL, name = NULL, path = NULL WHERE id = ?").run(id),
  };
}
