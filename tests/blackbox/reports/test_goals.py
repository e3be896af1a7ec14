"""Traffic's goals and conversion rates, its outbound links and downloads, and what viewers get of them."""
import json

import pytest
from both_engines import engines, serving
from sample_visits import Sample
from session_checks import LISTS
from visit_checks import EAGER, PERIOD, Site, compared, view

CLICK_LISTS = ["outbound_links", "downloads"]
INVITATION = "https://meet.example/join/s3cret"
FILE = "https://s3cret-bucket.example/report.pdf"
pytestmark = pytest.mark.costly


@pytest.fixture(scope="module", params=[*engines(pytest.mark.slow), *(
    pytest.param(name, marks=pytest.mark.slow) for name in ("shards", "without the session table"))])
def server(request):
    engine, table = ("embedded", "off") if " " in request.param else (request.param, "on")
    with serving(engine, "--query-table", table, env=EAGER) as running:
        running.sites = [Site(running) for _ in range(5)]  # an external server's readers are installed once
        running.has_visits = request.param in ("embedded", "external")
        running.allow_queries()
        yield running
        assert "a report failed on" not in running.log


def visit(user, referrer, *steps, day="03-25"):
    """A step is a path, an event's name, or the address of a clicked link. As with the site script, there is no
    session ID."""
    def event(minute, step):
        common = {"$session_id": "", "$host": "www.shop.example", "$referring_domain": referrer}
        time = f"{day}T10:{minute:02}"
        if step.startswith("/") and "." not in step:
            return view(user, time, step, **common)
        if "." not in step:
            return view(user, time, steps[0], step, **common)
        outbound = {"$external_click_url": step} if "//" in step else {}
        chain = {"$elements_chain": f'a:href="{step}"'}
        return view(user, time, steps[0], "$autocapture", **common, **outbound, **chain)

    return [event(minute, step) for minute, step in enumerate(steps)]


def rows(report, name, *fields):
    return {row["value"]: tuple(row[field] for field in fields or ("visitors", "count")) for row in report[name]}


@pytest.fixture(scope="module")
def shop(server):
    site = server.sites.pop()
    site.set(exclude={"paths": {"starts_with": "/admin"}})
    site.send(
        *visit("ann", "a.example", "/", INVITATION, INVITATION + "?token=s3cret#x", "/guide.pdf", "/thanks", "signup"),
        *visit("ann", "b.example", "/", "https://git.example/shop", day="03-26"),
        *visit("bob", "a.example", "/", "https://bob:s3cret@Meet.example:8443/other", FILE + "?signature=s3cret"),
        *visit("cy", "b.example", "/pricing", "/guide.pdf", "/thanks", "//www.git.example/shop"),
        *visit("di", "b.example", "/", "https://app.shop.example/login", "mailto:ann@example.org", "/about.html"),
        *visit("staff", "a.example", "/admin", "https://bank.example/", "/salaries.xlsx"),
        *visit("earlier", "a.example", "/", INVITATION, "/guide.pdf", "/thanks", day="03-20"),
        # posthog-js begins a new session, without a view, in a tab that was idle.
        view("cy", "03-25T15:00", "/thanks", "$autocapture", **{"$elements_chain": 'a:href="/late.zip"'}))
    return site


def test_outbound_links_and_downloads_are_listed(shop):
    assert not set(CLICK_LISTS) & set(shop.traffic())
    report = shop.traffic(lists=CLICK_LISTS, approximate=True)
    assert rows(report, "outbound_links") == {INVITATION: (1, 2), "https://git.example/shop": (1, 1),
                                              "//www.git.example/shop": (1, 1),
                                              "https://Meet.example:8443/other": (1, 1)}
    assert rows(report, "downloads") == {"/guide.pdf": (2, 2), FILE: (1, 1), "/late.zip": (1, 1)}
    assert "as_of" not in report and report["list_sizes"] == {"outbound_links": 4, "downloads": 3}
    example = {"event": "$autocapture", "breakdown": "$outbound_link",
               "filters": {"$outbound_link": {"contains": "//"}}}
    trend = shop.call("get-trend", "trend", 200, PERIOD | example)
    assert rows(trend, "totals", "persons", "events") == rows(report, "outbound_links")

    report = shop.traffic(lists=[*CLICK_LISTS, "page_times"], filters={"referrer": "b.example"})
    assert rows(report, "outbound_links") == {"https://git.example/shop": (1, 1), "//www.git.example/shop": (1, 1)}
    assert rows(report, "downloads") == {"/guide.pdf": (1, 1), "/late.zip": (1, 1)}
    assert report["page_times"]


