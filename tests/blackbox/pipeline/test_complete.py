"""Pipelines do not pass lost events, and a retention does not pass an export."""
import json
import shutil
import threading

import pytest
from both_engines import serving
from clickhouse_faults import Snapshot, lose_parts
from export_client import ENV, WAITS_FOR_LOSS, now, server_flags
from mutation_client import TABLE, edit_database
from person_client import event
from real_minio import S3Relay
from shard_site import Site, uuids
from test_full_disk import fill, small_disk  # noqa: F401 (a fixture)
from reconciliation_kit import EVERYWHERE, externals, users, visible
from waiting import wait_for
from webhook_kit import Hook, receiver, wait_for_metrics  # noqa: F401 (a fixture)

DISK_MIB = 256
HELD, EXPIRED = "event_retention_held", "webhook_events_expired"
EMBEDDED = pytest.mark.parametrize("server", ["embedded"], indirect=True)


@pytest.fixture
def server(request, workdir):
    flags = *server_flags(workdir), "--query-table", "off", "--webhook-held-bytes-max", "0"
    with serving(getattr(request, "param", "external"), *flags, env=ENV) as started:
        yield started


@pytest.fixture
def relay(minio):
    with S3Relay(minio) as started:
        yield started


def deliver_aged(site, *ages):
    """Delivers one event that was received so many days ago for each age."""
    events = [event(f"user{age}", str(age)) for age in ages]
    with site.paused():
        site.send(*events)
        assert site.server.stop() == 0
        edit_database(site.server, "UPDATE events SET checksum = NULL, received_ms = received_ms - event * 86400000;"
                                   "UPDATE projects SET created_ms = 1")
        site.server.start()
    site.server.settle()
    return events


def stall_at(relay, age):
    """The bucket fails from the window of this day on."""
    day = now(-age)[:10]
    relay.intercept = lambda request: None if f"/{day}T" in request.path else request.forward()


def attach(server, parts):
    for each, part in parts:
        each.sql(f"ALTER TABLE {TABLE} ATTACH PART '{part}'")
    wait_for(lambda: server.cli("engine", "check").returncode == 0)


def sent(receiver):  # noqa: F811
    return uuids(item["data"] for item in receiver.items)


def retention(site, action, *args):
    return json.loads(site.server.cli("event-retention", action, site.name, *args, "--json", check=0).stdout)


# ---- losses ----

@EVERYWHERE
@pytest.mark.costly
def test_an_export_finds_a_loss_and_waits_for_its_recovery(server, minio):
    site, began, lost = Site(server), now(), users(8)
    kept = site.deliver(users(20))
    parts = lose_parts(externals(server) or [server], lambda: site.deliver(lost), "DETACH")
    site.export(minio, format="jsonl", every="2s", start=began)
    assert not site.wait_to_reach(now())
    assert site.problems().keys() >= {"engine_events_lost", "pipeline_failing"}
    attach(server, parts)
    site.check_exported(uuids(kept, lost))
    assert "pipeline_failing" not in site.problems()


@pytest.mark.costly
def test_a_replay_finds_a_loss_and_waits_until_it_is_accepted(server, receiver):  # noqa: F811
    site, other = Site(server), Site(server)
    kept, unaffected = site.deliver(users(2)), other.deliver(users(1))
    lose_parts(externals(server), lambda: site.deliver(users(2)))
    hook = Hook(site, receiver.url)
    hook.do("replay", 202, after="0")
    hook.wait_for_error(WAITS_FOR_LOSS)
    Hook(other, receiver.url).do("replay", 202, after="0")
    wait_for(lambda: sent(receiver) == uuids(unaffected))
    server.cli("engine", "accept-loss", "--yes", check=0)
    wait_for(lambda: "replay" not in hook.show())
    assert sent(receiver) == uuids(kept, unaffected)


@EMBEDDED
@pytest.mark.costly
def test_dead_letters_and_windows_outlast_a_start_without_the_engines_files(server, minio, receiver,  # noqa: F811
                                                                            workdir):
    site, began = Site(server), now()
    receiver.respond = lambda items: 422
    hook = Hook(site, receiver.url)
    events = site.deliver(users(1))
    hook.wait(dead_letters=1)
    wait_for_metrics(server, webhook_held_bytes=0)
    server.cli("backup", str(workdir / "backup"), check=0)
    assert server.stop() == 0
    shutil.rmtree(server.data / "engine")
    server.start()
    receiver.respond = lambda items: 204
    site.call("retry-dead-letters", f"{hook.path}/dead-letters/retry", 202, {})
    site.export(minio, format="jsonl", every="2s", start=began)
    hook.wait_for_error(WAITS_FOR_LOSS)
    assert not site.wait_to_reach(now())
    server.cli("engine", "recover", str(workdir / "backup"), check=0)
    hook.wait(dead_letters=0, delivered=1)
    site.check_exported(uuids(events))


