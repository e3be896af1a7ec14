"""Approximate traffic reports. Without a session across midnight, they must equal the exact ones."""
import datetime as dt
import os
import pathlib
import re
import shutil
from zoneinfo import ZoneInfo

import pytest
from both_engines import engines, serving
from capture_kit import environment
from capture_world import Far
from clickhouse_relay import refusal
from conftest import BINARY, verify
from sample_visits import ODD, Sample
from test_full_disk import small_disk  # noqa: F401 (a fixture)
from visit_checks import EAGER, VISITS, Site, figures, relayed_sites, view
from waiting import wait_for

ZONE = "Europe/Berlin"  # its clocks changed on 30 March
DISK_MIB = 400
integration, slow = pytest.mark.integration, pytest.mark.slow
pytestmark = pytest.mark.costly


@pytest.fixture(scope="module", params=engines(slow))
def server(request):
    with serving(request.param, "--query-table", "on", env=EAGER) as running:
        running.sites = [Site(running) for _ in range(30)]  # an external server's readers are installed once
        running.allow_queries()
        yield running


def problems(server):
    return {problem["code"] for problem in server.get("/api/v1/status", unix=True).json["problems"]}


def seeded(server, seed, zone, days=("03-22", "03-23", "03-28", "03-29", "03-30", "03-31", "04-01"), people=600):
    """No session of the sample lasts over four hours, so without evenings none crosses midnight."""
    def kept(events):
        times = (dt.datetime.fromisoformat(event["timestamp"]).astimezone(ZoneInfo(zone)) for event in events)
        return [event for event, time in zip(events, times) if time.hour < 19 and f"{time:%m-%d}" in days]

    site, sample = server.sites.pop(), Sample(seed, people)
    site.set(timezone=zone)
    site.send(*kept(sample.posthog), segment=kept(sample.segment))
    return site


@pytest.fixture(scope="module")
def shop(server):
    return seeded(server, 1, ZONE)


@pytest.mark.parametrize("request_", [
    {},
    {"interval": "week", "limit": 2},
    {"from": "2025-04-01", "to": "2025-04-30", "interval": "month", "lists": ["events"]},
    {"from": "2025-03-30", "to": "2025-03-30"},
    {"filters": {"referrer": "news.example", "device": "Mobile"}},
    {"filters": {"source": "ads", "medium": {"is_not": "cpc"}, "campaign": [ODD, "spring"]}},
    {"filters": {"country": "DE", "browser": "Safari", "os": {"contains": "LIN"}}},
    {"filters": {"page": "/" + ODD}},
    {"filters": {"host": "b.example"}},
    {"filters": {"host": {"contains": ".EXAMPLE"}, "channel": ["paid", "direct"], "page": {"starts_with": "/d"}}},
    {"filters": {"entry_page": ["/", "Home"], "exit_page": {"is_not": "/"}}},
    {"filters": {"channel": {"is_not": "paid"}}},
])
def test_the_figures_equal_the_exact_ones(shop, request_):
    assert shop.check(**request_)["current"]["visitors"] > 1
    assert "table of visits" not in shop.server.log


@slow
@pytest.mark.parametrize("seed, zone", [(2, "America/Santiago"), (3, "Australia/Lord_Howe"), (4, "Asia/Kathmandu")])
def test_other_sites_and_zones(server, seed, zone):
    site = seeded(server, seed, zone, ("03-23", "04-04", "04-05", "04-06", "04-07"))  # two change clocks on the 6th
    for filters in {}, {"page": "/pricing"}, {"referrer": "$direct"}:
        site.check(filters=filters)


def test_filters_that_match_nothing_and_the_cookieless_id_have_their_hints(server, shop):
    assert "nothing matches" in shop.check(filters={"country": "XX"})["hint"]
    site = server.sites.pop()
    site.send(view("$posthog_cookieless", "04-01T10:00"))
    assert "cookieless" in site.check()["hint"]


