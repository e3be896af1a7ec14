"""Filtered reads: repeated values, `since`, and the index that lets them skip blocks."""
import json
import random
import shutil
import urllib.parse

import pytest
from conftest import batch, event, replay_all, tallyman, verify
from groundhog_dir import make
from waiting import HANG_SECONDS, wait_for
from world import wait_ready

pytestmark = pytest.mark.no_engine

SKIPPED = "tallyman_journal_generations_skipped_total"
FAILURES = "tallyman_index_failures_total"
FILTERS = [
    {"record_key": ["k7"]}, {"record_key": ['ü "\n']}, {"source": ["b"], "record_key": ["k150"]}, {"stream": ["s3"]},
    {"stream": ["s3", "s40", "none", "s3"]}, {"source": ["a", "c"], "kind": ["rare", "deleted"]}, {"kind": ["rare"]},
    {"source": ["b"]}, {"source": ["a"], "stream": ["s1", "s2"], "kind": ["upserted"]}, {"stream": ["none"]},
    {"kind": ['rare"\n"deleted']}]


def fill(server, chance, batches):
    """Mostly small events, and a few that span several blocks."""
    for _ in range(batches):
        events = [{"stream": f"s{chance.randrange(300)}",
                   "record_key": chance.choices([f"k{chance.randrange(400)}", 'ü "\n'], [300, 1])[0],
                   "kind": chance.choices(["upserted", "deleted", "rare"], [300, 20, 1])[0],
                   "payload": "x" * chance.choices([chance.randrange(300), 150000], [500, 1])[0]} for _ in range(100)]
        assert server.append(batch(f"b{chance.getrandbits(64)}", *events, source=chance.choice("abc"))).status == 200


def read(server, **query):
    response = server.get("/v1/events?" + urllib.parse.urlencode(query, doseq=True))
    assert response.status == 200, response.body
    return response.json["events"]


def check_filters(server):
    """Compares each way of reading with a filter of the whole history."""
    events = replay_all(server)
    middle = events[len(events) // 2]
    for wanted in FILTERS:
        matches = [e for e in events if all(e[name] in values for name, values in wanted.items())]
        assert read(server, **wanted, limit=100000) == matches
        assert read(server, **wanted, last=7) == matches[-7:]
        assert read(server, **wanted, after=middle["event_id"], limit=50) == [
            e for e in matches if e["event_id"] > middle["event_id"]][:50]
        assert read(server, **wanted, since=middle["observed_at"], last=100000) == [
            e for e in matches if e["observed_at"] >= middle["observed_at"]]


def summaries(server):
    return sorted((server.data / "index").glob("*.sum"))


def wait_indexed(server):
    """Returns the number of closed generations once a read can skip them all."""
    wait_ready(server, 60)
    closed = len([*server.data.glob("journal/pending/*"), *server.data.glob("journal/segments/*")])

    def skips_all():
        before = server.metric(SKIPPED)
        assert read(server, kind="none") == []
        return server.metric(SKIPPED) - before == closed

    wait_for(skips_all)
    return closed


def bytes_read(server, **query):
    def total():
        with open(f"/proc/{server.process.pid}/io", encoding="ascii") as io:
            return int(io.readline().split()[1])

    before = total()
    read(server, **query)
    return total() - before


def test_filtered_reads_are_exact_through_the_life_of_the_index(make_server, workdir):
    chance = random.Random(1)
    server = make_server("--generation-bytes", "1MiB")
    for batches in 5, 3, 30:  # the tail's postings are built, extended and replaced
        fill(server, chance, batches)
        check_filters(server)
    assert wait_indexed(server) >= 2

    server.kill()
    summaries(server)[-1].unlink()  # as if it was killed before writing that one
    server.start()
    check_filters(server)
    wait_indexed(server)

    victim = read(server, record_key="k7")[0]
    server.cli("erase", victim["event_id"], "--yes", check=0)
    assert read(server, record_key="k7")[0] == {**victim, "payload": None}
    server.cli("seal", check=0)
    check_filters(server)
    wait_indexed(server)

    first = summaries(server)[0]
    first.write_bytes(first.read_bytes()[:-4096] + bytes(4096))
    for key in range(400):
        if first.exists():
            assert read(server, record_key=f"k{key}")
    assert server.metric(FAILURES) == 1
    check_filters(server)

    server.cli("backup", str(workdir / "backup"), check=0)
    assert server.stop() == 0
    assert verify(server.data)["ok"]
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "restored")).returncode == 0
    for started in server.start() or server, make_server(name="restored"):
        wait_indexed(started)
        check_filters(started)


