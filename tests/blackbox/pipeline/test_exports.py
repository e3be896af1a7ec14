"""Scheduled exports to a real MinIO, through a relay that injects faults."""

import datetime
import json
import os
import pathlib
import re
import signal
import tempfile
import threading

import pytest
from capture_world import Far
from conftest import SCRATCH, Server, tallyman, verify
from export_client import ENV, Export, server_flags
from mutation_client import TABLE, Client, edit_database
from real_minio import S3Relay
from waiting import HANG_SECONDS, wait_for


@pytest.fixture(scope="module")
def shared():
    with tempfile.TemporaryDirectory(dir=SCRATCH) as path:
        server = Server(f"{path}/data", *server_flags(path), env=ENV).start()
        yield server
        assert server.stop() == 0
        assert verify(server.data)["ok"]


@pytest.fixture
def export(shared, minio):
    """On the embedded engine."""
    with S3Relay(minio) as relay:
        client = Export(shared, minio, relay)
        yield client
        for pipeline in client.request("GET", "pipelines").json.get("pipelines", []):
            client.request("DELETE", f"pipelines/{pipeline['id']}")


@pytest.fixture
def external(make_server, workdir, minio, clickhouse):
    """On a server of its own, with an external ClickHouse."""
    with S3Relay(minio) as relay:
        server = make_server(*server_flags(workdir), "--clickhouse-url", clickhouse.url, env=ENV)
        yield Export(server, minio, relay, clickhouse.sql)


def inject(export, method, name, fault):
    """Applies the fault to the next matching request, and returns an event that is set afterwards."""
    done = threading.Event()

    def intercept(request):
        if done.is_set() or request.command != method or name not in request.path.split("?")[0]:
            return request.forward()
        response = fault(request)
        done.set()
        return response

    export.relay.intercept = intercept
    return done


@pytest.mark.parametrize("file_format", ["parquet", "jsonl"])
def test_exports_the_current_rows_of_its_own_project(export, file_format):
    properties = {"text": 'line\n"two" \u2028 日本', "number": 2**63}
    kept = export.capture("käuf", properties=properties, timestamp="2024-02-29T01:02:03.456Z")
    corrected, deleted = export.capture(), export.capture()
    Client(export.server).capture("foreign")
    export.server.settle(export.name)
    export.correct(corrected, {"event": "fixed"})
    export.delete(deleted)
    export.create(format=file_format)
    rows = sorted(export.exported(), key=lambda row: row["event_id"])
    assert [(row["uuid"], row["event"]) for row in rows] == [(kept, "käuf"), (corrected, "fixed")]
    assert json.loads(rows[0]["properties"]) == properties and rows[0]["corrected_at"] is None
    assert rows[0]["timestamp"].startswith("2024-02-29T01:02:03.456")
    assert sum(run["rows"] for run in export.runs()) == 2
    secret = export.credentials["secret_access_key"].encode()
    for path in [export.server.log_path, *export.server.data.glob("tallyman.sqlite*")]:
        assert secret not in path.read_bytes()


@pytest.mark.parametrize("name, value", [
    ("endpoint", "http://127.0.0.1/a?b"), ("region", ""), ("bucket", "s3://b"), ("prefix", "a/../b"),
    ("prefix", "p" * 513), ("every", "7m"), ("every", "2d"), ("start", "2025-02-30"), ("start", "2001-01-01"),
    ("access_key_id", "a\nb"), ("secret_access_key", ""), ("format", "csv"), ("batch_max", 5)])
def test_a_bad_setting_is_named_at_creation(export, name, value):
    assert name in json.dumps(export.create(400, **{name: value}))


def test_a_wrong_bucket_region_or_secret_is_named_in_the_status(export):
    for name, message in [("bucket", "does not exist"), ("region", "region"), ("secret_access_key", "secret key")]:
        if name not in export.bucket.minio.lenient:
            export.create(**{name: "wrong"})
            export.wait("error", message)
    export.call("update-pipeline", export.path, 200, export.credentials)
    export.check_exported([export.capture()])


