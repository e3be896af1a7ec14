"""Which page, source, country and system a view has, and which views are those of bots.

Each table has the inputs that a rule must take, beside the nearest ones that it must leave alone.
"""
import json
import pathlib
from collections import Counter
from urllib.parse import urlsplit

import pytest
from both_engines import serving
from session_checks import check_against_events
from visit_checks import EAGER, PERIOD, Site, view

pytestmark = pytest.mark.costly
SCRIPT = {"$lib": "tallyman.js"}
CHROME = "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/138.0.0.0 Safari/537.36"
ANDROID = "Mozilla/5.0 (Linux; Android 13; {}) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/138.0 Mobile Safari/537.36"
TOKEN = "Zk3vQ9xT1bLm"

# The address of a view from posthog-js, and its page.
PAGES = {
    "/?p=12": "/?p=12", "/?page_id=2": "/?page_id=2", "/index.php?cat=3": "/index.php?cat=3",
    "/forum/viewtopic.php?f=2&p=7&sid=secret": "/forum/viewtopic.php?p=7", "/?cat=3&p=13": "/?cat=3&p=13",
    "/?utm_source=x&p=12&preview_nonce=secret#comments": "/?p=12", "/?p=14#/orders?key=secret": "/?p=14#/orders",
    "?p=15": "/?p=15", "/?p=12#/": "/?p=12", "/#/": "/", "/#!/": "/", "/app/#/?tab=1": "/app/", "/#/a": "/#/a",
    "/blog/?p=2": "/blog/", "/list.phpx?p=2": "/list.phpx", "/a.php/b?p=2": "/a.php/b", "/?p=": "/",
    "/?p=12secret": "/", "/?p=12-secret": "/", "/?p=1.5": "/", "/?p=-1": "/", "/?otp=482913": "/",
    "/?xp=1&P=2": "/", "/?s=a%26p=1": "/",
    "/?next=/?p=12": "/", "/#/a?p=12": "/#/a", "/#p=12": "/", "/a.php;sid=secret?p=16": "/a.php?p=16"}

# A referrer, and the channel and the row of Referrers that its visit gets.
SOURCES = {
    **dict.fromkeys(["checkout.stripe.com", "billing.stripe.com", "www.paypal.com", "checkout.paddle.com",
                     "accounts.google.com", "accounts.google.co.uk", "appleid.apple.com", "login.microsoftonline.com",
                     "acme.eu.auth0.com", "acme.auth.us-east-1.amazoncognito.com", "www.mollie.com"],
                    ("direct", "$direct")),
    **{host: ("other", host) for host in [
        "stripe.com", "docs.stripe.com", "developer.paypal.com", "notpaypal.com", "github.com", "community.auth0.com",
        "auth0.com", "apps.apple.com", "learn.microsoft.com", "checkout.stripe.com.example.org", "thankyou.com",
        "poe.example", "docs.google.com"]},
    **{host: ("ai", host) for host in ["poe.com", "you.com", "kimi.com", "chat.qwen.ai", "notebooklm.google.com"]},
    "www.google.com": ("search", "Google"), "mail.google.com": ("email", "mail.google.com")}

BOTS = [f"{CHROME} DatadogSynthetics", f"{CHROME} GTmetrix", f"{CHROME} PTST/211202.211915", f"{CHROME} CybaaBot",
        f"{CHROME} (compatible; Google-Read-Aloud; +https://support.google.com/webmasters/answer/1061943)",
        CHROME.replace("Gecko)", "Gecko; Mediapartners-Google)"), CHROME.replace("Chrome", "HeadlessChrome"),
        f"{CHROME} (+https://monitor.example)", "Mozilla/5.0 (compatible; bingbot/2.0)",
        f"{CHROME} RuxitSynthetic/1.0", f"{CHROME} WordPress.com mShots"]
