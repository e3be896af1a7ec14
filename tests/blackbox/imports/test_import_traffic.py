"""One set of visits gives the same traffic report when posthog-js sends it and when another service exports it."""
import csv
import dataclasses
import io
import uuid
from urllib.parse import parse_qsl, unquote, urlsplit

import pytest

from capture_kit import rfc3339
from person_client import Persons
from import_services import DAY, NOON, lines, load, server  # noqa: F401

pytestmark = pytest.mark.costly
HOST = "shop.example"
AD = "/?utm_source=google&utm_medium=cpc&utm_campaign=spring"
# The device, the referrer, and steps that are three seconds apart. A path is a view.
VISITS = [("pc", "https://www.google.com/", [AD, "/%C3%BCber-uns", "signup"]), ("pc", "", ["/"]),
          ("pc", "https://www.bing.com/", ["/50%25%20off", "click"]),
          ("ipad", "https://www.news.example/a", ["/%C3%BCber-uns", "click", "/#/gr%C3%B6%C3%9Fe", "signup"]),
          ("ipad", "https://blog.example/", ["/a%2Fb"])]


@dataclasses.dataclass
class Step:
    device: str
    began: int
    time: int
    action: str
    url: str
    referrer: str

    def __post_init__(self):
        self.id, self.parts = str(uuid.uuid4()), urlsplit(self.url)
        self.campaign, self.referring_host = dict(parse_qsl(self.parts.query)), urlsplit(self.referrer).netloc

    def name(self, view, click):
        return {"view": view, "click": click}.get(self.action, self.action)

    def by_device(self, pc, ipad):
        return pc if self.device == "pc" else ipad


def steps():
    for n, (device, referrer, actions) in enumerate(VISITS):
        began = NOON + 3600 * n
        for i, action in enumerate(actions):
            if action[0] == "/":
                action, url = "view", f"https://{HOST}{action}"
            yield Step(device, began, began + 3 * i, action, url, referrer)


def decode_uri(text):
    return unquote(text.replace("%2F", "%252F"))


def posthog(s):
    return {"uuid": s.id, "event": s.name("$pageview", "$autocapture"), "distinct_id": s.device,
            "timestamp": rfc3339(s.time), "properties": {
                "$lib": "web", "$session_id": str(s.began), "$current_url": s.url, "$host": HOST,
                "$pathname": s.parts.path, "$referrer": s.referrer or "$direct", "$geoip_country_code": "DE",
                "$referring_domain": s.referring_host or "$direct", "$os": s.by_device("Windows", "iOS"),
                "$browser": s.by_device("Chrome", "Mobile Safari"), "$device_type": s.by_device("Desktop", "Tablet"),
                **s.campaign}}


def mixpanel(s):
    """The SDK repeats the campaign of the first visit."""
    return {"event": s.name("$mp_web_page_view", "$mp_click"), "properties": {
        "time": s.time, "$insert_id": s.id, "distinct_id": f"$device:{s.device}", "$device_id": s.device,
        "mp_lib": "web", "$current_url": s.url, "mp_country_code": "DE",
        **s.by_device({"$os": "Windows", "$browser": "Chrome", **dict(parse_qsl(AD[2:]))},
                      {"$os": "iOS", "$browser": "Mobile Safari", "$device": "iPad"}),
        **({"$referrer": s.referrer, "$referring_domain": s.referring_host} if s.referrer else {}),
        **({"current_domain": HOST, "current_url_path": s.parts.path} if s.action == "view" else {})}}


def amplitude(s):
    view = {"[Amplitude] Page Location": decode_uri(s.url), "[Amplitude] Page Path": decode_uri(s.parts.path),
            "[Amplitude] Page Domain": HOST, "referrer": s.referrer, "referring_domain": s.referring_host, **s.campaign}
    return {"uuid": s.id, "event_type": s.name("[Amplitude] Page Viewed", "[Amplitude] Element Clicked"),
            "event_time": rfc3339(s.time)[:19].replace("T", " "), "device_id": s.device, "session_id": s.began * 1000,
            "library": "amplitude-ts/2.11.1", "platform": "Web", "os_name": s.by_device("Chrome", "Mobile Safari"),
            "device_family": s.by_device("Windows", "iOS"), "device_type": s.by_device("Windows", "Apple iPad"),
            "country": "Germany", "event_properties": {
                "[Amplitude] Page URL": decode_uri(s.url.split("?")[0]), **(view if s.action == "view" else {})}}


def umami(s):
    return {"event_id": s.id, "session_id": s.device, "visit_id": s.began, "hostname": HOST, "country": "DE",
            "created_at": rfc3339(s.time)[:19].replace("T", " "), "event_type": 1 if s.action == "view" else 2,
            "event_name": s.name("", ""), "url_query": s.parts.query, "screen": "1024x768",
            "url_path": decode_uri(s.parts._replace(scheme="", netloc="", query="").geturl()),
            "referrer_domain": s.referring_host.removeprefix("www."), "browser": s.by_device("chrome", "ios"),
            "os": s.by_device("Windows 10", "iOS"), "device": s.by_device("laptop", "tablet")}


def table(rows):
    out = io.StringIO()
    csv.writer(out).writerows([rows[0], *(row.values() for row in rows)])
    return out.getvalue()


def figures(client):
    client.settle()
    report = client.call("get-traffic", "traffic", 200, DAY)
    trend = client.call("get-trend", "trend", 200, {**DAY, "event": "signup", "breakdown": "$page"})
    return {**{name: value for name, value in report.items() if name == "current" or isinstance(value, list)},
            "signups": trend["totals"]}


@pytest.mark.parametrize("service", [posthog, mixpanel, amplitude, umami])
def test_imported_and_live_visits_give_the_same_report(server, service):  # noqa: F811
    live, imported = Persons(server), Persons(server)
    server.allow_queries()
    recorded = [step for step in steps() if service is not umami or step.action != "click"]  # Umami has no clicks
    live.send(*map(posthog, recorded))
    load(imported, (table if service is umami else lines)([service(step) for step in recorded]))
    expected, found = figures(live), figures(imported)
    assert expected["current"]["bounce_rate"] == (0.6 if service is umami else 0.4)
    assert len(expected["channels"]) == 4 and len(expected["pages"]) == 5 and len(expected["signups"]) == 2
    if service is amplitude:  # it exports no country codes
        del expected["countries"], found["countries"]
    assert found == expected
