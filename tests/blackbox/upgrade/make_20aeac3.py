"""Write 20aeac3.tar.xz and 20aeac3.json with the released binary and its engine.

Build commit 20aeac3 in CHECKOUT (`make && scripts/engine`), and run this in tests/blackbox:

    TALLYMAN=CHECKOUT/build/tallyman PYTHONPATH=.:support:artifact:pipeline python3 upgrade/make_20aeac3.py

The archive holds a data directory, its backup, its file destination, its pipeline key and the objects of its export.
The JSON file records how the release responds on that data. The keys in both protect nothing.
"""
import contextlib
import pathlib
import tempfile

import interface
import upgrade_support as support
from capture_world import Far
from conftest import batch, free_port, tallyman
from export_client import ENV, now
from make_9e08048 import SHOP, bearer, pack, running, save, succeed, write_file
from person_client import event, identify
from real_minio import Minio
from waiting import HANG_SECONDS, wait_for
from webhook_kit import Hook
from site_0_1_0 import S3_ADDRESS, WEBHOOK_ADDRESS, Shop, destinations

# These depend on the time, or on whether the data was restored.
VOLATILE = {"lag_seconds", "reason", "error", "waiting_for"}


def write_projects(server, minio):
    token = succeed(server, "POST", "/api/v1/projects", {"id": "shop"}).json["capture_token"]
    server.cli("project", "create", "films", "--directory", "/proc/self/cwd/destination", "--retention=1s",
               "--metadata-retention=1s", "--release-grace=1s", check=0)
    shop = Shop(server, {"token": token})
    support.wait_for_engine(server)
    key = shop.key("project:manage", "query:read")
    admin = succeed(server, "POST", "/api/v1/keys", {"name": "admin", "scopes": ["instance:admin"]}).json
    hook = Hook(shop, f"http://{WEBHOOK_ADDRESS}/hooks/shop", key, names=["sent", "refused", "held", "queued"])
    export = shop.call("create-pipeline", "pipelines", 201, {
        "kind": "s3", "endpoint": f"http://{S3_ADDRESS}", "region": minio.region, "bucket": "exports", "prefix": "shop",
        "format": "jsonl", "every": "1s", "access_key_id": minio.access_key, "secret_access_key": minio.secret_key})
    return {"token": token, "webhook": hook.path, "webhook_secret": hook.secret, "export": f"pipelines/{export['id']}",
            "s3_secret": minio.secret_key,
            "rights": [["GET", SHOP + "/pipelines", None, bearer({"token": key})],
                       ["GET", "/api/v1/keys", None, bearer(admin)]]}


def write_finished_work(shop, stored):
    server = shop.server
    succeed(server, "POST", "/v1/events", batch("history"))
    with shop.paused():
        shop.send(event("device-1", "visit"), identify("ann", "device-1", set={"name": "Zoë 雪", "plan": "pro"}),
                  identify("bob", "device-2", set={"plan": "free"}), identify("carl", "device-3", set={"plan": "old"}))
        names = ("sent", "refused", "corrected", "deleted", "to-correct", "to-delete")
        events = {name: shop.capture(name, distinct_id="ann", properties={"price": 9.5}) for name in names}
    shop.settle()
    shop.remove("carl")
    shop.correct(events["corrected"], {"event": "fixed", "distinct_id": "bob"}, reason="typo")
    shop.delete(events["deleted"])
    shop.settle()
    until = now()
    shop.wait_status(lambda status: (status["cursor"] or "") > until)
    shop.call("pause-pipeline", f"{shop.path}/pause", 200, {})
    shop.hook.wait(delivered=1, dead_letters=1)
    files = [write_file(server, "films", name, name.encode())["object_id"] for name in ("archived.txt", "released.txt")]
    for name in files:
        server.cli("artifact", name, "--wait", str(HANG_SECONDS), check=0)
    server.cli("release", files[0], check=0)
    shop.wait_until_archived(files[0])
    wait_for(lambda: not list(server.data.glob("uploads/*.info")))
    stored.update(events=events, files=files)


def write_held_events(shop, stored):
    """One event that only the webhook and the export still need, and one in quarantine."""
    shop.hook.do("pause")
    stored["events"]["held"] = shop.capture("held")
    shop.settle()
    engine = Far(shop.server)
    engine.ask("ALTER TABLE tallyman.events_v2 ADD CONSTRAINT refuse CHECK event != 'quarantined'")
    stored["events"]["quarantined"] = shop.capture("quarantined")
    assert shop.settle()["quarantined"] == 1
    engine.ask("ALTER TABLE tallyman.events_v2 DROP CONSTRAINT refuse")
    wait_for(lambda: shop.request("GET", "/api/v1/query-table").json["state"] == "ready")


