"""The queue's snapshots in PostgreSQL, and the ways into and out of an instance: adoption, backups and upgrades."""
import concurrent.futures
import hashlib
import json
import shutil
import subprocess

import capture_cluster
import cluster_kit
import pytest
from capture_cluster import has_receipt, pageview, position_of, tables_of
from cluster_kit import Instance
from conftest import tallyman, verify
from erasure_kit import decompress
from mutation_client import Client
from upgrade.upgrade_support import unpack
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.integration
slow = pytest.mark.slow
postgres, proxy, instance = cluster_kit.postgres, cluster_kit.proxy, capture_cluster.instance
LOADING, REMEDY = "loading the snapshot", "; run `tallyman cluster snapshot` while another node is active"


def compressed(data):
    """As a PostgreSQL literal."""
    frame = subprocess.run(["zstd", "-c", f"--stream-size={len(data)}"], input=data, capture_output=True, check=True)
    return f"'\\x{frame.stdout.hex()}'"


def content_of(postgres, table, row):
    return decompress(bytes.fromhex(postgres.sql(f"SELECT encode(body, 'hex') FROM {table} {row}")))


def of_queue(instance):
    return f"WHERE instance = '{instance.name}/queue'"


def append_entry(instance, version):
    """Appends what a node of that schema version would write to add the row ('forged', 7) to `meta`."""
    entry = version.to_bytes(4, "big") + b"P\2\1\0meta\0" + b"\x12\0" + b"\3\6forged" + b"\1" + (7).to_bytes(8, "big")
    digest = hashlib.sha256(bytes.fromhex(instance.queue_row("encode(hash, 'hex')")) + entry).hexdigest()
    instance.postgres.sql(
        f"WITH head AS (UPDATE tm_head SET events = events + 1, confirmed = events + 1, hash = '\\x{digest}'"
        f" {of_queue(instance)} RETURNING instance, events, hash)"
        f" INSERT INTO tm_entry SELECT *, {compressed(entry)} FROM head")


def schema_version(data):
    return dict(tables_of(data)["node_state"])[b"schema"]


def standalone_project(make_server, name):
    server = make_server("--engine", "off", name=name)
    client, event = Client(server), pageview()
    assert server.request("POST", "/batch/", json.dumps({"api_key": client.token, "batch": [event]})).status == 200
    assert server.stop() == 0
    return server, client, event


def test_outrun_and_empty_nodes_start_from_the_snapshot(instance):
    a, b, down = instance.first(), instance.node("b"), instance.node("down")
    client = instance.client()
    instance.compare(a, down)
    assert down.stop() == 0
    for _ in range(3):
        instance.capture(client)
    client.settle()
    instance.snapshot()
    assert "wrote a snapshot" in b.log + a.log
    oldest = int(instance.postgres.sql(f"SELECT min(events) FROM tm_entry {of_queue(instance)}"))
    assert oldest > position_of(down.data) + 1
    instance.capture(client)
    instance.compare(a, down.start())
    assert down.log.count(LOADING) == 2
    assert b.stop() == 0
    instance.lose(a)
    instance.capture(client)
    a.start()
    instance.check_events(client)


@slow
def test_an_interrupted_upload_leaves_the_old_snapshot(instance, postgres, proxy):
    a = instance.first(via=proxy.via)
    client, process = instance.client(), a.process
    instance.capture(client)
    proxy.marker = b"SQLite format 3"
    proxy.at("commit response", lambda *_: process.kill())
    with concurrent.futures.ThreadPoolExecutor() as pool:
        request = pool.submit(instance.snapshot)
        process.wait(HANG_SECONDS)
        a.kill()
        assert (a.data / "snapshot.out").exists()
        assert postgres.sql(f"SELECT count(DISTINCT entries) FROM tm_snapshot_chunk {of_queue(instance)}") == "2"
        instance.vacate()
        b = instance.node("b")
        request.result()
    assert f"{LOADING} at entry 0" in b.log
    assert postgres.sql(f"SELECT count(DISTINCT entries) FROM tm_snapshot_chunk {of_queue(instance)}") == "1"
    assert not (a.start().data / "snapshot.out").exists()
    instance.node("c")
    instance.check_events(client)


@slow
@pytest.mark.parametrize("interruption", ["kill", "SIGTERM", "newer snapshot"])
def test_an_interrupted_download_starts_again(instance, postgres, interruption):
    instance.first()
    client = instance.client()
    instance.capture(client)
    # Only the download reads `body`.
    postgres.sql("ALTER TABLE tm_snapshot_chunk RENAME body TO hidden")
    try:
        b = instance.node("b")
        wait_for(lambda: b.log.count(LOADING) > 1, "a second attempt")
        assert b.status["cluster"]["state"] == "standby" and position_of(b.data) is None
        if interruption == "kill":
            b.kill()
            (b.data / "snapshot.in").write_bytes(b"SQLite format 3\0 and no more")
        elif interruption == "SIGTERM":
            assert b.stop() == 0
    finally:
        postgres.sql("ALTER TABLE tm_snapshot_chunk RENAME hidden TO body")
    if interruption == "newer snapshot":
        instance.snapshot()
    else:
        b.start()
    instance.check_events(client)
    assert not (b.data / "snapshot.in").exists()


