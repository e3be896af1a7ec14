"""Reports and the view `sessions` read the session table, and must equal their statements run on the events."""
import datetime as dt
import hashlib
import random
import re

import pytest
import sample_visits
from both_engines import EAGER, engines, serving
from mutation_client import TABLE
from session_checks import STORED, ask, check_against_events, stored_events, stored_versions, too_many_events
from waiting import HANG_SECONDS, wait_for
from session_site import PERIOD, Site, view

integration, slow = pytest.mark.integration, pytest.mark.slow
NO_FIGURES = dict.fromkeys(("sum", "mean", "median", "p75", "first_seen", "last_seen", "last_uuid"))


@pytest.fixture(scope="module", params=engines(pytest.mark.slow))
def server(request):
    with serving(request.param, "--query-table", "on", env=EAGER) as running:
        running.sites = [Site(running) for _ in range(35)]  # an external server's readers are installed once
        running.allow_queries()
        yield running


def listed(report, name):
    return {row["value"]: row["count"] for row in report[name]}


def test_every_report_reads_the_table_and_verify_notices_a_wrong_row(server):
    site, firefox = server.sites.pop(), {"$browser": "Firefox"}
    site.send(view("ann", 100, **firefox), view("ann", 101, event="signup", **firefox))
    site.tamper("browser = 'stored', origins = replaceOne(origins, 'Firefox', 'stored')")
    by_browser = {"breakdown": "$browser"}
    assert listed(site.report(), "browsers") == listed(site.report(filters={"browser": "stored"}), "browsers") == {
        "stored": 1}
    assert site.report("trend", **by_browser)["totals"][0]["value"] == "stored"
    assert site.report("funnel", steps=["$pageview", "signup"], **by_browser)["steps"][1]["value"] == "stored"
    assert site.report("retention", filters={"$browser": "stored"})["cohorts"][0]["persons"] == 1
    assert site.query("SELECT browser FROM q.sessions WHERE started_at > '2025-03-02'") == [("stored",)]
    assert site.report("trend", filters={"plan": ""}, **by_browser)["totals"][0]["value"] == "Firefox"
    assert "session table differs" in server.cli("query-table", "verify", check=1).stderr
    site.tamper("browser = 'Firefox', origins = replaceOne(origins, 'stored', 'Firefox')")
    server.cli("query-table", "verify", check=0)


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=slow) for seed in range(2, 7))])
@pytest.mark.costly
def test_the_answers_follow_every_change(server, seed):
    site, other, rng, sent = server.sites.pop(), server.sites.pop(), random.Random(seed), []

    def any_event():
        minutes = rng.choice((0, 360, 1440)) + rng.uniform(0, 150)
        return view(f"u{rng.randrange(6)}", minutes, rng.choice(("/", "/a", "")), rng.choice(("s1", "s2", "", "")),
                    rng.choice(("$pageview", "$pageview", "signup")), **{"$browser": rng.choice(("A", "B"))})

    def capture():
        events = [any_event() for _ in range(40)]
        sent.extend(event["uuid"] for event in events)
        site.send(*events)

    def correct():
        event = any_event()
        site.correct(sent.pop(rng.randrange(len(sent))), {key: event[key] for key in event.keys() - {"uuid"}})

    def merge():
        user, device = rng.sample(range(6), 2)
        site.send(view(f"u{user}", 100, event="$identify", **{"$anon_distinct_id": f"u{device}"}))

    other.send(*(any_event() for _ in range(20)))
    before = other.report()["current"]
    changes = [correct, merge, lambda: site.delete(sent.pop(rng.randrange(len(sent)))), capture]
    capture()
    for change in rng.sample(changes, len(changes)):
        change()
        server.settle(site.name)
        filters = rng.choice(({}, {"page": "/a"}, {"browser": "A"}, {"event": "signup", "browser": "B"}))
        assert check_against_events(site, PERIOD | {"interval": "hour"}, filters)["current"]["views"] > 0
    assert stored_events(site) == site.query("SELECT count() FROM events")[0][0]
    assert stored_events(other) == 20 and other.report()["current"] == before


