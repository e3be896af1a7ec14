"""Erasing lists of users on the embedded engine: what it costs, and IDs that miss their user."""
import collections
import json
import pathlib
import re

import pytest
from capture_world import Far, children, program
from conftest import tallyman
from mutation_client import TABLE
from person_client import event, identify
from rows_read import EngineRelay
from user_erasures import Erasures, places

pytestmark = [pytest.mark.integration, pytest.mark.costly]


@pytest.fixture
def client(make_server):
    server = make_server()
    return Erasures(server, Far(server).ask)


def erase(client, *users, check=0):
    return client.cli("erase", *users, "--yes", "--json", "--no-physical", check=check)


def test_an_id_that_resembles_a_remaining_user_exits_with_4(client):
    client.send(identify("u42", "0198a8c0-7b1e-7c3a-9f10-5d2e8b7a6c41", set={"email": "Ann@example.org"}),
                event("Only Events"), identify("bob", "bob-phone", set={"email": "bob@example.org"}))
    client.settle()
    meant = {"ann@example.org": "u42", '"u42"': "u42", "U42": "u42", "“u42”\u00a0": "u42", "onlyevents": "Only Events",
             '"u42",': "u42", "<ann@example.org>;": "u42", "mailto:ann@example.org": "u42",
             "u42,2026-01-02": "u42", "Ann Lee <ann@example.org>": "u42"}
    said = erase(client, *meant, "nobody", '""', ",", check=4).stderr
    assert {json.loads(given): json.loads(user) for given, user in
            re.findall(r'(".*") erased nobody, but the user (".*") remains', said)} == meant
    assert 'the user "u42" remains' in client.erase("U42", check=4).stderr
    for ordinary in ["bob", "bob-phone"], ["bob"], ["bob@example.org"], ["never seen"], ["Lee, Ann"], ["U42", "u42"]:
        assert "remains" not in erase(client, *ordinary).stderr
    assert client.users() == ["Only Events"]


def test_ids_with_thousands_of_fields_take_little_memory(client):
    client.send(*(event(f"{n:x}") for n in range(3000)))
    client.settle()
    rows = [",".join(f"{n:x}" for n in range(first, first + 4000)) for first in range(15)]
    [engine] = [pid for pid in children(client.server.process.pid) if program(pid) == "tallyman-engine"]

    def peak_mib():
        return int(re.search(r"VmHWM:\s+(\d+)", pathlib.Path(f"/proc/{engine}/status").read_text())[1]) >> 10

    for row in rows:
        client.wait(client.start(row))
    before = peak_mib()
    missed = client.call("find-missed-users", "missed-users", 200, {"users": rows})["missed"]
    assert collections.Counter(each["user"] for each in missed) == dict.fromkeys(rows, 10)
    assert peak_mib() - before < 100


def test_a_repeat_exits_with_0_only_if_the_id_was_a_user(client):
    client.send(event("Di"), event("di"), identify("Ed", "Ed-phone"), identify("ed", "ed-phone"))
    client.settle()
    for _ in range(3):
        erase(client, "Di", "Ed", "Ed-phone")
        assert 'the user "di" remains' in erase(client, "DI", check=4).stderr
    assert client.users() == ["di", "ed"]
    client.server.cli("verify", check=0)


def test_a_key_that_cannot_read_persons_learns_of_a_miss_but_not_of_the_user(client, workdir):
    other = Erasures(client.server, client.sql)
    other.send(event("elsewhere"))
    client.send(identify("u42", "phone", set={"email": "ann@example.org"}), event("u 42"))
    client.settle()
    (workdir / "key").write_text(key := client.key("events:edit"))
    missed = tallyman("person", "erase", client.name, "ann@example.org", "--yes", "--no-physical",
                      "--url", client.server.url, "--token-file", str(workdir / "key"))
    assert missed.returncode == 4 and "u42" not in missed.stderr, missed.stderr
    assert "a user with a similar ID or email address remains" in missed.stderr
    erase(client, "Elsewhere", *(letter * 8000 for letter in "éüöäø"))

    def check(status, key):
        return client.call("find-missed-users", "missed-users", status, {"users": ["U42"]}, key)

    assert "no erasure has named" in check(400, key)["message"]
    client.wait(client.start("U42"))
    assert check(200, key)["missed"] == [{"user": "U42"}]
    assert [row["remaining_id"] for row in check(200, client.key("events:edit", "query:read"))["missed"]] == [
        "u 42", "u42"]


def test_a_list_shares_its_searches(client):
    counts = {f"u{n}": n % 3 + 1 for n in range(40)} | {"heavy": 1100, "ann": 2}
    for user, count in {**counts, "stays": 3}.items():
        client.capture_all([{"event": "e", "distinct_id": user}] * min(count, 1000))
    client.capture_all([{"event": "e", "distinct_id": "heavy"}] * 100)
    client.send(identify("ann", "ann-phone"))
    client.correct(client.capture(distinct_id="u7"), {"event": "e", "distinct_id": "stays"})
    client.settle()
    with EngineRelay(client.server) as relay:
        reports = [json.loads(line) for line in erase(client, *counts, "ann-phone").stdout.splitlines()]
    assert [report["deleted"] for report in reports[:41]] == list(counts.values())[:41]
    assert reports[41]["deleted"] + reports[42]["deleted"] >= 3
    assert [places(report, "kept").get("reassigned_events") for report in reports] == [None] * 7 + [1] + [None] * 35
    assert client.users() == ["stays"] * 4
    assert 0 < sum(sent.count(b"AS changed_ms") for sent in relay.sent) < 20


def test_a_pass_merges_each_day_once_and_needs_no_statement(client):
    for user in "bot", "ann":
        client.capture_all([{"event": "e", "distinct_id": user}] * 1000)
    client.settle()
    assert client.erase_user("bot", physical=True)["deleted"] == 1000
    assert client.sql(f"SELECT DISTINCT distinct_id FROM {TABLE} ORDER BY 1 SETTINGS final = 0").split() == ["ann"]
    assert not [path for path in client.server.data.glob("engine/data/store/*/*/mutation_*.txt")
                if "uuid IN" in path.read_text()]