PEOPLE = [CHROME, ANDROID.format("CUBOT X30"), ANDROID.format("CUBOT_KINGKONG_7"), ANDROID.format("KingKong 9; CUBOT"),
          ANDROID.format("P80; wv") + " Instagram 406.0 Android (33/13; 480dpi; 1080x2400; CUBOT/CUBOT; P80; en_US)",
          ANDROID.format("Pixel 8; wv") + " [FB_IAB/FB4A;FBAV/470.0;] Pinterest/Android GSA/15.1 musical_ly",
          "Mozilla/5.0 (compatible; MSIE 10.0; Windows NT 6.2; Trident/6.0)", f"{CHROME} Code/1.115 Electron/39.8",
          "Mozilla/5.0 (compatible; Konqueror/4.5; Linux) KHTML/4.5.4 (like Gecko)", "posthog-node/6.15.0",
          "Dalvik/2.1.0 (Linux; U; Android 14; Pixel 8 Build/AP2A)", "Shop/3.1 CFNetwork/1568 Darwin/24.0.0",
          "Stripe/1.0 (+https://stripe.com/docs/webhooks)", "analytics-node-next/3.1.0", "okhttp/4.12.0", ""]


@pytest.fixture(scope="module", params=["embedded", pytest.param("external", marks=pytest.mark.slow),
                                        pytest.param("shards", marks=pytest.mark.slow)])
def server(request):
    with serving(request.param, "--query-table", "on", env=EAGER) as running:
        running.sites = [Site(running) for _ in range(9)]
        running.has_visits = request.param != "shards"
        running.allow_queries()
        yield running


def at(address, user=None, time="04-01T12:00", host="shop.example", **properties):
    url = f"https://{host}{address}"
    return view(user or address, time, urlsplit(url).path or "/", **{"$lib": "web", "$current_url": url} | properties)


def counts(report, name):
    return {row["value"]: row["count"] for row in report[name]}


def rows_of(site, sql):
    return [tuple(row.values()) for row in site.call("query-events", "query", 200, {"sql": sql})["data"]]


def checked(site, **request):
    """The traffic report, which must be the same from the table of visits."""
    return site.check(**request) if site.server.has_visits else site.traffic(**request)


def totals(site, key=None, **request):
    report = site.call("get-trend", "trend", 200, PERIOD | {"event": "$pageview"} | request, key)
    return {row["value"] or "": row["events"] for row in report["totals"] if row["events"]}


def test_a_query_names_a_page_only_in_the_known_forms(server):
    site = server.sites.pop()
    named = view("named", "04-01T12:00", "/item?id=a-1&tab=2", **SCRIPT,
                 **{"$current_url": "https://shop.example/item?id=a-1&tab=2&gclid=#/x"})
    site.send(*map(at, PAGES), named, at("/reset?key=secret", **SCRIPT), at("/?gclid=", **SCRIPT),
              view("own path", "04-01T12:00", "/reset?key=secret", **{"$lib": "web"}))
    expected = Counter([*PAGES.values(), "/item?id=a-1&tab=2#/x", "/reset", "/", "/reset"])
    report = checked(site)
    assert counts(report, "pages") == counts(report, "entry_pages") == expected
    assert totals(site, breakdown="$page") == totals(site, breakdown="$page", filters={"plan": ""}) == expected
    assert not [path for path in totals(site, breakdown="$pathname") if "?" in path]
    check_against_events(site, PERIOD)


