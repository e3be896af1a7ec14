"""The guide's query for Plausible, on a table with the columns that Plausible's schema gives events_v2."""
import json
import re

import pytest

from both_engines import serving
from conftest import ROOT
from import_kit import run
from person_client import Persons

pytestmark = pytest.mark.costly
QUERY = re.findall(r"```sql no-run\n(.*?)```", (ROOT / "docs/guides/import-matomo-plausible.md").read_text(), re.S)[1]
TEXTS = "hostname pathname referrer referrer_source utm_medium utm_source utm_campaign utm_content utm_term".split()
NAMES = "name screen_size operating_system browser browser_version operating_system_version".split()
COLUMNS = ", ".join([
    "timestamp DateTime, site_id UInt64, user_id UInt64, session_id UInt64, country_code FixedString(2)",
    "`meta.key` Array(String), `meta.value` Array(String), city_geoname_id UInt32, scroll_depth UInt8",
    "revenue_source_amount Nullable(Decimal(18, 3))",
    "source String ALIAS referrer_source, os LowCardinality(String) ALIAS operating_system",
    *(f"{name} String" for name in TEXTS), *(f"{name} LowCardinality(String)" for name in NAMES)])
NOON = 1706702400
PC = {"user_id": 2 ** 64 - 1, "screen_size": "Desktop", "operating_system": "Mac", "browser": "Chrome",
      "country_code": "DE"}
PHONE = {"user_id": 2, "screen_size": "Mobile", "operating_system": "iOS", "browser": "Safari"}


def visit(number, visitor, *steps, **origin):
    """Plausible copies a session's origin to each of its events. A path is a view."""
    return [{"site_id": 1, "session_id": number, "timestamp": NOON + 3600 * number + second, "hostname": "shop.example",
             "name": "pageview" if step[0] == "/" else step, "pathname": step if step[0] == "/" else "/",
             **visitor, **origin} for second, step in steps]


def properties(**values):
    return {"meta.key": list(values), "meta.value": list(values.values())}


def test_the_query_moves_visits_and_repeats_their_ids():
    signup = visit(3, PHONE, (0, "/"), (3, "Signup"), referrer_source="producthunt")
    signup[1] |= properties(plan="pro", url="https://partner.example/a?id=s3cr3t", **{"$set": "x"})
    rows = [*visit(1, PC, (0, "/"), (0, "/"), (20, "/über 50%"), (25, "engagement"), referrer="google.com",
                   referrer_source="Google"),
            *visit(2, PC, (0, "/app#/settings"), (30, "engagement"), utm_source="news", utm_medium="email",
                   utm_campaign="spring"),
            *signup, *visit(4, PHONE, (0, "/"), referrer="android-app://com.slack"),
            *visit(5, {**PC, "site_id": 2}, (0, "/other-site"))]
    with serving("embedded") as server:
        site = Persons(server)
        server.settle()
        server.sql("CREATE DATABASE plausible_events_db")
        server.sql(f"CREATE TABLE plausible_events_db.events_v2 ({COLUMNS}) ENGINE = MergeTree"
                   " ORDER BY (site_id, toDate(timestamp), name, user_id, timestamp)")

        def export(added):
            server.sql("INSERT INTO plausible_events_db.events_v2 FORMAT JSONEachRow " +
                       "\n".join(map(json.dumps, added)))
            return server.sql(QUERY)

        text = export(rows)
        assert "s3cr3t" not in text and "$set" not in text
        totals, messages = run(server, site, "-", input=text)
        assert totals == (8, 0, 0) and "warning" not in messages
        site.settle()
        report = site.call("get-traffic", "traffic", 200, {"from": "2024-01-31", "to": "2024-01-31"})
        [stored] = [json.loads(row["properties"]) for row in site.view("events") if row["event"] == "Signup"]
        later = export(visit(6, PC, (0, "/"), referrer_source="s3cr3t@example.org"))
        assert "s3cr3t" not in later
        assert '"utm_source":"ref=ann.smith"' in export(visit(7, PC, (0, "/"), referrer_source="ann.smith"))
        assert run(server, site, "-", input=later)[0] == (1, 8, 0)

    def listed(name):
        return {row["value"]: row["count"] for row in report[name] if row["value"]}

    totals = report["current"]
    assert (totals["visitors"], totals["sessions"], totals["views"], totals["bounce_rate"]) == (2, 4, 6, 0.5)
    assert listed("pages") == {"/": 4, "/%C3%BCber%2050%25": 1, "/app#/settings": 1}
    assert {"Google", "com.slack"} <= listed("referrers").keys()
    assert listed("sources").keys() == {"news", "producthunt"} and listed("campaigns").keys() == {"spring"}
    assert listed("countries").keys() == {"DE"} and listed("devices").keys() == {"Desktop", "Mobile"}
    assert listed("browsers").keys() == {"Chrome", "Mobile Safari"}
    assert listed("operating_systems").keys() == {"Mac OS X", "iOS"}
    assert (stored["plan"], stored["url"]) == ("pro", "https://partner.example/a")