def test_the_answers_do_not_wait_for_the_table(server):
    """A pause holds the job, so it sees neither a late event, a new one, a deletion nor a build's leftovers."""
    site = server.sites.pop()
    site.send(view("ann", 100), view("bob", 100, session="t"), view("cat", 100, session="u"))
    with site.paused():
        site.insert(1, "now64(3)")
        assert site.totals() == (4, 4, 4)
        site.insert(1, "now64(3) - INTERVAL 3 DAY", first=2)
        assert site.totals() == (5, 5, 5)
        site.sql("INSERT INTO tallyman.events_v2 (project, uuid, event_id, received_at, revision, is_deleted) "
                 "SELECT project, uuid, event_id, received_at, 1, 1 FROM tallyman.events_v2 "
                 f"WHERE project = '{site.name}' AND distinct_id = 'ann'")
        site.sql(f"INSERT INTO {STORED} SELECT * REPLACE (now64(3) AS received_at) FROM {STORED} "
                 f"WHERE project = '{site.name}' AND is_state = 0")
        assert site.totals() == (4, 4, 4) and stored_events(site) == 6
        check_against_events(site, PERIOD)
    server.settle()
    assert site.totals() == (4, 4, 4) and stored_events(site) == 4


def test_pages_referrers_and_persons_as_sdks_send_them(server):
    def sent(user, event="$pageview", **properties):
        return view(user, 100, event=event) | {"properties": properties}

    def call(kind, user, **more):
        return {"type": kind, "userId": user, "timestamp": view("", 100)["timestamp"], **more}

    def landing(user, domain):
        return sent(user, **{"$pathname": "/", "$host": "shop.example:8443", "$referring_domain": domain})

    site = server.sites.pop()
    google = ("www.google.com", "WWW.Google.co.uk", "com.google.android.googlequicksearchbox")
    site.send(sent("app", "$screen", **{"$screen_name": "Home"}),
              sent("node", **{"$current_url": "https://a.example/n?q"}),
              sent("router", **{"$pathname": "/", "$current_url": "https://a.example/#/pricing?x=1"}),
              sent("bang", **{"$pathname": "/", "$current_url": "https://a.example/#!/old"}),
              sent("anchor", **{"$pathname": "/", "$current_url": "https://a.example/#top"}),
              *(landing(domain, domain)
                for domain in (*google, "mail.google.com", "l.facebook.com", "www.shop.example")),
              sent("$company_acme", "$groupidentify", **{"$group_type": "company", "$group_key": "acme"}),
              segment=[call("page", "s1", properties={"path": "/plans"}), call("screen", "s2", name="Cart"),
                       call("page", "s3", properties={"url": "https://a.example/by-url"})])
    report = check_against_events(site, PERIOD)
    pages = {"Home": 1, "/n": 1, "/#/pricing": 1, "/": 7, "/plans": 1, "Cart": 1, "/#!/old": 1, "/by-url": 1}
    assert listed(report, "pages") == pages == dict(site.query("SELECT entry_path, count() FROM sessions GROUP BY 1"))
    assert listed(report, "entry_pages") == pages
    assert listed(report, "referrers") == {"Google": 3, "mail.google.com": 1, "Facebook": 1, "$direct": 1}
    assert site.query("SELECT distinct_id FROM sessions WHERE referring_domain = '$direct'") == [("www.shop.example",)]
    assert [site.report(filters={"referrer": name})["current"]["views"] for name in ("Google", google[0])] == [3, 1]
    assert [report["current"][name] for name in ("sessions", "persons", "events")] == [14, 14, 15]
    assert site.report("trend")["totals"] == [{"value": None, "events": 15, "persons": 14, **NO_FIGURES}]
    assert site.report("trend", event="$groupidentify")["hint"] is None
    assert site.report("retention")["cohorts"][0]["persons"] == 14


