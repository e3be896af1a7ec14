"""Appending, reading, sealing, verifying and erasing a history."""

import json
import random

from bench.workloads.survey.meter import shell, site
from tests.blackbox.support.real_minio import Minio


def measure(minio: Minio, size: int) -> None:
    chance = random.Random(1)
    with site(minio, size, "--no-engine", "--no-deliver") as s:
        source, stored = s.folder / "events.ndjson", s.folder / "stored.ndjson"
        with source.open("w") as file:
            for number in range(size):
                payload = {"actor": f"user{chance.randrange(5000)}@example.com", "request": chance.randbytes(16).hex(),
                           "total": chance.randrange(10**6) / 100, "state": chance.choice(["open", "paid"])}
                print(json.dumps({"stream": "invoices", "record_key": f"invoice-{number // 4}", "kind": "updated",
                                  "payload": payload}), file=file)
        s.row("append", s.seconds(s.discard("append", "--source", "billing", "--prefix", "run", source)),
              "copy_sync_sha256", s.alone(shell('cp "$1" "$1.copy"; sync "$1.copy"; openssl sha256 "$1"', source)))
        stored.write_text(s.cli("replay"))
        cat, compress = s.alone(shell('cat "$1" | cat >/dev/null', stored)), s.alone(shell('zstd -q3 "$1"', stored))
        s.row("replay", s.seconds(s.discard("replay")), "cat", cat)
        s.row("follow", s.seconds(s.discard("follow", "--until-caught-up")), "cat", cat)
        s.row("verify_chain", s.alone(s.discard("verify", "--chain")), "sha256",
              s.alone(shell('openssl sha256 "$1"', stored)))
        s.row("seal", s.seconds(lambda: s.cli("seal")), "zstd", compress)
        s.row("erase_record", s.seconds(lambda: s.cli("erase", "--source=billing", "--record-key=invoice-7", "--yes")),
              "zstd", compress)