@pytest.mark.costly
@pytest.mark.parametrize("damage", ["content", pytest.param("frame", marks=slow)])
@pytest.mark.parametrize("table", ["tm_entry", "tm_snapshot_chunk"])
def test_damage_stops_only_the_node_that_reads_it(instance, postgres, table, damage):
    a = instance.first()
    client = instance.client()
    b = instance.node("b")
    instance.capture(client)
    client.settle()
    if table == "tm_snapshot_chunk":
        instance.snapshot()
    assert b.stop() == 0
    b.wipe()
    row = of_queue(instance)
    if table == "tm_entry":
        rows = [f"{row} AND events = {n}" for n in postgres.sql(f"SELECT events FROM tm_entry {row}").split()]
        row = next(row for row in rows if client.token.encode() in content_of(postgres, table, row))
    altered = content_of(postgres, table, row).replace(client.token.encode(), client.token.swapcase().encode())
    body = compressed(altered) if damage == "content" else "set_byte(body, 40, get_byte(body, 40) # 255)"
    postgres.sql(f"UPDATE {table} SET body = {body} {row}")
    end = position_of(a.data)
    b.start(wait=False)
    wait_for(lambda: b.process.poll() is not None or (position_of(b.data) or 0) >= end, "the standby")
    assert b.process.poll() is not None, "the standby accepted the damage"
    b.fails_with("is damaged" + REMEDY)
    assert a.ready() and instance.queue_row("halted") == ""
    instance.snapshot()
    b.start()
    instance.check_events(client)


def test_adoption_resumes_and_other_projects_are_never_replaced(instance, proxy, make_server, workdir):
    first, client, event = standalone_project(make_server, "a")
    instance.events.append(event)
    others = []
    for name in "foreign", "interrupted":
        (workdir / name).mkdir(0o700)
        shutil.copy2(first.data / "head.key", workdir / name)
        others.append(standalone_project(make_server, name))
    proxy.marker = b"SQLite format 3"
    for name, step in ("interrupted", "statement"), ("a", "commit response"):
        proxy.at(step)
        assert instance.adopt(name, *proxy.via).returncode == 1 and not proxy.plan
        assert instance.head_row("format") == "1"
    assert instance.adopt().returncode == 0
    instance.first()  # a finished adoption can be repeated
    instance.node("b")
    for server, _, own in others:
        before = tables_of(server.data)
        assert "already captures events" in instance.adopt(server.data.name).stderr
        instance.node(server.data.name, wait=False).fails_with("has projects that are not part of this instance")
        assert tables_of(server.data) == before and has_receipt(server, own)
    assert others[0][0].start().stop() == 0
    assert not any(name.startswith(b"gap_") for name, _ in tables_of(first.data)["meta"])
    instance.capture(client)
    instance.check_events(client)


def problems_of(node):
    return [problem["code"] for problem in node.status["problems"]]


def test_an_operators_mistakes_are_explained(instance, make_server, workdir):
    first, _, _ = standalone_project(make_server, "a")
    assert f"the data of {first.data}: 1 project, 1 queued event and 0 history events" in instance.adopt().stdout
    without_capture = instance.command("adopt")
    assert "still captures" in without_capture.stdout and "not served" not in without_capture.stdout
    assert (without_capture.returncode, without_capture.stderr) == (0, "")
    taken = instance.adopt("other")
    assert taken.returncode == 1 and "another name" in taken.stderr and "head.key" not in taken.stderr
    empty = tallyman("cluster", "adopt", "--capture", "--data", str(workdir / "other"),
                     *instance.postgres.flags(instance.name + "x"), "--clickhouse-url", instance.clickhouse.url)
    assert "The instance is empty" in empty.stdout

    a = instance.first()
    wait_for(lambda: a.status["queue"]["pending"] == 0, "the delivery")
    b = instance.node("b", "--clickhouse-database", "misspelt")
    wait_for(lambda: "cluster_destination_differs" in problems_of(b), "the problem")
    notes = b.cli("project", "list", "--retry", "3", check=1).stderr
    assert notes.count("use the node whose /readyz returns 200. Retrying for up to 3 s") == 1
    a.cli("backup", str(workdir / "backup"), check=0)
    restored = tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "restored"))
    assert restored.returncode == 0 and "a backup of a cluster node" in restored.stderr
    assert a.stop() == 0 and "events now go to" not in a.log
    url = instance.clickhouse.url
    wait_for(lambda: f'events now go to "{url} misspelt", but earlier ones went to "{url}"' in b.log, "the warning")
    assert "cluster_destination_differs" not in problems_of(b)