@pytest.mark.parametrize("filters, referrers, earlier", [
    ({"goal_page": "/thanks"}, {"a.example": (1, 2), "b.example": (1, 3)}, 1),
    ({"event": "signup"}, {"a.example": (1, 2)}, 0),
    ({"outbound_link": INVITATION}, {"a.example": (1, 2)}, 1),
    ({"outbound_link": {"contains": "git.example"}}, {"b.example": (2, 3)}, 0),
    ({"download": ["/late.zip", FILE]}, {"a.example": (1, 2), "b.example": (1, 3)}, 0),
    ({"download": "/guide.pdf", "entry_page": "/"}, {"a.example": (1, 2)}, 1),
    ({"goal_page": "/thanks", "download": {"is_not": FILE}}, {"a.example": (1, 1), "b.example": (1, 3)}, 1),
    ({"download": "/salaries.xlsx"}, {}, 0)], ids=str)
def test_a_goal_keeps_whole_visits_and_each_row_has_its_divisor(shop, filters, referrers, earlier):
    report = shop.traffic(filters=filters, conversion=True, lists=["referrers"])
    assert rows(report, "referrers", "visitors", "all_visitors") == referrers
    assert (report["previous"]["visitors"], report["list_sizes"]["referrers"]) == (earlier, len(referrers))


def test_a_goal_page_keeps_the_other_pages_and_can_be_negated(shop):
    report = shop.traffic(filters={"goal_page": "/thanks"}, conversion=True, lists=["pages", "downloads"])
    assert rows(report, "pages", "visitors", "all_visitors") == {"/thanks": (2, 2), "/": (1, 3), "/pricing": (1, 1)}
    assert set(rows(report, "downloads")) == {"/guide.pdf", "/late.zip"}
    assert (report["current"]["visitors"], report["all_visitors"], report["all_persons"]) == (2, 4, 4)
    assert rows(shop.traffic(filters={"goal_page": {"is_not": "/thanks"}}, lists=["pages"]), "pages") == {"/": (3, 3)}
    for filters in {}, {"page": "/thanks"}, {"event": {"is_not": "signup"}}:
        response = shop.request("POST", "traffic", {"filters": filters, "conversion": True})
        assert response.status == 400 and b"conversion needs a goal" in response.body


def test_viewers_get_only_outbound_hosts_and_no_downloads(shop):
    viewer = shop.key("reports:read")
    report = shop.traffic(viewer, lists=["outbound_links"])
    assert rows(report, "outbound_links") == {"meet.example": (2, 3), "git.example": (2, 2)}
    assert "s3cret" not in json.dumps(report)
    for test, visitors in ("meet.example", 2), (INVITATION, 0), ({"contains": "s3cret"}, 0):
        assert shop.traffic(viewer, filters={"outbound_link": test}, lists=[])["current"]["visitors"] == visitors
    for kind, request in [
            ("traffic", {"lists": ["downloads"]}), ("traffic", {"lists": ["pages", "downloads"], "approximate": True}),
            ("traffic", {"filters": {"download": {"contains": "pdf"}}}),
            ("traffic", {"filters": {"download": {"is_not": FILE}}, "lists": []}),
            *(("trend", {"breakdown": name}) for name in ("$download", "$external_click_url", "$elements_chain"))]:
        assert shop.request("POST", kind, PERIOD | request, viewer).status == 403, request


@pytest.mark.parametrize("goal, others", [({"goal_page": "/"}, {}), ({"goal_page": "/"}, {"device": "Mobile"}),
                                          ({"event": "signup"}, {"page": "/"})], ids=str)
