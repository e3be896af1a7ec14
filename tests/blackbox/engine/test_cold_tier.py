"""The embedded engine's cold tier against a real MinIO."""
import contextlib
import os
import shutil
import ssl
import subprocess
import threading
import uuid

import pytest
from both_engines import EAGER
from capture_world import Far
from cold_tier import DISKS, TABLE, cold_flags, insert_old
from conftest import tallyman
from engine_world import Engine
from export_client import ENV, Export, server_flags
from import_kit import line, run
from live_files import live_paths
from mutation_client import MONTH_START_MS, Client, edit_database
from real_minio import S3Relay, credentials_file
from waiting import wait_for

SUMMARY = "SELECT count() AS n, sum(cityHash64(uuid, event, raw)) AS hash FROM raw_events"


def cold_problem(client):
    problems = client.request("GET", "/api/v1/status").json["problems"]
    return "".join(problem["detail"] for problem in problems if problem["code"] == "cold_tier_failing")


class Site(Client):
    """A server that had two old captured events, 2,000 old rows and one recent event before it was tiered."""

    def __init__(self, make_server, flags, *always):
        self.make_server, self.flags = make_server, [*flags, *always]
        super().__init__(make_server("--engine", "off"), lambda sql: Far(self.server).ask(sql).strip())
        self.old = [self.capture(), self.capture()]
        self.server.stop()
        edit_database(self.server, f"UPDATE events SET checksum = NULL, received_ms = {MONTH_START_MS}")
        self.start(always)
        self.recent = self.capture()
        self.settle()
        self.sql(insert_old(self.name, 2000, "2025-01-01", raw_bytes=18000))  # large enough for a file per column
        self.expected = self.query()
        self.start()
        self.wait_cold()

    def start(self, flags=None, name="data"):
        self.server.stop()
        self.server = self.make_server(*(self.flags if flags is None else flags), name=name)

    def wait_cold(self):
        def moved():
            with contextlib.suppress(OSError):
                return self.sql(DISKS) == "['cold']"
        wait_for(moved)

    def query(self, sql=SUMMARY, status=200):
        response = self.request("POST", "query", {"sql": sql})
        assert response.status == status, response.body
        return response.json.get("data")

    def count(self, source):
        return int(self.query(f"SELECT count() AS n FROM {source}")[0]["n"])

    def start_error(self, flags=None):
        self.start(flags)
        return wait_for(lambda: self.request("GET", "/api/v1/status").json["engine"]["detail"])

    def problem(self):
        return cold_problem(self)

    def verify_query_table(self):
        wait_for(lambda: self.request("GET", "/api/v1/query-table").json["state"] == "ready")
        self.server.cli("query-table", "verify", check=0)


@pytest.fixture
def bucket(minio):
    return minio.bucket()


@pytest.fixture
def relay(minio):
    with S3Relay(minio) as started:
        yield started


@pytest.fixture
def site(make_server, bucket, relay, workdir):
    return Site(make_server, cold_flags(bucket, workdir, relay.url))


def test_mutations_and_project_deletion_reach_cold_parts(site, bucket):
    assert site.query() == site.expected
    assert site.sql(f"SELECT _disk_name FROM {TABLE} WHERE uuid = '{site.recent}'") == "default"
    site.server.cli("query-table", "rebuild", check=0)
    site.verify_query_table()
    site.correct(site.old[0], {"event": "fixed"})
    site.correct(site.recent, {"event": "fixed"})
    site.delete(site.old[1])
    site.settle()
    site.server.kill()
    site.start()
    site.verify_query_table()
    mutations = [path.read_text() for path in live_paths(site.server.data, "engine/data/store/*/*/mutation_*.txt")]
    assert sum("MATERIALIZE TTL" in text for text in mutations) == 1
    for view in ("events", "raw_events"):
        assert (site.count(view), site.count(f"{view} WHERE event = 'fixed'")) == (2002, 2)

    site.sql(insert_old("other", 5, "2025-01-01"))
    site.sql(insert_old("other", 5, "2025-02-01"))
    site.wait_cold()
    largest = max(bucket.keys(), key=lambda key: len(bucket.minio.request("GET", f"/{bucket.name}/{key}")[2]))
    site.sql(f"ALTER TABLE {TABLE} MODIFY SETTING old_parts_lifetime = 1")
    site.delete_project()
    if not os.environ.get("QUICK"):  # ClickHouse removes old parts about twice a minute.
        wait_for(lambda: largest not in bucket.keys())
    assert site.sql(f"SELECT project, count(), sum(length(raw)) FROM {TABLE} GROUP BY ALL") == "other\t10\t100"
    site.server.stop()
    for path in [site.server.log_path, *site.server.data.rglob("*")]:
        assert not path.is_file() or bucket.minio.secret_key.encode() not in path.read_bytes(), path