@pytest.mark.costly
def test_a_backfill_stops_at_a_day_that_is_lost_after_its_shared_check(server, minio, relay):
    site, detached = Site(server), threading.Event()
    events = deliver_aged(site, 100, 50, 2)
    partition = server.sql(f"SELECT _partition_id FROM {TABLE} WHERE event = '50'").strip()

    def detach_at_the_first_manifest(request):
        if "manifest" in request.path and not detached.is_set():
            server.sql(f"ALTER TABLE {TABLE} DETACH PARTITION ID '{partition}'")
            detached.set()
        return request.forward()

    relay.intercept = detach_at_the_first_manifest
    site.export(minio, endpoint=relay.url, format="jsonl", every="1d", start=now(-53))
    assert not site.wait_to_reach(now(-50))
    assert site.show()["cursor"] > now(-52)
    server.sql(f"ALTER TABLE {TABLE} ATTACH PARTITION ID '{partition}'")
    server.settle()
    site.wait_status(lambda status: status["cursor"] > now(-50))
    assert uuids(site.published()) == uuids(events[1:2])


@pytest.mark.costly
def test_an_export_does_not_undo_mutations_that_clickhouse_has_lost(server, minio):
    site, began = Site(server), now()
    deleted, corrected = site.deliver(users(2))
    lose_parts(externals(server), lambda: (site.delete(deleted["uuid"]), server.settle()))
    site.export(minio, format="jsonl", every="1s", start=server.sql(
        f"SELECT formatDateTime(min(received_at), '%FT%TZ', 'UTC') FROM {TABLE}").strip())
    site.check_exported(uuids([corrected]))
    assert site.request("DELETE", site.path).status == 204

    lose_parts(externals(server), lambda: (site.change(corrected, event="right"), server.settle()))
    site.export(minio, format="jsonl", every="1s", start=began)
    assert not site.wait_to_reach(now())
    site.change(corrected, site.get(corrected["uuid"])["revision"])
    assert [row["event"] for row in site.exported()] == ["right"]


# ---- retention ----

@EVERYWHERE
@pytest.mark.costly
def test_a_retention_waits_for_an_export(server, minio, relay):
    site = Site(server)
    before_start, exported, waiting, erased, recent = deliver_aged(site, 20, 8, 6, 5, 1)
    stall_at(relay, 7)
    site.export(minio, endpoint=relay.url, format="jsonl", every="1d", start=now(-9))
    name = site.wait_status(lambda status: status["error"] and status["cursor"])["id"]
    assert "waits_for_exports" not in retention(site, "preview", "--days", "15")
    assert retention(site, "preview", "--days", "3")["waits_for_exports"] == [name]
    assert f"export {name}" in server.cli("event-retention", "set", site.name, "--days", "3", check=2).stderr
    result = retention(site, "set", "--days", "3", "--yes")
    assert (result["events"], result["state"], result["waits_for_exports"]) == (4, "held", [name])
    site.erase(erased["distinct_id"])
    server.settle()
    assert visible(site) == uuids([waiting, recent])
    [problem] = [each for each in site.request("GET", "status").json["problems"] if each["code"] == HELD]
    assert name in problem["detail"] and "pipeline delete" in problem["remedy"] and name in site.problems()[HELD]

    relay.intercept = lambda request: request.forward()
    site.resume()
    wait_for(lambda: visible(site) == uuids([recent]))
    assert site.wait_to_reach(now(-1))
    assert uuids(site.published()) == uuids([exported, waiting, recent])
    assert HELD not in site.problems()


@pytest.mark.costly
def test_a_loss_among_the_events_that_wait_for_an_export_is_reported(server, minio, relay):
    site = Site(server)
    deliver_aged(site, 100, 50, 1)
    stall_at(relay, 101)
    site.export(minio, endpoint=relay.url, every="1d", start=now(-101))
    retention(site, "set", "--days", "3", "--yes")
    server.settle()
    partition = server.sql(f"SELECT _partition_id FROM {TABLE} WHERE event = '50'").strip()
    server.sql(f"ALTER TABLE {TABLE} DROP PARTITION ID '{partition}'")
    assert "lacks 1 of the events" in server.cli("wait", check=1).stderr


@pytest.mark.costly
def test_a_retention_waits_for_an_event_that_came_after_its_window(server, minio):
    site = Site(server)
    site.export(minio, every="1d", start=now(-6))
    assert site.wait_to_reach(now(-1))
    site.call("pause-pipeline", f"{site.path}/pause", 200, {})
    late = deliver_aged(site, 5)
    assert retention(site, "set", "--days", "3", "--yes")["state"] == "held"
    server.settle()
    assert visible(site) == uuids(late)


@pytest.mark.costly
@pytest.mark.no_asan
@pytest.mark.parametrize("small_disk", ["ext4"], indirect=True)
def test_a_stalled_export_does_not_keep_a_disk_full(small_disk, make_server, workdir, minio, relay):  # noqa: F811
    server = make_server(*server_flags(workdir), "--generation-bytes", "1MiB", name=str(small_disk / "data"))
    site = Site(server)
    deliver_aged(site, 100, 50, 1)
    stall_at(relay, 101)
    site.export(minio, endpoint=relay.url, every="1d", start=now(-101))
    fill(small_disk / "other")
    wait_for(lambda: "disk_full" in site.problems())
    assert retention(site, "set", "--days", "3", "--yes")["state"] == "held"
    server.cli("pipeline", "delete", site.name, site.show()["id"], "--yes", check=0)
    wait_for(lambda: site.query("SELECT event FROM events") == [("1",)], lambda: server.log[-3000:])
    server.stop()


