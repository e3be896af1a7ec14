"""Write bbfbfa79.tar.xz and bbfbfa79.json with the released binary (0.2.0) and its engine.

Build commit bbfbfa79 in CHECKOUT (`make && scripts/engine`), and run this in tests/blackbox:

    TALLYMAN=CHECKOUT/build/tallyman PYTHONPATH=.:support:artifact:pipeline python3 upgrade/make_bbfbfa79.py

The archive holds a data directory, its local backup, the objects of its encrypted off-site backup and an auditor's
files. The JSON file records how the release responds on that data. The keys in both protect nothing.
"""
import contextlib
import json
import pathlib
import re
import secrets
import shutil
import sqlite3
import tempfile

import interface
import piped_output
import upgrade_support as support
from conftest import batch, event, free_port, tallyman
from make_20aeac3 import record_commands
from make_9e08048 import SHOP, assert_portable, pack, running, save, succeed, write_file
from person_client import identify
from real_minio import Minio
from waiting import HANG_SECONDS
from webhook_kit import Hook
from site_0_1_0 import WEBHOOK_ADDRESS, destinations
from site_0_2_0 import COMMANDS, Site, bucket_options

PLANS = ("select JSONExtractString(properties, 'plan') as plan, count() as events "
         "from events group by plan order by plan")
# By command, the start of each line whose rest is an explanation, or depends on the clock, the machine or the build.
VOLATILE = {"status$": r"\S+", "engine check": "parts", "schema": r"[a-z_]+ +\S+", "person search": "delivery",
            "person erasure ": r"\w+ +(erased|kept)|waiting_for", "verify --chain": "queue:|engine:|Resend",
            "saved-query save": "updated_at"}


def capture(site, name, user, day=5, **properties):
    return site.capture(name, distinct_id=user, timestamp=f"2026-01-0{day}T12:00:00Z", properties=properties)


def write_history(server, directory):
    """The checkpoint and the proof are older than the erasure of a payload."""
    succeed(server, "POST", "/v1/events", batch("first", event(1), event(2, payload={"email": "kim@example.com"})))
    proven, erased = (json.loads(line)["event_id"] for line in server.cli("replay", check=0).stdout.splitlines())
    for name, command in {"vkey.txt": "head --vkey", "checkpoint.txt": "head --checkpoint",
                          "proof.json": f"proof {erased}"}.items():
        (directory / name).write_text(server.cli(*command.split(), check=0).stdout)
    server.cli("erase", erased, "--yes", check=0)
    succeed(server, "POST", "/v1/events", batch("second", event(3)))
    return proven


def write_finished_work(server, stored, wait_for_columns=True):
    site = Site(server, stored).open()
    key = site.key("project:manage", "query:read")
    hook = Hook(site, f"http://{WEBHOOK_ADDRESS}/hooks/shop", key, names=["refused"])
    site.send(identify("ann", "device-1", set={"name": "Zoë 雪"}), identify("bob", "device-2", set={"plan": "free"}),
              identify("carl", "device-3", set={"plan": "old"}))
    for user in ("ann", "bob", "carl", "visitor"):
        capture(site, "$pageview", user, **{"$current_url": "https://shop.example/", "$pathname": "/"})
    capture(site, "refused", "ann")
    site.request("POST", "/batch", {"api_key": site.token, "batch": [{"distinct_id": "nameless"}]})
    stored.update(delivered=capture(site, "signup", "ann", 6, plan="pro"), pipeline=hook.path.split("/")[1])
    site.settle()
    hook.wait(dead_letters=1)
    server.cli("column", "add", "shop", "plan", check=0)
    server.cli("saved-query", "save", "shop", "plans", PLANS, check=0)
    server.cli("person", "erase", "shop", "carl", "--reason", "request 1", "--yes", check=0)
    stored["finished"], = site.erasures()
    stored["file"] = write_file(server, "films", "reel.txt", b"reel")["object_id"]
    server.cli("artifact", stored["file"], "--wait", str(HANG_SECONDS), check=0)
    if wait_for_columns:
        site.wait_for_columns()