@pytest.mark.slow
def test_a_physical_erasure_reaches_cold_parts(site, bucket):
    user = "qZ7xKp2mVw9RtLb4YhNc"

    def objects_with_user():
        return [key for key in bucket.keys()
                if user.encode() in bucket.minio.request("GET", f"/{bucket.name}/{key}")[2]]

    site.correct(site.old[0], {"event": "e", "distinct_id": user})
    site.settle()
    site.wait_cold()
    assert objects_with_user()
    site.sql(insert_old("other", 5, "2025-01-01"))
    site.wait_cold()
    other_days = f"SELECT DISTINCT _part FROM {TABLE} WHERE project = 'other'"
    parts = site.sql(other_days)
    report = site.server.cli("person", "erase", site.name, user, "--yes", check=0).stdout
    assert parts and site.sql(other_days) == parts
    assert ["cold_tier", "removed"] in [line.split()[:2] for line in report.splitlines()]
    assert objects_with_user() == []
    assert site.sql(f"SELECT groupArray(is_deleted) FROM {TABLE} WHERE uuid = '{site.old[0]}'") == "[1]"
    site.verify_query_table()
    assert site.count("events") == 2002


@pytest.mark.slow
def test_an_erasure_reports_what_a_crashed_move_may_have_left(site, relay):
    def kept():
        report = site.server.cli("person", "erase", site.name, "ann", "--yes", check=0).stdout
        return "cold_leftovers" in report

    uploading, killed, forward = threading.Event(), threading.Event(), relay.intercept

    def hold_uploads(request):
        if request.command == "PUT" and not killed.is_set():
            uploading.set()
            killed.wait()
        return forward(request)

    site.server.kill()
    site.start()
    assert not kept()
    relay.intercept = hold_uploads
    site.sql(insert_old("other", 5, "2025-02-01"))
    wait_for(uploading.is_set)
    site.server.kill()
    killed.set()
    site.start()
    site.wait_cold()
    assert kept()


def test_a_copy_of_the_directory_leaves_the_objects_alone(site, bucket, workdir):
    site.server.stop()
    objects = {key: bucket.get(key) for key in bucket.keys()}
    for name in "copy", "same-inode":
        subprocess.run(["cp", "-a", workdir / "data", workdir / name], check=True)
    home = workdir / "same-inode/engine/cold-home"
    home.write_text(f"{home.with_name('cold-id').stat().st_ino} {home.read_text().split()[1]}\n")
    for name in "same-inode", "copy":
        site.start(name=name)
        wait_for(lambda: "remove engine/cold-home" in site.problem())
    advice = "otherwise restore a backup instead"
    wait_for(lambda: advice in site.request("GET", "/api/v1/status").json["engine"]["detail"])
    assert advice in site.server.cli("query", site.name, "SELECT 1", "--retry", "0s", check=1).stderr
    refusal = site.server.cli("backup", workdir / "backup", "--retry", "0s", check=1).stderr
    assert "needs a running engine" in refusal and "the server" not in refusal
    site.delete(site.old[0])
    site.capture()
    site.server.stop()
    assert {key: bucket.get(key) for key in bucket.keys()} == objects

    (workdir / "data").rename(workdir / "renamed")
    site.start(name="renamed")
    assert site.query() == site.expected

    site.start(name="copy")
    wait_for(site.problem)
    (workdir / "copy/engine/cold-home").unlink()
    site.settle()
    assert site.count("events") == 2003 and (workdir / "copy/engine/cold-home").exists()
    wait_for(lambda: not site.problem())


