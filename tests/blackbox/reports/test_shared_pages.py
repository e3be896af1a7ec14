"""A viewer learns nothing of the parameters in visitors' URLs, of servers' requests, or of other fields."""
import json
import re
from collections import Counter

import pytest
from both_engines import EAGER, engines, serving
from mutation_client import Client
from session_checks import LISTS, STORED, stored_events
from waiting import wait_for

pytestmark = pytest.mark.costly
PERIOD = {"from": "2025-03-03", "to": "2025-03-03"}
PAGES = {"/#/access_token=SECRET&refresh_token=SECRET": "/", "/#!/id_token=a/SECRET": "/", "/#token=SECRET": "/",
         "/#/token%3dSECRET": "/", "/#/in#token=SECRET": "/#/in", "/#/in&token=SECRET": "/#/in",
         "/#/in;token=SECRET": "/#/in", "/#/a/b/token=SECRET": "/#/a/b", "/#/in?SECRET": "/#/in",
         "/in?token=SECRET": "/in", "/in;jsessionid=SECRET": "/in", "/in&token=SECRET": "/in",
         "/in%3Ftoken=SECRET": "/in", "/r&d/size=9": "/r&d", "/access_token=SECRET&a=b": "/",
         "/in/a%5Bb%5D=SECRET/c": "/in", "/#/r&d": "/#/r&d", "/#/": "/"}
VIEWS = [*(({name: start + sent}, page) for sent, page in PAGES.items()
           for name, start in (("$current_url", "https://a.example"), ("$pathname", ""), ("path", ""),
                               ("$screen_name", ""))),
         ({"$current_url": "https://a.example?next=/SECRET"}, "/"),
         ({"$current_url": "https://a.example/#/r&d#top", "$pathname": "/"}, "/#/r&d"),
         ({"$screen_name": "Stuck? Q&A?"}, "Stuck? Q&A?")]
EXPECTED = Counter(page for _, page in VIEWS)


def check_reports(site, key):
    def report(kind, **request):
        result = site.call(f"get-{kind}", kind, 200, PERIOD | request, key)
        assert "filters" in request or "SECRET" not in json.dumps(result)
        return result

    traffic = report("traffic", limit=50)
    for name in ("pages", "entry_pages", "exit_pages"):
        assert {row["value"]: row["count"] for row in traffic[name]} == EXPECTED
    for name in ("$page", "$pathname"):
        assert "/in" in [row["value"] for row in report("trend", breakdown=name, limit=20)["totals"]]
        assert sum(row["events"] for row in report("trend", filters={name: {"contains": "SECRET"}})["totals"]) == 0


@pytest.mark.parametrize("engine", [*engines(pytest.mark.slow), pytest.param("shards", marks=pytest.mark.slow)])
def test_parameters_reach_no_report_even_if_an_earlier_release_stored_them(engine):
    with serving(engine, "--query-table", "on", env=EAGER) as server:
        site = Client(server, server.clickhouse.everywhere if engine == "shards" else server.sql)
        server.allow_queries()
        batch = [{"event": "$screen", "distinct_id": f"u{n}", "timestamp": "2025-03-03T12:00:00Z", "properties": sent}
                 for n, (sent, _) in enumerate(VIEWS)]
        assert site.request("POST", "/batch", {"api_key": site.token, "batch": batch}).status == 200
        server.settle()
        key = site.key("reports:read")
        with site.paused():
            site.sql(f"ALTER TABLE {STORED} UPDATE first_id = 2, pages = ['SECRET'], pathnames = ['SECRET'], "
                     "first_page = 'SECRET' WHERE 1 SETTINGS mutations_sync = 1")
            site.sql("CREATE OR REPLACE VIEW q.sessions AS (SELECT 1 AS session_key) COMMENT 'tallyman view 4'")
            check_reports(site, key)
        assert server.stop() == 0
        server.start()
        server.settle()
        assert stored_events(site) == len(VIEWS)
        assert not site.sql(f"SELECT pages FROM {STORED} WHERE toString((pages, pathnames)) LIKE '%SECRET%'").strip()
        server.cli("query-table", "verify", check=0)
        check_reports(site, key)
        rows = site.call("query-events", "query", 200, {"sql": "(SELECT entry_path FROM sessions)"})["data"]
        assert Counter(row["entry_path"] for row in rows) == EXPECTED


TAGS = ("$host", "$referring_domain", "$browser", "$os", "$device_type", "$geoip_country_code", "utm_source",
        "utm_medium", "utm_campaign")
PROPERTIES = (*TAGS, "$pathname", "$current_url", "$referrer", "$screen_name", "$request_path", "$session_id", "$ip",
              "$raw_user_agent", "$title", "$el_text", "utm_term", "gclid", "email", "path", "url")
CONTEXT = {"page": ("path", "url", "referrer", "search", "title"), "campaign": ("source", "medium", "name", "term"),
           "device": ("type", "id"), "os": ("name",), "traits": ("email",)}
FILTERS = ("page", "referrer", "source", "medium", "campaign", "country", "device", "browser", "event", "os", "host",
           "entry_page", "exit_page", "channel")
