"""$error and $download, which the reports compute from an SDK's properties."""
import uuid
from collections import Counter

import pytest
from both_engines import serving
from mutation_client import Client

pytestmark = pytest.mark.costly
DAY = {"from": "2025-03-03", "to": "2025-03-03", "limit": 100}


def raised(value, kind="Error"):
    return {"$exception_list": [{"type": kind, "value": value}, {"type": "Cause", "value": "is ignored"}]}


def link(href):
    return {"$elements_chain": f'span.zip:attr__data-href="/no.pdf"nth-child="1"text="a.pdf";'
                               f'a:attr__href="{href}"href="{href}"nth-child="2";a:href="/outer.pdf"'}


ERRORS = [
    (raised("Order 1041 not found"), "Error: Order * not found"),
    (raised("Order 0192f0c1-7b3a-7def-8a11-0242ac120002 not found"), "Error: Order * not found"),
    (raised("Order 77 not found"), "Error: Order 77 not found"),
    (raised("No user ann+shop@example.com"), "Error: No user *"),
    *((raised(f"Order {key} not found"), "Error: Order * not found") for key in (
        "6BA7B810-9DAD-11D1-80B4-00C04FD430C8", "0x280a2a680", "0x00000001E5C7A2B0", "01HZX3K9QW8R7T6Y5V4B3N2M1P",
        "deadbeefdeadbeefdeadbeef", "abcdefghijklm7", "7abcdefghijklm")),
    *((raised(f"No {key}."), f"Error: No {masked}.") for key, masked in (
        ("cus_Qx7LmN2pRt9ZbK", "cus_*"), ("ord_9f3ab21c77d0", "ord_*"), ("job_9f3ab21c_retry", "job_*_retry"),
        ("/assets/Cart-BxK3_aQz.js", "/assets/Cart-*.js"), ("/assets/Cart-1a-bcdef.js", "/assets/Cart-*.js"),
        ("/feed-1234abcd.css?v=2", "/feed-*.css?v=2"), ("jörg@müller.de", "*"))),
    *((raised(kept), f"Error: {kept}") for kept in (
        "Cannot find module react@18.2.0", "Cannot find module vue@3.1.0", "Float32Array is too long", "Code 0x1F",
        "getBoundingClientRect is not a function", "abcdefghijkl7", "app-settings.json")),
    (raised("Denied", "OAuth2AuthenticationException"), "OAuth2AuthenticationException: Denied"),
    (raised("Status 404"), "Error: Status 404"),
    (raised("Status 500") | {"$exception_fingerprint": "f"}, "Error: Status 500"),
    (raised("é" * 5000), "Error: " + "é" * 193),
    (raised("Only a message", None), "Only a message"),
    (raised("", "TypeError"), "TypeError"),
    (raised("Order 1041 not found") | {"$error": "Stored 1041"}, "Stored 1041"),
    *(({"$exception_list": odd}, "") for odd in ([], "text", None, [3])),
    ({}, "")]
DOWNLOADS = [
    (link("/files/guide.pdf"), "/files/guide.pdf"),
    (link("/files/guide.pdf#page=3"), "/files/guide.pdf"),
    (link("/files/guide.pdf?token=a.zip"), "/files/guide.pdf"),
    (link("https://cdn.example/app.ZIP?v=2"), "https://cdn.example/app.ZIP"),
    (link("//cdn.example/a.tar.gz"), "//cdn.example/a.tar.gz"),
    (link("../Bericht März.xlsx"), "../Bericht März.xlsx"),
    (link("a.csv"), "a.csv"),
    (link("/guide.pdf") | {"$download": "Stored"}, "Stored"),
    *((link(href), "") for href in ("/about", "/view?file=a.pdf", "#a.pdf", "/a.pdf/edit", "/pdf", "",
                                    "https://example.zip", "//example.zip", "mailto:ann@example.zip")),
    ({"$elements_chain": 'button.pdf:text="guide.pdf"'}, ""),
    ({}, "")]


@pytest.fixture(scope="module", params=["embedded", *(
    pytest.param(engine, marks=pytest.mark.slow) for engine in ("external", "shards"))])