def test_a_wrong_endpoint_is_named_in_the_status(export):
    url = export.bucket.minio.url
    for endpoint, message in [(url.replace("http:", "https:"), "serves HTTPS"), (url + "/s3", "endpoint's path"),
                              (export.server.url, "is an S3 server")]:
        export.create(endpoint=endpoint)
        assert endpoint in export.wait("error", message)["error"]


def test_the_command_line_backfills_daily_windows(export, workdir):
    secret = workdir / "secret.txt"
    secret.write_text(export.settings.pop("secret_access_key") + "\r\n", "utf-8-sig")
    start = str(datetime.datetime.now(datetime.timezone.utc).date() - datetime.timedelta(4))
    settings = export.settings | {"every": "1d", "start": start, "secret_access_key_file": secret}
    flags = [f"--{name.replace('_', '-')}={value}" for name, value in settings.items()]
    created = json.loads(export.server.cli("pipeline", "create", export.name, *flags, "--json", check=0).stdout)
    export.path = f"pipelines/{created['id']}"
    assert export.wait("state", "active")["cursor"] > start
    assert export.server.cli("pipeline", "runs", export.name, created["id"], check=0).stdout.count("published") >= 2
    assert export.bucket.keys()[0] == f"{settings['prefix']}{created['id']}/{start}T000000Z/manifest.json"


def test_the_creator_needs_the_right_to_query(export):
    export.create(403, export.key("project:manage"))
    export.create(201, export.key("project:manage", "query:read"))


def ignore_condition(request):
    return (200, {}, b"") if (found := request.forward())[0] == 412 else found


def refuse_condition(request):
    return (501, {}, b"") if "If-None-Match" in request.headers else request.forward()


@pytest.mark.parametrize("store", [ignore_condition, refuse_condition])
def test_a_store_without_conditional_writes_needs_consent(export, store):
    export.relay.intercept = store
    export.create()
    assert "allow_unconditional_writes" in export.wait("reason", "unsupported_store")["error"]
    assert export.bucket.keys() == []
    export.settings["manifest_name"] = "_manifest.json"
    root = export.settings["prefix"] + export.create(allow_unconditional_writes=True)["id"]
    export.check_exported([export.capture()])
    assert not [key for key in export.bucket.keys() if key.endswith("/manifest.json")]
    export.call("pause-pipeline", f"{export.path}/pause", 200, {})
    later = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=2)
    foreign = f"{root}/{later:%Y-%m-%dT%H%M%SZ}/_manifest.json"
    export.bucket.put(foreign, b"{}")
    requests = []
    export.relay.intercept = lambda request: requests.append((request.command, request.path)) or store(request)
    export.resume()
    export.wait("reason", "manifest_conflict")
    assert {method for method, path in requests if f"{later:%H%M%SZ}/_manifest" in path} == {"GET"}
    assert export.bucket.get(foreign) == b"{}"


def test_temporary_keys_content_types_and_throttling(export):
    export.create(**export.bucket.minio.temporary_keys())
    export.check_exported([export.capture()])
    for key in export.bucket.keys():
        headers = export.bucket.minio.request("HEAD", f"/{export.bucket.name}/{key}")[1]
        assert headers["Content-Type"] == ("application/gzip" if "/part-" in key else "application/json")
    export.relay.intercept = lambda _: (503, {"Retry-After": "1800"}, b"")
    due = datetime.datetime.fromisoformat(export.wait("error", "503")["next_attempt_at"])
    assert due > datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(minutes=25)


