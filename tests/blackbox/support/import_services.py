"""Exports of Amplitude, Mixpanel and Umami."""
import json
import uuid

import pytest
from both_engines import engines, serving
from import_kit import run

DAY = {"from": "2024-01-31", "to": "2024-01-31"}
NOON = 1706702400


@pytest.fixture(scope="module", params=[*engines(pytest.mark.slow), pytest.param("shards", marks=pytest.mark.slow)])
def server(request):
    with serving(request.param, "--capture-batch-events-max", "16") as running:
        yield running


def lines(records):
    return "".join(json.dumps(record) + "\n" for record in records)


def load(client, text, check=0, erased=0):
    return run(client.server, client, "-", input=text, check=check, erased=erased)[0]


def mixpanel(name, user, time=NOON, **properties):
    """Property names get a dollar sign."""
    return {"event": name, "properties": {
        "time": time, "distinct_id": user, "$insert_id": "same", "mp_country_code": "DE",
        **{"$" + key: value for key, value in properties.items()}}}


def amplitude(user, device, **fields):
    return {"event_type": "e", "event_time": "2024-01-31 12:00:00", "user_id": user, "device_id": device, **fields}


def umami(*rows):
    return "event_id,created_at,session_id,distinct_id,event_type,event_name,url_path,screen\n" + "".join(
        f"{uuid.uuid4()},2024-01-31,{row}\n" for row in rows)