def test_an_event_retention_reaches_cold_parts(site):
    site.sql(insert_old("other", 5, "2025-01-01"))
    site.wait_cold()
    assert site.call("set-event-retention", "event-retention", 200, {"days": 30})["events"] == 2002
    wait_for(lambda: site.call("get-event-retention", "event-retention", 200)["state"] == "active")
    site.start()
    site.verify_query_table()
    assert [row["uuid"] for row in site.rows("uuid", TABLE)] == [site.recent]
    assert site.sql(f"SELECT count(), any(_disk_name) FROM {TABLE} WHERE project = 'other'") == "5\tcold"
    assert "engine_events_lost" not in site.server.log_path.read_text()


@pytest.mark.slow
def test_the_undo_of_an_import_reaches_cold_parts(site):
    def load(name):
        lines = "".join(line(name, uuid=str(uuid.UUID(int=n + 1))) for n in range(10))
        return run(site.server, site, "-", "--yes", input=lines)[0]

    def disks(name):
        return site.sql(f"SELECT count(), groupUniqArray(_disk_name) FROM {TABLE} WHERE event = '{name}'")

    with site.paused():
        assert load("wrong") == (10, 0, 0)
        site.server.stop()
        edit_database(site.server, f"UPDATE events SET checksum = NULL, received_ms = {MONTH_START_MS};"
                                   f"UPDATE import_ranges SET first_ms = {MONTH_START_MS}, last_ms = {MONTH_START_MS}")
        site.start()
    wait_for(lambda: site.server.get("/api/v1/status", unix=True).json["engine"]["state"] == "running")
    site.settle()
    site.wait_cold()
    assert disks("wrong") == "10\t['cold']"
    site.server.cli("import", "undo", site.name, "1", "--yes", check=0)
    assert disks("wrong") == "0\t[]" and site.query() == site.expected
    assert load("right") == (10, 0, 0)
    site.server.settle()
    site.verify_query_table()
    site.server.cli("engine", "check", check=0)
    assert (site.count("events"), site.count("events WHERE event = 'right'")) == (2013, 10)
    assert "engine_events_lost" not in site.server.log_path.read_text()


def test_a_backup_restores_without_the_bucket(site, bucket, workdir):
    backup = str(workdir / "backup")
    for _ in range(2):
        site.server.cli("backup", backup, check=0)
    assert not (site.server.data / "engine/cold-backup").exists()
    site.server.stop()
    assert "needs a running engine" in site.server.cli("backup", backup, check=1).stderr
    old_id = (site.server.data / "engine/cold-id").read_text()
    for key in bucket.keys():
        bucket.delete(key)
    result = tallyman("restore", backup, "--verify", "--data", str(workdir / "restored"))
    assert result.returncode == 0, result.stderr
    for flags in ([], site.flags):
        site.start(flags, name="restored")
        assert site.query() == site.expected
        assert site.sql(f"CHECK TABLE {TABLE} SETTINGS check_query_single_value_result = 1") == "1"
        assert (site.sql(DISKS), bucket.keys()) == ("['default']", [])
    site.server.cli("sinks", "resume", check=0)
    site.wait_cold()
    assert site.query() == site.expected
    assert not bucket.keys(f"events/{old_id}")
    site.verify_query_table()
    site.server.cli("backup", backup, check=0)


