"""`tallyman wait`: what it waits for, and what it names at its timeout."""
import json
import threading

import pytest
from both_engines import engines, serving
from conftest import free_port
from mutation_client import TABLE
from person_client import Persons, event, identify
from waiting import wait_for


@pytest.fixture(scope="module", params=engines(pytest.mark.integration))
def shared(request):
    with serving(request.param, "--query-table", "on") as server:
        yield server


@pytest.fixture
def shop(shared):
    return Persons(shared, shared.sql)


def waiting(client, **more):
    """What is left after a second, as {what: (count, reason)}."""
    response = client.request("POST", "/api/v1/wait", {"timeout": 1, **more})
    if response.status == 200:
        return {}
    assert (response.status, response.json["error"]) == (409, "conflict")
    return {item["what"]: (item.get("count"), item["reason"]) for item in response.json["waiting"]}


def count(client, table, condition="1"):
    return int(client.sql(f"SELECT count() FROM tallyman.{table} WHERE project = '{client.name}' AND {condition}"))


def test_everything_is_applied_when_it_returns(shop):
    server, gone = shop.server, Persons(shop.server, shop.sql)
    server.cli("wait", check=0)
    assert server.get("/api/v1/query-table", unix=True).json["state"] == "ready"
    gone.send(event("x"))
    fixed, deleted = shop.capture(), shop.capture()
    shop.send(identify("ann", "a1", set={"plan": "pro"}), event("bob", set={"plan": "free"}))
    assert server.cli("wait", check=0).stdout == ""
    assert (count(shop, "events_v2"), count(gone, "events_v2")) == (4, 1)
    assert count(shop, "persons_v1 FINAL", "is_deleted = 0") == 2

    shop.correct(fixed, {"event": "fixed"})
    shop.delete(deleted)
    erasure = shop.call("erase-user", "user-erasures", 202, {"user": "bob", "physical": False})["erasure_id"]
    assert gone.request("DELETE", f"/api/v1/projects/{gone.name}").status == 202
    assert shop.call("wait", "/api/v1/wait", 200, {})["waited_ms"] >= 0
    assert [row["event"] for row in shop.rows("event", f"(SELECT * FROM {TABLE} FINAL WHERE is_deleted = 0)")] == [
        "fixed", "$identify"]
    assert shop.request("GET", f"user-erasures/{erasure}").json["state"] == "done"
    assert (count(gone, "events_v2"), gone.request("DELETE", f"/api/v1/projects/{gone.name}").status) == (0, 204)
    server.cli("wait", gone.name, "--timeout", "2m", check=0)


def test_a_pause_is_named_with_all_that_it_holds(shop):
    corrected = shop.capture()
    shop.server.settle()
    with shop.paused():
        shop.server.settle()  # nothing waits yet
        shop.correct(corrected, {"event": "fixed"})
        shop.send(event("ann", set={"plan": "pro"}), event("ann"))
        shop.call("erase-user", "user-erasures", 202, {"user": "bob", "physical": True})
        wait_for(lambda: all("paused" in why for _, why in waiting(shop).values()))
        assert {what: number for what, (number, _) in waiting(shop).items()} == {
            "events": 2, "corrections and deletions": 1, "changes to persons": 2, "physical erasures": 1}
        result = shop.server.cli("wait", "--timeout", "1", check=1)
        assert "events (2): deliveries are paused; run `tallyman sinks resume`" in result.stderr
        assert "erasures (1)" in result.stderr
    shop.server.settle()
    assert count(shop, "events_v2 FINAL") == 3


def test_a_quarantined_event_is_not_delivered(shop):
    other = Persons(shop.server)
    with shop.constraint("event != 'bad'"):
        shop.capture("bad")
        other.capture()
        wait_for(lambda: shop.delivery()["quarantined"] == 1)
        shop.server.settle(other.name)
        assert waiting(shop) == {"quarantined events": (1, "see `tallyman quarantine list PROJECT`")}
    shop.server.cli("quarantine", "retry", shop.name, "--all", check=0)
    shop.server.settle()
    assert count(shop, "events_v2") == 1


def test_later_work_does_not_prolong_it(shop):
    stop, sent = threading.Event(), []

    def send():
        while not stop.is_set() and len(sent) < 100_000:
            shop.send(event(f"u{len(sent)}", set={"n": len(sent)}))
            sent.append(1)

    sender = threading.Thread(target=send)
    sender.start()
    try:
        before = wait_for(lambda: len(sent))
        shop.server.settle()
        assert sender.is_alive()
        assert count(shop, "events_v2") >= before and count(shop, "persons_v1") >= before
    finally:
        stop.set()
        sender.join()


def test_mistakes_are_refused_at_once(shop):
    assert "no such project" in shop.server.cli("wait", "typo", check=1).stderr
    assert shop.request("POST", "/api/v1/wait", {"project": ""}).status == 400
    assert shop.request("POST", "/api/v1/wait", {"timeout": 0}).status == 400
    for wrong in ("soon", "-60"):
        result = shop.server.cli("wait", f"--timeout={wrong}")
        assert result.returncode in (1, 2) and "timeout" in result.stderr


@pytest.mark.no_engine
def test_it_fails_without_a_destination_and_names_an_outage(make_server):
    assert "the engine is off" in make_server().cli("wait", check=1).stderr
    down = make_server("--clickhouse-url", f"http://127.0.0.1:{free_port()}", name="down")
    client = Persons(down)
    client.capture()
    left = wait_for(lambda: (found := waiting(client))["events"][1] != "in progress" and found)
    assert set(left) == {"ClickHouse", "events"} and "connect" in left["events"][1].lower()

    connection = down.connection(unix=True)
    connection.request("POST", "/api/v1/wait", json.dumps({"timeout": 3600}), {"Content-Type": "application/json"})
    assert down.get("/healthz").status == 200
    assert down.stop() == 0
    connection.close()


def test_a_missing_engine_library_is_named(make_server, workdir):
    server = make_server("--engine", "on", "--engine-library", str(workdir / "missing.so"))
    error = server.cli("wait", "--timeout", "1000ms", check=1).stderr
    assert "after 1 s, waiting for ClickHouse: libchdb.so is missing" in error
