-- The state of `put`. Paths and names are blobs, because they need not be UTF-8.

-- name: schema 0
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

-- The defaults describe the rows of 0.12.0, which has only accepted files of whole folders, and follows links.
-- name: schema 1
ALTER TABLE folders ADD COLUMN server BLOB NOT NULL DEFAULT x'';
ALTER TABLE folders ADD COLUMN project TEXT NOT NULL DEFAULT '';
ALTER TABLE folders ADD COLUMN metadata TEXT NOT NULL DEFAULT '';
ALTER TABLE folders ADD COLUMN whole INTEGER NOT NULL DEFAULT 1;
ALTER TABLE folders ADD COLUMN known INTEGER NOT NULL DEFAULT 1;
ALTER TABLE files ADD COLUMN state TEXT NOT NULL DEFAULT 'accepted';
ALTER TABLE files ADD COLUMN upload_url TEXT NOT NULL DEFAULT '';
ALTER TABLE files ADD COLUMN may_be_link INTEGER NOT NULL DEFAULT 1;
ALTER TABLE files ADD COLUMN command INTEGER NOT NULL DEFAULT 0;
ALTER TABLE files ADD COLUMN position INTEGER NOT NULL DEFAULT 0;
ALTER TABLE files ADD COLUMN forced INTEGER NOT NULL DEFAULT 0;
ALTER TABLE files ADD COLUMN verified INTEGER NOT NULL DEFAULT 0;
CREATE INDEX files_command ON files (command) WHERE command <> 0;
PRAGMA user_version = 1;

-- A folder is examined from the start of a put until that has saved its files.
-- name: schema 2
ALTER TABLE folders ADD COLUMN examining INTEGER NOT NULL DEFAULT 0;
PRAGMA user_version = 2;

-- name: folder
(SELECT id FROM folders WHERE key = ?1)

-- name: file
folder = {{folder}} AND name = ?2

-- name: of command
command = ?1 AND command <> 0

-- name: release
command = 0, position = 0, forced = 0, verified = 0, upload_url = ''

-- name: add folder
INSERT INTO folders (key, path, used_day, server, project, metadata, whole, known) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, 0)
ON CONFLICT (key) DO UPDATE SET used_day = ?3, server = ?4, project = ?5, metadata = ?6, whole = whole OR ?7
WHERE used_day <> ?3 OR server <> ?4 OR whole < ?7

-- name: find
SELECT state, object_id, checksum, stamp, size_bytes, upload_url, may_be_link, command, forced, verified
FROM files WHERE {{file}}

-- ?3 is whether the row's upload is continued, and ?9 whether the server has yet to confirm it.
-- name: want
INSERT INTO files (folder, name, object_id, checksum, stamp, size_bytes, state, command, position, forced, verified, may_be_link)
VALUES ({{folder}}, ?2, '', '', '', 0, 'wanted', ?4, ?5, ?6, ?7, ?8)
ON CONFLICT DO UPDATE SET
  state = CASE WHEN NOT ?3 THEN 'wanted' WHEN ?9 AND state = 'accepted' THEN 'unverified' ELSE state END,
  upload_url = iif(?3, upload_url, ''), command = ?4, position = ?5, forced = ?6, verified = ?7, may_be_link = ?8,
  missing_since_day = 0

-- A row that another command has taken over stays as it is. An unfinished row always has a command.
-- name: set state
state = ?3, command = iif(?3 = 'accepted', command, ?4), verified = iif(?3 = 'accepted', verified, ?5)

-- name: mark
UPDATE files SET {{set state}}, upload_url = iif(?3 = 'wanted', '', upload_url) WHERE {{file}} AND command IN (0, ?4)

-- name: save
UPDATE files SET {{set state}}, object_id = ?6, checksum = ?7, stamp = ?8, size_bytes = ?9, upload_url = ?10, may_be_link = ?11
WHERE {{file}} AND command IN (0, ?4)

-- name: of command in folder
folder = {{folder}} AND command = ?2 AND command <> 0

-- name: files of command
SELECT path, name, server, project, metadata, whole, known, forced, may_be_link, checksum, stamp
FROM files JOIN folders ON id = folder WHERE {{of command}}