def test_each_session_has_a_channel(server):
    landings = {
        "direct": [{}, {"$referring_domain": "$direct"}, {"$referring_domain": "shop.example"}],
        "search": [{"$referring_domain": "www.google.de"}, {"$referring_domain": "www.ecosia.org"},
                   {"$referring_domain": "duckduckgo.com"}, {"utm_source": "Bing"}],
        "social": [{"$referring_domain": "t.co"}, {"utm_medium": "social", "utm_source": "forum"},
                   {"utm_source": "facebook.com"}, {"utm_source": "www.linkedin.com"},
                   {"$referring_domain": "l.facebook.com", "$current_url": "https://shop.example/?fbclid=1"}],
        "email": [{"$referring_domain": "mail.google.com"}, {"utm_source": "newsletter"},
                  {"utm_medium": "Email", "$referring_domain": "www.google.com"}],
        "paid": [{"utm_medium": "CPC", "utm_source": "google"}, {"utm_medium": "paid_social"},
                 {"$referring_domain": "www.google.com", "$current_url": "https://shop.example/?gclid=1"}],
        "ai": [{"$referring_domain": "chatgpt.com"}, {"utm_source": "chatgpt.com"},
               {"$referring_domain": "www.perplexity.ai"}, {"$referring_domain": "gemini.google.com"}],
        "other": [{"$referring_domain": "blog.example"}, {"utm_source": "partner"}]}
    site = server.sites.pop()
    site.send(*(view(f"{channel}{n}", 100 + later, f"/{channel}", **{"$host": "shop.example"}, **sent)
                for channel, kinds in landings.items() for n, landing in enumerate(kinds)
                for later, sent in enumerate((landing, landing | {"$current_url": "https://shop.example/"}))))
    assert listed(site.report(), "channels") == {channel: 2 * len(kinds) for channel, kinds in landings.items()}
    assert listed(site.report(filters={"channel": ["paid", "ai"]}), "pages") == {"/paid": 6, "/ai": 8}


def test_a_conversion_belongs_to_the_visit_that_led_to_it(server):
    """A server's events come a few minutes before the newsletter's visit and during it."""
    site, google, mail = server.sites.pop(), {"$referring_domain": "www.google.com"}, {"utm_medium": "email"}
    site.send(*(view(f"u{n}", 100, **google) for n in range(10)), *(event for n in range(4) for event in (
        view(f"u{n}", 101, event="signup"), view(f"u{n}", 601, session="", event="mailed"),
        view(f"u{n}", 605, session="mail", **mail), view(f"u{n}", 610, session="", event="paid"),
        view(f"u{n}", 900, session="later"))))
    for channel, events in (("search", {"signup": 4, "mailed": 4}), ("email", {"paid": 4}), ("direct", {})):
        assert listed(site.report(filters={"channel": channel}), "events") == events
    assert listed(check_against_events(site, PERIOD, {"event": "signup"}), "channels") == {"search": 4}
    assert listed(site.report(filters={"event": "paid"}), "channels") == {"email": 4}
    assert listed(site.report(filters={"event": {"is_not": "signup"}}), "channels") == {
        "search": 6, "email": 4, "direct": 4}
    for event, breakdown, value in (("signup", "$session_referrer", "Google"), ("mailed", "$session_channel", "search"),
                                    ("paid", "$session_channel", "email")):
        totals = site.report("trend", event=event, breakdown=breakdown)["totals"]
        assert [(row["value"], row["persons"]) for row in totals] == [(value, 4)]
    steps = site.report("funnel", steps=["$pageview", "signup"], breakdown="$session_channel")["steps"]
    # The four also enter the funnels of their two later visits, after which nobody signs up.
    assert [(step["value"], step["persons"]) for step in steps] == [
        ("search", 10), ("search", 4), ("direct", 4), ("direct", 0), ("email", 4), ("email", 0)]


def test_a_month_is_compared_with_the_month_before(server):
    site = server.sites.pop()
    site.send(*(view(day, 0) | {"timestamp": f"{day}T12:00:00Z"}
                for day in ("2024-10-01", "2024-10-05", "2024-10-06", "2024-10-31", "2025-02-28")))

    def previous(request):
        period = ask(site, "traffic", request)["previous"]
        return period["from"], period["to"], period["until"], period["visitors"], len(period["series"])

    for first, last, expected in (("2024-11-01", "2024-11-30", ("2024-10-01", "2024-10-31", None, 4, 31)),
                                  ("2024-11-01", "2024-11-05", ("2024-10-01", "2024-10-05", None, 2, 5)),
                                  ("2025-03-01", "2025-03-30", ("2025-02-01", "2025-02-28", None, 1, 28)),
                                  ("2025-01-01", "2025-03-31", ("2024-10-01", "2024-12-31", None, 4, 92)),
                                  ("2024-11-01", "2024-11-01", ("2024-10-31", "2024-10-31", None, 1, 1))):
        assert previous({"from": first, "to": last}) == expected
    assert previous({"to": "2024-11-05", "days": 5}) == ("2024-10-27", "2024-10-31", None, 1, 5)


