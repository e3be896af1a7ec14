"""The country that capture adds to PostHog events, and the profile values of a project with `enrich`."""
import contextlib
import ipaddress
import json
import pathlib
import random
import sqlite3
import subprocess
import uuid

import pytest

from capture_kit import serving
from conftest import BINARY
from mutation_client import UNDO_SCHEMA_37
from waiting import HANG_SECONDS

pytestmark = pytest.mark.no_engine
COUNTRY = "$geoip_country_code"
FRENCH, JAPANESE, UNLISTED = "203.0.113.77", "2001:db8::7", "198.51.100.9"
FROM_FRANCE = {"X-Forwarded-For": FRENCH}


def encode(value):
    """A value of the MaxMind DB format. Numbers are given as (type, bytes)."""
    if isinstance(value, dict):
        return bytes([0xe0 | len(value)]) + b"".join(encode(k) + encode(v) for k, v in value.items())
    if isinstance(value, str):
        return bytes([0x40 | len(value)]) + value.encode()
    kind, data = value
    return bytes([kind << 5 | len(data)] if kind < 8 else [len(data), kind - 7]) + data


def database(records):
    nodes, data = [[None, None]], b""
    for network, record in records.items():
        network, node = ipaddress.ip_network(network), 0
        bits = f"{int(network.network_address):0128b}"[:network.prefixlen + 128 - network.max_prefixlen]
        for bit in map(int, bits[:-1]):
            if nodes[node][bit] is None:
                nodes[node][bit] = len(nodes)
                nodes.append([None, None])
            node = nodes[node][bit]
        nodes[node][int(bits[-1])] = -16 - len(data)
        data += encode(record)
    count = len(nodes)
    tree = b"".join((count if to is None else to if to > 0 else count - to).to_bytes(3, "big")
                    for node in nodes for to in node)
    return tree + bytes(16) + data + b"\xab\xcd\xefMaxMind.com" + encode({
        "node_count": (6, count.to_bytes(4, "big")), "record_size": (5, b"\x18"), "ip_version": (5, b"\x06"),
        "database_type": "Test", "languages": (11, b""), "description": {"en": "Test"}, "build_epoch": (9, b"\x01"),
        "binary_format_major_version": (5, b"\x02"), "binary_format_minor_version": (5, b"")})


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    path = tmp_path_factory.mktemp("countries") / "countries.mmdb"
    path.write_bytes(database({"203.0.113.0/24": {"country": {"iso_code": "FR"}},
                               "2001:db8::/32": {"country_code": "JP"}}))
    with serving("--trusted-proxies", "127.0.0.1", "--country-header", "CF-IPCountry",
                 "--country-database", str(path)) as running:
        path.write_bytes(b"")  # as `cp` does first when it replaces the file
        yield running


@pytest.fixture(scope="module")
def plain():
    """A server with neither a header nor a database for countries."""
    with serving() as running:
        yield running


def enriched(running, *more):
    project = running.project()
    assert "enrich on" in running.server.cli("project", "set", project.name, "--enrich", *more, check=0).stdout
    return project


def event(properties, name="$pageview", **more):
    return {"event": name, "distinct_id": "u", "properties": properties, **more}


def stored(project):
    return [json.loads(row["properties"]) for row in project.rows()]


def countries_of(project, zones):
    """Those that the profile gets."""
    assert project.batch([event({"$timezone": zone}) for zone in zones]).status == 200
    return {row["$timezone"]: row.get("$set", {}).get(COUNTRY) for row in stored(project)}


def country_source(project):
    shown = project.door.server.cli("project", "show", project.name, "--json", check=0)
    return json.loads(shown.stdout)["country_source"]


def profile(project):
    found = project.door.server.cli("person", "find", project.name, "u", "--json", check=0)
    return json.loads(found.stdout)["properties"]


def persons(running):
    with contextlib.closing(sqlite3.connect(f"file:{running.server.data}/tallyman.sqlite?mode=ro", uri=True)) as db:
        return db.execute("SELECT * FROM persons").fetchall()


def test_only_projects_with_the_setting_are_enriched_but_all_get_the_country_of_an_address(shared):
    on, never, off = enriched(shared), shared.project(), enriched(shared)
    shared.server.cli("project", "set", off.name, "--no-enrich", check=0)
    for project in (on, never, off):
        project.batch([event({"$browser": "Chrome"})], FROM_FRANCE)
    assert stored(never) == stored(off) == [{"$browser": "Chrome", COUNTRY: "FR"}]
    assert stored(on)[0][COUNTRY] == stored(on)[0]["$set"][COUNTRY] == "FR"
    assert country_source(never) == "address"