def write_pending_work(site, stored):
    for number, user in enumerate(("ann", "bob", "ann")):
        stored["queued"] = capture(site, "backlog", user, 7, plan="team", text=f"Zoë 雪 {number} " * 60)
    site.server.cli("person", "erase", "shop", "bob", "--physical", "--yes", "--timeout", "2", check=1)
    stored["unfinished"], = (name for name, state in site.erasures().items() if state != "done")


def write_data(directory, proxy, minio):
    (directory / "destination").mkdir()
    (directory / "backup.key").write_text(secrets.token_hex(32) + "\n")
    assert tallyman("pipeline", "keygen", directory / "pipeline.key").returncode == 0
    proxy.receiver.respond = lambda items: 422
    bucket = minio.bucket("backups")
    options = bucket_options(minio, bucket, directory)
    with running(directory, flags=proxy.flags) as server:
        stored = {"token": succeed(server, "POST", "/api/v1/projects", {"id": "shop"}).json["capture_token"]}
        server.cli("project", "create", "films", "--directory", "/proc/self/cwd/destination", check=0)
        server.cli("key", "create", "--instance", "--name", "auditor", "--scopes", "history:read", check=0)
        stored["proven"] = write_history(server, directory)
        write_finished_work(server, stored)
        server.cli("sinks", "pause", check=0)
    # After a restart, every process has seen the pause.
    with running(directory, flags=proxy.flags) as server:
        write_pending_work(Site(server, stored).open(), stored)
        server.cli("backup", "backup", check=0)
        server.cli("backup", *options, check=0)
    with contextlib.closing(sqlite3.connect(directory / "data/tallyman.sqlite")) as db:
        assert db.execute("pragma user_version").fetchone() == (21,)
        assert db.execute("select count(text_bytes) from events").fetchone()[0] >= 2
    shutil.rmtree(directory / "data/offsite/copy")
    support.save_bucket(bucket, directory)
    support.FixtureServer(directory, "restored").cli("restore", *options, check=0)
    for path in filter(pathlib.Path.is_file, (directory / "restored").rglob("*")):
        assert_portable(path.read_bytes(), directory)
    return stored


def mask(command, output):
    code, *lines = output
    for name, start in VOLATILE.items():
        if re.match(name, command):
            lines = [re.sub(f"^({start}).*", r"\1 …", line) for line in lines]
    return [code, *lines]


def record_output(server, stored, commands):
    return {command: mask(command, piped_output.run(server, command.format(**stored))) for command in commands}


def record_responses(site, stored, commands):
    server = site.server
    paths = [f"{SHOP}/{path}" for path in ("keys", "mutations", "user-erasures/" + stored["finished"], "saved-queries",
                                           "columns", "events/" + stored["queued"])] + ["/v1/events"]
    stored.update(reads={path: succeed(server, "GET", path).json for path in paths}, contents=site.contents(),
                  metrics=support.metric_types(server), operations=interface.operations(server))
    stored["output"] = record_output(server, stored, commands)
    site.finish_work()
    stored.update(final_contents=site.contents(), status=site.status_fields())


def main():
    assert "bbfbfa79" in tallyman("version").stdout, "set TALLYMAN to a build of commit bbfbfa79"
    with contextlib.ExitStack() as stack:
        first, second, objects = (pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(3))
        minio, proxy = stack.enter_context(Minio(objects, free_port())), stack.enter_context(destinations())
        stored = write_data(first, proxy, minio)
        pack("bbfbfa79", first, "pipeline.key", "backup.key", "bucket", "vkey.txt", "checkpoint.txt", "proof.json")
        support.unpack("bbfbfa79", second)
        with running(second, flags=proxy.flags) as server:
            record_responses(Site(server, stored).open(), stored, COMMANDS)
        assert_portable(json.dumps(stored).encode(), second)
    save("bbfbfa79", {**stored, "commands": dict(record_commands())})


if __name__ == "__main__":
    main()