def test_daily_ids_count_for_their_user_or_have_a_hint(server):
    def daily(user, time, address, **more):
        return view(user, time, **{"$cookieless_mode": "device", "$session_id": None, "$ip": address,
                                   "$host": "shop.example", "$raw_user_agent": "Browser"}, **more)

    site, nobody = server.sites.pop(), "$posthog_cookieless"
    site.send(daily(nobody, "04-01T10:00", "203.0.113.1"),
              daily("ann", "04-01T10:01", "203.0.113.1", event="$identify", **{"$anon_distinct_id": nobody}),
              daily("ann", "04-01T10:02", "203.0.113.1"))
    report = site.check()
    assert (report["current"]["visitors"], report["current"]["sessions"], report["hint"]) == (1, 1, None)
    site.send(daily(nobody, "04-01T10:00", "203.0.113.2"))
    for request in {}, {"filters": {"page": "/"}}:
        assert site.check(**request)["hint"] == "visitors without a stored ID count once a day"
    assert site.check(**{"from": "2025-04-01", "to": "2025-04-01"})["hint"] is None


@pytest.mark.parametrize("request_", [
    {"approximate": False}, {"exact": True}, {"interval": "hour"}, {"filters": {"event": "signup"}},
    {"person_filters": {"tier": "team"}}, {"from": "2098-01-01", "to": "2098-01-02"}])
def test_what_the_table_cannot_serve_gets_the_exact_report(shop, request_):
    shop.approximate()
    report = shop.traffic(**{"approximate": True} | request_)
    assert "as_of" not in report and figures(report) == figures(shop.traffic(**request_ | {"approximate": False}))


def test_a_viewer_and_the_command_get_it_too(shop):
    expected = shop.approximate(lists=["pages"])
    report = shop.traffic(shop.key("reports:read"), approximate=True, lists=["pages"], max_age_seconds=30)
    assert "as_of" in report and figures(report) == figures(expected) | {"sql": ""}
    printed = shop.server.cli("analyze", "traffic", shop.name, "--to", "2025-04-08", "--approximate", check=0)
    assert "the figures are approximate, as of 20" in printed.stderr


def test_a_viewer_sees_no_token_in_a_path(server):
    site = server.sites.pop()
    site.send(view("ann", "03-25T10:00", "/reset/Zk3vQ9xT1bLm"), view("bob", "03-25T10:00", "/reset/bob@example.org"))
    assert len(site.approximate()["pages"]) == 2
    key = site.key("reports:read")
    report = site.traffic(key, approximate=True)
    assert "as_of" in report
    for name in ("pages", "entry_pages", "exit_pages"):
        assert [(row["value"], row["visitors"]) for row in report[name]] == [("/reset/:id", 2)]
    assert site.traffic(key, approximate=True, filters={"page": {"contains": "Zk3"}})["current"]["views"] == 0


def test_changed_settings_apply_at_once(server):
    site = seeded(server, 5, "UTC", ("03-28", "03-29"))
    parts = site.approximate() and site.parts()
    site.set(page_groups=["/:page"])
    assert "/:page" in [row["value"] for row in site.check(filters={"entry_page": "/:page"})["pages"]]
    site.check(filters={"page": "/docs"})
    assert site.parts() == parts
    for settings in ({"exclude": {"hosts": ["localhost"], "paths": ["/:page"]}},
                     {"page_groups": ["/docs/*", "/:page"]},
                     {"exclude": {"paths": {"starts_with": "/docs"}}, "timezone": "Europe/London"}):
        with site.paused():
            site.set(**settings)
            assert "as_of" not in site.check_at_once()
        site.check()
    site.set(exclude={"persons": {"tier": "team"}})
    assert "as_of" not in site.check_at_once()
    site.send(view("ann", "03-28T10:00"))
    wait_for(lambda: not site.parts())


def test_a_day_without_events_or_with_only_excluded_ones_is_complete(server):
    site = server.sites.pop()
    site.set(exclude={"paths": ["/admin"]})
    site.send(view("ann", "03-25T10:00"), view("bob", "04-02T10:00", "/admin"))
    assert site.check()["current"]["visitors"] == 1


def test_late_events_and_later_merges_rebuild_their_days(server):
    site = server.sites.pop()
    site.send(view("phone", "03-25T10:00"), view("laptop", "03-27T10:00"), view("bob", "03-28T10:00"))
    assert site.check()["current"]["visitors"] == 3
    parts = site.parts()
    site.send(view("cid", "03-27T09:00"), view("dan", "03-29T09:00"))
    assert site.check()["current"]["visitors"] == 5
    assert [day for day, part in parts.items() if site.parts()[day] != part] == ["2025-03-27"]
    site.send(*(view("ann", "04-05T10:00", event="$identify", **{"$anon_distinct_id": device})
                for device in ("phone", "laptop")))
    wait_for(lambda: site.approximate()["current"]["visitors"] == 4)
    wait_for(lambda: figures(site.approximate()) == figures(site.traffic()))