def test_segment_s_user_agent_gives_the_device_and_crawlers_are_left_out(server):
    webkit = "AppleWebKit/537.36 (KHTML, like Gecko)"
    agents = {
        f"(iPhone; CPU iPhone OS 17_5 like Mac OS X) {webkit} Version/17.5 Mobile/15E148 Safari/604.1":
            ("Mobile", "Safari", "iOS"),
        f"(Linux; Android 10; CUBOT X30) {webkit} Chrome/126.0 Mobile Safari/537.36": ("Mobile", "Chrome", "Android"),
        "(Android 14; Tablet; rv:128.0) Gecko/128.0 Firefox/128.0": ("Tablet", "Firefox", "Android"),
        f"(Windows NT 10.0; Win64; x64) {webkit} Chrome/126.0 Safari/537.36 Edg/126.0":
            ("Desktop", "Microsoft Edge", "Windows")}
    crawlers = [f"(Linux; Android 6.0.1) {webkit} Chrome/126.0 Mobile Safari/537.36 (compatible; Googlebot/2.1)",
                "(compatible; bingbot/2.0)"]
    site = server.sites.pop()
    site.send(view("ann", 0), segment=[
        {"type": "page", "anonymousId": f"a{n}", "timestamp": view("", 100 + n)["timestamp"],
         "context": {"userAgent": f"Mozilla/5.0 {agent}"}} for n, agent in enumerate([*agents, *crawlers])])
    report = check_against_events(site, PERIOD)
    assert (report["current"]["visitors"], listed(report, "devices")) == (4, {"Mobile": 2, "Tablet": 1, "Desktop": 1})
    assert [site.report("trend", filters=filters)["totals"][0]["persons"] for filters in ({}, {"plan": ""})] == [4, 4]
    rows = site.query("SELECT device_type, browser, os FROM sessions WHERE distinct_id != 'ann' ORDER BY started_at")
    assert rows[:4] == list(agents.values()) and [row[0] for row in rows[4:]] == ["$crawler"] * 2


def test_a_sum_says_how_many_values_are_not_numbers(server):
    site = server.sites.pop()
    site.send(view("ann", 100), *(view("ann", 100, f"/{n % 2}", price=price)
                                  for n, price in enumerate(("49.90", "1,299.00", "19,90", "$5", "10.10 ", 20))))
    for request in ({}, {"breakdown": "$pathname"}):
        trend = site.report("trend", sum="price", **request)
        assert sum(row["sum"] for row in trend["totals"]) == pytest.approx(69.9)
        assert trend["not_numbers"] == 4 and trend["hint"].endswith("price that are not numbers: 4")
    assert site.report("trend")["not_numbers"] == 0


def test_a_filter_makes_no_known_person_new(server):
    site, mail = server.sites.pop(), {"utm_source": "newsletter"}
    site.send(view("old", -5000), view("old", 100, **mail), view("new", 100, **mail),
              view("direct", 100), view("direct", 101, **mail))
    for cohort, persons in (("first_ever", 1), ("first_in_period", 3)):
        assert site.report("retention", cohort=cohort, filters=mail)["cohorts"][0]["persons"] == persons


def test_a_visitor_who_just_clicked_is_here_now(server):
    site, now = server.sites.pop(), dt.datetime.now(dt.UTC)
    site.send(*(view(user, 0, event=event) | {"timestamp": (now - dt.timedelta(minutes=ago)).isoformat()}
                for user, event, ago in (("ann", "$pageview", 9), ("ann", "$autocapture", 0), ("bob", "$pageview", 9),
                                         ("server", "paid", 0))))
    assert ask(site, "traffic", {"days": 2})["live_visitors"] == 1


