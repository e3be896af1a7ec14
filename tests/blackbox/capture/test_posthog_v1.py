"""PostHog's v1 protocol: duplicates, encodings and option values."""
import json
import time
import uuid

import pytest
from capture_dialects import send
from capture_kit import rfc3339, serving
from compressors import brotli, zstd

EVENT = {"event": "e", "distinct_id": "d"}
TIME = "2025-01-02T03:04:05Z"


@pytest.fixture(scope="module")
def running():
    with serving() as started:
        yield started


def test_the_first_copy_of_a_uuid_is_stored(running):
    project, repeated, other = running.project(), uuid.uuid4(), str(uuid.uuid4())
    ids = [str(repeated), str(repeated), other, repeated.hex]
    response = send(project, "v1", [EVENT | {"event": f"e{n}", "uuid": each} for n, each in enumerate(ids)])
    assert response.json == {"results": {ids[0]: {"result": "ok", "duplicates_dropped": 2}, other: {"result": "ok"}}}
    assert [row["event"] for row in project.rows()] == ["e0", "e2"]
    assert project.rejected() == []


@pytest.mark.parametrize("coding, compress", [("br", brotli), ("zstd", zstd)])
def test_only_a_whole_stream_within_the_limits_is_decoded(running, coding, compress):
    project = running.project()
    headers = {"Authorization": f"Bearer {project.token}", "PostHog-Sdk-Info": "test/1", "PostHog-Attempt": "1",
               "PostHog-Request-Id": str(uuid.uuid4()), "PostHog-Request-Timestamp": TIME, "Content-Encoding": coding}
    event = EVENT | {"uuid": str(uuid.uuid4()), "timestamp": TIME, "properties": {"$ai_input": "word " * 30_000}}
    plain = json.dumps({"created_at": TIME, "batch": [event]}).encode()
    whole = compress(plain)
    for body, status in ((whole[:-1], 400), (whole + b"x", 400), (plain, 400), (compress(b" " * (5 << 20)), 413),
                         (whole, 200)):
        assert running.post("/i/v1/ai/events", body, headers).status == status
    assert json.loads(project.row()["properties"]) == event["properties"]


@pytest.mark.parametrize("value, meaning", [*((value, True) for value in (True, "true", " YES ", "on", "1", 1, 0.5)),
                                            *((value, False) for value in (False, "False", "no", "off", "0", 0, -0.0))])
def test_options_accept_words_and_numbers(running, value, meaning):
    project = running.project()
    assert running.call("PATCH", project.api, {"cookieless": True}).status == 200
    visitor = {"$ip": "203.0.113.7", "$host": "a.example", "$raw_user_agent": "browser"}
    events = [{"options": {"process_person_profile": value}, "properties": {"$set": {"email": "a@example.com"}}},
              {"options": {"cookieless_mode": value}, "properties": visitor},
              {"options": {"disable_skew_correction": value}, "timestamp": TIME}]
    send(project, "v1", [EVENT | event for event in events], {"PostHog-Request-Timestamp": rfc3339(time.time() - 3600)})
    _, cookieless, skewed = project.rows()
    assert (b"a@example.com" in running.call("GET", project.api + "/persons?distinct_id=d").body) == meaning
    assert cookieless["distinct_id"].startswith("cookieless_") == meaning
    assert (skewed["timestamp"] == skewed["timestamp_sent"]) == meaning