def test_waits_for_quarantined_events_and_pending_mutations(external):
    good = external.capture()
    with external.constraint("event != 'bad'"):
        external.settle()
        revision = external.correct(good, {"event": "bad"})["revision"]
        bad = external.capture("bad")
        external.settle()
        external.create(format="parquet")
        external.wait("waiting_for", "quarantined_events")
    external.request("POST", "quarantined-events/retry", {})
    external.wait("waiting_for", "pending_mutations")
    assert external.manifests() == {}
    external.resolve("retry", revision)
    assert sorted((row["uuid"], row["event"]) for row in external.exported()) == sorted([(good, "bad"), (bad, "bad")])


def test_late_events_go_to_a_later_window_that_is_split_into_files(external):
    first = external.capture()
    external.create()
    external.check_exported([first])
    with external.paused():
        late = [external.capture(properties={"text": "x" * 500_000}) for _ in range(70)]
        external.server.stop()
        edit_database(external.server, "UPDATE events SET checksum = NULL,"
                                       " received_ms = (SELECT min(start_ms) FROM export_runs)")
        external.server.start()
    external.check_exported([first, *late])
    assert [(run["rows"], run["files"]) for run in external.runs() if run["rows"]] == [(1, 1), (70, 2)]


def test_new_events_are_exported_after_a_window_was_closed_with_the_clock_ahead(external):
    first = external.capture()
    external.create()
    external.check_exported([first])
    external.server.stop()
    edit_database(external.server, "UPDATE export_runs SET marked_ms = marked_ms + 20 * 86400000")
    external.server.start()
    external.check_exported([first, external.capture()])


@pytest.mark.parametrize("after", ["off", "on"], ids=["by-uuid", "migrated"])
@pytest.mark.costly
def test_a_window_continues_from_the_cursor_of_a_release(make_server, workdir, minio, after):
    flags, refused = server_flags(workdir), threading.Event()

    def refuse_the_second_file(request):
        if request.command == "PUT" and "part-00001" in request.path:
            refused.set()
            return 503, {}, b""
        return request.forward()

    with S3Relay(minio) as relay:
        export = Export(make_server(*flags, "--query-table", "off", env=ENV), minio, relay,
                        lambda sql: Far(export.server).ask(sql))
        export.server.settle()
        relay.intercept = refuse_the_second_file
        export.sql(
            f"INSERT INTO {TABLE} (project, uuid, received_at, properties) SELECT '{export.name}', generateUUIDv4(), "
            f"parseDateTime64BestEffort('{export.settings['start']}'), repeat('x', 500000) FROM numbers(150)")
        uuids = export.sql(f"SELECT uuid FROM {TABLE}").split()
        export.create()
        assert refused.wait(HANG_SECONDS)
        export.server.stop()
        edit_database(export.server, "UPDATE export_runs SET last_uuid = substr(last_uuid, 1, 36)")
        export.server = make_server(*flags, "--query-table", after, env=ENV)
        if after == "on":
            wait_for(lambda: "now sorted by time" in export.server.log)
        relay.reset()
        export.resume()
        export.check_exported(uuids)
        assert [(run["rows"], run["files"]) for run in export.runs() if run["rows"]] == [(150, 3)]


def test_each_event_is_exported_once_despite_bad_responses(external):
    external.create()
    uuids = []
    for fault in [("PUT", "part-", lambda request: request.forward() and None),
                  ("GET", "part-", lambda _: (200, {}, b"damaged")),
                  ("PUT", "manifest", lambda _: (200, {}, b"")),
                  ("PUT", "manifest", lambda request: request.forward() and None),
                  ("GET", "manifest", lambda _: (503, {}, b""))]:
        done = inject(external, *fault)
        uuids.append(external.capture())
        assert done.wait(HANG_SECONDS)
        external.resume()
    external.check_exported(uuids)


@pytest.mark.slow
def test_unlisted_files_are_removed_from_every_page_of_a_listing(external):
    with external.paused():
        created = external.create()
        folder = f"{created['prefix']}/{created['id']}/{created['start'][:19].replace(':', '')}Z"
        for number in range(1001):
            external.bucket.put(f"{folder}/part-{number}", b"")
    external.wait("cursor", "Z")
    assert external.bucket.keys(folder) == [f"{folder}/manifest.json"]


