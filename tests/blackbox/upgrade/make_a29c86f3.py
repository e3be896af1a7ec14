"""Write a29c86f3.tar.xz and a29c86f3.json with the released binary (0.7.0) and its engine.

Build commit a29c86f3 in CHECKOUT (`make && scripts/engine`), and run this in tests/blackbox:

    TALLYMAN=CHECKOUT/build/tallyman PYTHONPATH=.:support:api:artifact:pipeline python3 upgrade/make_a29c86f3.py

The archive holds a paused data directory, its backup, its delivered files and an auditor's files. The JSON file
records how the release responds on that data. The keys in both protect nothing.
"""
import contextlib
import json
import pathlib
import sqlite3
import tempfile

import make_bbfbfa79 as earlier
import upgrade_support as support
from both_engines import EAGER
from conftest import batch, event, tallyman
from make_20aeac3 import record_commands
from make_70b9c61e import write_reports
from make_9e08048 import assert_portable, pack, running, save, succeed, write_file
from make_edfd2b29 import write_indexed_history, write_visits
from site_0_1_0 import destinations
from site_0_5_0 import Site
from site_0_6_0 import COMMANDS as EARLIER_COMMANDS

COMMANDS = ["key list --instance", "artifact {deleted_file[object_id]}",
            *(command.replace("show logs", "show shop") for command in EARLIER_COMMANDS)]


def write_limited_key(server):
    succeed(server, "POST", "/v1/events", batch("invoice", event(1), source="invoices"))
    created = server.cli("key", "create", "--instance", "--name", "billing", "--scopes", "history:read,history:write",
                         "--sources", "invoices,payments", "--json", check=0)
    return json.loads(created.stdout)["token"]


def write_deleted_file(server):
    """It is deleted before its delivery, so it must never reach the destination."""
    receipt = write_file(server, "films", "outtake.txt", b"outtake")
    server.cli("artifact", "delete", receipt["object_id"], "--unverified", "--yes", "--wait", check=0)
    return receipt


def write_data(directory, proxy):
    (directory / "destination").mkdir()
    assert tallyman("pipeline", "keygen", directory / "pipeline.key").returncode == 0
    proxy.receiver.respond = lambda items: 422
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
        server.cli("sinks", "pause", check=0)
    # After a restart, every process has seen the pause.
    with running(directory, flags=proxy.flags) as server:
        earlier.write_pending_work(Site(server, stored).open(), stored)
        stored["deleted_file"] = write_deleted_file(server)
        stored["waiting_file"] = write_file(server, "films", "trailer.txt", b"trailer")
        server.cli("backup", "backup", check=0)
    with contextlib.closing(sqlite3.connect(directory / "data/tallyman.sqlite")) as db:
        assert db.execute("pragma user_version").fetchone() == (32,)
    return stored


def main():
    assert "a29c86f3" in tallyman("version").stdout, "set TALLYMAN to a build of commit a29c86f3"
    with contextlib.ExitStack() as stack:
        first, second = (pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(2))
        proxy = stack.enter_context(destinations())
        stored = write_data(first, proxy)
        pack("a29c86f3", first, "pipeline.key", "vkey.txt", "checkpoint.txt", "proof.json")
        support.unpack("a29c86f3", second)
        with running(second, flags=proxy.flags) as server:
            earlier.record_responses(Site(server, stored).open(), stored, COMMANDS)
        assert_portable(json.dumps(stored).encode(), second)
    save("a29c86f3", {**stored, "commands": dict(record_commands())})


if __name__ == "__main__":
    main()