def test_a_tiered_table_in_uuid_order_is_migrated_and_stays_tiered(make_server, bucket, workdir):
    flags, backup = cold_flags(bucket, workdir), str(workdir / "backup")
    site = Site(make_server, flags, "--query-table", "off")
    tables = "SELECT name, sorting_key, storage_policy FROM system.tables WHERE startsWith(name, 'events_v2')"
    assert site.sql(tables) == "events_v2\tproject, uuid\ttiered"
    old_objects = {key for key in bucket.keys() if not key.endswith("/marker")}
    site.start(flags)
    site.verify_query_table()
    site.wait_cold()
    assert site.sql(tables) == "events_v2\tproject, received_at, uuid\ttiered"
    assert site.sql(f"SELECT _disk_name FROM {TABLE} WHERE uuid = '{site.recent}'") == "default"
    assert site.query() == site.expected
    wait_for(lambda: not old_objects & set(bucket.keys()))
    site.server.cli("backup", backup, check=0)
    site.start(flags)
    assert site.query() == site.expected
    site.server.cli("engine", "check", check=0)
    assert site.request("GET", "/api/v1/status").json["problems"] == []
    result = tallyman("restore", backup, "--verify", "--data", str(workdir / "restored"))
    assert result.returncode == 0, result.stderr
    site.start([], name="restored")
    assert site.query() == site.expected


@pytest.mark.slow
def test_lost_cold_and_local_parts_are_recovered(site, workdir):
    backup = str(workdir / "backup")
    site.server.cli("backup", backup, check=0)
    site.server.stop()
    for pattern in "disks/cold/store/*/*/20*", "store/*/*/20??????_*":
        for part in list((site.server.data / "engine/data").glob(pattern)):
            shutil.rmtree(part)
    site.start()
    site.server.cli("engine", "check", check=3)
    site.server.cli("engine", "recover", backup, check=0)
    assert site.query() == site.expected
    site.wait_cold()
    site.verify_query_table()
    site.server.cli("backup", backup, check=0)


@pytest.mark.slow
def test_an_outage_leaves_delivery_and_recent_queries_working(site, relay, workdir):
    site.verify_query_table()
    relay.intercept = lambda _: None
    site.query(status=503)
    site.capture()
    site.sql(insert_old(site.name, 1, "2025-03-01"))
    site.settle()
    for view in "events", "raw_events":
        assert site.count(f"{view} WHERE received_at > now() - INTERVAL 1 DAY") == 2
    site.server.cli("backup", str(workdir / "backup"), check=1)
    site.delete(site.old[0])  # waits for the bucket, and must not hold up new events
    site.start()
    site.capture()
    wait_for(lambda: site.delivery()["pending"] == 0)
    assert site.delivery()["pending_mutations"] == 1
    assert wait_for(site.problem)
    assert b"needs the cold tier's bucket" in site.request("POST", "query", {"sql": SUMMARY}).body
    relay.reset()
    wait_for(lambda: site.request("POST", "query", {"sql": SUMMARY}).status == 200 and not site.problem())
    site.settle()
    site.wait_cold()
    assert site.count("events") == site.count("raw_events") == 2005


@pytest.mark.costly
def test_reports_on_stored_sessions_need_no_bucket(site, relay):
    def events():
        response = site.request("POST", "traffic", {"days": 2})
        assert response.status == 200, response.body
        return response.json["current"]["events"]

    site.server.env |= EAGER
    site.server.stop()
    site.server.start().settle()
    assert events() == 3
    relay.intercept = lambda request: None
    site.capture()
    site.server.settle()
    assert events() == 4
    relay.reset()
    site.delete(site.old[0])
    site.settle()
    site.wait_cold()
    assert events() == 3