def test_turning_it_on_warns_if_the_server_has_no_source_of_countries(shared, tmp_path):
    assert shared.server.cli("project", "set", shared.project().name, "--enrich", check=0).stderr == ""
    with serving(env={"TZDIR": str(tmp_path)}) as running:
        cli, warning = running.server.cli, "tzdata, country_header or country_database"
        assert warning in cli("project", "create", "blog", "--enrich", check=0).stderr
        assert cli("project", "set", "blog", "--no-enrich", check=0).stderr == ""
        assert warning in cli("project", "set", "blog", "--enrich", check=0).stderr
        both = cli("project", "set", "blog", "--enrich", "--credentials-file", str(tmp_path / "absent"),
                   "--endpoint", running.server.url, "--region", "r", "--bucket", "files", check=0).stderr
        assert warning in both and "cannot read" in both
        project = enriched(running)
        assert (country_source(project), countries_of(project, ["Europe/Berlin"])) == ("none", {"Europe/Berlin": None})


def test_without_another_source_the_time_zone_gives_the_country(plain):
    project = plain.project()
    assert plain.server.cli("project", "set", project.name, "--enrich", check=0).stderr == ""
    rows = [line.split("\t") for line in pathlib.Path("/usr/share/zoneinfo/zone.tab").read_text().splitlines()]
    expected = {row[2]: row[0] for row in rows if not row[0].startswith("#")} | {
        "Europe/Amsterdam": "NL", "Europe/Bratislava": "SK", "Asia/Calcutta": "IN", "Europe/Kiev": "UA",
        "US/Pacific": "US", "America/Argentina/ComodRivadavia": "AR", "Africa/Asmera": "ER", "Iceland": "IS",
        "America/Coral_Harbour": "CA", "Pacific/Truk": "FM", "Pacific/Ponape": "FM"}
    expected |= dict.fromkeys(["UTC", "Etc/UTC", "GMT", "Etc/GMT+5", "Etc/Unknown", "CET", "Mars/Olympus", "Europe",
                               "Europe/Berlin\0", "", "x" * 5000, 60, None])
    assert countries_of(project, expected) == expected
    assert country_source(project) == "timezone"


def test_a_zones_own_row_wins_over_its_link(tmp_path):
    (tmp_path / "zone.tab").write_text("#NO\t+0+0\tEurope/Oslo\nBE\t+0+0\tEurope/Brussels\r\nDE\n\"'\t+0+0\tOdd\n"
                                       "NL\t+0+0\tEurope/Amsterdam\ta comment")
    links = {"Europe/Amsterdam": "NL", "Europe/Older": "BE", "CET": None}
    (tmp_path / "tzdata.zi").write_text("".join(f"L Europe/Brussels {name}\n" for name in links))
    expected = links | {"Europe/Brussels": "BE", "Europe/Oslo": None, "Odd": None}
    with serving(env={"TZDIR": str(tmp_path)}) as running:
        assert countries_of(enriched(running), expected) == expected


def test_the_zones_country_follows_the_events_options_and_fills_the_profile(plain):
    project, never, tokyo = enriched(plain), plain.project(), {"$timezone": "Asia/Tokyo"}
    cases = [({"$geoip_disable": True}, None), ({COUNTRY: "SE"}, "SE"), ({"$ip": FRENCH}, "JP")]
    project.batch([event(tokyo | more) for more, _ in cases])
    project.batch([event(tokyo)], historical_migration=True)
    escaped = json.dumps({"api_key": project.token, "batch": [event(tokyo, "$screen")]}).replace("/", "\\/")
    assert plain.post("/batch", escaped.encode()).status == 200
    assert [row.get("$set", {}).get(COUNTRY) for row in stored(project)] == [code for _, code in cases] + ["JP", "JP"]
    assert [row.get(COUNTRY) for row in stored(project)] == [None, "SE", None, None, None]
    assert profile(project) == {COUNTRY: "JP", "$initial_geoip_country_code": "SE"}
    assert countries_of(never, ["Asia/Tokyo"]) == {"Asia/Tokyo": None}


def test_a_server_with_another_source_ignores_the_zone(shared):
    with serving("--trusted-proxies", "127.0.0.1", "--country-header", "CF-IPCountry") as header_only:
        for project in (enriched(shared), enriched(header_only)):
            assert (country_source(project), countries_of(project, ["Asia/Tokyo"])) == ("address", {"Asia/Tokyo": None})


def test_a_project_enriched_before_the_upgrade_uses_zones():
    with serving() as running:
        server, renewed, untouched = running.server, enriched(running), enriched(running)
        assert server.stop() == 0
        with contextlib.closing(sqlite3.connect(server.data / "tallyman.sqlite")) as db:
            db.executescript("ALTER TABLE enriched_projects DROP from_zone; DROP TABLE imports;"
                             "DROP TABLE import_ranges; ALTER TABLE receipts_pruned DROP freed;"
                             f"{UNDO_SCHEMA_37} PRAGMA user_version = 32")
        server.start()
        server.cli("project", "set", renewed.name, "--enrich", check=0)
        server.cli("project", "set", untouched.name, "--timezone", "Asia/Tokyo", check=0)
        server.kill()
        server.start()
        for project in renewed, untouched:
            project.batch([event({"$timezone": "Asia/Tokyo", "$os": "iOS"})])
            assert (country_source(project), profile(project)[COUNTRY]) == ("timezone", "JP")
            assert profile(project)["$os"] == "iOS"


