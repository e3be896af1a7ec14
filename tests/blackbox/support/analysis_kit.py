"""Sends sample events, and asks for analyses of them."""
import pytest
import sample_visits
from sample_visits import Sample

SAMPLE = Sample(seed=1, people=240)
ALL = {"from": "2025-03-05", "to": "2025-04-20"}


def send(client, sample):
    assert client.request("POST", "/batch", {"api_key": client.token, "batch": sample.posthog}).status == 200
    assert client.request("POST", "/v1/batch", {"writeKey": client.token, "batch": sample.segment}).status == 200


def analyze(client, kind, request, status=200):
    return client.call(f"get-{kind}", kind, status, request)


def check(client, kind, request, events=SAMPLE.events):
    response = analyze(client, kind, request)
    entered = {}
    for step in response.get("steps", []):
        share = step["persons"] / entered.setdefault(step["value"], step["persons"])
        assert step.pop("percent") == pytest.approx(100 * share, abs=0.051)
    expected = getattr(sample_visits, kind)(events, request)
    assert all(expected.values()), "the sample must have data for this request"
    assert {name: response[name] for name in expected} == expected
    assert "failed on the session table" not in client.server.log
    return response