def test_rules_for_a_path_cover_its_pages(server):
    site = server.sites.pop()
    site.send(*map(at, ["/", "/?p=1", "/?p=2", "/a.php?cat=3", "/?p=4#/cart", "/app/#/", "/app/#/users"]))
    cases = [("/", 3), ("/?", 1), ("/?p=1", 1), (["/?p=1", "/a.php"], 2), ({"is_not": "/"}, 4), ("/#/cart", 1),
             ({"contains": "cat"}, 0), ({"not_contains": "="}, 3), ({"not_contains": "_id"}, 7),
             ({"contains": "p="}, 3),
             ({"starts_with": "/#/"}, 4), ({"starts_with": "/?"}, 3), ("/app/#/", 1), ({"starts_with": "/app/#/"}, 2)]
    assert [(test, site.traffic(filters={"page": test}, lists=[])["current"]["views"]) for test, _ in cases] == cases
    assert checked(site, filters={"entry_page": "/"})["current"]["views"] == 3
    steps = {"steps": ["$pageview"] * 2, "step_filters": [{"$page": "/"}, {}]}
    funnel = site.call("get-funnel", "funnel", 200, PERIOD | steps)
    assert funnel["steps"][0]["persons"] == 3
    for paths, left in [(["/", "a.php"], {"/?p=4#/cart", "/app/", "/app/#/users"}),
                        ({"is": "/?p=1", "contains": "cat", "starts_with": "/app/#/"},
                         {"/", "/?p=2", "/a.php?cat=3", "/?p=4#/cart"})]:
        site.set(exclude={"paths": paths})
        assert set(counts(checked(site), "pages")) == set(totals(site, breakdown="$page", filters={"plan": ""})) == left
    site.set(exclude={}, page_groups=["/", "/#/:view", "/app/#/*", "/:script"])
    assert counts(site.traffic(), "pages") == {"/": 3, "/#/:view": 1, "/app/#/*": 2, "/:script": 1}
    assert counts(site.traffic(filters={"page": ["/?p=1", "/a.php"]}), "pages") == {"/": 1, "/:script": 1}


def test_viewers_see_id_for_a_secret_in_a_query(server):
    site = server.sites.pop()
    shown = {"/?p=12": "/?p=12", "/item?id=blue-shirt&n=2": "/item?id=blue-shirt&n=2", f"/a?id={TOKEN}": "/a?id=:id",
             "/b?to=ann%40example.org&n=2": "/b?to=:id&n=2", f"/c/{TOKEN}?n=2&id=9f86d081884c": "/c/:id?n=2&id=:id",
             "/d?id=V1StGXR8_Z5jdHi6B-myT": "/d?id=:id", "/e?id=550e8400-e29b-41d4-a716-446655440000": "/e?id=:id",
             "/?p=123456789012": "/?p=:id", f"/f?id=x/{TOKEN}": "/f?id=x/:id", "/g?to=ann@example.org": "/g?to=:id"}
    site.send(*(view(page, "04-01T12:00", page, **SCRIPT) for page in shown))
    viewer = site.key("reports:read")
    assert set(counts(site.traffic(), "pages")) == set(shown)
    assert set(counts(site.traffic(viewer), "pages")) == set(shown.values())
    assert set(totals(site, viewer, breakdown="$page")) == set(shown.values())
    probes = [({"contains": f"={TOKEN[:3]}"}, 0), (f"/a?id={TOKEN}", 0), ("/a?id=:id", 1), ("/a", 1)]
    assert [(test, site.traffic(viewer, filters={"page": test})["current"]["views"]) for test, _ in probes] == probes


def test_providers_are_direct_and_assistants_are_ai(server):
    site = server.sites.pop()
    site.send(*(at("/", host, **{"$referrer": f"https://{host}/", "utm_campaign": host}) for host in SOURCES))
    report = checked(site)
    assert counts(report, "referrers") == Counter(row for _, row in SOURCES.values())
    found = {host: channel for channel in counts(report, "channels")
             for host in counts(site.traffic(filters={"channel": channel}), "campaigns")}
    assert found == {host: channel for host, (channel, _) in SOURCES.items()}