def kill_child(server, word):
    tasks = pathlib.Path(f"/proc/{server.process.pid}/task")
    children = [pid for path in tasks.glob("*/children") for pid in path.read_text().split()]
    [pid] = [pid for pid in children if word in pathlib.Path(f"/proc/{pid}/cmdline").read_text()]
    os.kill(int(pid), signal.SIGKILL)


def test_each_event_is_exported_once_when_each_process_is_killed(export):
    server, uuids = export.server, []
    export.create(every="3s")
    for victim, method, name in [("server", "PUT", "part-"), ("engine\0", "GET", "part-"),
                                 ("relay\0", "PUT", "manifest"), ("server", "PUT", "manifest")]:
        captured = threading.Event()

        def kill_before_responding(request):
            request.forward()
            captured.wait(HANG_SECONDS)
            server.kill() if victim == "server" else kill_child(server, victim)

        done = inject(export, method, name, kill_before_responding)
        uuids += [event["uuid"] for event in export.capture_all([{"event": "e"}] * 50)]
        captured.set()
        assert done.wait(HANG_SECONDS)
        if victim == "server":
            server.start()
    export.check_exported(uuids)


def test_a_restored_export_conflicts_until_it_adopts_verified_manifests(external, make_server, workdir):
    uuids = [external.capture()]
    external.create()
    external.check_exported(uuids)
    external.server.cli("backup", workdir / "backup", check=0)
    uuids.append(external.capture())
    external.check_exported(uuids)
    external.server.stop()
    published = external.manifests()
    assert tallyman("restore", workdir / "backup", "--data", workdir / "restored").returncode == 0
    external.server = make_server(*external.server.args, name="restored")
    external.server.cli("sinks", "resume", check=0)
    uuids.append(external.capture())
    external.resume(409, adopt=True)
    external.resume(reviewed=True)
    external.wait("reason", "manifest_conflict")
    assert external.manifests() == published

    key, manifest = [item for item in published.items() if item[1]["rows"]][-1]
    huge_mark = json.dumps({**manifest, "mark": str(2**63 - 2)}, separators=(",", ":")).encode()
    for name, content, message in [(manifest["files"][0]["key"], b"x", "SHA-256"), (key, huge_mark, "mark"),
                                   (key, b"{}", "does not continue")]:
        original = external.bucket.get(name)
        external.bucket.put(name, content)
        external.resume(adopt=True)
        assert external.wait("error", message)["reason"] == "manifest_conflict"
        external.bucket.put(name, original)
    external.relay.intercept = lambda _: (503, {}, b"")
    external.resume(adopt=True)
    external.wait("error", "503")
    external.resume()  # only ends the backoff
    external.relay.reset()
    external.check_exported(uuids)
    external.server.stop()
    assert verify(external.server.data)["ok"]


def test_deleting_the_project_removes_the_objects_of_current_and_deleted_exports(export):
    def delete():
        return export.request("DELETE", f"/api/v1/projects/{export.name}")

    export.create(bucket="never-worked")
    export.create()
    export.check_exported([export.capture()])
    assert export.request("DELETE", export.path).status == 204
    export.create(prefix="")
    export.wait("cursor", "Z")
    unrelated = export.settings["prefix"] + "unrelated"
    export.bucket.put(unrelated, b"stays")
    export.relay.intercept = lambda _: (503, {}, b"")
    wait_for(lambda: "503" in delete().json.get("last_error", ""))
    export.relay.reset()
    wait_for(lambda: delete().status == 204)
    assert export.bucket.keys() == [unrelated]