def test_a_visit_without_ids_ends_with_a_pause_in_the_report_and_in_the_view(server):
    def page(minutes, **user):
        return {"type": "page", "anonymousId": "phone", "timestamp": view("", minutes)["timestamp"], **user}

    site = server.sites.pop()
    site.send(*(view("cookieless", minutes, f"/{minutes}", "") for minutes in (100, 125, 150, 181)),
              view("server", 100, event="paid", session=""),
              segment=[page(120), page(121, userId="ann", type="identify"), page(134), page(160), page(191)])
    assert site.totals() == (2, 8, 4)
    sql = "SELECT pageview_count, duration, exit_path FROM sessions {} ORDER BY started_at"
    visits = [(3, 3000, "/150"), (3, 2400, ""), (1, 0, "/181"), (1, 0, "")]
    assert site.query(sql.format("")) == visits
    for condition, kept in (("started_at >= '2025-03-02 19:00:00'", visits[1:]),
                            ("started_at BETWEEN '2025-03-02 18:00:00' AND '2025-03-02 18:45:00' AND 1", visits[:1]),
                            ("started_at > now() OR duration = 3000", visits[:1]),
                            ("duration > 0 AND toDate(started_at) = '2025-03-02'", visits[:2])):
        assert site.query(sql.format(f"WHERE {condition}")) == kept, condition
    assert site.query("SELECT ended_at AS started_at FROM sessions WHERE started_at = '2025-03-02 19:30:00'")


def test_a_long_value_is_shortened_and_still_filters(server):
    site, path = server.sites.pop(), "/" + "é" * 100_000
    site.send(view("ann", 100, path), view("cy", 100, path + "2"), view("bob", 100, "/" + "x" * 199))
    label, second = (text[:200] + "…" + hashlib.sha256(text.encode()).hexdigest()[:8].upper()
                     for text in (path, path + "2"))
    assert listed(site.report(), "pages") == {label: 1, second: 1, "/" + "x" * 199: 1}
    assert site.report(filters={"page": label})["current"]["views"] == 1
    assert site.report("trend", breakdown="$pathname", filters={"$pathname": label})["totals"] == [
        {"value": label, "events": 1, "persons": 1, **NO_FIGURES}]


@integration
def test_the_longest_trend_with_the_most_values_is_answered(server):
    site = server.sites.pop()
    site.send(*(view("ann", 100, f"/{n}") for n in range(101)))
    for more in {}, {"sum": "revenue"}:
        trend = ask(site, "trend", {"to": "2025-03-04", "days": 1000, "limit": 100, "breakdown": "$pathname"} | more)
        assert (len(trend["points"]), trend["breakdown_values"]) == (100_000, 101)


def test_the_statements_for_a_large_project_agree_with_the_model(server):
    site, sample = server.sites.pop(), sample_visits.Sample(seed=3, people=120)
    site.send(view("early", -1_000_000), *sample.posthog, segment=sample.segment)
    with site.inflated("if(distinct_id = 'early', 500000, part_size)"):
        period = {"from": "2025-03-24", "to": "2025-04-08", "timezone": "Europe/Berlin"}
        for more in ({}, {"person_filters": {"tier": {"is_not": "team"}}},
                     {"filters": {"channel": "paid", "page": "/"}},
                     {"filters": {"host": {"is_not": "b.example"}, "page": {"starts_with": "/d"}}}):
            report, expected = site.report(**period, **more), sample_visits.traffic(sample.events, period | more)
            assert expected["current"]["visitors"] > 0
            assert {name: report[name] for name in expected} == expected
        # The statement for a small project counts the elements of `pages`, and would find one view.
        assert site.report(**{"from": "2023-01-01", "to": "2023-12-31"})["current"]["views"] == 500000
        assert "failed on the session table" not in server.log


def test_a_sample_has_three_times_the_time_limit():
    with serving("embedded", "--query-time-ms", "10ms", env=EAGER) as server:
        site = Site(server)
        site.send(view("ann", 100))
        site.tamper("part_size = 10000000")
        for exact, limit in ((True, 10), (False, 30)):
            message = site.call("get-traffic", "traffic", None, PERIOD | {"exact": exact})["message"]
            assert re.search(rf"(maximum:|longer than) {limit}(\.0+)? ms", message) and "query_table" not in message


def test_a_report_that_times_out_in_uuid_order_advises_the_migration():
    with serving("embedded", "--query-time-ms", "10ms", "--query-table", "off") as server:
        site = Site(server)
        site.send(view("ann", 100))
        message = site.call("get-traffic", "traffic", None, PERIOD)["message"]
        assert ". Hint: reports are slow until events_v2 is migrated or rebuilt; set query_table = on" in message