def test_a_visit_keeps_the_source_of_an_excluded_entry(server):
    def visit(user, *steps, **common):
        first = {"$referrer": "https://www.google.com/", "utm_campaign": user}
        return [at(path, user, f"04-01T{time}", host, **{"$session_id": "", "$referring_domain": host} | common
                   | (first | {"$referring_domain": ""} if number == 0 else {}))
                for number, (time, host, path) in enumerate(steps)]

    site, shop, app = server.sites.pop(), "shop.example", "app.shop.example"
    site.send(*visit("path", ("12:00", shop, "/app/"), ("12:01", shop, "/docs")),
              *visit("host", ("12:00", app, "/"), ("12:01", shop, "/docs")),
              *visit("long", ("12:00", shop, "/app/"), ("12:25", shop, "/app/b"), ("12:50", shop, "/docs")),
              *visit("with ID", ("12:00", shop, "/app/"), ("13:00", shop, "/docs"), **{"$session_id": "s"}),
              *visit("paused", ("12:00", shop, "/app/"), ("12:31", shop, "/docs")),
              *visit("only excluded", ("12:00", shop, "/app/")),
              *visit("earlier", ("12:00", shop, "/docs"), ("12:01", shop, "/app/")),
              at("/docs", "later", "04-01T12:00"), at("/app/", "later", "04-01T12:01", utm_campaign="later"))
    site.set(exclude={"paths": {"starts_with": "/app/"}, "hosts": app})
    kept = dict.fromkeys(["path", "host", "long", "with ID", "earlier"], 1)
    report = checked(site)
    assert (counts(report, "campaigns"), counts(report, "channels")) == (kept, {"search": 5, "direct": 2})
    assert (counts(report, "entry_pages"), report["current"]["persons"]) == ({"/docs": 7}, 7)
    assert checked(site, filters={"referrer": "Google"})["current"]["sessions"] == 5
    for breakdown in "$session_campaign", "$first_campaign":
        for filters in {}, {"plan": ""}:
            assert totals(site, breakdown=breakdown, filters=filters) == kept | {"": 2}
        assert totals(site, breakdown=breakdown, sum="$prev_pageview_duration") == kept | {"": 2}
    assert totals(site, breakdown="utm_campaign") == {"earlier": 1, "": 6}
    check_against_events(site, PERIOD, {"campaign": "path"})


def test_countries_and_systems_are_derived_when_reading(server):
    site, tokyo = server.sites.pop(), {"$timezone": "Asia/Tokyo"}
    cases = [(tokyo, "JP", ""), ({"$timezone": "Asia/Calcutta", "$os_name": "iOS"}, "IN", "iOS"),
             (tokyo | {"$geoip_country_code": "SE", "$os": "own", "$os_name": "iOS"}, "SE", "own"),
             (tokyo | {"$geoip_disable": True}, "", ""), (tokyo | {"$geoip_disable": False}, "JP", ""),
             ({"$timezone": "UTC"}, "", ""), ({"$timezone": "Mars/Olympus"}, "", ""), ({"$timezone": 60}, "", ""),
             ({"$set": tokyo | {"$os_name": "iOS"}}, "", "")]
    site.send(*(at("/", f"u{number}", **sent) for number, (sent, _, _) in enumerate(cases)), segment=[
        {"type": "page", "anonymousId": "z", "timestamp": "2025-04-01T12:00:00Z",
         "context": {"timezone": "Europe/Berlin"}}])
    expected = [(country, system) for _, country, system in cases] + [("DE", "")]
    sql = "SELECT country, os FROM sessions ORDER BY distinct_id"
    assert rows_of(site, sql) == rows_of(site, f"({sql})") == expected  # the second reads the view itself
    report = checked(site)
    assert counts(report, "countries") == {"JP": 2, "IN": 1, "SE": 1, "DE": 1}
    assert counts(report, "operating_systems") == {"iOS": 1, "own": 1}
    assert checked(site, filters={"country": "JP"})["current"]["visitors"] == 2
    for name, column in ("$geoip_country_code", 0), ("$os", 1):
        assert totals(site, breakdown=name) == totals(site, breakdown=name, filters={"plan": ""}) == Counter(
            row[column] for row in expected)
    check_against_events(site, PERIOD, {"country": "JP"})

    for rule, left in [(["JP", "SE"], 7), ({"is_not": "JP"}, 7)]:  # a rule never matches a missing value
        site.set(exclude={"countries": rule})
        report = checked(site)
        assert (report["current"]["views"], report["exclusions"]) == (left, ["countries"])
        assert totals(site) == totals(site, filters={"plan": ""}) == {"": left}
    site.set(exclude={"countries": "JP", "paths": "/admin"})
    assert site.traffic(lists=["page_times"])["current"]["views"] == 8
    for rule in "jp", "Japan", "UK", {"contains": "JP"}, {"gt": 1}:
        assert site.request("PATCH", f"/api/v1/projects/{site.name}", {"exclude": {"countries": rule}}).status == 400


