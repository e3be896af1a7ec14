"""`before`, `until`, `contains` and the bounds of `occurred_at`, compared with a plain scan."""
import datetime
import itertools
import json
import random
import re
import urllib.parse

import pytest
from conftest import batch, event, replay_all
from test_filters import read
from waiting import wait_for

pytestmark = pytest.mark.no_engine
BLOCK_BYTES = 64 << 10
NDJSON = {"Accept": "application/x-ndjson"}
CONDITIONS = {
    "source": lambda e, value: e["source"] == value,
    "stream": lambda e, value: e["stream"] == value,
    "kind": lambda e, value: e["kind"] == value,
    "record_key": lambda e, value: e["record_key"] == value,
    "since": lambda e, value: e["observed_at"] >= value,
    "until": lambda e, value: e["observed_at"] < value,
    "after": lambda e, value: e["event_id"] > value,
    "before": lambda e, value: e["event_id"] < value,
    "contains": lambda e, value: value in e["text"]}


def edge_positions(server):
    """The positions of the events on both sides of each border between blocks or generations."""
    edges, position = set(), 0
    for path in *sorted(server.data.glob("journal/pending/*")), server.data / "journal/tail.ndjson":
        offset = 0
        for line in path.read_bytes().rstrip(b"\0").splitlines(keepends=True):
            if offset == 0 or offset // BLOCK_BYTES != (offset + len(line)) // BLOCK_BYTES:
                edges |= {position - 1, position, position + 1}
            offset += len(line)
            position += 1
    return sorted({edge % position for edge in edges})


def read_ids(server, query):
    ids = []
    while True:
        page = server.get("/v1/events?" + urllib.parse.urlencode(query)).json
        ids += [e["event_id"] for e in page["events"]]
        if "last" in query or page["next_after"] >= page["snapshot_through_event_id"]:
            return ids
        query = {**query, "after": page["next_after"]}