# All that a viewer may see: of any event, of a browser's event or a view, and of a view.
OF_ANY = {"event", *TAGS, "$referrer host", "page.referrer host", "campaign.source", "campaign.medium",
          "campaign.name", "device.type", "os.name"}
OF_A_BROWSER = OF_ANY | {"$pathname", "page.path", "$current_url route", "page.url route"}
OF_A_VIEW = OF_A_BROWSER | {"$current_url host", "$current_url path", "page.url host", "page.url path", "path",
                            "url path", "$screen_name"}


class Marked:
    """Events with another marker in each text. Those of one SDK lack more and more fields, to reach each fallback."""

    def __init__(self):
        self.fields, self.posthog, self.segment = {}, [], []
        ordered = ("$pathname", "page.path", "$host", "$referring_domain", "$current_url", "page.url", "path", "url")
        for cut in (0, 4, 6, 7, 8):
            self.missing, self.allowed = ordered[:cut], set()
            user, session = self.mark("user"), self.mark("session")
            # One session, which a server's request begins and ends.
            for second, (self.allowed, posthog, segment) in enumerate([
                    (OF_ANY, "posthog-node", "@segment/analytics-node"), (OF_A_VIEW, "web", "analytics.js"),
                    (OF_A_BROWSER, "web", "analytics.js"), (OF_ANY, "posthog-python", "a-new-sdk")]):
                view, time = self.allowed is OF_A_VIEW, f"2025-03-03T12:00:0{second}Z"
                self.posthog.append({
                    "event": "$screen" if view else self.mark("event"), "distinct_id": user, "timestamp": time,
                    "properties": self.texts(PROPERTIES) | {
                        "$lib": posthog, "$session_id": session, "$set": self.texts(["email"])}})
                self.segment.append({
                    "type": "page" if view else "track", "name" if view else "event": self.mark("event"),
                    "anonymousId": user, "messageId": self.mark("messageId"), "timestamp": time,
                    "properties": self.texts(["path", "url", "title", "search"]),
                    "context": {group: self.texts(keys, f"{group}.") for group, keys in CONTEXT.items()}
                    | self.texts(["userAgent", "ip"]) | {"library": {"name": segment}}})

    def mark(self, field):
        marker = f"{'open' if field in self.allowed else 'secret'}{len(self.fields)}x"
        self.fields[marker] = field
        return marker

    def texts(self, keys, prefix=""):
        def text(field):
            if not field.endswith(("url", "referrer")):
                return self.mark(field)
            return re.sub("<(.*?)>", lambda part: self.mark(f"{field} {part[1]}"),
                          "https://<user>@<host>.example/<path>?a=<query>#/<route>?b=<query>")

        return {key: text(prefix + key) for key in keys if prefix + key not in self.missing}


@pytest.mark.parametrize("engine, table", [("embedded", "on"), *(
    pytest.param(*case, marks=pytest.mark.slow)
    for case in (("embedded", "off"), ("external", "on"), ("shards", "on")))])
def test_a_viewer_sees_only_the_allowed_fields(engine, table):
    def ask(kind, **request):
        def admitted():  # viewers have a rate limit
            response = site.request("POST", kind, PERIOD | {"limit": 100} | request, key)
            return response.status != 429 and response

        response = wait_for(admitted)
        assert response.status in (200, 403), response.body
        seen.update(re.findall(r"(?:open|secret)\d+x", json.dumps(response.json)))
        return response.json

    with serving(engine, "--query-table", table, env=EAGER) as server:
        site, marked, seen, probe = Client(server), Marked(), set(), {"contains": "secret"}
        server.allow_queries()
        assert site.request("POST", "/batch", {"api_key": site.token, "batch": marked.posthog}).status == 200
        assert site.request("POST", "/v1/batch", {"writeKey": site.token, "batch": marked.segment}).status == 200
        server.settle()
        key = site.key("reports:read")
        traffic = ask("traffic")
        assert traffic["current"]["events"] == 40 and len(FILTERS) == len(LISTS)
        for ends in ("entry_pages", "exit_pages"):
            counts = [{name: row[name] for name in ("value", "visitors", "count")} for row in traffic[ends]]
            assert counts == traffic["pages"]
        nowhere = dict.fromkeys(FILTERS, {"not_contains": "secret"})
        assert ask("traffic", filters=nowhere)["current"] == traffic["current"]
        for name in (*PROPERTIES, "$page", "$session_referrer", "$session_channel"):
            ask("trend", breakdown=name)
        for name in (*PROPERTIES, "$page"):
            assert not any(row["events"] for row in ask("trend", filters={name: probe}).get("totals", [])), name
        for name in ("$page", "$pathname"):
            ask("retention", breakdown=name)
            ask("funnel", breakdown=name, steps=[marked.posthog[0]["event"], "$screen"])
        ask("trend", person_breakdown="email")
        ask("funnel", steps=["$screen", "x"], list_dropped=True)
        assert [marked.fields[marker] for marker in seen if marker.startswith("secret")] == []
        assert {marked.fields[marker] for marker in seen} == OF_A_VIEW