def test_a_session_across_midnight_counts_twice_and_another_zone_goes_by_its_start(server):
    site = server.sites.pop()
    site.send(view("ann", "03-25T23:50"), view("ann", "03-26T00:10", "/b"),
              view("bob", "03-28T03:50"), view("bob", "03-28T04:10"))
    current = site.approximate()["current"]
    assert (current["visitors"], current["views"], current["sessions"]) == (2, 4, 3)
    series = site.approximate(timezone="America/New_York")["current"]["series"]
    assert {point["start"]: point["views"] for point in series if point["views"]} == {"2025-03-25": 2, "2025-03-27": 2}


def test_sessions_without_an_id_on_different_days_are_not_taken_for_one(server):
    site = server.sites.pop()
    site.send(*(view("ann", time, path, event, **{"$session_id": None}) for time, path, event in (
        ("04-01T10:00", "/pricing", "$pageview"), ("04-02T10:00", "/", "$pageview"), ("04-03T10:00", "", "signup"))))
    assert site.check(filters={"page": "/pricing"})["events"] == []
    assert site.check(filters={"page": "/"})["events"] == [{"value": "signup", "visitors": 1, "count": 1}]


def test_a_running_period_is_compared_up_to_the_same_time(server):
    site, now = server.sites.pop(), dt.datetime.now(dt.UTC)
    site.send(view("ann", "03-25T10:00"),
              *(view(f"user {hours}", "") | {"timestamp": (now - dt.timedelta(hours=hours)).isoformat()}
                for hours in (1, 30, 167, 169, 200)))
    period = {"from": str(now.date() - dt.timedelta(5)), "to": str(now.date() + dt.timedelta(1))}
    report = site.approximate(**period)
    assert report["live_visitors"] is None and report["previous"]["until"]
    assert (report["current"]["visitors"], report["previous"]["visitors"]) == (2, 2)


@integration
@pytest.mark.parametrize("loss", ["ALTER TABLE {} DELETE WHERE has(pages, '/lost') SETTINGS mutations_sync = 1",
                                  "TRUNCATE TABLE {}", "DROP TABLE {} SYNC", "DROP VIEW q_columns.visits_v1"])
def test_what_is_lost_is_built_again_without_an_alarm(server, loss):
    site = server.sites.pop()
    site.send(view("ann", "03-25T10:00", "/lost"), view("bob", "03-25T10:00"), view("cid", "03-26T10:00"))
    site.approximate()
    before = problems(server)
    with site.paused():
        site.sql(loss.format(VISITS))
        assert "as_of" not in site.check_at_once()
    assert site.check()["current"]["visitors"] == 3
    assert problems(server) <= before


def test_a_sign_in_rebuilds_only_the_days_of_its_ids(server):
    site = server.sites.pop()
    site.send(*(view(f"other-{n}", "03-25T09:00") for n in range(100)), view("phone", "03-25T10:00"),
              view("ann", "03-25T11:00"), view("bob", "03-27T10:00"))
    before = site.approximate() and site.parts()
    site.send(view("ann", "04-05T10:00", event="$identify", **{"$anon_distinct_id": "phone", "$session_id": "new"}))
    wait_for(lambda: site.approximate() and site.parts()["2025-03-25"] != before["2025-03-25"])
    assert site.check()["current"]["visitors"] == 102
    assert site.parts()["2025-03-27"] == before["2025-03-27"]  # newer days are rebuilt first


@pytest.mark.parametrize("returns", [False, True])
def test_a_deleted_person_s_ids_count_apart_again(server, returns):
    site = server.sites.pop()
    site.send(view("phone", "03-25T10:00"), view("laptop", "03-25T11:00"), view("bob", "03-27T10:00"),
              *(view("ann", "04-05T10:00", event="$identify", **{"$anon_distinct_id": device})
                for device in ("phone", "laptop")))
    wait_for(lambda: site.approximate()["current"]["visitors"] == 2)
    before = site.parts()
    person = site.sql(f"SELECT any(person_id) FROM tallyman.person_ids_v1 FINAL WHERE project = '{site.name}'"
                      " AND distinct_id = 'ann'")
    assert site.request("DELETE", f"/api/v1/projects/{site.name}/persons/{person}").status == 202
    if returns:  # as the same person_id, before the next survey
        site.send(view("ann", "04-05T11:00", event="$identify", **{"$anon_distinct_id": "tablet"}))
    wait_for(lambda: site.approximate()["current"]["visitors"] == 3)
    site.check()
    assert site.parts()["2025-03-27"] == before["2025-03-27"]