@pytest.mark.integration
@pytest.mark.parametrize("choice", ["--abandon-exports", "--reviewed", "resume"])
def test_a_restored_copy_deletes_no_export_before_review(make_server, workdir, minio, choice):
    with S3Relay(minio) as relay:
        export = Export(make_server(*server_flags(workdir), env=ENV), minio, relay)
        roots = []
        for _ in range(2):
            roots.append(f"{export.settings['prefix']}{export.create()['id']}/")
            export.wait("cursor", "Z")
            if len(roots) == 1:
                assert export.request("DELETE", export.path).status == 204
        export.server.cli("backup", workdir / "backup", check=0)
        export.server.stop()
        restored = tallyman("restore", workdir / "backup", "--data", workdir / "copy")
        assert restored.stdout.count("--reviewed --adopt") == 1
        copy = export.server = make_server(*export.server.args, name="copy", env=ENV)
        copy.cli("sinks", "resume", check=0)
        before = export.bucket.keys()

        question = copy.cli("project", "delete", export.name, check=2).stderr
        for root in roots:
            assert f"{relay.url}/{export.bucket.name}/{root} (restored" in question
        if choice == "resume":
            export.resume(reviewed=True, adopt=True)
        preview = export.call("preview-project-deletion", "deletion", 200)["exports"]
        assert [item["needs_review"] for item in preview] == [True, choice != "resume"]
        wait_for(lambda: export.call("delete-project", f"/api/v1/projects/{export.name}", 202).get("needs_review"))
        assert "--abandon-exports" in copy.cli("project", "delete", export.name, "--yes", check=1).stdout
        if choice == "resume":
            assert export.bucket.keys() == [key for key in before if key.startswith(roots[0])] != []
            return
        assert export.bucket.keys() == before
        copy.stop()  # no pipeline is left to start the relay process
        copy.start()
        listed = copy.cli("project", "delete", export.name, "--yes", choice).stderr
        assert [f"{root}\n" in listed for root in roots] == [choice == "--reviewed"] * 2
        wait_for(lambda: export.request("DELETE", f"/api/v1/projects/{export.name}").status == 204)
        assert export.bucket.keys() == (before if choice == "--abandon-exports" else [])


@pytest.mark.parametrize("then", ["stays paused", "is deleted", "is resumed", "catches up"])
def test_windows_from_after_the_backup_are_reported_and_deleted(make_server, workdir, minio, then):
    def delete(query=""):
        return export.call("delete-project", f"/api/v1/projects/{export.name}{query}", 202)

    def erase():
        return json.loads(copy.cli("person", "erase", export.name, "ann",
                                   "--no-physical", "--yes", "--json", check=0).stdout)

    def backups_of_unknown_age(report):
        return [row["place"] for row in report["places"] if "those from after the restored backup" in row["detail"]]

    def exports_to_check():
        preview = copy.cli("project", "delete", export.name, check=2).stderr
        assert "created after the restored backup" in preview
        return set(re.findall(r"check afterwards .*(pl_\w+)/", preview))

    with S3Relay(minio) as relay:
        export = Export(make_server(*server_flags(workdir), env=ENV), minio, relay)
        export.server.settle()
        export.server.cli("sinks", "pause", check=0)
        broken = [export.create(**{name: "never-worked"})["id"]
                  for name in ("bucket", "secret_access_key") if name not in minio.lenient]
        pipeline = export.create()["id"]
        export.server.cli("backup", workdir / "backup", check=0)
        export.server.cli("sinks", "resume", check=0)
        export.check_exported([export.capture(distinct_id="ann")])
        export.server.stop()
        assert tallyman("restore", workdir / "backup", "--data", workdir / "copy").returncode == 0
        copy = export.server = make_server(*export.server.args, name="copy", env=ENV)
        copy.cli("sinks", "resume", check=0)
        if then == "catches up":
            export.resume(reviewed=True, adopt=True)
            assert len(export.exported()) == 1
        relay.intercept = lambda _: (503, {}, b"")
        if then == "is resumed":
            export.resume(reviewed=True, adopt=True)
        elif then == "is deleted":
            assert export.request("DELETE", export.path).status == 204

        report = erase()
        extent = {"is deleted": "all files", "catches up": "windows up to"}.get(then, "all windows")
        assert [row["place"] for row in report["places"] if f"{pipeline}: {extent}" in row["detail"]] == [
            "published_export"]
        assert "unknown_pipelines" in [row["place"] for row in report["places"]]
        assert backups_of_unknown_age(report) == ["local_backups", "offsite_backups"]
        copy.cli("backup", workdir / "later", check=0)
        assert backups_of_unknown_age(erase()) == ["offsite_backups"]
        unverified = {*broken} if then == "catches up" else {*broken, pipeline}
        assert exports_to_check() == unverified

        if then in ("stays paused", "is deleted"):
            wait_for(lambda: delete().get("needs_review"))
        wait_for(lambda: "503" in delete("?reviewed=true").get("last_error", ""))
        assert exports_to_check() == unverified
        relay.reset()
        copy.cli("project", "delete", export.name, "--reviewed", "--yes", "--wait", str(HANG_SECONDS), check=0)
        assert export.bucket.keys() == []
        assert all(f"cannot list the objects of restored export {name}" in copy.log for name in broken)
        assert copy.stop() == 0 and verify(copy.data)["ok"]