@pytest.mark.costly
def test_events_that_expire_before_a_webhook_sends_them_are_reported(server, receiver):  # noqa: F811
    site = Site(server)
    hook = Hook(site, receiver.url)
    name = hook.do("pause")["id"]
    _, _, recent = deliver_aged(site, 8, 6, 1)
    Hook(site, receiver.url)
    wait_for_metrics(server, webhook_held_bytes=0)
    assert "webhooks_behind" not in retention(site, "preview", "--days", "15")
    assert f"webhook {name}" in server.cli("event-retention", "set", site.name, "--days", "3", check=2).stderr
    assert EXPIRED not in site.problems()
    assert retention(site, "set", "--days", "3", "--yes")["webhooks_behind"] == [name]
    server.settle()
    report = site.problems()[EXPIRED]
    assert f"webhook {name} may miss events that were received on 2 days" in report and ";" not in report
    hook.do("resume")
    hook.wait(delivered=1, lag_seconds=0)
    assert sent(receiver) == uuids([recent])
    assert server.stop() == 0
    server.start()
    assert site.problems()[EXPIRED] == report
    assert server.stop() == 0
    edit_database(server, "UPDATE meta SET value = value - 86400 WHERE name GLOB 'skipped_*'")
    server.start()
    assert EXPIRED not in site.problems()


@pytest.mark.costly
def test_wait_covers_expired_events_that_have_returned(server, workdir):
    site = Site(server)
    _, recent = deliver_aged(site, 8, 1)
    server.sql(f"CREATE TABLE tallyman.saved ENGINE = Log AS SELECT * FROM {TABLE} WHERE event = '8'")
    snapshot = Snapshot(server, externals(server), workdir / "snapshot")
    retention(site, "set", "--days", "3", "--yes")
    server.settle()
    for bring_back in snapshot.put_back, lambda: server.sql(f"INSERT INTO {TABLE} SELECT * FROM tallyman.saved"):
        server.settle()
        bring_back()
        server.settle()
        assert visible(site) == uuids([recent])


@pytest.mark.no_engine
def test_the_gauge_has_the_largest_lag_of_the_running_pipelines(make_server, workdir, receiver):  # noqa: F811
    def lag():
        text = site.server.get("/metrics", unix=True).body.decode()
        return int(text.split("\ntallyman_pipeline_lag_seconds ")[1].split()[0])

    site = Site(make_server(*server_flags(workdir)))
    receiver.respond = lambda items: 503
    hook = Hook(site, receiver.url)
    site.capture()
    site.settings = {"kind": "s3", "endpoint": receiver.url.rpartition("/")[0], "region": "test", "bucket": "test",
                     "access_key_id": "a", "secret_access_key": "b", "start": now(-2)}
    site.create()
    wait_for(lambda: 46 * 3600 < lag() <= site.show()["lag_seconds"])
    site.call("pause-pipeline", f"{site.path}/pause", 200, {})
    wait_for(lambda: 0 < lag() <= hook.show()["lag_seconds"])
    receiver.respond = lambda items: 204
    hook.do("resume")
    wait_for(lambda: lag() == 0)


@EMBEDDED
@pytest.mark.costly
def test_an_export_reports_a_cursor_that_a_fast_clock_has_left_in_the_future(server, minio):
    def move_cursor(seconds):
        assert server.stop() == 0
        edit_database(server, f"UPDATE export_runs SET end_ms = (unixepoch() + {seconds}) * 1000, published_ms = 1"
                              " WHERE end_ms = (SELECT max(end_ms) FROM export_runs)")
        server.start()

    site = Site(server)
    site.export(minio, every="1d", start=now(-2))
    assert site.wait_to_reach(now(-1))
    move_cursor(60 * 86400)
    wait_for(lambda: "create a new export" in (site.show()["error"] or ""))
    assert "pipeline_failing" in site.problems()
    move_cursor(300)
    wait_for(lambda: site.show()["error"] is None)
    assert "pipeline_failing" not in site.problems()


@pytest.mark.costly
def test_expired_events_in_the_backlog_of_a_webhook_are_reported(make_server, workdir, receiver):  # noqa: F811
    site = Site(make_server(*server_flags(workdir)))
    hook = Hook(site, receiver.url)
    name = hook.do("pause")["id"]
    deliver_aged(site, 8, 1)
    Hook(site, receiver.url).do("pause")
    retention(site, "set", "--days", "15", "--yes")
    assert HELD not in site.problems()
    retention(site, "set", "--days", "3", "--yes")
    assert site.problems()[HELD] == f"{site.name} webhook {name} has yet to send expired events"
    hook.do("resume")
    hook.wait(delivered=2)
    assert HELD not in site.problems()
