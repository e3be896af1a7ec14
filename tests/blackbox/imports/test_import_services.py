"""tallyman import: what the reports show for the exports of Mixpanel, Amplitude, Umami and PostHog's CSV."""
import csv
import gzip
import io
import json
import uuid

import pytest

from person_client import Persons
from import_kit import line, run
from import_files import SAMPLES, archive
import import_services
from import_services import DAY, NOON, amplitude, lines, load, mixpanel, umami

server = import_services.server

pytestmark = pytest.mark.costly


@pytest.fixture
def client(server):
    project = Persons(server)
    server.allow_queries()
    return project


def check_traffic(client, totals, **visitors):
    client.settle()
    report = client.call("get-traffic", "traffic", 200, DAY)
    assert tuple(report["current"][name] for name in ("visitors", "sessions", "views")) == totals
    assert {name: {row["value"]: row["visitors"] for row in report[name]} for name in visitors} == visitors


def funnel(client):
    steps = client.call("get-funnel", "funnel", 200, {**DAY, "steps": ["$pageview", "signup"]})["steps"]
    return [step["persons"] for step in steps]


def test_mixpanel(client):
    views = [mixpanel("$mp_web_page_view", f"$device:d{n}", device_id=f"d{n}", os="iOS", device="iPad",
                      current_url="https://shop.example/pricing?a=1") for n in range(10)]
    signups = [mixpanel("signup", f"u{n}", NOON + 60, device_id=f"d{n}", user_id=f"u{n}") for n in range(4)]
    assert load(client, '{"event":\n' + lines([*signups, *views, mixpanel("e", "u0", None)]), 4) == (14, 0, 2)
    copies = [mixpanel("signup", "u0", (NOON + 60) * 1000 + 250, city="Bonn"),
              mixpanel("$mp_web_page_view", "u0", distinct_id_before_identity="$device:d0")]
    others = [mixpanel("signup", "u0", NOON + 61), mixpanel("signup", "u0", NOON + 60, insert_id="other")]
    assert load(client, lines(copies + others)) == (2, 2, 0)
    check_traffic(client, (10, 10, 10), pages={"/pricing": 10}, countries={"DE": 10}, devices={"Tablet": 10})
    assert funnel(client) == [10, 4]
    assert client.profiles() == {f"d{n} u{n}": {} for n in range(4)}


def test_mixpanels_original_id_merge(client):
    alias = mixpanel("$create_alias", "old")
    alias["properties"]["alias"] = "bob"
    records = [mixpanel("$identify", "pc", distinct_id_before_identity="ann", identified_id="ann", anon_id="pc"),
               mixpanel("e", "pc", distinct_id_before_identity="phone", device_id="phone"),
               mixpanel("e", "pc", distinct_id_before_identity="ann", device_id="phone", user_id="ann"),
               alias, mixpanel("e", "old", device_id="old", user_id="bob"),
               mixpanel("$merge", "x", distinct_ids=["x", "y"])]
    assert load(client, lines(records)) == (6, 0, 0)
    client.settle()
    assert client.profiles().keys() == {"ann pc phone", "bob old", "x y"}


def test_mixpanels_events_without_a_user_share_one_id(client):
    jobs = [mixpanel("renewed", "", insert_id=n) for n in range(3)]
    assert load(client, lines([mixpanel("e", "ann"), *jobs])) == (4, 0, 0)
    client.settle()
    totals = client.call("get-traffic", "traffic", 200, DAY)["current"]
    assert (totals["events"], totals["persons"]) == (4, 2) and client.profiles() == {}
    assert senders(client) == ["$no_user"] * 3 + ["ann"]


def test_amplitude(client, workdir):
    def record(n, **fields):
        return json.loads((SAMPLES / "amplitude.jsonl").read_text()) | {
            "uuid": str(uuid.uuid4()), "device_id": f"d{n}", "user_id": None, **fields}

    page = {"[Amplitude] Page Location": "https://shop.example/a", "referrer": "https://news.example/",
            "utm_source": "x"}
    views = [record(n, event_properties=page, user_properties={"plan": "none", "n": n}) for n in range(10)]
    later = [record(n, event_type="signup", user_id=f"u{n}", event_time="2024-01-31 13:00:00") for n in range(4)]
    later.append(record(0, event_type="invoice", user_id="guest-of-u0", event_time="2024-01-31 14:00:00",
                        session_id=-1))
    path = workdir / "export.zip"
    path.write_bytes(archive({f"1/1_2024-01-31_{n}#0.json.gz": gzip.compress(lines(part).encode())
                              for n, part in enumerate((later, views))}))
    client.server.cli("import", client.name, "--dry-run", path)
    assert run(client.server, client, path)[0] == (15, 0, 0)
    assert run(client.server, client, path, "--source", "other")[0] == (0, 15, 0)
    check_traffic(client, (10, 10, 10), pages={"/a": 10}, referrers={"news.example": 10}, sources={"x": 10},
                  browsers={"Chrome": 10}, devices={"Desktop": 10})
    assert funnel(client) == [10, 4]
    assert {(row["event"], row["session_id"], row["context"]) for row in client.view("events")
            if "u0" in row["distinct_id"]} == {
        ("signup", f"d0-{NOON}000", '{"amplitude_id":7}'), ("invoice", "", '{"amplitude_id":7}')}
    expected = {"guest-of-u0": {"plan": "pro"}, **{f"d{n} u{n}": {"plan": "pro", "n": n} for n in range(4)},
                **{f"d{n}": {"plan": "none", "n": n} for n in range(4, 10)}}
    assert client.profiles() == expected
    client.remove("u1")
    del expected["d1 u1"]
    client.cli("rebuild", "--yes")
    client.settle()
    assert client.profiles() == expected


