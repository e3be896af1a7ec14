"""Write c713889b.tar.xz and c713889b.json with the released binary (0.6.0) and its engine.

Build commit c713889b in CHECKOUT (`make && scripts/engine`), and run this in tests/blackbox:

    TALLYMAN=CHECKOUT/build/tallyman PYTHONPATH=.:support:api:artifact:pipeline python3 upgrade/make_c713889b.py

The archive holds a paused data directory, its backup, its delivered files and an auditor's files. The JSON file
records how the release responds on that data. The keys in both protect nothing.
"""
import contextlib
import json
import pathlib
import sqlite3
import tempfile
import time

import make_bbfbfa79 as earlier
import upgrade_support as support
from both_engines import EAGER
from conftest import tallyman
from make_20aeac3 import record_commands
from make_70b9c61e import write_reports
from make_9e08048 import assert_portable, pack, running, save, succeed, write_file
from make_edfd2b29 import write_indexed_history, write_visits
from test_console import headers_of, sign_in
from site_0_1_0 import destinations
from site_0_6_0 import COMMANDS, ORIGIN, Site
from wrong_clock import clock_environment

DAY = 86400


def write_held_retention(directory):
    """The server then stays down for 40 days. That holds the retention until it is set again, on any later date."""
    with running(directory, env=clock_environment(directory, -40 * DAY)) as server:
        stored = {"token": succeed(server, "POST", "/api/v1/projects", {"id": "shop"}).json["capture_token"]}
        token = succeed(server, "POST", "/api/v1/projects", {"id": "logs"}).json["capture_token"]
        succeed(server, "POST", "/capture", {"api_key": token, "event": "expired", "distinct_id": "reader"})
        server.settle()
        server.cli("event-retention", "set", "logs", "--days", "7", "--yes", check=0)
        server.settle()
    return stored


def write_sign_in(directory, flags, stored):
    with running(directory, flags=[*flags, "--public-url", ORIGIN]) as server:
        key = succeed(server, "POST", "/api/v1/projects/shop/keys",
                      {"kind": "service", "name": "analyst", "scopes": ["events:read", "reports:write"]}).json
        stored["sign_in"] = headers_of(sign_in(server, ORIGIN, key=key["token"], remember=True))
        stored["signed_in_at"] = int(time.time())


def write_data(directory, proxy):
    (directory / "destination").mkdir()
    assert tallyman("pipeline", "keygen", directory / "pipeline.key").returncode == 0
    proxy.receiver.respond = lambda items: 422
    stored = write_held_retention(directory)
    write_sign_in(directory, proxy.flags, stored)
    with running(directory, flags=proxy.flags, env=EAGER) as server:
        site = Site(server, stored).open()
        server.cli("project", "create", "films", "--directory", "/proc/self/cwd/destination", check=0)
        stored["proven"] = earlier.write_history(server, directory)
        write_indexed_history(server)
        write_reports(site)
        write_visits(site, stored)
        earlier.write_finished_work(server, stored)
        server.settle("shop")
        assert site.table("SELECT count() > 0 FROM tallyman.sessions_v1 WHERE part_size > 0") == ["1"]
        assert site.retention() == ["held", "expired"]
        server.cli("sinks", "pause", check=0)
    # After a restart, every process has seen the pause.
    with running(directory, flags=proxy.flags) as server:
        earlier.write_pending_work(Site(server, stored).open(), stored)
        stored["waiting_file"] = write_file(server, "films", "trailer.txt", b"trailer")
        server.cli("backup", "backup", check=0)
    with contextlib.closing(sqlite3.connect(directory / "data/tallyman.sqlite")) as db:
        assert db.execute("pragma user_version").fetchone() == (31,)
    return stored


def main():
    assert "c713889b" in tallyman("version").stdout, "set TALLYMAN to a build of commit c713889b"
    with contextlib.ExitStack() as stack:
        first, second = (pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(2))
        proxy = stack.enter_context(destinations())
        stored = write_data(first, proxy)
        pack("c713889b", first, "pipeline.key", "vkey.txt", "checkpoint.txt", "proof.json")
        support.unpack("c713889b", second)
        with running(second, flags=proxy.flags) as server:
            earlier.record_responses(Site(server, stored).open(), stored, COMMANDS)
        assert_portable(json.dumps(stored).encode(), second)
    save("c713889b", {**stored, "commands": dict(record_commands())})


if __name__ == "__main__":
    main()