def test_a_mobile_apps_os_name_fills_a_missing_os_in_the_profile(plain):
    project = enriched(plain)
    unchanged = [{"$os_name": "iOS", "$os": "own"}, {"$os_name": "iOS", "$os": None}, {"$os_name": None}]
    project.batch([event(properties, "$screen") for properties in [{"$os_name": "Android"}, *unchanged]])
    assert [row["$set"] for row in stored(project)] == [{"$os_name": "Android", "$os": "Android"}, *unchanged]
    assert "$os" not in stored(project)[0] and profile(project)["$initial_os"] == "Android"


def test_a_servers_operating_system_stays_out_of_the_profile(plain):
    project = enriched(plain)
    backend = {"$is_server": True, "$os_name": "Linux", "$os_version": "12", "$set": {"plan": "pro"}}
    project.batch([event(backend, "signup"), event({"$is_server": False, "$os": "Windows"}),
                   event(backend | {"$os": "Linux", "utm_source": "nl"}, "paid")])
    assert profile(project) == {"plan": "pro", "$os": "Windows", "$initial_os": "Windows", "utm_source": "nl",
                                "$initial_utm_source": "nl"}


def test_the_country_and_never_the_address_is_stored(shared):
    project = enriched(shared)
    cases = [
        ({}, FROM_FRANCE, "FR"), ({}, {"X-Forwarded-For": JAPANESE}, "JP"), ({}, {"X-Forwarded-For": UNLISTED}, None),
        ({}, {**FROM_FRANCE, "CF-IPCountry": "de"}, "DE"), ({}, {"CF-IPCountry": "T1"}, None),
        ({}, {**FROM_FRANCE, "CF-IPCountry": "XX"}, "FR"), ({}, {"CF-IPCountry": '",'}, None),
        ({"$ip": "2001:db8:1::1"}, {"CF-IPCountry": "DE"}, "JP"), ({"$ip": "::ffff:203.0.113.1"}, {}, "FR"),
        ({"$ip": "localhost"}, FROM_FRANCE, None), ({"$ip": None}, FROM_FRANCE, "FR"),
        ({"$geoip_disable": True}, FROM_FRANCE, None), ({COUNTRY: "SE"}, FROM_FRANCE, "SE")]
    for properties, headers, _ in cases:
        assert project.batch([event(properties, "click")], headers).status == 200
    project.batch([event({}, "click")], FROM_FRANCE, historical_migration=True)
    assert stored(project) == [{**sent, **({COUNTRY: code} if code else {})} for sent, _, code in cases] + [{}]
    files = [shared.server.log_path, *shared.server.data.glob("tallyman.sqlite*")]
    everything = json.dumps(project.rows()).encode() + b"".join(path.read_bytes() for path in files)
    assert [text for text in (FRENCH, JAPANESE, UNLISTED) if text.encode() in everything] == []


def test_only_a_trusted_proxy_names_the_country_and_the_setting_survives_a_kill():
    with serving("--trusted-proxies", "192.0.2.1", "--country-header", "CF-IPCountry") as running:
        project = enriched(running)
        running.server.kill()
        running.server.start()
        project.batch([event({"$os": "iOS"})], {"CF-IPCountry": "DE"})
        assert stored(project) == [{"$os": "iOS", "$set": {"$os": "iOS"}, "$set_once": {"$initial_os": "iOS"}}]


def test_the_profile_has_the_first_and_the_latest_values(shared):
    project = enriched(shared)
    project.batch([event({"utm_source": "nl", "$browser": "Chrome", "other": 1})], FROM_FRANCE)
    project.batch([event({"utm_source": None, "$browser": "Safari"}), event({"$browser": "Edge"}, "$autocapture")],
                  {"X-Forwarded-For": JAPANESE})
    assert profile(project) == {"utm_source": None, "$browser": "Safari", COUNTRY: "JP", "$initial_utm_source": "nl",
                                "$initial_browser": "Chrome", "$initial_geoip_country_code": "FR"}


def test_the_first_visit_that_posthog_js_remembers_wins_even_if_it_arrives_late(shared):
    project = enriched(shared)
    now = {"$lib": "web", "$raw_user_agent": "Browser/1", "utm_source": "ads", "$pathname": "/pricing"}
    remembered = {"$initial_utm_source": "nl", "$initial_pathname": "/"}
    project.batch([event(now), event(now, **{"$set_once": remembered})])
    first = {name: value for name, value in profile(project).items() if name.startswith("$initial_")}
    assert first == {**remembered, "$initial_raw_user_agent": "Browser/1"}


