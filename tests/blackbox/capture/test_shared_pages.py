"""A viewer learns nothing of the parameters in visitors' URLs."""
import json
from collections import Counter

import pytest
from both_engines import EAGER, engines, serving
from mutation_client import Client
from session_checks import STORED, stored_events

pytestmark = pytest.mark.costly
PERIOD = {"from": "2025-03-03", "to": "2025-03-03"}
PAGES = {"/#/access_token=SECRET&refresh_token=SECRET": "/", "/#!/id_token=a/SECRET": "/", "/#token=SECRET": "/",
         "/#/token%3dSECRET": "/", "/#/in#token=SECRET": "/#/in", "/#/in&token=SECRET": "/#/in",
         "/#/in;token=SECRET": "/#/in", "/#/a/b/token=SECRET": "/#/a/b", "/#/in?SECRET": "/#/in",
         "/in?token=SECRET": "/in", "/in;jsessionid=SECRET": "/in", "/in&token=SECRET": "/in",
         "/in%3Ftoken=SECRET": "/in", "/r&d/size=9": "/r&d/size=9", "/#/r&d#top": "/#/r&d#top", "/#/": "/#/"}
VIEWS = [*(({name: start + sent}, page) for sent, page in PAGES.items()
           for name, start in (("$current_url", "https://a.example"), ("$pathname", ""), ("path", ""),
                               ("$screen_name", ""))),
         ({"$current_url": "https://a.example?next=/SECRET"}, "/"),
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
    with serving(engine, "--query-table", "on", "--query-time-ms", "60s", env=EAGER) as server:
        site = Client(server, server.clickhouse.everywhere if engine == "shards" else server.sql)
        server.allow_queries()
        batch = [{"event": "$screen", "distinct_id": f"u{n}", "timestamp": "2025-03-03T12:00:00Z", "properties": sent}
                 for n, (sent, _) in enumerate(VIEWS)]
        assert site.request("POST", "/batch", {"api_key": site.token, "batch": batch}).status == 200
        server.settle()
        key = site.key("reports:read")
        with site.paused():
            site.sql(f"ALTER TABLE {STORED} UPDATE first_id = 1, pages = ['SECRET'], pathnames = ['SECRET'], "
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