def write_pending_work(shop, stored):
    shop.hook.do("resume")
    shop.resume()
    stored["events"]["queued"] = shop.capture("queued")
    stored["identify"] = identify("dora", "device-4", set={"plan": "new"})
    shop.send(stored["identify"], event("bob", "upgrade", set={"plan": "team"}))
    shop.correct(stored["events"]["to-correct"], {"event": "fixed later", "distinct_id": "ann"})
    shop.delete(stored["events"]["to-delete"])
    shop.server.cli("release", stored["files"][1], check=0)
    stored["last_write"] = now()


def write_data(directory, proxy, minio, bucket):
    (directory / "destination").mkdir()
    assert tallyman("pipeline", "keygen", directory / "pipeline.key").returncode == 0
    proxy.receiver.respond = lambda items: 422 if items[0]["data"]["event"] == "refused" else 204
    with running(directory, flags=proxy.flags, env=ENV) as server:
        stored = write_projects(server, minio)
        write_finished_work(Shop(server, stored), stored)
        write_held_events(Shop(server, stored), stored)
        server.cli("sinks", "pause", check=0)
    # After a restart, every process has seen the pause.
    with running(directory, flags=proxy.flags) as server:
        support.wait_for_engine(server)
        write_pending_work(Shop(server, stored), stored)
        server.cli("backup", "backup", check=0)
    support.save_bucket(bucket, directory)
    proxy.receiver.respond = lambda items: 204
    proxy.receiver.items.clear()
    return stored


def stable(value):
    """Leave out the fields of a pipeline that the test cannot predict."""
    return {key: item for key, item in value.items() if key not in VOLATILE}


def record_reads(shop, stored):
    paths = [*(f"{SHOP}/{path}" for path in (
        "keys", "mutations", "quarantined-events", stored["webhook"] + "/dead-letters", stored["export"] + "/runs",
        *(f"events/{uuid}" for uuid in stored["events"].values()),
        *(f"persons?distinct_id={name}" for name in ("device-1", "bob", "carl", "dora")))),
        "/v1/events", "/api/v1/keys", "/api/v1/projects", "/api/v1/projects/films/ledger",
        "/api/v1/projects/films/ledger/parts",
        *(f"/api/v1/{kind}/{name}" for kind in ("receipts", "artifacts") for name in stored["files"])]
    for path in paths:
        response = shop.request("GET", path)
        yield path, [response.status, {key: value for key, value in response.json.items() if key != "message"}]
    for path in (stored["webhook"], stored["export"]):
        yield f"{SHOP}/{path}", [200, stable(shop.request("GET", path).json)]


def record_responses(server, stored, proxy, bucket):
    support.wait_for_engine(server)
    shop = Shop(server, stored)
    shop.bucket = bucket
    stored.update(reads=dict(record_reads(shop, stored)), views=shop.views(), metrics=support.metric_types(server))
    shop.resume_work()
    shop.drain_webhook(3)
    shop.wait_until_archived(stored["files"][1])
    stored.update(resumed_views=shop.views(), webhook_items=proxy.receiver.items, status=shop.status_fields(),
                  exported=shop.published(stored["last_write"])[1], operations=interface.operations(server))


def record_commands():
    for command in interface.listed_commands():
        text = interface.help_text(command)
        flags = []
        for flag, takes_value in interface.listed_flags(text).items():
            candidates = [f"{flag} {value}" for value in (10, 1000)] if takes_value else [flag]
            flags.append(next(item for item in candidates if interface.accepts(command, item)))
        yield command, {"forms": interface.command_forms(text), "flags": flags}


def main():
    assert "20aeac3" in tallyman("version").stdout, "set TALLYMAN to a build of commit 20aeac3"
    with contextlib.ExitStack() as stack:
        first, second, objects = (pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(3))
        minio, proxy = stack.enter_context(Minio(objects, free_port())), stack.enter_context(destinations())
        proxy.ports[S3_ADDRESS], bucket = minio.port, minio.bucket("exports")
        stored = write_data(first, proxy, minio, bucket)
        pack("20aeac3", first, "pipeline.key", "bucket")
        support.unpack("20aeac3", second)
        with running(second, flags=proxy.flags) as server:
            record_responses(server, stored, proxy, bucket)
    save("20aeac3", {**stored, "commands": dict(record_commands())})


if __name__ == "__main__":
    main()