def test_a_large_report_reads_a_sample_of_whole_persons_and_says_so(server):
    site, people = server.sites.pop(), 320
    site.send(*(event for n in range(people) for event in (
        view(f"device{n}", 100, session=f"s{n}"),
        view(f"user{n}", 101, session=f"s{n}", event="$identify", **{"$anon_distinct_id": f"device{n}"}))))
    assert site.report()["sample_share"] == 1
    assert "syntax error" not in server.log  # delivering persons also creates the views
    with site.inflated(too_many_events(site.sql("SELECT getSetting('max_threads')")) // (2 * people)):
        sampled = site.report()
        visitors = sampled["current"]["visitors"]
        assert site.query(f"SELECT max(visitors) FROM ({sampled['sql']})") == [(visitors,)]
        assert sampled["sample_share"] == 1 / 8 and visitors % 8 == 0 and people / 3 < visitors < people * 2
        assert sampled["current"]["persons"] == sampled["events"][0]["visitors"] == visitors
        assert site.report(filters={"page": "/", "event": "$identify"})["current"]["visitors"] == visitors
        assert site.report(filters={"country": ""})["current"] == sampled["current"]
        assert "in the sample" in site.report(filters={"page": "/rare"})["hint"]
        assert "failed on the session table" not in server.log
        trend, retention = site.report("trend"), site.report("retention")
        assert trend["sample_share"] == retention["sample_share"] == 1
        exact = site.report(exact=True)
        assert (exact["sample_share"], exact["current"]["visitors"]) == (1, people)
        command = ("analyze", "traffic", site.name, "--from", PERIOD["from"], "--to", PERIOD["to"])
        assert "sample of 12.5% of the persons" in server.cli(*command, check=0).stderr
        assert server.cli(*command, "--exact", check=0).stderr == ""
        site.tamper("part_size = part_size * 3")
        trend, retention = site.report("trend"), site.report("retention")
        assert trend["sample_share"] == retention["sample_share"] == 1 / 8
        assert trend["totals"][0]["persons"] == retention["cohorts"][0]["persons"] == visitors
        assert site.report("trend", filters={"plan": ""})["totals"][0]["persons"] == visitors
        listed = site.report("trend", list_persons=True)
        assert listed["sample_share"] == 1 / 8 and listed["persons_total"] == 8 * len(listed["persons"]) == visitors
        assert "this list is a sample" in server.cli(
            "analyze", "trend", *command[2:], "--timezone", PERIOD["timezone"], "--list-persons", check=0).stderr
        assert site.report("funnel", steps=["$pageview", "$identify"])["sample_share"] == 1  # its events are rare


@integration
def test_the_catalog_answers_with_millions_of_property_names():
    with serving("embedded", "--query-memory-bytes", "384MiB") as server:
        site = Site(server)
        server.settle()
        site.sql("INSERT INTO tallyman.events_v2 (project, uuid, event_id, received_at, timestamp, type, event, "
                 f"distinct_id, properties, context) SELECT '{site.name}', generateUUIDv4(), number + 1, now(), "
                 "now() - number % 20 * 86400, 'capture', concat('e', toString(intDiv(number, 2000))), 'ann', "
                 "concat('{\"plan\":1', arrayStringConcat(arrayMap(n -> format(',\"seen_{}_{}\":true', number, n), "
                 "range(200))), '}'), '{}' FROM numbers(20000)")
        events = site.request("GET", "catalog").json["events"]
        assert [(event["count"], len(event["properties"])) for event in events] == [(2000, 500)] * 10
        assert events[0]["properties"][0] == {"name": "plan", "type": "number"}


def test_erasure_and_project_deletion_reach_the_table(server):
    site, other = server.sites.pop(), server.sites.pop()
    other.send(view("ann", 100))
    site.send(view("ann", 100, "/ann"), view("bob", 100))
    versions = stored_versions(other)
    rows = f"SELECT count() FROM {STORED} WHERE project = '{site.name}'"
    assert site.sql(f"{rows} AND has(pages, '/ann')") == "1"
    if not server.clickhouse:  # an external server keeps replaced parts for minutes
        server.cli("person", "erase", site.name, "ann", "--physical", "--yes", check=0)
        assert (site.sql(f"{rows} AND has(pages, '/ann')"), site.totals(), stored_events(site)) == ("0", (1, 1, 1), 1)
    server.cli("project", "delete", site.name, "--yes", "--wait", str(HANG_SECONDS), check=0)
    wait_for(lambda: site.sql(rows) == "0")
    server.settle()
    assert stored_versions(other) == versions


@integration
@pytest.mark.parametrize("engine", engines(slow))
@pytest.mark.parametrize("unseen", [False, True], ids=["running", "stopped"])
def test_an_operator_s_changes_reach_the_reports(engine, unseen):
    with serving(engine, "--query-table", "on", env=EAGER) as server:
        site = Site(server)
        server.allow_queries()
        server.settle()
        site.insert(2, "now64(3) - INTERVAL 3 DAY", first=1000)  # IDs that no delivered event has
        site.send(view("ann", 100, "/a"), view("bob", 100, "/b"))
        oldest = site.sql(f"SELECT min(_partition_id) FROM {TABLE}")

        def alter_unseen(statement):
            """The embedded engine stops with the server, so there a pause hides the change until the restart."""
            server.cli("sinks", "pause", check=0)
            if not server.clickhouse:
                site.sql(statement)
            assert server.stop() == 0
            if server.clickhouse:
                site.sql(statement)
            server.start().cli("sinks", "resume", check=0)

        assert stored_events(site) == 4
        for change, pages in (
                ("UPDATE properties = '{\"$pathname\":\"/c\"}' WHERE distinct_id = 'ann'", {"/": 2, "/b": 1, "/c": 1}),
                ("DELETE WHERE distinct_id = 'bob'", {"/": 2, "/c": 1}),
                (f"DROP PARTITION {oldest}", {"/c": 1})):
            (alter_unseen if unseen else site.sql)(f"ALTER TABLE {TABLE} {change} SETTINGS mutations_sync = 1")
            wait_for(lambda: server.settle() or listed(site.report(), "pages") == pages)
            server.settle()
            assert stored_events(site) == sum(pages.values())
            server.cli("query-table", "verify", check=0)


@pytest.mark.costly
@pytest.mark.parametrize("engine", [*engines(slow), *(pytest.param(e, marks=slow) for e in ("shards", "replicas"))])
def test_an_operator_s_change_to_one_project_keeps_the_sessions_of_the_others(engine):
    with serving(engine, "--query-table", "on", env=EAGER) as server:
        if engine == "shards":
            server.sql = server.clickhouse.everywhere
        first, middle, last = sites = sorted((Site(server) for _ in range(3)), key=lambda site: site.name)
        server.allow_queries()
        for site in sites:
            site.send(view("ann", 100, "/a"), view("bob", 100, "/b"), view("cy", 100, "/c"))

        def alter(change, changed, pages):
            server.settle()
            first.sql(f"ALTER TABLE {TABLE} {change} SETTINGS mutations_sync = 1")
            wait_for(lambda: server.settle() or listed(changed.report(), "pages") == pages)
            server.settle()
            server.cli("query-table", "verify", check=0)

        server.settle()
        kept = [stored_versions(site) for site in (first, last)]
        alter(f"DELETE WHERE project = '{middle.name}' AND distinct_id = 'bob'", middle, {"/a": 1, "/c": 1})
        assert [stored_versions(site) for site in (first, last)] == kept
        assert [stored_events(site) for site in sites] == [3, 2, 3]
        # Only a checksum shows this change, and the first difference must not end the search.
        alter("UPDATE properties = '{\"$pathname\":\"/d\"}' WHERE distinct_id = 'cy'", last,
              {"/a": 1, "/b": 1, "/d": 1})
        assert listed(middle.report(), "pages") == {"/a": 1, "/d": 1}
        assert [stored_events(site) for site in sites] == [3, 2, 3]


@pytest.mark.costly
@pytest.mark.parametrize("engine", engines(slow))
@pytest.mark.parametrize("change", ["correction", "deletion"])
def test_a_change_made_while_the_clock_was_ahead_reaches_the_reports(engine, change):
    """Each start also runs the retention, which covers a stored part: that of an event with a wrong date."""
    with serving(engine, "--query-table", "on", env=EAGER) as server:
        site = Site(server)
        server.allow_queries()
        server.settle()
        site.insert(1, "now64(3) - INTERVAL 200 DAY", first=1 << 62)
        site.send(view("ann", 100, "/a"))
        server.cli("event-retention", "set", site.name, "--days", "7", "--yes", check=0)
        server.settle()
        assert stored_events(site) == 2
        server.cli("sinks", "pause", check=0)
        server.cli("sinks", "wait", check=0)
        kept = "project, uuid, event_id, received_at, timestamp, type, event, distinct_id, session_id, context"
        site.sql(f"INSERT INTO {TABLE} ({kept}, revision, is_deleted, properties, inserted_at) "
                 f"SETTINGS insert_allow_materialized_columns = 1 SELECT {kept}, 1, {change == 'deletion'}, "
                 f"replaceOne(properties, '/a', '/b'), inserted_at + 86400000 FROM {TABLE} WHERE distinct_id = 'ann'")
        assert server.stop() == 0
        server.start().cli("sinks", "resume", check=0)
        pages = {"/": 1} if change == "deletion" else {"/": 1, "/b": 1}
        wait_for(lambda: server.settle() or listed(site.report(), "pages") == pages)
        server.cli("query-table", "verify", check=0)


@integration
@pytest.mark.parametrize("loss", ["ALTER TABLE {} DELETE WHERE distinct_id = 'lost' SETTINGS mutations_sync = 1",
                                  "ALTER TABLE {} UPDATE first_id = 0 WHERE is_state SETTINGS mutations_sync = 1",
                                  "DROP TABLE {} SYNC", "DROP VIEW q_columns.session_parts"])
def test_what_is_missing_is_built_again(server, loss):
    site = server.sites.pop()
    site.send(view("lost", 100), view("bob", 100))
    try:
        site.sql(loss.format(STORED))
    except AssertionError as error:  # The server may notice the first damaged part, and empty the table meanwhile.
        assert "Cancelled mutating parts" in str(error)
    assert site.totals() == (2, 2, 2)
    server.settle()  # The sessions of all the module's projects are built again.
    site.tamper("browser = 'stored', origins = toString(['', '', '', '', '', '', 'stored', '', ''])")
    assert listed(site.report(), "browsers") == {"stored": 2}
    site.tamper("browser = '', origins = toString(arrayWithConstant(9, ''))")


def test_no_statement_of_a_project_reaches_another_project_s_rows(server):
    site, other = server.sites.pop(), server.sites.pop()
    other.send(view("secret", 100, "/secret"))
    site.send(view("ann", 200))
    assert site.request("POST", "query", {"sql": f"SELECT count() FROM {STORED}"}).status in (400, 403)
    for own in ("FROM q_columns.session_parts", "FROM q_columns.event_parts_v7"):
        assert site.query(f"SELECT distinct_id, pages {own}") == [("ann", ["/"])]
        for probe in ("toFixedString(project, 9) != ''", "toFixedString(pages[1], 1) != ''",
                      "intDiv(1, toUInt8(began > '2025-03-02 19:00:00')) = 1"):
            assert site.query(f"SELECT count() {own} WHERE {probe}") == [(1,)]


@integration
def test_a_damaged_table_and_a_killed_build_give_no_wrong_answer():
    with serving("embedded", env=EAGER) as server:
        site = Site(server)
        server.settle()
        site.insert(20_000, "now64(3) - INTERVAL 1 HOUR")
        wait_for(lambda: site.sql(f"EXISTS {STORED}") == "1")
        server.kill()
        server.start()
        assert site.totals() == (20_000,) * 3
        server.settle()
        assert site.totals() == (20_000,) * 3 and stored_events(site) == 20_000
        folder = site.sql("SELECT toString(uuid) FROM system.tables WHERE name = 'sessions_v1'")
        assert server.stop() == 0
        for file in server.data.glob(f"engine/data/store/*/{folder}/*-2*/*.bin"):
            file.write_bytes(bytes(file.stat().st_size))
        server.start()
        assert site.totals() == (20_000,) * 3
        wait_for(lambda: server.settle() or server.cli("query-table", "verify").returncode == 0)
        assert stored_events(site) == 20_000


@integration
def test_a_small_project_is_not_stored_and_a_large_one_is():
    with serving("embedded") as server:
        small, large = Site(server), Site(server)
        small.send(view("ann", 100))
        assert small.sql(f"EXISTS {STORED}") == "0"
        large.insert(10_000, "now64(3) - INTERVAL 1 HOUR")
        wait_for(lambda: server.settle() or small.sql(f"EXISTS {STORED}") == "1" and stored_events(large) == 10_000)
        large.send(view("bob", 100))
        assert (stored_events(small), stored_events(large)) == (0, 10_000)
        assert (small.totals(), large.totals()) == ((1, 1, 1), (10_001,) * 3)