def test_anonymous_page_views_write_no_person(shared):
    project = enriched(shared)
    always = {"$process_person_profile": True, "$is_identified": False}
    first_touch = {"$set_once": {"$initial_current_url": "/0"}}
    project.batch([event({**always, "$current_url": "/0", "$os": "iOS"}, **first_touch)], FROM_FRANCE)
    assert profile(project) == {"$initial_current_url": "/0", "$initial_os": "iOS", "$initial_geoip_country_code": "FR"}
    before = persons(shared)
    for number, flags in enumerate([always, {"$process_person_profile": False}, {"$device_id": "v"}]):
        project.batch([event({**flags, "$current_url": f"/{number}"}, distinct_id="v")], FROM_FRANCE)
        project.batch([event({**always, "$current_url": f"/{number}", "$os": "iOS"}, **first_touch)], FROM_FRANCE)
    assert persons(shared) == before
    assert all(row[COUNTRY] == "FR" and "$set" not in row for row in stored(project))


def test_a_cookieless_event_gets_only_the_country(shared):
    project = enriched(shared, "--cookieless")
    kept = {"$cookieless_mode": True, "$host": "shop.example", "$os": "iOS"}
    project.batch([event({**kept, "$ip": "203.0.113.5", "$raw_user_agent": "Browser/1"})])
    assert stored(project) == [{**kept, COUNTRY: "FR"}]


def test_the_v1_option_turns_profile_values_off(shared):
    project, when = enriched(shared), "2025-01-01T00:00:00Z"
    batch = [event({"$os": "iOS"}, uuid=str(uuid.uuid4()), timestamp=when, options={"process_person_profile": on})
             for on in (False, True)]
    shared.post("/i/v1/analytics/events", {"created_at": when, "batch": batch}, {
        "Authorization": f"Bearer {project.token}", "PostHog-Sdk-Info": "test/1", "PostHog-Attempt": "1",
        "PostHog-Request-Id": str(uuid.uuid4()), "PostHog-Request-Timestamp": when})
    assert [row.get("$set") for row in stored(project)] == [None, {"$os": "iOS"}]


def test_long_values_do_not_cost_the_clients_own_change(shared):
    project = enriched(shared)
    project.batch([event({"$current_url": "x" * 70000, "$os": "iOS", "$set": {"plan": "pro"}})])
    assert profile(project) == {"plan": "pro", "$os": "iOS", "$initial_os": "iOS"}


def test_values_from_the_client_win_in_any_layout(shared):
    project, rng, expected, texts = enriched(shared), random.Random(7), [], []
    for _ in range(300):
        properties, top, want = {"$os": "iOS"}, {}, {"$os": "iOS", COUNTRY: "FR"}
        for name, prefix in (("$set", "$"), ("$set_once", "$initial_")):
            own = rng.choice([None, {}, [], {"a": "{"}, {prefix + "os": "own"}, "absent"])
            if own != "absent":
                rng.choice([properties, top])[name] = own
            want[name] = {prefix + "os": "iOS", prefix + "geoip_country_code": "FR",
                          **(own if isinstance(own, dict) else {})}
        whole = event(dict(rng.sample(list(properties.items()), len(properties))), **top)
        text = json.dumps(dict(rng.sample(list(whole.items()), len(whole))), indent=rng.choice([None, 1]))
        texts.append(rng.choice([text, text.replace("$", "\\u0024"), text.replace("{}", "{ }")]))
        expected.append(want)
    for empty in ("", ',"properties":null', ',"properties":[]', ',"properties":{ }'):
        texts.append(f'{{"event":"e","distinct_id":"u"{empty} }}')
        expected.append({COUNTRY: "FR"})
    body = f'{{"api_key":"{project.token}","batch":[{",".join(texts)}]}}'
    assert shared.post("/batch", body.encode(), FROM_FRANCE).status == 200
    assert stored(project) == expected


@pytest.mark.parametrize("flags, message", [
    (["--country-header", "CF-IPCountry"], "needs trusted_proxies"),
    (["--country-database", "missing.mmdb"], "missing.mmdb"), (["--country-database", "."], "directory"),
    (["--country-database", __file__], "uncompressed .mmdb")])
def test_an_unusable_source_of_countries_stops_the_start(tmp_path, flags, message):
    result = subprocess.run([BINARY, "serve", "--data", "data", "--listen", "127.0.0.1:0", *flags], cwd=tmp_path,
                            capture_output=True, text=True, timeout=HANG_SECONDS)
    assert result.returncode != 0 and message in result.stderr