def site(request):
    with serving(request.param) as server:
        site = Client(server)
        server.allow_queries()
        batch = [{"event": name, "distinct_id": f"user{n}", "timestamp": "2025-03-03T12:00:00Z", "properties": sent}
                 for name, cases in (("$exception", ERRORS), ("$autocapture", DOWNLOADS))
                 for n, (sent, _) in enumerate(cases)]
        assert site.request("POST", "/batch", {"api_key": site.token, "batch": batch}).status == 200
        server.settle()
        yield site


@pytest.mark.parametrize("name, event, cases", [("$error", "$exception", ERRORS),
                                                ("$download", "$autocapture", DOWNLOADS)], ids=["error", "download"])
def test_it_is_a_breakdown_and_a_filter_but_not_for_viewers(site, name, event, cases):
    def report(kind, **request):
        return site.call(f"get-{kind}", kind, 200, DAY | request)

    expected = Counter(value for _, value in cases)
    totals = report("trend", event=event, breakdown=name)["totals"]
    assert {row["value"]: row["events"] for row in totals} == expected
    cohorts = report("retention", event=event, breakdown=name)["cohorts"]
    assert {row["value"]: row["persons"] for row in cohorts} == expected
    value = cases[0][1]
    assert report("funnel", steps=[event, event], filters={name: value})["steps"][0]["persons"] == expected[value]
    assert report("trend", filters={name: {"is_not": ""}})["totals"][0]["events"] == len(cases) - expected[""]

    viewer = site.key("reports:read")
    for request in {"breakdown": name}, {"filters": {name: value}}:
        site.call("get-trend", "trend", 403, DAY | request, viewer)


def test_a_link_to_the_sites_own_domain_is_not_outbound(site):
    links = {"https://partner.example/a": True, "https://notshop.example/": True, "https://shop.example.org/": True,
             "https://docs.shop.example/": False, "https://SHOP.example:8443/": False, "": False}
    batch = [{"event": "click", "distinct_id": "ann", "timestamp": "2025-05-01T12:00:00Z",
              "properties": {"$host": "www.shop.example", "$external_click_url": url}} for url in links]
    assert site.request("POST", "/batch", {"api_key": site.token, "batch": batch}).status == 200
    site.server.settle(site.name)
    request = {"from": "2025-05-01", "to": "2025-05-01", "breakdown": "$outbound_link"}
    totals = site.call("get-trend", "trend", 200, request)["totals"]
    assert {row["value"] for row in totals} == {"", *filter(links.get, links)}
    site.call("get-trend", "trend", 403, request, site.key("reports:read"))


def test_an_error_is_dated_by_the_events_that_the_report_counts(site):
    sent = [{"event": "$exception", "distinct_id": "ann", "uuid": str(uuid.uuid4()), "timestamp": f"2025-04-{time}Z",
             "properties": raised(f"Order {1000 + n}") | {"$host": host, "plan": plan, "seconds": n}}
            for n, (time, host, plan) in enumerate([
                ("01T08:00:00.000", "localhost", "pro"), ("01T09:00:00.250", "a.example", "pro"),
                ("02T10:00:00.500", "a.example", "pro"), ("02T11:00:00.000", "a.example", "free"),
                ("02T12:00:00.000", "localhost", "pro"), ("03T12:00:00.000", "a.example", "pro")])]
    assert site.request("POST", "/batch", {"api_key": site.token, "batch": sent}).status == 200
    site.server.settle()
    site.server.cli("project", "set", site.name, "--exclude", '{"hosts":"localhost"}', check=0)
    request = {"from": "2025-04-01", "to": "2025-04-02", "timezone": "Europe/Berlin", "breakdown": "$error",
               "filters": {"plan": "pro"}}
    for more in {}, {"sum": "seconds", "count_by": "plan"}:
        [row] = site.call("get-trend", "trend", 200, request | more)["totals"]
        assert (row["events"], row["first_seen"], row["last_seen"], row["last_uuid"]) == (
            2, sent[1]["timestamp"], sent[2]["timestamp"], sent[2]["uuid"])
