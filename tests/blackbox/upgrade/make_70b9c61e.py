"""Write 70b9c61e.tar.xz and 70b9c61e.json with the released binary (0.5.0) and its engine.

Build commit 70b9c61e in CHECKOUT (`make && scripts/engine`), and run this in tests/blackbox:

    TALLYMAN=CHECKOUT/build/tallyman PYTHONPATH=.:support:artifact:pipeline python3 upgrade/make_70b9c61e.py

The archive holds a paused data directory, its backup, the files that were imported, the objects of its export and an
auditor's files. The JSON file records how the release responds on that data. The keys in both protect nothing.
"""
import base64
import contextlib
import json
import pathlib
import shutil
import sqlite3
import tempfile

import make_bbfbfa79 as earlier
import upgrade_support as support
from both_engines import EAGER
from conftest import free_port, tallyman
from export_client import ENV, now
from make_20aeac3 import record_commands
from make_9e08048 import CHECKOUT, assert_portable, pack, running, save, succeed
from make_edfd2b29 import write_indexed_history, write_visits
from real_minio import Minio
from waiting import wait_for
from webhook_kit import Hook
from site_0_1_0 import S3_ADDRESS, WEBHOOK_ADDRESS, destinations
from site_0_5_0 import COMMANDS, REPORTS, Site
from site_0_3_0 import PERIOD

# By project, the release's own samples.
SAMPLES = {**{name: f"fuzz/corpus/import/{name}" for name in ("posthog", "segment", "tallyman")},
           **{name: f"fuzz/corpus/import_convert/{name}.jsonl" for name in ("mixpanel", "amplitude")},
           "umami": "fuzz/corpus/import_convert/umami.csv", "csv": "fuzz/corpus/import_convert/plain.csv",
           "posthog-csv": "fuzz/corpus/import_convert/posthog.csv",
           "parquet": "blackbox/imports/posthog_events.parquet"}
# Added to those samples: records whose UUID is derived from their content, and a person.
MORE_RECORDS = {
    "posthog": [{"event": "no ID", "distinct_id": "ann", "timestamp": "2024-01-31 12:00:00"},
                {"person_id": "018d5f3a-0000-7000-8000-0000000000aa", "distinct_id": "ann",
                 "properties": {"plan": "pro"}, "created_at": "2024-01-01"}],
    "mixpanel": [{"event": "no ID", "properties": {"time": 1706702460, "distinct_id": "ann", "total": 9.5}}]}


def write_imports(site, folder):
    folder.mkdir()
    for name, sample in SAMPLES.items():
        site.server.cli("project", "create", name, check=0)
        with open(shutil.copy(CHECKOUT / "tests" / sample, folder / name), "a") as file:
            file.writelines(json.dumps(record) + "\n" for record in MORE_RECORDS.get(name, []))
    site.stored["imports"] = site.import_files()


def write_reports(site):
    for number in (17, 18):
        earlier.capture(site, "$pageview", "gita", **{"$pathname": f"/orders/{number}"})
    site.server.cli("project", "set", "shop", "--page-groups", '["/orders/:id"]', check=0)
    for name, request in REPORTS.items():
        measure = ["--measure", "persons"] if name == "trend" else []
        site.server.cli("saved-report", "save", "shop", name, name, "--request", json.dumps(PERIOD | request), *measure,
                        check=0)


def write_export(site, minio, bucket):
    """One event is exported, and one reaches the engine while the export is paused."""
    site.server.cli("project", "create", "blog", check=0)
    blog = site.project("blog")
    blog.bucket = bucket
    blog.create(kind="s3", endpoint=f"http://{S3_ADDRESS}", region=minio.region, bucket=bucket.name, prefix="blog",
                format="jsonl", every="1s", access_key_id=minio.access_key, secret_access_key=minio.secret_key)
    earlier.capture(blog, "exported", "reader")
    blog.published(now())
    earlier.capture(blog, "delivered", "reader")
    site.stored.update(export=blog.path, s3_secret=minio.secret_key)