def test_every_zone_of_the_system_has_its_country(server):
    site = server.sites.pop()
    rows = [line.split("\t") for line in pathlib.Path("/usr/share/zoneinfo/zone.tab").read_text().splitlines()]
    expected = {row[2]: row[0] for row in rows if not row[0].startswith("#")} | {
        "Europe/Kiev": "UA", "US/Pacific": "US", "Africa/Asmera": "ER", "Etc/GMT+5": "", "CET": "", "Europe": ""}
    site.send(*(at("/", zone, **{"$timezone": zone}) for zone in expected))
    assert dict(rows_of(site, "SELECT distinct_id, country FROM sessions")) == expected


def test_bots_are_judged_by_the_user_agent_in_a_browsers_event(server):
    site, agents = server.sites.pop(), BOTS + PEOPLE

    def segment(name, agent, library, kind="page"):
        return {"type": kind, "event": "paid", "anonymousId": name, "timestamp": "2025-04-01T12:00:00Z",
                "context": {"userAgent": agent, "library": {"name": library}, "page": {"path": f"/{name}"}}}

    sent = [at(f"/{name}/{number}", **{"$lib": library, "$raw_user_agent": agent})
            for name, library in [("script", "tallyman.js"), ("js", "web"), ("server", "posthog-node")]
            for number, agent in enumerate(agents)]
    sent.append(at("/chosen", **{"$raw_user_agent": BOTS[0], "$browser_type": "bot"}))
    sent.append(at("/nested", **SCRIPT, **{"$set": {"$raw_user_agent": BOTS[0]}, "$raw_user_agent": CHROME}))
    calls = [segment(f"segment/{number}", agent, "analytics.js") for number, agent in enumerate(agents)]
    site.send(*sent, segment=[*calls, segment("backend", BOTS[0], "@segment/analytics-node", "track")])
    people = range(len(BOTS), len(agents))
    report = checked(site)
    assert set(counts(report, "pages")) == {
        "/chosen", "/nested", *(f"/server/{number}" for number in range(len(agents))),
        *(f"/{name}/{number}" for name in ("script", "js", "segment") for number in people)}
    assert counts(report, "events") == {"paid": 1}
    assert totals(site, filters={"plan": ""}) == {"": report["current"]["views"]}
    assert dict(rows_of(site, "SELECT library, count() FROM events GROUP BY library")) == {
        "tallyman.js": len(PEOPLE) + 1, "web": len(agents) + 1, "posthog-node": len(agents),
        "analytics.js": len(agents), "@segment/analytics-node": 1}


def test_only_the_event_and_never_the_header_makes_a_bot(server):
    site = server.sites.pop()
    for name, header, agent in ("header", BOTS[0], CHROME), ("event", CHROME, BOTS[0]):
        event = at(f"/{name}", **SCRIPT, **{"$raw_user_agent": agent})
        for body in {"batch": [event]}, event:
            assert server.request("POST", "/e/", json.dumps(body | {"api_key": site.token}).encode(),
                                  {"User-Agent": header, "Content-Type": "application/json"}).status == 200
    server.settle(site.name)
    assert counts(site.traffic(), "pages") == {"/header": 1}
    assert server.cli("rejected", site.name, "--json", check=0).stdout == ""