def test_a_window_is_written_again_if_its_files_changed_during_a_pause(export):
    refused = threading.Event()

    def refuse_manifests(request):
        if request.command == "PUT" and "manifest" in request.path and uploaded():
            refused.set()
            return 503, {}, b""
        return request.forward()

    def uploaded():
        return [key for key in export.bucket.keys() if "/part-" in key]

    export.relay.intercept = refuse_manifests
    event = export.capture()
    export.create()
    assert refused.wait(HANG_SECONDS)
    export.call("pause-pipeline", f"{export.path}/pause", 200, {})
    export.bucket.put(uploaded()[0], b"replaced")
    export.relay.reset()
    export.resume()
    export.check_exported([event])


def test_a_window_is_written_again_if_an_event_is_erased_before_its_manifest(export):
    refused, reported = threading.Event(), threading.Event()

    def refuse_manifests_with_files(request):
        manifest = request.command == "PUT" and "manifest.json" in request.path
        if manifest and any("/part-" in key for key in export.bucket.keys()):
            refused.set()
            reported.wait(HANG_SECONDS)  # A retry would discard the window before the erasure reports it.
            return 507, {}, b""
        return request.forward()

    export.relay.intercept = refuse_manifests_with_files
    _, kept = export.capture_all([{"event": "e", "distinct_id": user} for user in ("ann", "bob")])
    pipeline = export.create()["id"]
    assert refused.wait(HANG_SECONDS)
    report = json.loads(export.server.cli("person", "erase", export.name, "ann",
                                          "--no-physical", "--yes", "--json", check=0).stdout)
    reported.set()
    assert {(row["place"], row["state"]) for row in report["places"] if pipeline in row["detail"]} == {
        ("published_export", "kept"), ("unpublished_export", "pending")}
    export.relay.intercept = lambda request: request.forward()
    export.check_exported([kept["uuid"]])


def test_abandoned_exports_do_not_block_the_deletion(export):
    export.create()
    export.wait("cursor", "Z")
    export.relay.intercept = lambda _: (503, {}, b"")
    wait_for(lambda: export.request("DELETE", f"/api/v1/projects/{export.name}?abandon_exports=true").status == 204)
    assert export.manifests()


@pytest.mark.parametrize("reachable", [True, False])
def test_a_deletion_tries_once_to_remove_an_interrupted_test_object(export, reachable):
    export.relay.intercept = lambda request: request.forward() if request.command == "PUT" else None
    export.create()
    wait_for(lambda: export.show()["error"])
    export.call("pause-pipeline", f"{export.path}/pause", 200, {})
    [probe] = export.bucket.keys()
    if reachable:
        export.relay.reset()
    export.delete_project()
    assert export.bucket.keys() == ([] if reachable else [probe])