def upload(site, creator):
    content = f"a scan by {creator}".encode()
    response = succeed(site.server, "POST", "/files/?project=scans", content, {
        **support.TUS, "Upload-Length": len(content),
        "Upload-Metadata": "creator " + base64.b64encode(creator.encode()).decode()})
    site.stored["metadata"][response.headers["location"][-32:]] = {"creator": creator}


def write_expired_upload(site):
    """Its notice is not yet sent, and only `proofs/ID.info` still has its metadata."""
    site.server.cli("project", "create", "scans", "--directory", "/proc/self/cwd/destination", "--retention=1s",
                    "--no-require-checksum", check=0)
    hook = Hook(site.project("scans"), f"http://{WEBHOOK_ADDRESS}/hooks/scans", source="artifacts")
    hook.do("pause")
    site.stored.update(notices=hook.path, metadata={})
    upload(site, "Zoë 雪")
    wait_for(lambda: not list(site.server.data.glob("uploads/*.info")))
    assert list(site.server.data.glob("proofs/*.info"))


def write_data(directory, proxy, minio, bucket):
    (directory / "destination").mkdir()
    assert tallyman("pipeline", "keygen", directory / "pipeline.key").returncode == 0
    proxy.receiver.respond = lambda items: 422
    with running(directory, flags=proxy.flags, env=EAGER | ENV) as server:
        stored = {"token": succeed(server, "POST", "/api/v1/projects", {"id": "shop"}).json["capture_token"]}
        site = Site(server, stored).open()
        server.cli("project", "create", "films", "--directory", "/proc/self/cwd/destination", check=0)
        stored["proven"] = earlier.write_history(server, directory)
        write_indexed_history(server)
        write_imports(site, directory / "imports")
        write_reports(site)
        write_visits(site, stored)
        write_expired_upload(site)
        earlier.write_finished_work(server, stored)
        write_export(site, minio, bucket)
        server.settle()
        assert site.table("SELECT count() > 0 FROM tallyman.sessions_v1 WHERE part_size > 0") == ["1"]
        stored["imported"] = site.imported()
        server.cli("sinks", "pause", check=0)
    # After a restart, every process has seen the pause.
    with running(directory, flags=proxy.flags) as server:
        site = Site(server, stored).open()
        earlier.write_pending_work(site, stored)
        earlier.capture(site.project("blog"), "queued", "reader")
        upload(site, "Kim")
        stored["last_write"] = now()
        server.cli("backup", "backup", check=0)
    with contextlib.closing(sqlite3.connect(directory / "data/tallyman.sqlite")) as db:
        assert db.execute("pragma user_version").fetchone() == (30,)
    support.save_bucket(bucket, directory)
    return stored


def main():
    assert "70b9c61e" in tallyman("version").stdout, "set TALLYMAN to a build of commit 70b9c61e"
    with contextlib.ExitStack() as stack:
        first, second, objects = (pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(3))
        minio, proxy = stack.enter_context(Minio(objects, free_port())), stack.enter_context(destinations())
        proxy.ports[S3_ADDRESS], bucket = minio.port, minio.bucket("exports")
        stored = write_data(first, proxy, minio, bucket)
        pack("70b9c61e", first, "pipeline.key", "imports", "bucket", "vkey.txt", "checkpoint.txt", "proof.json")
        support.unpack("70b9c61e", second)
        with running(second, flags=proxy.flags) as server:
            site = Site(server, stored).open()
            earlier.record_responses(site, stored, COMMANDS)
            blog = site.project("blog")
            blog.bucket = bucket
            blog.resume()
            stored["exported"] = blog.published(stored["last_write"])[1]
        assert_portable(json.dumps(stored).encode(), second)
    save("70b9c61e", {**stored, "commands": dict(record_commands())})


if __name__ == "__main__":
    main()
