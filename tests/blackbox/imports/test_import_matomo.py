"""The guide's query moves the visits of a real Matomo, and the reports of both then agree."""
import collections
import random
import re
import urllib.parse

import pytest

from conftest import ROOT
from import_kit import run
from person_client import Persons
from real_matomo import running_matomo

pytestmark = [pytest.mark.slow, pytest.mark.no_asan]
PAGE = (ROOT / "docs/guides/import-matomo-plausible.md").read_text()
VISITS = 1000
DAY, MIDNIGHT = "2024-01-31", 1706659200
SECRET = "s3cr3t"
# As Matomo's script sends them, which decodes the address.
PAGES = ["/", "/", "/pricing", "/docs/install", "/über-uns", "/a b", f"/reset?token={SECRET}", f"/?p=12&key={SECRET}",
         "/index.php?cat=3&p=7", f"/?p={SECRET}", "/pricing?p=2"]
NAMED = {"/?p=12", "/index.php?cat=3&p=7"}
# A link's tags, and the source that the site script would send.
TAGS = {"mtm_campaign=spring&mtm_source=b%C3%BCcher+%26%20co&mtm_medium=paid+mail": "bücher & co",
        "ref=producthunt": "producthunt", "ref=ann.smith": "ref=ann.smith", f"ref={SECRET}": None}
REFERRERS = ["", "", f"https://www.google.com/search?q={SECRET}", "https://news.example/a", "https://t.co/x"]
AGENTS = {
    "Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/120.0.0.0 Safari/537.36":
        ("Chrome", "Windows"),
    "Mozilla/5.0 (iPhone; CPU iPhone OS 17_2 like Mac OS X) AppleWebKit/605.1.15 (KHTML, like Gecko) Version/17.2 "
    "Mobile/15E148 Safari/604.1": ("Mobile Safari", "iOS"),
    "Mozilla/5.0 (iPad; CPU OS 17_2 like Mac OS X) AppleWebKit/605.1.15 (KHTML, like Gecko) Version/17.2 "
    "Mobile/15E148 Safari/604.1": ("Mobile Safari", "iOS"),
    "Mozilla/5.0 (Macintosh; Intel Mac OS X 10.15; rv:121.0) Gecko/20100101 Firefox/121.0": ("Firefox", "Mac OS X")}
DEVICES = {"desktop": "Desktop", "smartphone": "Mobile", "tablet": "Tablet"}
ACTIONS = [{"e_c": "Shop", "e_a": "Add to cart", "e_n": "Tea", "e_v": 1.25}, {"e_c": "Help", "e_a": 'Q&A "ü"'},
           {"link": f"https://partner.example/offer?id={SECRET}"},
           {"download": f"https://shop.example/a.pdf?sig={SECRET}"},
           {"download": f"https://shop.example/?download_file={SECRET}"},
           {"e_c": "Form", "e_a": "Sent?", "e_n": f"https://shop.example/?token={SECRET}"},
           {"search": SECRET}]


def planned_visits():
    """A fifth of them are second visits, and a few are by signed-in users. Returns the tracker's requests."""
    rng, requests, visitors = random.Random(1), [], VISITS * 4 // 5
    for n in range(VISITS):
        own = random.Random(n % visitors)
        visit = {"idsite": 1, "_id": f"{own.getrandbits(64):016x}",
                 "cip": f"10.{n % visitors // 250}.{n % visitors % 250}.7",
                 "ua": own.choice(list(AGENTS)), "country": own.choice(["de", "us", "na", "jp"]), "lang": "en",
                 **({"uid": f"user{n % visitors}"} if own.random() < 0.1 else {})}
        time, referrer = MIDNIGHT + n * 80000 // VISITS, rng.choice(REFERRERS)
        for step in range(rng.choice([1, 1, 1, 2, 2, 3, 4])):
            if step == 0 or rng.random() < 0.7:
                action, url = {"action_name": "Title"}, "https://shop.example" + rng.choice(PAGES)
            else:
                action = rng.choice(ACTIONS)
            campaign = ("&" if "?" in url else "?") + list(TAGS)[n % 9] if step == 0 and n % 9 < len(TAGS) else ""
            requests.append({**visit, **action, "url": url + campaign, "cdt": time, "urlref": referrer})
            time, referrer = time + rng.choice([2, 5, 40]), url
    return requests + [{**requests[0], "idsite": 2, "url": "https://other.example/other-site"}]