def test_a_read_touches_only_blocks_with_matches(make_server):
    server = make_server("--generation-bytes", "8MiB")
    chance = random.Random(2)
    for name in "closed", "tail":
        fill(server, chance, 30)
        assert server.append(batch(name, event(stream=name, key=name))).status == 200
        fill(server, chance, 30)
    assert wait_indexed(server) == 1
    assert bytes_read(server, limit=100000) > 6 << 20
    for query in {"record_key": "closed"}, {"stream": "tail"}, {"source": "test", "stream": "closed", "last": 5}:
        assert len(read(server, **query)) == 1
        assert bytes_read(server, **query) < 400 << 10
    check_filters(server)  # with enough blocks in the tail that several fields are combined


def test_reads_are_exact_while_no_summary_can_be_written(make_server):
    server = make_server("--generation-bytes", "1MiB")
    for n in range(10):
        (server.data / "index" / f"gen-{n:08}.sum.tmp").symlink_to("/dev/full")
    fill(server, random.Random(3), 20)
    wait_for(lambda: server.metric(FAILURES) > 0)
    check_filters(server)
    assert server.stop() == 0
    shutil.rmtree(server.data / "index")
    server.start()
    assert wait_indexed(server) >= 1


def test_since_follows_observed_at_even_where_ids_do_not(make_server):
    server = make_server(start=False)
    generations = [[batch(f"b{g}-{n}", event(1), event(2)) for n in range(4)] for g in range(5)]
    events = make(server.data / "log", generations, random.Random(1))
    server.start()

    def ids(**query):
        return [e["event_id"] for e in read(server, **query)]

    everything = [e["event_id"] for e in events]
    for n in range(0, len(events), 2):
        time = events[n]["observed_at"]
        assert ids(since=time) == everything[n:]
        assert ids(since=time[:-1] + "001Z") == everything[n + 2:]
        assert ids(since=time, after=everything[20]) == everything[max(n, 21):]
    assert events[0]["observed_at"] == "2023-11-14T22:13:20.123Z"
    for since in "2023-11-14", "0001-01-01", "2023-11-14T23:13:20+0100", "2023-11-14T16:43:20.123-05:30":
        assert ids(since=since) == everything
    assert ids(since="2023-11-14T23:13:20.124+01:00") == everything[2:]
    assert ids(since="2023-11-15") == ids(since="9999-12-31T23:59:59-23:00") == []
    for since in "", "yesterday", "2023-02-30", "2023-11-14T22:13:20", "2023-11-14T22:13:20 01:00", "1700000000":
        response = server.get("/v1/events?since=" + urllib.parse.quote(since))
        assert (response.status, response.json["error"]) == (400, "invalid_replay_request"), since


def test_commands_and_live_followers_take_the_same_filters(server):
    def follow(query):
        connection = server.connection()
        connection.request("GET", "/v1/events?follow=true&" + query)
        response = connection.getresponse()
        while json.loads(response.readline())["type"] != "caught_up":
            pass
        return response

    def sources(response):
        return [e["source"] for line in response for e in json.loads(line).get("events", [])]

    followers = [follow("source=a&source=c&since=2020-01-01"), follow("since=2999-01-01")]
    for source in "abc":
        assert server.append(batch("one", source=source)).status == 200
    for command in ("replay",), ("follow", "--until-caught-up"):
        printed = server.cli(*command, "--source", "c", "--source", "a", "--since", "2020-01-01", check=0).stdout
        assert [json.loads(line)["source"] for line in printed.splitlines()] == ["a", "c"]
        assert server.cli(*command, "--since", "2999-01-01", check=0).stdout == ""
        assert "since must be like" in server.cli(*command, "--since", "noon", check=1).stderr
    assert server.get("/v1/events?" + "kind=k&" * 32 + "limit=1").status == 200
    assert "at most 32" in server.get("/v1/events?" + "kind=k&" * 33 + "limit=1").json["message"]
    assert server.get("/v1/events?record_key=a&record_key=b").json["error"] == "invalid_request"
    assert server.stop() == 0
    assert [sources(response) for response in followers] == [["a", "c"], []]


def test_the_index_belongs_to_no_project(make_server, workdir):
    (workdir / "token").write_text("t" * 40)
    (workdir / "token").chmod(0o600)
    server = make_server("--generation-bytes", "64KiB", "--token-file", str(workdir / "token"))
    server.cli("project", "create", "shop", check=0)
    key = server.cli("key", "create", "shop", "--name", "reader", "--scopes", "events:read", "--json", check=0).stdout
    for n in range(3):
        assert server.append(batch(f"b{n}", *map(event, range(100)), source="shop"), unix=True).status == 200
    target = "/v1/events?source=shop&last=1"
    assert server.get(target, headers={"Authorization": "Bearer " + json.loads(key)["token"]}).status in (401, 403)
    before = server.get(target, unix=True).json["events"]
    server.cli("project", "delete", "shop", "--yes", "--wait", str(HANG_SECONDS), check=0)
    assert server.get(target, unix=True).json["events"] == before != []