@pytest.mark.slow
def test_delivery_survives_a_restart_in_an_outage_after_parts_were_rewritten_in_the_bucket(site, relay):
    engine = site.server.data / "engine"

    def cached(partition):
        """Waits until the partition's newest part has a spare copy, which is named after its checksums' object."""
        part = max(engine.glob(f"data/disks/cold/store/*/*/{partition}_*"), key=lambda path: path.stat().st_mtime)
        name = (part / "checksums.txt").read_text().split()[4]
        spare = engine / "cold-cache/spare" / site.sql(f"SELECT lower(hex(reverse(sipHash128('{name}'))))")
        wait_for(spare.exists)
        return spare

    site.sql(insert_old("other", 5, "2024-01-01"))  # a compact part
    site.wait_cold()
    site.sql(f"ALTER TABLE {TABLE} DELETE IN PARTITION 20240101 WHERE event = '0' SETTINGS mutations_sync = 1")
    cached(20240101)
    site.sql(f"OPTIMIZE TABLE {TABLE} PARTITION 20250101 FINAL")
    cached(20250101)
    relay.intercept = lambda _: None
    for recent in "2", "3":
        site.server.kill()
        site.start()
        site.capture()
        site.settle()
        assert site.sql(f"SELECT count() FROM {TABLE} WHERE received_at > now() - INTERVAL 1 DAY") == recent
    site.server.stop()
    shutil.rmtree(engine / "cold-cache")
    assert "needs the bucket" in site.start_error() and wait_for(site.problem)
    relay.reset()
    site.start()
    assert site.count("raw_events") == 2005
    assert site.sql(f"SELECT count() FROM {TABLE} WHERE project = 'other'") == "4"

    site.sql(f"OPTIMIZE TABLE {TABLE} PARTITION 20240101 FINAL")
    spare = cached(20240101)
    site.sql(f"ALTER TABLE {TABLE} MODIFY SETTING old_parts_lifetime = 1")
    site.sql(f"ALTER TABLE {TABLE} DROP PARTITION 20240101")
    wait_for(lambda: not spare.exists())


def test_a_failing_new_tier_is_a_problem_and_starts_once_it_works(make_server, bucket, relay, workdir):
    tokens = set()

    def without_conditions(request):
        tokens.add(request.headers["x-amz-security-token"])
        return (501, {}, b"") if "If-None-Match" in request.headers else request.forward()

    relay.intercept = without_conditions
    flags = cold_flags(bucket, workdir, relay.url)
    (workdir / "keys").unlink()
    server = make_server(*flags)
    client = Client(server, lambda sql: Far(server).ask(sql).strip())
    client.capture()
    client.settle()
    assert "key file" in wait_for(lambda: cold_problem(client))
    client.sql(insert_old("other", 5, "2025-01-01"))
    keys = bucket.minio.temporary_keys()
    (workdir / "new").write_text(credentials_file(keys))
    (workdir / "new").rename(workdir / "keys")

    def moved():
        with contextlib.suppress(OSError, AssertionError):  # The engine restarts.
            return client.sql(DISKS) == "['cold']"

    wait_for(moved)
    wait_for(lambda: not cold_problem(client))
    assert tokens == {keys["session_token"]}


@pytest.mark.slow
def test_a_silent_endpoint_does_not_hang_a_query(site, relay):
    done = threading.Event()
    relay.intercept = lambda _: done.wait(60) and None
    try:
        with pytest.raises(AssertionError, match="503"):
            Far(site.server).ask(f"SELECT max(raw) FROM {TABLE} FINAL", timeout=29)
    finally:
        done.set()


@pytest.mark.slow
def test_wrong_settings_and_missing_objects_stop_the_engine_and_lose_nothing(site, bucket, workdir):
    assert "set cold_url again" in site.start_error([])
    assert "check cold_url" in site.start_error(cold_flags(bucket.minio.bucket(), workdir))
    (workdir / "keys").write_text(f"{bucket.minio.access_key}\nwrong\n")
    assert "SignatureDoesNotMatch" in site.start_error([flag.replace("/events/", "/other/") for flag in site.flags])
    for message in "SignatureDoesNotMatch", "key file":
        starts = site.server.log_path.read_text().count("is ready")
        site.start()
        wait_for(lambda: site.server.log_path.read_text().count("is ready") > starts)
        wait_for(lambda: message in site.problem())
        site.server.stop()
        (workdir / "keys").unlink(missing_ok=True)
    objects = {key: bucket.get(key) for key in bucket.keys() if not key.endswith("/marker")}
    for key in objects:
        bucket.delete(key)
    flags = cold_flags(bucket, workdir)
    for _ in range(2):
        assert "objects may be missing" in site.start_error(flags)
    for key, content in objects.items():
        bucket.put(key, content)
    site.start(flags)
    assert site.query() == site.expected
    (site.server.data / "engine/cold-id").unlink()
    assert "cold-id" in site.start_error(flags)