@pytest.mark.parametrize("state", ["plain", "sealed", "erased"])
def test_every_combination_matches_a_scan(make_server, state):
    chance = random.Random(state)
    server = make_server("--generation-bytes", "256KiB")
    for n in range(70):
        events = [event(stream=chance.choice("st"), key=f"k{chance.randrange(3) + n // 30}", kind=chance.choice("uud"),
                        payload={"actor": chance.choice(["u7", "u70", "zoë", None]),
                                 "fill": "x" * chance.choices([chance.randrange(3000), 140000], [150, 1])[0]})
                  for _ in range(chance.randrange(1, 9))]
        assert server.append(batch(f"b{n}", *events, source=chance.choice("ab"))).status == 200
    edges = edge_positions(server)
    if state != "plain":
        server.cli("seal", check=0)
    for stream in "st" if state == "erased" else ():
        server.cli("erase", "--source", "a", "--stream", stream, "--record-key", "k2", "--yes", check=0)
    events = replay_all(server)
    for e in events:
        e["text"] = json.dumps(e["payload"], ensure_ascii=False, separators=(",", ":")) if e["payload"] else ""

    results = []
    for chosen in itertools.product([False, True], repeat=len(CONDITIONS)):
        ends = sorted(chance.choices(edges, k=4), reverse=chance.random() < 0.05)
        since, after, until, before = (events[at] for at in chance.sample(ends[:2], 2) + chance.sample(ends[2:], 2))
        values = {**events[(ends[1] + ends[2]) // 2], "since": since["observed_at"], "until": until["observed_at"],
                  "after": after["event_id"], "before": before["event_id"],
                  "contains": chance.choice(['"actor":"u7"', "u7", "ë", "null", '"}', "record_key"])}
        query = {name: values[name] for name in itertools.compress(CONDITIONS, chosen)}
        if "since" in query and "until" in query and query["since"] > query["until"]:
            assert server.get("/v1/events?" + urllib.parse.urlencode(query)).status == 400, query
            continue
        expected = [e["event_id"] for e in events if all(CONDITIONS[name](e, query[name]) for name in query)]
        count = chance.choice([1, 7, 1000])
        assert read_ids(server, {**query, "limit": max(count, len(expected) // 2)}) == expected, query
        if "after" not in query:
            assert read_ids(server, {**query, "last": count}) == expected[-count:], (query, count)
        results.append(bool(expected))
    assert sum(results) > len(results) / 2


def nanoseconds(time):
    """Of a date or an RFC 3339 time. The calendar repeats after 400 years, which brings the year 0 into range."""
    year, day, clock, fraction, offset = re.fullmatch(r"(\d{4})(.{6})(T.{8})?\.?(\d*)Z?(.*)", time).groups()
    cycles, year = divmod(int(year), 400)
    parsed = datetime.datetime.fromisoformat(f"{2000 + year}{day}{clock or 'T00:00:00'}{offset or '+00:00'}")
    return (int(parsed.timestamp()) + (cycles - 5) * 146097 * 86400) * 10**9 + int(fraction.ljust(9, "0"))


@pytest.mark.parametrize("sealed", [False, True])
def test_occurred_bounds_are_exact_for_every_time(make_server, sealed):
    chance = random.Random(1)
    server = make_server("--generation-bytes", "64KiB")
    seconds = ["0000-01-01T00:00:00", "0000-02-29T12:00:00", "1899-12-31T23:59:59", "1969-12-31T23:59:59",
               "1970-01-01T00:00:00", "2024-02-29T23:59:59", "2024-03-01T00:00:00", "9999-12-31T23:59:59"]
    fractions = ["", ".0", ".000000001", ".0005", ".001", ".5", ".500000000", ".999999999"]
    times = [second + fraction for second in seconds for fraction in fractions]
    stored = [event(occurred_at=time + "Z", kind=chance.choice("ab")) for time in times * 2] + [event(kind="a")] * 8
    chance.shuffle(stored)
    for at in range(0, len(stored), 20):
        assert server.append(batch(f"b{at}", *stored[at:at + 20])).status == 200
    if sealed:
        server.cli("seal", check=0)
    events = replay_all(server)
    occurred = {e["event_id"]: nanoseconds(e.get("occurred_at", e["observed_at"])) for e in events}
    bounds = [time + "Z" for time in times] + [second[:10] for second in seconds]
    bounds += [time + offset for time in times[::7] for offset in ("+00:01", "-23:59")]
    bounds += [e["observed_at"] for e in events if "occurred_at" not in e]
    queries = [{name: bound} for bound in bounds for name in ("occurred_since", "occurred_until")]
    queries += [{"occurred_since": chance.choice(bounds), "occurred_until": chance.choice(bounds), "kind": "a"}
                for _ in range(80)]
    for query in queries:
        since = nanoseconds(query["occurred_since"]) if "occurred_since" in query else -10**30
        until = nanoseconds(query["occurred_until"]) if "occurred_until" in query else 10**30
        if since > until:
            response = server.get("/v1/events?" + urllib.parse.urlencode(query))
            assert response.status == 400 and "later than" in response.json["message"], query
            continue
        expected = [e["event_id"] for e in events
                    if since <= occurred[e["event_id"]] < until and query.get("kind", e["kind"]) == e["kind"]]
        assert read_ids(server, {**query, "limit": 100}) == expected, query
        assert read_ids(server, {**query, "last": 3}) == expected[-3:], query


def test_replay_finds_an_imported_record_by_its_own_dates(make_server):
    server = make_server()
    server.append(batch("b", event(0, key="c1", occurred_at="2024-03-09T08:00:00Z"),
                        event(1, key="c1", occurred_at="2025-06-01T08:00:00Z"), event(2, key="c1")))

    def numbers(*options):
        lines = server.cli("replay", *options, check=0).stdout.splitlines()
        return [json.loads(line)["payload"]["n"] for line in lines]

    assert numbers("--record-key", "c1", "--last", "1", "--occurred-until", "2025-01-01") == [0]
    assert numbers("--occurred-since", "2025-01-01") == [1, 2]
    assert numbers("--until", "2025-01-01") == []
    assert numbers("--occurred-since", "2024-03-09T09:00:00+01:00", "--occurred-until", "2024-03-09T08:00:00Z") == []
    assert numbers("--since", "2025-01-01", "--until", "2025-01-01") == []
    swapped = server.cli("replay", "--since", "9000-01-01", "--until", "2025-01-01", check=1)
    assert "since is later than until" in swapped.stderr
    swapped = server.cli("replay", "--occurred-since", "2024-04-01", "--occurred-until", "2024-03-01", check=1)
    assert "occurred_since is later than occurred_until" in swapped.stderr
    for name in "occurred_since", "occurred_until":
        for value in ("", "2024-03", "2023-02-29", "2024-03-01T00:00:60Z", "2024-03-01&follow=true",
                      f"2024-03-01&{name}=2024-03-01"):
            response = server.get(f"/v1/events?{name}={value}")
            assert response.status == 400 and name in response.json["message"], value


def test_a_long_search_gives_way_and_ends_with_its_client(make_server):
    server = make_server("--generation-bytes", "16MiB")
    for n in range(40):
        filler = [event(payload="x" * 50000)] * 20
        assert server.append(batch(f"b{n}", event(payload=f"needle {n}"), *filler)).status == 200

    def chunks(query):
        """Each chunk of the response is one turn on a worker."""
        connection = server.connection()
        connection.request("GET", "/v1/events?" + query, headers=NDJSON)
        with connection.getresponse() as response:
            yield from iter(lambda: response.read1(1 << 20), b"")
        connection.close()

    for more in "", "&last=50", "&last=50&source=test":
        for text, numbers in ("absent", []), ("needle", range(40)), ("needle+0", [0]):
            pieces = list(chunks(f"contains={text}{more}"))
            *found, end = map(json.loads, b"".join(pieces).splitlines())
            assert [e["payload"] for e in found] == [f"needle {n}" for n in numbers] and end["type"] == "page"
            assert len(pieces) >= 5

    def bytes_read():
        with open(f"/proc/{server.process.pid}/io", encoding="ascii") as io:
            return int(io.readline().split()[1])

    def read_by_abandoned_search():
        before, connection = bytes_read(), server.connection()
        connection.request("GET", "/v1/events?contains=absent&last=1")
        connection.close()
        assert read(server, contains="absent", last=1) == []  # takes as many turns as the first would
        return bytes_read() - before

    wait_for(lambda: read_by_abandoned_search() < 75_000_000)  # two whole searches read over 80 MB


def test_the_command_and_invalid_parameters(make_server):
    server = make_server("--generation-bytes", "64KiB")
    assert read(server, until="2020-01-01", contains="a", last=1) == []
    last = server.append(batch("b", *map(event, range(20)))).json["last_event_id"]
    printed = server.cli("replay", "--contains", '"n":1', "--before", last, "--until", "9000-01-01",
                         "--last", "2", check=0)
    assert [json.loads(line)["payload"]["n"] for line in printed.stdout.splitlines()] == [17, 18]
    assert read(server, until="1970-01-01") == read(server, until="0001-01-01") == []
    assert read(server, contains="x" * 256) == []
    assert len(read(server, before="ffffffff-ffff-7000-8000-000000000000")) == 20
    for query in ("before=1", "until=noon", "contains=", "contains=" + "x" * 257, "contains=a&contains=b",
                  "contains=a&follow=true", "until=2020-01-01&follow=true", f"before={last}&follow=true"):
        response = server.get("/v1/events?" + query)
        assert response.status == 400 and query.split("=")[0] in response.json["message"], query
    for path in "events", "streams", "head", "checkpoint":
        assert 'unknown query parameter "untill' in server.get(f"/v1/{path}?untill=1").json["message"]
