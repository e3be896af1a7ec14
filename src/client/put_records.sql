-- The records of `put`. Paths and names are blobs, because they need not be UTF-8.

-- name: schema
PRAGMA auto_vacuum = FULL;
CREATE TABLE IF NOT EXISTS folders (
  id INTEGER PRIMARY KEY,
  key TEXT NOT NULL UNIQUE,
  path BLOB NOT NULL,
  used_day INTEGER NOT NULL
) STRICT;
CREATE TABLE IF NOT EXISTS files (
  folder INTEGER NOT NULL,
  name BLOB NOT NULL,
  object_id TEXT NOT NULL,
  checksum TEXT NOT NULL,
  stamp TEXT NOT NULL,
  size_bytes INTEGER NOT NULL,
  missing_since_day INTEGER NOT NULL DEFAULT 0,
  PRIMARY KEY (folder, name)
) STRICT, WITHOUT ROWID;

-- name: folder
(SELECT id FROM folders WHERE key = ?1)

-- name: keep folder
INSERT INTO folders (key, path, used_day) VALUES (?1, ?2, ?3)
ON CONFLICT (key) DO UPDATE SET used_day = ?3 WHERE used_day <> ?3

-- name: find
SELECT object_id, checksum, stamp, size_bytes FROM files WHERE folder = {{folder}} AND name = ?2

-- An existing record of the same upload may have a newer stamp.
-- name: add
INSERT INTO files (folder, name, object_id, checksum, stamp, size_bytes)
SELECT id, ?2, ?3, ?4, ?5, ?6 FROM folders WHERE key = ?1
ON CONFLICT DO UPDATE SET object_id = ?3, checksum = ?4, stamp = ?5, size_bytes = ?6, missing_since_day = 0
WHERE object_id <> ?3