def test_the_divisors_are_those_of_the_report_without_the_goal(sample, goal, others):
    request = {"filters": goal | others, "limit": 3}
    report, baseline = sample.traffic(conversion=True, **request), sample.traffic(filters=others)
    if sample.server.has_visits and "event" not in goal:
        compared(sample.approximate(conversion=True, **request), report)
    assert (report.pop("all_visitors"), report.pop("all_persons")) == (baseline["current"]["visitors"],
                                                                       baseline["current"]["persons"])
    for name in LISTS:
        divisors = {row["value"]: row.pop("all_visitors") for row in report[name]}
        assert divisors and divisors == {value: rows(baseline, name)[value][0] for value in divisors}
    compared(report | {"sql": ""}, sample.traffic(**request) | {"sql": ""})


@pytest.fixture(scope="module")
def sample(server):
    """No session lasts over four hours, so without evenings none crosses midnight."""
    site = server.sites.pop()
    site.send(*(event for event in Sample(seed=3, people=150).posthog if event["timestamp"][11:13] < "19"))
    return site


HIDDEN = ["ann@example.org", "ann%40example.org", "ann%2540example%2Eorg", "Ann Lee <ann@example.org>",
          "newsletter_ann@example.co.uk", "ann@пример.рф", "sale\nann@example.org"]
SHOWN = ["newsletter", "@ann.smith", "follow @ann.smith", "react@18.2.0", "sale @ shop.example", "50%40off"]


def test_viewers_see_no_name_from_a_referral_link(server):
    site = server.sites.pop()
    sources = ["ref=ann.smith", "ref=ann", "preref=sale", "ref", "producthunt"]
    site.send(*(view(source, "03-25T10:00", "/", utm_source=source) for source in sources))
    viewer = site.key("reports:read")
    assert set(rows(site.traffic(), "sources")) == set(sources)
    assert rows(site.traffic(viewer), "sources", "visitors") == {"ref=:id": (2,)} | dict.fromkeys(sources[2:], (1,))
    assert site.traffic(viewer, filters={"source": {"contains": "ann"}})["current"]["visitors"] == 0


def test_viewers_see_no_email_address_in_a_tag_or_a_name(server):
    def report(kind, **request):
        return site.call(f"get-{kind}", kind, 200, PERIOD | request, viewer)

    site = server.sites.pop()
    viewer, tags = site.key("reports:read"), ("source", "medium", "campaign")
    site.send(*(event for n, text in enumerate(HIDDEN + SHOWN) for event in (
        view(f"u{n}", "03-25T10:00", "", "$screen", **{"$screen_name": text}, **{f"utm_{tag}": text for tag in tags}),
        view(f"u{n}", "03-25T10:01", "", text))))
    expected = {":id": len(HIDDEN)} | dict.fromkeys(SHOWN, 1)
    lists = ["sources", "mediums", "campaigns", "events", "pages"]
    assert set(rows(site.traffic(), "sources")) == set(HIDDEN + SHOWN)
    if server.has_visits:
        site.approximate()
    for approximate in False, True:
        traffic = report("traffic", approximate=approximate, lists=lists)
        assert ("as_of" in traffic) == (approximate and server.has_visits)
        assert [{row["value"]: row["visitors"] for row in traffic[name]} for name in lists] == [expected] * len(lists)
        for test, visitors in (":id", len(HIDDEN)), ({"contains": "ann@"}, 0):
            filtered = report("traffic", approximate=approximate, lists=[], filters={"source": test})
            assert filtered["current"]["visitors"] == visitors
    assert report("traffic", lists=[], filters={"event": {"contains": "ann@"}})["current"]["events"] == 0
    for name in "utm_source", "utm_medium", "$session_campaign", "$first_source":
        totals = report("trend", event="$screen", breakdown=name)["totals"]
        assert {row["value"]: row["persons"] for row in totals} == expected
    assert {row["value"] for row in report("trend", event_breakdown=True)["totals"]} == {"$screen", *expected}
    assert report("trend", filters={"utm_campaign": {"contains": "ann@"}})["totals"][0]["events"] == 0

    # A name confirms no guess.
    for name, events in (HIDDEN[0], 0), (SHOWN[0], 1):
        for request in {"event": name}, {"events": [name, "other"]}:
            assert report("trend", **request)["totals"][0]["events"] == events
        assert sum(step["persons"] for step in report("funnel", steps=[name, "a/b"])["steps"]) == events
        assert sum(cohort["persons"] for cohort in report("retention", event=name)["cohorts"]) == events
    assert not any(step["persons"] for step in report("funnel", steps=["a/b", "$screen"])["steps"])
