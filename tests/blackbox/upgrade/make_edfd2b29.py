"""Write edfd2b29.tar.xz and edfd2b29.json with the released binary (0.3.0) and its engine.

Build commit edfd2b29 in CHECKOUT (`make && scripts/engine`), and run this in tests/blackbox:

    TALLYMAN=CHECKOUT/build/tallyman PYTHONPATH=.:support:artifact:pipeline python3 upgrade/make_edfd2b29.py

The archive holds a data directory, its backup, an older backup with a project that was deleted since, and an auditor's
files. The JSON file records how the release responds on that data. The keys in both protect nothing.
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
from make_9e08048 import SHOP, assert_portable, pack, running, save, succeed
from site_0_1_0 import destinations
from site_0_3_0 import COMMANDS, Site


def write_deleted_project(server):
    """Only the suppressions keep two of these events from returning out of the older backup."""
    blog = Site(server, {"token": succeed(server, "POST", "/api/v1/projects", {"id": "blog"}).json["capture_token"]})
    blog.name = "blog"
    events = {user: earlier.capture(blog, "read", user) for user in ("kept", "erased", "deleted")}
    server.settle()
    server.cli("backup", "older", check=0)
    blog.delete(events["deleted"])
    server.cli("person", "erase", "blog", "erased", "--yes", check=0)
    blog.delete_project()


def write_indexed_history(server):
    for number in range(3):
        succeed(server, "POST", "/v1/events", batch(f"orders-{number}", event(number, "orders"),
                                                    event(number, "orders", kind="deleted"), event(number, "carts")))
        server.cli("seal", check=0)


def write_visits(site, stored):
    for user, host, path in (("dora", "shop.example", "/"), ("dora", "shop.example", "/cart"),
                             ("emil", "shop.example", "/admin/users"), ("finn", "localhost", "/")):
        site.capture("$pageview", distinct_id=user, session_id=f"visit-{user}",
                     timestamp=f"2026-01-06T09:{len(path):02}:00Z",
                     properties={"$current_url": f"https://{host}{path}", "$host": host, "$pathname": path,
                                 "$referring_domain": "www.google.com", "$browser": "Firefox"})
    write_key = succeed(site.server, "POST", SHOP + "/keys", {"kind": "segment", "name": "app"}).json["token"]
    succeed(site.server, "POST", "/v1/track", {"writeKey": write_key, "event": "Order Completed", "userId": "dora",
                                               "channel": "server", "timestamp": "2026-01-06T10:00:00+01:00"})
    stored.update(corrected=earlier.capture(site, "sginup", "dora", 6), deleted=earlier.capture(site, "test", "dora"),
                  viewer=site.key("reports:read"))
    site.server.settle()
    site.correct(stored["corrected"], {"event": "signup", "distinct_id": "dora", "properties": {"plan": "free"},
                                       "timestamp": "2026-01-06T12:00:00Z"})
    site.delete(stored["deleted"])
    exclusions = {"hosts": ["localhost"], "paths": {"starts_with": "/admin"}}
    site.server.cli("project", "set", "shop", "--exclude", json.dumps(exclusions), check=0)


def assert_complete(site):
    for rows in ("events_v2 WHERE raw != ''", "events_v2 WHERE original != ''", "events_v2 WHERE is_deleted",
                 "events_by_time WHERE revision > 0", "sessions_v1 WHERE part_size > 0"):
        assert site.table(f"SELECT count() > 0 FROM tallyman.{rows}") == ["1"], rows
    assert list((site.server.data / "index").glob("*.sum"))


def write_data(directory, proxy):
    (directory / "destination").mkdir()
    assert tallyman("pipeline", "keygen", directory / "pipeline.key").returncode == 0
    proxy.receiver.respond = lambda items: 422
    with running(directory, flags=proxy.flags, env=EAGER) as server:
        stored = {"token": succeed(server, "POST", "/api/v1/projects", {"id": "shop"}).json["capture_token"]}
        write_deleted_project(server)
        server.cli("project", "create", "films", "--directory", "/proc/self/cwd/destination", check=0)
        stored["proven"] = earlier.write_history(server, directory)
        write_indexed_history(server)
        write_visits(Site(server, stored), stored)
        earlier.write_finished_work(server, stored)
        server.settle()
        assert_complete(Site(server, stored))
        server.cli("sinks", "pause", check=0)
    # After a restart, every process has seen the pause.
    with running(directory, flags=proxy.flags) as server:
        earlier.write_pending_work(Site(server, stored).open(), stored)
        server.cli("backup", "backup", check=0)
    with contextlib.closing(sqlite3.connect(directory / "data/tallyman.sqlite")) as db:
        assert db.execute("pragma user_version").fetchone() == (25,)
        assert db.execute("select count(*) from suppressions").fetchone()[0] >= 2
    return stored


def main():
    assert "edfd2b29" in tallyman("version").stdout, "set TALLYMAN to a build of commit edfd2b29"
    with contextlib.ExitStack() as stack:
        first, second = (pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(2))
        proxy = stack.enter_context(destinations())
        stored = write_data(first, proxy)
        pack("edfd2b29", first, "pipeline.key", "older", "vkey.txt", "checkpoint.txt", "proof.json")
        support.unpack("edfd2b29", second)
        with running(second, flags=proxy.flags) as server:
            earlier.record_responses(Site(server, stored).open(), stored, COMMANDS)
        assert_portable(json.dumps(stored).encode(), second)
    save("edfd2b29", {**stored, "commands": dict(record_commands())})


if __name__ == "__main__":
    main()