@slow
def test_capture_is_added_to_a_history_instance(instance):
    assert Instance.adopt(instance).returncode == 0
    a = instance.node("a")
    instance.append()
    b = instance.node("b")
    assert a.request("POST", "/batch/", "{}").status == 501
    assert a.stop() == 0
    instance.append()  # a's history is now behind
    c = instance.node("c")
    assert instance.adopt().returncode == 0
    b.fails_with("restart this")
    c.fails_with("now captures events")
    for node in a, b, c:
        node.start()
    client = instance.client()
    instance.capture(client)
    instance.append()
    instance.check_events(client)
    for node in a, b:
        node.start()
    instance.check()


@slow
def test_restored_backups_join_and_a_node_leaves(instance, make_server, workdir):
    a, b = instance.first(), instance.node("b")
    client = instance.client()
    instance.capture(client)
    instance.compare(a, b)
    for node in a, b:
        node.cli("backup", f"{node.data}-backup", check=0)
    assert b.stop() == 0
    instance.capture(client)
    for node in a, b:
        restored = tallyman("restore", f"{node.data}-backup", "--data", f"{node.data}-restored")
        assert restored.returncode == 0, restored.stderr
        joined = instance.node(f"{node.data.name}-restored")
        instance.compare(a, joined)
        assert LOADING in joined.log and not (joined.data / "paused").exists()
    instance.check_events(client)

    b.cli("cluster", "leave", "--yes", check=0)
    assert "node_state" not in tables_of(b.data) and verify(b.data)["ok"]
    client.server = make_server("--clickhouse-url", instance.clickhouse.url, name="b")
    added = client.capture()
    client.settle()
    rows = client.rows("uuid, event_id")
    assert [row["uuid"] for row in rows] == [*(event["uuid"] for event in instance.events[:2]), added]
    assert len({row["event_id"] for row in rows}) == 3


@slow
def test_a_node_that_leaves_before_its_first_entry_repeats_no_event_id(instance, make_server):
    single, client, _ = standalone_project(make_server, "a")
    assert instance.adopt().returncode == 0
    instance.node("b")
    instance.capture(client)
    used = dict(tables_of(instance.active().data)["meta"])[b"next_event_id"]
    single.cli("cluster", "leave", "--yes", check=0)
    assert dict(tables_of(single.data)["meta"])[b"next_event_id"] > used


def adopt_release(instance, release):
    """Returns the schema version of the release, and the flags that its nodes need."""
    workdir = instance.workdir
    unpack(release, workdir)
    (workdir / "data").rename(workdir / "a")
    shutil.rmtree(workdir / "a/engine")
    if release == "first_build":
        assert "not delivered" in instance.adopt().stderr
        shutil.rmtree(workdir / "a/receipts")
    result = instance.adopt()
    assert result.returncode == 0, result.stderr
    key = workdir / "pipeline.key"
    return schema_version(workdir / "a"), ["--pipeline-key-file", str(key)] if key.exists() else []


@pytest.mark.parametrize("release", [pytest.param("first_build", marks=slow), "0.1.0"])
def test_every_node_migrates_a_released_directory_to_the_same_rows(instance, release):
    old, flags = adopt_release(instance, release)
    queued = len(tables_of(instance.workdir / "a")["events"])
    a = instance.node("a", *flags)
    client = instance.client()
    b = instance.node("b", *flags)
    instance.capture(client)
    assert len(instance.compare(a, b)["events"]) == queued + 1 > 1  # the release was paused
    for node in a, b:
        assert f"from schema version {old} to" in node.log and schema_version(node.data) > old
    instance.lose(a)
    instance.capture(client)
    instance.compare(b, a.start())


@slow
def test_an_entry_of_a_newer_schema_stops_the_node(instance):
    a = instance.first()
    instance.client()
    assert a.stop() == 0
    before = tables_of(a.data)
    append_entry(instance, schema_version(a.data) + 1)
    a.start(wait=False).fails_with("upgrade this node")
    assert tables_of(a.data)["meta"] == before["meta"] and instance.queue_row("halted") == ""


@slow
def test_a_node_that_migrated_but_never_logged_goes_back_to_the_snapshot(instance, proxy):
    old, flags = adopt_release(instance, "0.1.0")
    proxy.at("statement", lambda *_: instance.nodes[0].process.kill())
    a = instance.node("a", *flags, via=proxy.via, wait=False)
    wait_for(lambda: a.try_request("POST", "/api/v1/sinks/resume", "{}") or not proxy.plan, "the first entry")
    a.kill()
    assert "migrating" in a.log and LOADING not in a.log and instance.queue_row("events") == "0"
    append_entry(instance, old)  # a node of the old version took over
    instance.vacate()
    a.start()
    instance.capture(instance.client())
    assert LOADING in a.log and (b"forged", 7) in instance.compare(a, instance.node("b", *flags))["meta"]
