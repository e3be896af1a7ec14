"""One row that ClickHouse always fails on holds up no other event, mutation or person."""
import pytest
import mutation_server
from person_client import Persons, event
from waiting import wait_for

shared_server = mutation_server.shared_server
NUMERIC = "toUInt32(JSONExtractString(properties, 'n')) < 100"  # raises code 6 for "abc"


@pytest.fixture
def clients(shared_server):
    made = [Persons(shared_server, shared_server.sql) for _ in range(2)]
    shared_server.allow_queries()
    return made


def problem(client, code):
    return next((p for p in client.request("GET", "/api/v1/status").json["problems"] if p["code"] == code), None)


def numbered(*values):
    return [{"event": "e", "properties": {"n": n}} for n in values]


def test_an_event_with_an_unclassified_error_is_named_and_passed(clients):
    a, b = clients
    with a.constraint(f"is_deleted = 1 OR {NUMERIC}"):
        bad = a.capture_all(numbered("abc", *"123456789"))[0]
        wait_for(lambda: bad["uuid"] in a.delivery().get("error", ""))
        assert problem(a, "event_refused")["subject"] == a.name
        for client in clients:
            client.capture_all(numbered("1"))
        wait_for(lambda: [client.delivery()["pending"] for client in clients] == [1, 0])
        assert (len(a.rows()), a.delivery()["quarantined"], b.delivery().get("error")) == (10, 0, None)
        a.correct(bad["uuid"], numbered("0")[0])
        wait_for(lambda: not problem(a, "event_refused") and not a.delivery().get("error"))
        assert len(a.rows()) == 11


def test_a_mutation_with_an_unclassified_error_is_set_aside_once_another_passes(clients):
    a, _ = clients
    sent = a.capture_all(numbered(*"1234"))
    a.settle()
    with a.constraint(NUMERIC):
        with a.paused():
            revisions = [a.correct(e["uuid"], c)["revision"] for e, c in zip(sent, numbered("abc", "def", "7", "8"))]
        assert a.settle()["rejected_mutations"] == 2
    assert [m["state"] for m in a.mutations()] == ["rejected", "rejected", "applied", "applied"]
    assert f"revision {revisions[0]} of project {a.name}" in wait_for(lambda: problem(a, "mutation_rejected"))["detail"]
    for revision in revisions[:2]:
        a.resolve("retry", revision)
    wait_for(lambda: not problem(a, "mutation_rejected"))


@pytest.mark.costly
def test_cancel_says_what_a_failing_correction_waits_for_on_a_quiet_site(clients):
    a, b = clients
    [sent] = a.capture_all(numbered("1"))
    a.settle()
    with a.constraint(NUMERIC):
        revision = a.correct(sent["uuid"], numbered("abc")[0])["revision"]
        for action in "cancel", "retry":
            assert "send an event to any project" in a.resolve(action, revision, 409)["message"]
        wait_for(lambda: b.capture_all(numbered("1")) and b.settle() and a.mutations()[0]["state"] == "rejected")
        a.resolve("cancel", revision)
    assert "still being sent" not in a.resolve("cancel", revision, 409)["message"]


@pytest.mark.parametrize("condition", ["properties NOT LIKE '%abc%'",
                                       "toUInt32('0' || JSONExtractString(properties, 'n')) < 100"])
def test_a_refused_profile_is_named_and_other_persons_pass(clients, condition):
    """Some profiles evaluate both sides of OR, so the condition must not fail on a tombstone."""
    a, b = clients
    sql, a.sql, b.sql = a.sql, None, None  # the views are read through the query API
    a.send(event("erased", set={"n": "1"}))
    a.settle()
    sql(f"ALTER TABLE tallyman.persons_v1 ADD CONSTRAINT c_test CHECK is_deleted = 1 OR {condition}")
    try:
        b.send(event("bad", set={"n": "abc"}), event("good", set={"n": "2"}))
        a.remove("erased")
        a.send(event("new", set={"n": "3"}))
        a.settle()
        assert a.profiles() == {"new": {"n": "3"}}
        detail = wait_for(lambda: problem(a, "person_refused"))["detail"]
        assert f"person {b.person_id('bad')} in project {b.name}" in detail
        assert (b.status()["pending"], b.profiles()) == (1, {"bad": None, "good": {"n": "2"}})
    finally:
        sql("ALTER TABLE tallyman.persons_v1 DROP CONSTRAINT c_test")
    b.settle()
    assert b.profiles()["bad"] == {"n": "abc"}
    wait_for(lambda: not problem(a, "person_refused"))