def test_umami(client, workdir):
    events, data = (SAMPLES / "umami.csv").read_text(), "website_id,session_id,event_id,data_key,string_value\n"
    path = workdir / "umami.zip"
    path.write_bytes(archive({"event_data.csv": data + "w,s1,e,plan,pro\n", "website_event.csv": events}))
    totals, messages = run(client.server, client, path, check=4)
    assert totals == (5, 0, 0) and "event_data.csv is Umami's" in messages and "rows left out: 1" in messages
    path.write_bytes(archive({"event_data.csv": data, "website_event.csv": events}))
    assert run(client.server, client, path)[0] == (0, 5, 0)
    check_traffic(client, (2, 3, 4), pages={"/": 2, "/pricing": 1}, referrers={"news.example": 1, "$direct": 2},
                  campaigns={"spring sale": 2}, countries={"DE": 1, "NA": 1}, devices={"Desktop": 1, "Mobile": 1})
    assert funnel(client) == [2, 1]


def senders(client):
    client.settle()
    return sorted(row["distinct_id"] for row in client.view("events"))


@pytest.mark.parametrize("step", [1, -1])
def test_mixpanels_three_ids_are_one_person(client, step):
    records = [mixpanel("e", "d5", device_id="d5"),
               mixpanel("e", "d5", device_id="d6", user_id="eve", distinct_id_before_identity="eve"),
               mixpanel("e", "d7", NOON + 1, device_id="d6", user_id="bob"),
               mixpanel("$identify", "d5", NOON + 2, distinct_id_before_identity="d6", anon_id="d6", identified_id="x")]
    assert load(client, lines(records[::step])) == (4, 0, 0)
    client.settle()
    assert client.profiles().keys() == {"d5 d6 eve", "bob d7", "x"}


def test_amplitudes_session_minus_one_joins_a_device_without_a_session(client):
    load(client, lines(amplitude(user, "pc", session_id=-1) for user in (None, "ann")))
    client.settle()
    assert client.view("sessions") == [] and client.profiles() == {"ann pc": {}}
    client.cli("rebuild", "--yes")
    client.settle()
    assert client.profiles() == {"ann pc": {}}


def test_erasure_reaches_an_umami_user_and_their_known_devices_in_later_imports(client):
    text = umami("s1,,1,,/#/pricing,", "s1,ann,1,,/#/pricing,", "s2,ann,1,,/docs#top,", 's3,,1,,/a"b,')
    load(client, text)
    check_traffic(client, (2, 3, 4), pages={"/#/pricing": 1, "/docs": 1, "/a%22b": 1})
    client.cli("erase", "ann", "--no-physical", "--yes")
    assert load(client, text, erased=3) == (0, 1, 0) and senders(client) == ["s3"]
    load(client, lines(amplitude(user, "s1", user_properties={"plan": "pro"}) for user in ("ann", None)), erased=2)
    load(client, umami("s4,ann,1,,/,", "s4,,1,,/,"), erased=1)
    assert senders(client) == ["s3", "s4"] and client.profiles() == {}


def test_a_servers_url_becomes_no_page(client):
    records = [mixpanel("e", "a"), mixpanel("e", "b")]
    records[0]["properties"] |= {"current_url_path": "/secret"}
    records[1]["properties"] |= {"current_url_path": "/mixpanel", "mp_lib": "web"}
    load(client, lines(records))
    load(client, lines([amplitude("a", "pc", event_properties={"[Amplitude] Page Path": "/secret"})]))
    load(client, umami("s,,2,e,/secret,", "s,,2,e,/umami,800x600"))
    client.settle()
    paths = [json.loads(row["properties"]).get("$pathname", "") for row in client.view("events")]
    assert sorted(paths) == ["", "", "", "/mixpanel", "/umami"]


def flatten(value, path=()):
    if not isinstance(value, (dict, list)):
        return {".".join(path): value}
    items = value.items() if isinstance(value, dict) else enumerate(value)
    return {name: cell for key, item in items for name, cell in flatten(item, (*path, str(key))).items()}


def test_posthogs_csv_gives_the_events_of_its_json(client):
    properties = {"$pathname": "/a", "$set": {"plan": "pro"}, "new": True, "items": [{"n": n} for n in range(12)]}
    events = [json.loads(line("$pageview", properties=properties, **{key: str(uuid.uuid4())}))
              for key in ("uuid", "id", "uuid")]
    for row in (events[0] | {"properties": json.dumps(properties, indent=1)}, flatten(events[1]),
                flatten({"*": events[2], "event": "$pageview", "Person": "Ann"})):
        out = io.StringIO()
        csv.writer(out).writerows(zip(*sorted(row.items(), reverse=True)))
        assert load(client, "\ufeff" + out.getvalue()) == (1, 0, 0)
    assert load(client, lines(events)) == (0, 3, 0)
    check_traffic(client, (1, 1, 3), pages={"/a": 1})
    assert [json.loads(row["properties"]) for row in client.view("events")] == [properties] * 3
    assert client.profiles() == {"d": {"plan": "pro"}}


def test_invalid_lines_leave_no_problem_in_the_status(client):
    """Nor do the requests that the command has to halve."""
    assert load(client, line(timestamp=None) * 200, 4) == (0, 0, 200)
    problems = client.request("GET", "/api/v1/status").json["problems"]
    assert not {"events_invalid", "capture_refused"} & {problem["code"] for problem in problems}
