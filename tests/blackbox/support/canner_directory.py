"""A data directory of Canner, and the command that adopts it."""
import json
import os
import sqlite3

from artifact_world import File
from conftest import tallyman

SCHEMAS = {
    "files": "CREATE TABLE deliveries(object_id, project, filename, state, remote_id, remote_name, delivered_at);",
    "packages": """CREATE TABLE artifacts(object_id, project, filename);
                   CREATE TABLE packages(package_id, filename, state);
                   CREATE TABLE package_members(package_id, object_id, offset_bytes);
                   CREATE TABLE deliveries(package_id, state, plan, remote_id, delivered_at);"""}


class Canner:
    def __init__(self, data, schema):
        self.data, self.schema = data, schema
        for folder in "uploads", "receipts", "packages":
            (data / folder).mkdir(parents=True)
        self.db = sqlite3.connect(data / "delivery.sqlite", isolation_level=None)
        self.db.executescript("PRAGMA journal_mode=WAL; PRAGMA synchronous=OFF;" + SCHEMAS[schema] +
                              "CREATE INDEX IF NOT EXISTS deliveries_due_idx ON deliveries(state)")
        self.delivered = self.accept("kept.warc", "delivered", local=True)
        self.purged = self.accept("pürged \"1\".warc", "delivered", local=False)
        self.waiting = self.accept("waiting.warc", "retry_wait", local=schema == "files")
        self.partial = self.upload("partial.warc", 400)
        (data / "uploads" / f"{self.partial.id}.attempt").touch()

    def upload(self, name, length, project="files", content=None):
        file = File(content or os.urandom(1000), name)
        file.id = os.urandom(16).hex()
        if length is not None:
            (self.data / "uploads" / file.id).write_bytes(file.content[:length])
            (self.data / "uploads" / f"{file.id}.info").write_text(json.dumps({
                "ID": file.id, "Size": file.size, "SizeIsDeferred": False, "Offset": 0,
                "MetaData": {"checksum": f"blake3:{file.blake3}", "filename": name, "project": project},
                "IsPartial": False, "IsFinal": False, "PartialUploads": None,
                "Storage": {"Path": f"data/uploads/{file.id}", "Type": "filestore"}}))
        return file

    def accept(self, name, state, local, project="files", content=None):
        file = self.upload(name, 1 << 20 if local else None, project, content)
        file.receipt = json.dumps({"id": f"receipt:{file.id}", "issuer": "https://canner.example", "object_id": file.id,
                                   "checksum": f"blake3:{file.blake3}", "size_bytes": file.size,
                                   "accepted_at": 1700000000}, separators=(",", ":")).encode()
        (self.data / "receipts" / f"{file.id}.json").write_bytes(file.receipt)
        item, at = ("item-" + file.id, 1700000060) if state == "delivered" else (None, None)
        if self.schema == "files":
            self.insert("deliveries", file.id, project, name, state, item, item and "remote.warc", at)
            return file
        package, payload = "p" + file.id, f"files-{file.id[:24]}.warc.zst"
        plan = {"files": {"remote.warc.manifest.jsonl": payload + ".manifest.jsonl", "remote.warc": payload}}
        self.insert("artifacts", file.id, project, name)
        self.insert("packages", package, payload, "sealed")
        self.insert("package_members", package, file.id, 5)
        self.insert("deliveries", package, state, json.dumps(plan), item, at)
        if state != "delivered":
            (self.data / "packages" / payload).write_bytes(b"first" + file.content + b"last")
        return file

    def insert(self, table, *values):
        self.db.execute(f"INSERT INTO {table} VALUES({','.join('?' * len(values))})", values)

    def stop(self):
        """As after a kill: the rows are only in the write-ahead log."""
        files = {path: path.read_bytes() for path in self.data.glob("delivery.sqlite*")}
        self.db.close()
        for path, content in files.items():
            path.write_bytes(content)
        return self


def adopt(data, code=0, renames=()):
    result = tallyman("adopt", "--data", str(data), *(f"--rename={rename}" for rename in renames))
    assert result.returncode == code, result.stderr
    return result.stdout + result.stderr
