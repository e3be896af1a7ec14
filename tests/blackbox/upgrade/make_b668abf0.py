"""Write b668abf0.tar.xz and b668abf0.json with the released binary (0.8.0) and its engine.

Build commit b668abf0 in CHECKOUT (`make && scripts/engine`), and run this in tests/blackbox:

    TALLYMAN=CHECKOUT/build/tallyman PYTHONPATH=.:support:api:artifact:pipeline python3 upgrade/make_b668abf0.py

The archive holds a paused data directory with the local copy for its bucket, its backup, the objects of two backups
to that bucket, its delivered files and an auditor's files. The JSON file records how the release responds on that
data, and the files that `setup` writes. The keys in both protect nothing.
"""
import contextlib
import json
import pathlib
import secrets
import sqlite3
import tempfile

import make_bbfbfa79 as earlier
import upgrade_support as support
from both_engines import EAGER
from conftest import free_port, tallyman
from make_20aeac3 import record_commands
from make_70b9c61e import write_reports
from make_9e08048 import assert_portable, pack, running, save, succeed, write_file
from make_a29c86f3 import COMMANDS as EARLIER_COMMANDS
from make_a29c86f3 import write_deleted_file, write_limited_key
from make_edfd2b29 import write_indexed_history, write_visits
from real_minio import Minio
from webhook_kit import Hook
from site_0_1_0 import WEBHOOK_ADDRESS, destinations
from site_0_5_0 import Site
from site_0_8_0 import PROXIES, append_orders, run_setup
from site_0_2_0 import bucket_options

# The lag of the paused webhook depends on the clock.
COMMANDS = [command for command in EARLIER_COMMANDS if command != "pipeline list shop"]


def write_limited_webhook(site):
    """It is paused, with a backlog."""
    hook = Hook(site, f"http://{WEBHOOK_ADDRESS}/hooks/billing", source="history", sources=["invoices", "payments"])
    hook.do("pause")
    append_orders(site.server, "backlog")
    return hook.path


def write_data(directory, proxy, minio):
    (directory / "destination").mkdir()
    (directory / "backup.key").write_text(secrets.token_hex(32) + "\n")
    assert tallyman("pipeline", "keygen", directory / "pipeline.key").returncode == 0
    proxy.receiver.respond = lambda items: 422
    bucket = minio.bucket("backups")
    options = bucket_options(minio, bucket, directory)
    with running(directory, flags=proxy.flags, env=EAGER) as server:
        stored = {"token": succeed(server, "POST", "/api/v1/projects", {"id": "shop"}).json["capture_token"]}
        site = Site(server, stored).open()
        server.cli("project", "create", "films", "--directory", "/proc/self/cwd/destination", check=0)
        stored["proven"] = earlier.write_history(server, directory)
        stored["limited_key"] = write_limited_key(server)
        write_indexed_history(server)
        write_reports(site)
        write_visits(site, stored)
        earlier.write_finished_work(server, stored)
        server.settle("shop")
        server.cli("backup", *options, check=0)
        server.cli("sinks", "pause", check=0)
    # After a restart, every process has seen the pause.
    with running(directory, flags=proxy.flags) as server:
        site = Site(server, stored).open()
        earlier.write_pending_work(site, stored)
        stored["limited_webhook"] = write_limited_webhook(site)
        stored["deleted_file"] = write_deleted_file(server)
        stored["waiting_file"] = write_file(server, "films", "trailer.txt", b"trailer")
        server.cli("backup", "backup", check=0)
        server.cli("backup", *options, check=0)
    with contextlib.closing(sqlite3.connect(directory / "data/tallyman.sqlite")) as db:
        assert db.execute("pragma user_version").fetchone() == (33,)
    support.save_bucket(bucket, directory)
    return stored


def record_setup(proxy):
    with tempfile.TemporaryDirectory() as name:
        (pathlib.Path(name) / "tallyman.json").write_text("{}\n")
        return run_setup(pathlib.Path(name), proxy)


def main():
    assert "b668abf0" in tallyman("version").stdout, "set TALLYMAN to a build of commit b668abf0"
    with contextlib.ExitStack() as stack:
        first, second, objects = (pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(3))
        minio, proxy = stack.enter_context(Minio(objects, free_port())), stack.enter_context(destinations())
        stored = write_data(first, proxy, minio)
        pack("b668abf0", first, "pipeline.key", "backup.key", "bucket", "vkey.txt", "checkpoint.txt", "proof.json")
        support.unpack("b668abf0", second)
        with running(second, flags=proxy.flags) as server:
            earlier.record_responses(Site(server, stored).open(), stored, COMMANDS)
        assert_portable(json.dumps(stored).encode(), second)
    save("b668abf0", {**stored, "setup": {name: record_setup(name) for name in PROXIES},
                      "commands": dict(record_commands())})


if __name__ == "__main__":
    main()
