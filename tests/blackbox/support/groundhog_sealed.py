"""Seals a directory of groundhog_dir.py as Groundhog's documentation describes: Parquet segments and their records.

The Parquet writer is the test's own, so that the engine does not read what it wrote itself.
"""
import hashlib
import itertools
import json
import struct
import subprocess
import uuid

from groundhog_dir import GENESIS, jcs, sha

COLUMNS = ["event_id", "source", "stream", "record_key", "kind", "occurred_at", "observed_at", "payload",
           "content_hash", "batch_id", "event_hash"]


class Long(int):
    pass


def varint(n):
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + varint(n >> 7)


def thrift(value):
    """Returns the compact protocol's type and bytes. A dict is a struct by field number."""
    if isinstance(value, int):
        return 6 if isinstance(value, Long) else 5, varint(value * 2)
    if isinstance(value, str):
        return 8, varint(len(value)) + value.encode()
    if isinstance(value, list):
        items = [thrift(item) for item in value]
        return 9, bytes([0xf0 | items[0][0]]) + varint(len(items)) + b"".join(data for _, data in items)
    fields = ((number, *thrift(item)) for number, item in value.items())
    return 12, b"".join(bytes([kind]) + varint(number * 2) + data for number, kind, data in fields) + b"\0"


def page_of(name, events):
    if name == "event_id":
        return b"".join(uuid.UUID(e[name]).bytes for e in events)
    values = [jcs(e[name]) if name == "payload" and not isinstance(e[name], bytes) else e[name]
              for e in events if name in e]
    values = [value if isinstance(value, bytes) else value.encode() for value in values]
    levels = b"".join(bytes([2, name in e]) for e in events)  # runs of one
    prefix = struct.pack("<I", len(levels)) + levels if name == "occurred_at" else b""
    return prefix + b"".join(struct.pack("<I", len(value)) + value for value in values)


def parquet(events, group_rows=1000, annotate_uuid=True):
    """A payload of type bytes is stored as it is."""
    out, groups = bytearray(b"PAR1"), []
    for rows in (events[at:at + group_rows] for at in range(0, len(events), group_rows)):
        chunks = []
        for name in COLUMNS:
            page = page_of(name, rows)
            packed = subprocess.run(["zstd", "-1"], input=page, capture_output=True, check=True).stdout
            header = thrift({1: 0, 2: len(page), 3: len(packed), 5: {1: len(rows), 2: 0, 3: 3, 4: 3}})[1]
            chunks.append({2: Long(len(out)), 3: {
                1: 7 if name == "event_id" else 6, 2: [0, 3], 3: [name], 4: 6, 5: Long(len(rows)),
                6: Long(len(header) + len(page)), 7: Long(len(header) + len(packed)), 9: Long(len(out))}})
            out += header + packed
        groups.append({1: chunks, 2: Long(sum(chunk[3][6] for chunk in chunks)), 3: Long(len(rows))})
    schema = [{4: "event", 5: len(COLUMNS)},
              {1: 7, 2: 16, 3: 0, 4: "event_id", **({10: {14: {}}} if annotate_uuid else {})},
              *({1: 6, 3: int(name == "occurred_at"), 4: name, 6: 0} for name in COLUMNS[1:])]
    footer = thrift({1: 1, 2: schema, 3: Long(len(events)), 4: groups})[1]
    return bytes(out) + footer + struct.pack("<I", len(footer)) + b"PAR1"


def span(events):
    return {"events": len(events), "first_event_id": events[0]["event_id"], "last_event_id": events[-1]["event_id"]}


def seal(log, count, write=parquet, edit=lambda record: None):
    """Seals the first pending generations. `write` makes a file of events, and `edit` may change each record."""
    head = GENESIS
    for path in sorted((log / "pending").iterdir())[:count]:
        events = [json.loads(line) for line in path.read_bytes().split(b"\n")[:-1]]
        for e in events:
            head = hashlib.sha256(head + bytes.fromhex(e["event_hash"])).digest()
        batches = [list(rows) for _, rows in itertools.groupby(events, lambda e: (e["source"], e["batch_id"]))]
        record = {"type": "segment", "schema_version": 1, **span(events), "head": head.hex(),
                  "sealed_at": "2023-11-15T00:00:00.000Z",
                  "batches": [{**span(rows), **{name: rows[0][name] for name in ("source", "batch_id", "batch_digest")}}
                              for rows in batches]}
        content = write(events)
        record.update(sha256=sha(content), path=f"segments/{path.stem}_{sha(content)}.parquet")
        (log / record["path"]).write_bytes(content)
        edit(record)
        with open(log / "manifest.jsonl", "ab") as manifest:
            manifest.write(jcs(record) + b"\n")
        path.unlink()