@pytest.mark.slow
def test_no_single_missing_object_hides_rows(bucket, workdir, request):
    engine = Engine(workdir / "engine", *cold_flags(bucket, workdir)).start()
    request.addfinalizer(engine.stop)
    engine.value(insert_old("shop", 10, "2025-01-01"))
    wait_for(lambda: engine.value(DISKS) == "['cold']\n")
    select = f"SELECT * FROM {TABLE} FINAL ORDER BY uuid"
    expected = engine.value(select)
    for key in bucket.keys():
        engine.stop()
        content = bucket.get(key)
        bucket.delete(key)
        try:
            response = engine.start().ask(select)
        except AssertionError:
            assert engine.process.returncode == 4
        else:
            assert response.status != 200 or response.body.decode() == expected
        bucket.put(key, content)
    engine.stop()
    assert engine.start().value(select) == expected


@pytest.mark.slow
def test_an_existing_ttl_an_interrupted_start_and_a_changed_age(bucket, workdir, request):
    plain, tiered = Engine(workdir / "engine").start(), Engine(workdir / "engine", *cold_flags(bucket, workdir))
    request.addfinalizer(plain.stop)
    request.addfinalizer(tiered.stop)
    plain.value(f"ALTER TABLE {TABLE} MODIFY TTL toDateTime(received_at) + INTERVAL 900 DAY")
    plain.stop()
    tiered.start().stop()
    assert "has a TTL" in (workdir / "engine/cold-error").read_text()
    plain.start().value(f"ALTER TABLE {TABLE} REMOVE TTL")
    plain.stop()
    tiered.args[-1] = "10000"
    definition, = workdir.glob("engine/data/store/*/*/events_v2.sql")
    before = definition.read_bytes()
    tiered.start().stop()
    definition.write_bytes(before)  # as after a crash while the policy is being set
    tiered.start().value(insert_old("shop", 10, "2025-01-01"))
    tiered.stop()
    tiered.args[-1] = "30"
    tiered.start()
    wait_for(lambda: tiered.value(DISKS) == "['cold']\n")


def test_an_export_reads_cold_parts_over_verified_tls(make_server, bucket, relay, workdir):
    def certificate(name):
        path, context = workdir / name, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}", "-addext",
                        "subjectAltName=DNS:localhost", "-out", path, "-keyout", f"{path}.key"], check=True)
        context.load_cert_chain(path, f"{path}.key")
        return context

    with S3Relay(bucket.minio) as secure:
        context = certificate("trusted")
        secure.get_request = lambda: (context.wrap_socket(secure.socket.accept()[0], server_side=True), None)
        server = make_server(*server_flags(workdir), *cold_flags(bucket, workdir, f"https://localhost:{secure.port}"),
                             env=ENV | dict.fromkeys(["SSL_CERT_FILE", "CURL_CA_BUNDLE"], str(workdir / "trusted")))
        export = Export(server, bucket.minio, relay, Far(server).ask)
        wait_for(lambda: export.request("POST", "query", {"sql": SUMMARY}).status == 200)
        server.cli("backup", str(workdir / "backup-of-an-empty-table"), check=0)
        event = export.capture()
        export.settle()
        day = export.sql(f"SELECT _partition_id FROM {TABLE}")
        export.sql(f"ALTER TABLE {TABLE} MOVE PARTITION {day} TO VOLUME 'cold'")
        export.create()
        export.check_exported([event])
        context = certificate("untrusted")
        response = export.request("POST", "query", {"sql": SUMMARY})
        assert response.status == 503 and b"certificate" in response.body.lower(), response.body


@pytest.mark.parametrize("url", ["s3://bucket", "https://127.0.0.1", "https://127.0.0.1/a<b>", "https://127.0.0.1/",
                                 "https://user:secret@127.0.0.1/bucket", "http://s3.invalid/bucket"])
def test_an_invalid_url_is_refused(url):
    result = tallyman("serve", "--check-config", "--cold-url", url, "--cold-region", "r",
                      "--cold-credentials-file", "keys")
    assert result.returncode == 2 and "cold_url" in result.stderr and "secret" not in result.stderr
