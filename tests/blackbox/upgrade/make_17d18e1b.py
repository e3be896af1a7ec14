"""Write 17d18e1b.tar.xz and 17d18e1b.json with the released binary (0.4.0) and its engine.

Build commit 17d18e1b in CHECKOUT (`make && scripts/engine`), and run this in tests/blackbox:

    TALLYMAN=CHECKOUT/build/tallyman PYTHONPATH=.:support:artifact:pipeline python3 upgrade/make_17d18e1b.py

The archive holds a paused data directory with an unfinished migration and an open loss, a backup from before the loss,
and an auditor's files. The JSON file records how the release responds on that data. The keys in both protect nothing.
"""
import contextlib
import fcntl
import json
import os
import pathlib
import sqlite3
import tempfile

import make_bbfbfa79 as earlier
import upgrade_support as support
from clickhouse_faults import Snapshot
from conftest import tallyman
from make_20aeac3 import record_commands
from make_9e08048 import assert_portable, pack, running, save, succeed
from make_edfd2b29 import write_indexed_history, write_visits
from waiting import wait_for
from site_0_4_0 import COMMANDS, LOST, Site
from site_0_1_0 import destinations


@contextlib.contextmanager
def delivering_without_exchange(server):
    """Resumes deliveries while holding the lock of a running backup, for which the migration's last step waits."""
    lock = os.open(server.data / "engine/data", os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        server.cli("sinks", "resume", check=0)
        yield
        for project in ("shop", "blog"):
            path = f"/api/v1/projects/{project}/status"
            wait_for(lambda: not succeed(server, "GET", path).json["delivery"]["pending"])
        server.cli("sinks", "pause", check=0)
        assert server.stop() == 0  # After a restart, every process has seen the pause.
    finally:
        os.close(lock)
    support.wait_for_engine(server.start())


def write_reused_project(site):
    """The user of the later project was erased in the earlier one."""
    blog = Site(site.server, site.stored)
    blog.name = "blog"
    site.server.cli("project", "create", "blog", check=0)
    for user in ("reader", "writer"):
        earlier.capture(blog, "earlier", user)
    site.server.settle()
    site.server.cli("person", "erase", "blog", "reader", "--yes", check=0)
    blog.delete_project()
    site.server.cli("project", "create", "blog", check=0)
    earlier.capture(blog, "later", "reader")


def write_in_uuid_order(server, directory):
    stored = {"token": succeed(server, "POST", "/api/v1/projects", {"id": "shop"}).json["capture_token"]}
    site = Site(server, stored)
    # Noon in UTC is on the next day there, so the recorded reports depend on the zone.
    server.cli("project", "set", "shop", "--timezone", "Pacific/Auckland", check=0)
    server.cli("project", "create", "films", "--directory", "/proc/self/cwd/destination", check=0)
    stored["proven"] = earlier.write_history(server, directory)
    write_indexed_history(server)
    write_reused_project(site)
    write_visits(site, stored)
    server.settle()
    server.cli("sinks", "pause", check=0)
    return stored


def write_loss(site, directory):
    """An earlier snapshot of the engine lacks no listed part, so resending can make up for the loss."""
    snapshot = Snapshot(site.server, [], directory / "snapshot")
    site.open()
    with delivering_without_exchange(site.server):
        site.send_to_blog(LOST)
    snapshot.put_back()
    site.open().server.cli("engine", "check")
    wait_for(site.losses)


def write_data(directory, proxy):
    (directory / "destination").mkdir()
    assert tallyman("pipeline", "keygen", directory / "pipeline.key").returncode == 0
    proxy.receiver.respond = lambda items: 422
    with running(directory, flags=[*proxy.flags, "--query-table", "off"]) as server:
        stored = write_in_uuid_order(server, directory)
    with running(directory, flags=proxy.flags) as server:
        site = Site(server, stored).open()
        with delivering_without_exchange(server):
            earlier.write_finished_work(server, stored, wait_for_columns=False)
            earlier.capture(site, "returned", "carl")
        server.cli("backup", "backup", check=0)
        stored["backup_contents"] = site.contents()
        write_loss(site, directory)
        earlier.write_pending_work(site, stored)
        assert not site.is_sorted_by_time()
        assert site.table("SELECT count() FROM tallyman.events_v2_next FINAL WHERE event = 'later'") == ["1"]
    with contextlib.closing(sqlite3.connect(directory / "data/tallyman.sqlite")) as db:
        assert db.execute("pragma user_version").fetchone() == (28,)
        assert db.execute("select sum(missing) from delivered_days").fetchone() == (len(LOST),)
    return stored


def main():
    assert "17d18e1b" in tallyman("version").stdout, "set TALLYMAN to a build of commit 17d18e1b"
    with contextlib.ExitStack() as stack:
        first, second = (pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(2))
        proxy = stack.enter_context(destinations())
        stored = write_data(first, proxy)
        pack("17d18e1b", first, "pipeline.key", "vkey.txt", "checkpoint.txt", "proof.json")
        support.unpack("17d18e1b", second)
        with running(second, flags=proxy.flags) as server:
            earlier.record_responses(Site(server, stored).open(), stored, COMMANDS)
        assert_portable(json.dumps(stored).encode(), second)
    save("17d18e1b", {**stored, "commands": dict(record_commands())})


if __name__ == "__main__":
    main()
