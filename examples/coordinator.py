#!/usr/bin/env python3
"""A job coordinator that releases files through a transactional outbox.

Deleting a job and queuing its release are one transaction, and an outbox row is removed only after
Tallyman confirms it. A crash can therefore repeat a release, which is harmless, but never lose one.
"""

import argparse
import http.client
import json
import os
import sqlite3
import sys
import urllib.error
import urllib.parse
import urllib.request

SCHEMA = """
CREATE TABLE IF NOT EXISTS jobs(name TEXT PRIMARY KEY, object_id TEXT NOT NULL UNIQUE);
CREATE TABLE IF NOT EXISTS outbox(object_id TEXT PRIMARY KEY);
"""
CONFIRMED = {"released", "already_released", "archived", "deleted"}


def retire(db: sqlite3.Connection, job: str) -> None:
    with db:
        db.execute("INSERT OR IGNORE INTO outbox SELECT object_id FROM jobs WHERE name = ?", (job,))
        if db.execute("DELETE FROM jobs WHERE name = ?", (job,)).rowcount == 0:
            sys.exit(f"there is no job {job!r}")


def is_deleted(url: str, object_id: str) -> bool:
    """A deleted file has no record to release. Any other unknown file may be another server's or project's."""
    path = f"/api/v1/artifacts/{urllib.parse.quote(object_id, safe='')}"
    try:
        with urllib.request.urlopen(url + path, timeout=60) as response:
            return json.load(response).get("deleted_at") is not None
    except urllib.error.HTTPError as error:
        if error.code >= 500:
            raise
        return False


def flush(db: sqlite3.Connection, url: str, token: str) -> None:
    """Sends each row once. Files that are not verified yet, or unknown, stay for the next run."""
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {token}"}
    batch = "SELECT object_id FROM outbox WHERE object_id > ? ORDER BY 1 LIMIT 1000"
    ids = [""]
    while ids := [row[0] for row in db.execute(batch, (ids[-1],))]:
        body = json.dumps({"object_ids": ids}).encode()
        request = urllib.request.Request(f"{url}/api/v1/releases", body, headers)
        with urllib.request.urlopen(request, timeout=60) as response:
            results = json.load(response)["results"]
        confirmed = []
        for result in results:
            object_id, status = result["object_id"], result["status"]
            if status == "unknown" and is_deleted(url, object_id):
                status = "deleted"
            print(object_id, status)
            if status in CONFIRMED:
                confirmed.append((object_id,))
        with db:
            db.executemany("DELETE FROM outbox WHERE object_id = ?", confirmed)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--database", default="coordinator.sqlite")
    commands = parser.add_subparsers(dest="command", required=True)
    add = commands.add_parser("add", help="record a finished job and its file")
    add.add_argument("job")
    add.add_argument("object_id")
    commands.add_parser("retire", help="delete a job and queue the release of its file").add_argument("job")
    commands.add_parser("flush", help="send the outbox, with the key in $RELEASE_KEY").add_argument("url")
    args = parser.parse_args()
    db = sqlite3.connect(args.database)
    db.executescript(SCHEMA)
    if args.command == "add":
        with db:
            db.execute("INSERT INTO jobs VALUES(?, ?)", (args.job, args.object_id))
    elif args.command == "retire":
        retire(db, args.job)
    else:
        token = os.environ.get("RELEASE_KEY") or sys.exit("set RELEASE_KEY to an artifacts:release key")
        flush(db, args.url.rstrip("/"), token)


if __name__ == "__main__":
    try:
        main()
    except urllib.error.HTTPError as error:
        sys.exit(f"coordinator: {error.code} {error.read().decode(errors='replace')}")
    except (OSError, ValueError, http.client.HTTPException, sqlite3.Error) as error:
        sys.exit(f"coordinator: {error}")