def by_label(rows, metric, label=lambda row: row["label"]):
    counts = collections.Counter()
    for row in rows:
        counts[label(row)] += int(row[metric])
    return counts


def test_the_reports_agree_with_matomos_own(make_server, workdir):
    query = re.findall(r"```sql no-run\n(.*?)```", PAGE, re.S)[0]
    flags = re.search(r"mariadb --user matomo --password (.*) \\", PAGE)[1].split()
    with running_matomo(workdir) as matomo:
        matomo.track(planned_visits())
        summary, actions, pages, countries, devices, campaigns, websites, events = matomo.reports(*(
            {"method": method, "idSite": 1, "period": "day", "date": DAY, "filter_limit": -1, "flat": flat}
            for method, flat in [
                ("VisitsSummary.get", 0), ("Actions.get", 0), ("Actions.getPageUrls", 1), ("UserCountry.getCountry", 0),
                ("DevicesDetection.getType", 0), ("Referrers.getCampaigns", 0), ("Referrers.getWebsites", 0),
                ("Events.getAction", 0)]))
        exported = matomo.sql(query, *flags, "matomo")
    assert exported.returncode == 0, exported.stderr
    assert SECRET not in exported.stdout and "10.0." not in exported.stdout and "other-site" not in exported.stdout
    assert "https://shop.example/?p=12" in exported.stdout

    site, rows = Persons(make_server()), exported.stdout.count("\n")
    totals, messages = run(site.server, site, "-", input=exported.stdout)
    assert totals == (rows, 0, 0) and "warning" not in messages
    assert run(site.server, site, "-", input=exported.stdout)[0] == (0, rows, 0)
    site.settle()
    report = site.call("get-traffic", "traffic", 200, {"from": DAY, "to": DAY, "limit": 100})

    def visitors(name):
        return {row["value"]: row["visitors"] for row in report[name]}

    totals = report["current"]
    assert summary["nb_visits"] == VISITS
    assert (totals["sessions"], totals["visitors"], totals["views"], round(totals["bounce_rate"] * VISITS)) == (
        VISITS, summary["nb_uniq_visitors"], actions["nb_pageviews"], summary["bounce_count"])
    views = by_label(report["pages"], "count", lambda row: row["value"].partition("?")[0])
    assert views == by_label(pages, "nb_hits", lambda row: urllib.parse.quote(urllib.parse.urlsplit(row["url"]).path))
    assert {page for page in visitors("pages") if "?" in page} == NAMED
    assert visitors("sources").keys() == set(TAGS.values()) - {None} and visitors("mediums").keys() == {"paid mail"}
    assert visitors("countries") == by_label(countries, "nb_uniq_visitors", lambda row: row["code"].upper())
    assert visitors("devices") == +by_label([row for row in devices if row["nb_visits"]], "nb_uniq_visitors",
                                            lambda row: DEVICES[row["segment"].partition("==")[2]])
    assert visitors("campaigns")["spring"] == by_label(campaigns, "nb_uniq_visitors")["spring"]
    # A visit from a campaign has a referrer here, and none in Matomo's list.
    assert visitors("referrers")["news.example"] >= by_label(websites, "nb_uniq_visitors")["news.example"] > 0
    assert visitors("browsers").keys() == {browser for browser, _ in AGENTS.values()}
    assert visitors("operating_systems").keys() == {system for _, system in AGENTS.values()}
    stored = {row["value"]: row["count"] for row in report["events"]}
    assert {name: stored[name] for name in ("Add to cart", 'Q&A "ü"', "Sent?")} == by_label(events, "nb_events")
    report = site.call("get-traffic", "traffic", 200,
                       {"from": DAY, "to": DAY, "lists": ["outbound_links", "downloads"]})
    assert visitors("downloads").keys() == {"/a.pdf"}, "as the site script sends it"
    assert visitors("outbound_links").keys() == {"https://partner.example/offer"}