@integration
@pytest.mark.parametrize("cause", ["links", "events", "loss"])
def test_a_day_whose_replaced_part_has_returned_is_never_read(cause):
    """Before 26.7, a restart of ClickHouse can load such a part again. After a loss, both builds have the same rows."""
    with serving("embedded", env=EAGER) as server:
        site = Site(server)
        site.send(view("phone", "03-25T10:00"), view("laptop", "03-25T11:00"), view("bob", "03-27T10:00"))
        first = site.approximate() and site.parts()["2025-03-25"]
        site.sql(f"CREATE TABLE tallyman.replaced ENGINE = Log AS SELECT * FROM {VISITS} WHERE day = '2025-03-25'")
        if cause == "links":
            site.send(*(view("ann", "04-05T10:00", event="$identify", **{"$anon_distinct_id": device})
                        for device in ("phone", "laptop")))
        elif cause == "events":
            site.send(view("cid", "03-25T12:00"))
        else:
            site.sql(f"ALTER TABLE {VISITS} DROP PART '{first}'")
        wait_for(lambda: site.approximate() and site.parts().get("2025-03-25", first) != first)
        wait_for(lambda: figures(site.approximate()) == figures(site.traffic()))
        server.cli("sinks", "pause", check=0)
        site.sql(f"INSERT INTO {VISITS} SELECT * FROM tallyman.replaced")
        site.sql(f"OPTIMIZE TABLE {VISITS} FINAL")
        mixed = site.parts()["2025-03-25"]
        assert server.stop() == 0
        server.start()
        server.cli("sinks", "resume", check=0)
        assert site.check() and site.parts()["2025-03-25"] != mixed


@integration
def test_a_table_with_other_definitions_is_built_again(workdir):
    """In the earlier release, which is a copy of this one, a channel has another name."""
    def channels(report):
        return [row["value"] for row in report["channels"]]

    def restart(binary):
        assert server.stop() == 0
        server.binary = binary
        server.start()

    earlier = pathlib.Path(shutil.copy(BINARY, workdir))
    earlier.write_bytes(earlier.read_bytes().replace(b"'direct', 'other')", b"'direct', 'extra')"))
    with serving("external", "--query-table", "on", env=EAGER) as server:
        restart(earlier)
        site = Site(server)
        server.allow_queries()
        site.send(view("ann", "03-25T10:00", **{"$referring_domain": "news.example"}))
        assert channels(site.approximate()) == ["extra"]
        restart(BINARY)
        assert channels(site.check()) == ["other"]


@integration
def test_it_is_built_where_a_lambda_gives_no_constant(workdir):
    """Before ClickHouse 24.11, roundDown refuses an array from arrayMap."""
    def rewrite(_, body):
        return refusal(44) if re.search(rb"roundDown\(.*->", body) else body

    with relayed_sites(workdir, rewrite) as (site,):
        site.send(view("ann", "03-25T10:00"))
        assert site.check()["current"]["visitors"] == 1


@integration
def test_no_statement_of_a_project_reaches_another_project_s_rows(server):
    site, other = server.sites.pop(), server.sites.pop()
    other.send(view("secret", "03-25T10:00", "/secret"))
    site.send(view("ann", "03-27T10:00"))
    assert other.check()["pages"] != site.check()["pages"]

    def query(sql):
        return site.call("query-events", "query", 200, {"sql": sql})

    for table in VISITS, f"{VISITS}_staging":
        assert site.request("POST", "query", {"sql": f"SELECT count() FROM {table}"}).status in (400, 403)
    assert query("SELECT pages FROM q_columns.visits_v1")["data"] == [{"pages": ["/"]}]
    for probe in ("toFixedString(project, 9) != ''", "toFixedString(pages[1], 1) != ''",
                  "toFixedString(entry_path, 1) != ''", "intDiv(1, toUInt8(day > '2025-03-26')) = 1",
                  "intDiv(1, toUInt8(start > '2025-03-26 00:00:00')) = 1"):
        assert query(f"SELECT count() AS n FROM q_columns.visits_v1 WHERE {probe}")["data"] == [{"n": 1}]


