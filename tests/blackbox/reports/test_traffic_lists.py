"""A traffic request's `lists` leaves lists out of the response, and changes no figure."""
import json

import pytest
from both_engines import EAGER, engines, serving
from mutation_client import Client
from sample_visits import Sample
from session_checks import LISTS, STORED

PERIOD = {"from": "2025-03-24", "to": "2025-04-08", "timezone": "Europe/Berlin"}
pytestmark = pytest.mark.costly


@pytest.fixture(scope="module", params=[*engines(pytest.mark.slow), pytest.param("shards", marks=pytest.mark.slow)])
def client(request):
    with serving(request.param, "--query-table", "on", env=EAGER) as server:
        client, sample = Client(server, server.sql), Sample(seed=3, people=80)
        server.allow_queries()
        assert client.request("POST", "/batch", {"api_key": client.token, "batch": sample.posthog}).status == 200
        server.settle()
        yield client


def traffic(client, key=None, **request):
    response = client.call("get-traffic", "traffic", 200, PERIOD | request, key)
    return {name: value for name, value in response.items() if name not in ("sql", "made_at", "delivery")}


def only(report, lists):
    kept = {name: value for name, value in report.items() if name not in LISTS or name in lists}
    return kept | {"list_sizes": {name: report["list_sizes"][name] for name in lists}}


def check_choices(client, **request):
    whole = traffic(client, **request)
    assert all(whole[name] for name in LISTS)
    for lists in [], ["pages", "channels"], ["events", "hosts", "exit_pages"], ["entry_pages", "referrers"]:
        assert traffic(client, lists=lists, **request) == only(whole, lists)
    assert "failed on the session table" not in client.server.log


@pytest.mark.parametrize("filters", [{}, {"event": "signup", "page": "/"}])
def test_lists_choose_the_lists(client, filters):
    check_choices(client, filters=filters)


def test_lists_on_a_large_site(client):
    """Its statement has other branches. A project's size is the sum of part_size."""
    def resize(size):
        client.sql(f"ALTER TABLE {STORED} UPDATE part_size = {size} WHERE is_state = 0 SETTINGS mutations_sync = 1")

    with client.paused():
        resize(5000)
        try:
            check_choices(client)
        finally:
            resize("length(offsets)")


def test_a_viewer_may_send_lists_and_approximate(client):
    request = {"lists": ["countries", "countries"], "approximate": True, "max_age_seconds": 30}
    assert traffic(client, client.key("reports:read"), **request) == only(traffic(client), ["countries"])


def test_an_unknown_list_is_refused(client):
    for lists in ["page"], ["pages", "current"], ["') OR 1 --"]:
        response = client.request("POST", "traffic", {"lists": lists})
        assert response.status == 400 and b"lists can have pages, referrers" in response.body


def test_the_command_prints_only_the_chosen_lists(client):
    def analyze(*flags, check=0):
        return client.server.cli("analyze", "traffic", client.name, "--from", PERIOD["from"], "--to", PERIOD["to"],
                                 "--lists", "devices,pages", *flags, check=check)

    assert list(json.loads(analyze("--json").stdout)["list_sizes"]) == ["pages", "devices"]
    printed = analyze().stdout
    assert "Mobile" in printed and "news.example" not in printed
    refusal = analyze("--format", "csv", "--table", "hosts", check=2).stderr
    assert "totals, current, previous, pages, devices\n" in refusal