@integration
def test_readers_without_the_right_to_visits_or_without_their_policy_are_refused():
    with serving("external", "--query-table", "on", env=EAGER) as server:
        site, other = Site(server), Site(server)
        server.allow_queries()
        other.send(view("secret", "03-25T10:00", "/secret"))
        site.send(view("ann", "03-25T10:00"))
        site.approximate()
        other.approximate()
        policy = r"<visits_v1>.*</visits_v1>"
        server.allow_queries(lambda xml: re.sub(rf"{policy}|, SELECT ON `\w+`.visits_v1", "", xml))
        refused = site.request("POST", "query", {"sql": "SELECT count() FROM sessions"})
        assert refused.status == 503 and b"tallyman clickhouse readers" in refused.body
        server.allow_queries(lambda xml: re.sub(policy, "", xml))
        refused = site.request("POST", "query", {"sql": "SELECT pages FROM q_columns.visits_v1"})
        assert refused.status == 503 and b"foreign rows in visits_v1" in refused.body
        assert b"secret" not in site.request("POST", "traffic", {"to": "2025-03-25", "approximate": True}).body
        assert "DEFINER" not in site.sql("SHOW CREATE q_columns.visits_v1")


@pytest.mark.parametrize("engine", engines(slow))
def test_the_step_for_going_back_to_an_earlier_release_removes_the_table(engine):
    with serving(engine, env=EAGER) as server:
        site = Site(server)
        server.allow_queries()
        site.send(view("ann", "03-25T10:00"))
        assert site.approximate() and site.parts()
        assert server.stop() == 0
        server.args += ["--query-table", "off"]
        server.start()
        server.cli("wait", check=0)
        assert site.sql("SELECT count() FROM system.tables WHERE database = 'tallyman' AND name LIKE 'visits%'") == "0"


@integration
def test_a_restart_keeps_the_rows_and_a_backup_or_damage_does_not(workdir):
    with serving("embedded", env=EAGER) as server:
        site = Site(server)
        site.send(view("ann", "03-25T10:00"), view("bob", "03-26T10:00"))
        parts = site.approximate() and site.parts()
        folder = site.sql("SELECT toString(uuid) FROM system.tables WHERE database = 'tallyman' AND name = 'visits_v1'")
        server.cli("backup", workdir / "live", check=0)
        assert server.stop() == 0
        server.cli("backup", workdir / "stopped", check=0)
        for backup in "live", "stopped":
            assert list(workdir.glob(f"{backup}/**/{folder}")) and not list(workdir.glob(f"{backup}/**/{folder}/*/*"))
        server.start()
        assert site.check() and site.parts() == parts
        for pattern in "data.bin", "checksums.txt":
            assert server.stop() == 0
            for file in server.data.glob(f"engine/data/store/*/*/*-202503??_*/{pattern}"):
                file.write_bytes(bytes(file.stat().st_size))
            verify(server.data)
            server.start()
            assert site.check()["current"]["visitors"] == 2
            assert not problems(server)
        assert server.stop() == 0
        server.data = workdir / "restored"
        server.cli("restore", workdir / "stopped", check=0)
        server.start()
        server.cli("sinks", "resume", check=0)
        assert site.check()["current"]["visitors"] == 2


@pytest.mark.parametrize("small_disk", ["tmpfs"], indirect=True)
def test_it_gives_way_on_a_full_disk(small_disk, make_server):  # noqa: F811
    server = make_server("--disk-reserve-bytes", "100MiB", name=str(small_disk / "data"), env=environment() | EAGER)
    server.sql = Far(server).ask
    site = Site(server)
    site.send(view("ann", "03-25T10:00"))
    site.approximate()
    with open(small_disk / "filler", "wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(small_disk).free - (10 << 20))
    wait_for(lambda: site.sql(f"EXISTS {VISITS}") == "0")
    assert "as_of" not in site.check_at_once()
    (small_disk / "filler").unlink()
    site.check()
    assert server.stop() == 0


@slow
@pytest.mark.parametrize("engine", ["shards", "replicas"])
def test_shards_and_replicas_get_the_exact_report(engine):
    with serving(engine, "--query-table", "on", env=EAGER) as server:
        site = Site(server)
        server.allow_queries()
        site.send(view("ann", "03-25T10:00"), view("bob", "03-26T10:00"))
        assert "as_of" not in site.check_at_once()
        assert set(site.sql(f"EXISTS {VISITS}").split()) == {"0"}
