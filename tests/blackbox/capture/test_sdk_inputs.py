"""Requests as real SDKs send them: times, ids, empty values, damaged batches, and the record of refusals."""
import gzip
import json
import time
import uuid

import pytest
from capture_dialects import send
from capture_kit import basic, rfc3339, seconds_of, serving

DAY = 86400
TRACK = {"type": "track", "event": "e", "anonymousId": "a"}
CAPTURE = {"event": "e", "distinct_id": "u"}


@pytest.fixture(scope="module")
def instance():
    with serving() as started:
        yield started


@pytest.fixture
def project(instance):
    return instance.project()


def assert_time(project, seconds, note=""):
    row = project.rows()[-1]
    assert row["time_note"] == note
    assert seconds_of(row["timestamp"]) == pytest.approx(seconds, abs=50 if note else 0.002)


def only_rejection(project):
    assert project.delivery()["rejected"] == 1 and project.rows() == []
    [entry] = project.rejected()
    return entry


@pytest.mark.parametrize("clock_error", [0, 7200])
def test_an_explicit_timestamp_wins_over_the_time_of_the_call(project, clock_error):
    now = rfc3339(time.time() + clock_error)
    send(project, "segment", [{**TRACK, "timestamp": "2021-03-04T05:06:07Z", "originalTimestamp": now, "sentAt": now}])
    assert_time(project, 1614834367)


@pytest.mark.parametrize("library, retries, age, corrected", [
    ("analytics-kotlin", "3", DAY, False), ("analytics-swift", "1", DAY, False), ("analytics-kotlin", "0", DAY, True),
    ("analytics-kotlin", "3", -DAY, True), ("analytics.js", "3", DAY, True)])
def test_a_resent_batch_file_keeps_its_times(project, library, retries, age, corrected):
    sent = time.time() - age
    event = {**TRACK, "timestamp": rfc3339(sent - 10), "context": {"library": {"name": library}}}
    send(project, "segment", [event], {"X-Retry-Count": retries}, sentAt=rfc3339(sent))
    assert_time(project, *((time.time() - 10, "skew_corrected") if corrected else (sent - 10,)))


def test_imported_events_keep_their_times(project):
    seconds = time.time() - 30 * DAY
    old = rfc3339(seconds)
    exported = {**TRACK, "timestamp": old, "originalTimestamp": old, "sentAt": old}
    send(project, "segment", [exported], sentAt=rfc3339(time.time()))
    send(project, "segment", [{**exported, "receivedAt": old}])
    send(project, "posthog", [{**CAPTURE, "timestamp": old, "sent_at": old}], historical_migration=True)
    send(project, "v1", [{**CAPTURE, "timestamp": old}], {"PostHog-Request-Timestamp": old}, historical_migration=True)
    project.door.post(f"/e/?_={time.time_ns() // 10**6}", project.event(timestamp=old, sent_at=old))
    assert [seconds_of(row["timestamp"]) for row in project.rows()] == [pytest.approx(seconds, abs=0.002)] * 5


def test_posthog_reads_sent_at_in_camel_case(project):
    ahead = rfc3339(time.time() + 7200)
    send(project, "posthog", [{**CAPTURE, "timestamp": ahead}], sentAt=ahead)
    assert_time(project, time.time(), "skew_corrected")


def test_standard_time_formats(project):
    formats = {
        "2021-03-04T05:06:07+01:00[Europe/Paris]": "2021-03-04 04:06:07.000000",
        "2021-03-04T05:06Z[UTC][u-ca=iso8601]": "2021-03-04 05:06:00.000000",
        "2021-03-04T24:00:00Z": "2021-03-05 00:00:00.000000",
        "20210304T050607.5+0100": "2021-03-04 04:06:07.500000",
        "2020-366T05:06:07Z": "2020-12-31 05:06:07.000000",
        "2020-W53-7": "2021-01-03 00:00:00.000000",
        "1969-W01-1": "1968-12-30 00:00:00.000000",
        "2021-03-04T05:06:07[Europe/Paris]": None, "2021-03-04T24:00:01Z": None, "2021-366": None, "2021-W53-1": None,
    }
    send(project, "segment", [{**TRACK, "timestamp": text} for text in formats])
    rows = dict(zip(formats, project.rows()))
    assert {text: row["timestamp_sent"] for text, row in rows.items()} == formats
    assert all(text in rows[text]["raw"] for text in formats if formats[text] is None)


@pytest.mark.parametrize("dialect", ["posthog", "v1", "segment", "native"])
def test_non_finite_numbers_become_strings(project, dialect):
    event = TRACK if dialect == "segment" else CAPTURE
    names = ["NaN", "Infinity", "-Infinity"]
    send(project, dialect, [event, {**event, "properties": {"v": [float(name) for name in names]}}])
    assert [json.loads(row["properties"]) for row in project.rows()] == [{}, {"v": names}]


@pytest.mark.parametrize("dialect, members, properties, kept_raw", [
    ("segment", {"properties": [{"sku": "a"}]}, {}, True),
    ("segment", {"properties": '{"sku":"a"}'}, {}, True),
    ("segment", {"channel": "web"}, {}, True),
    ("segment", {"integrations": {"All": False}}, {}, True),
    ("segment", {"integrations": {}, "properties": []}, {}, False),
    ("segment", {"type": "group", "groupId": "g2", "traits": {"groupId": "crm-7"}}, {"groupId": "g2"}, True),
    ("segment", {"type": "identify", "event": None, "context": {"traits": {"plan": "pro"}}}, {"plan": "pro"}, False),
    ("segment", {"type": "alias", "event": None, "userId": "u"}, {"previousId": "a"}, False),
    ("segment", {"userId": False}, {}, True),
    ("posthog", {"properties": []}, {}, False),
    ("posthog", {"offset": 1500}, {}, False),
    ("posthog", {"offset": "soon"}, {}, True),
    ("posthog", {"received_at": "2024-01-31T12:00:00Z"}, {}, True),
    ("posthog", {"$set_once": {"a": 1}, "properties": {"$set_once": {}}}, {"$set_once": {"a": 1}}, False),
    ("posthog", {"$set": {"a": 1}, "properties": {"$set": {"a": 2, "b": 3}}}, {"$set": {"a": 1, "b": 3}}, True),
    ("posthog", {"$unset": ["a"], "properties": {"$unset": ["b"]}}, {"$unset": ["b", "a"]}, False),
    ("v1", {"properties": [], "options": []}, {}, False),
    ("v1", {"options": {"process_person_profile": False, "product_tour_id": "t"}},
     {"$process_person_profile": False, "$product_tour_id": "t"}, False),
])
def test_properties_and_raw(project, dialect, members, properties, kept_raw):
    event = {**(TRACK if dialect == "segment" else CAPTURE), **members}
    send(project, dialect, [event])
    row = project.row()
    assert json.loads(row["properties"]) == properties
    assert row["raw"] == (json.dumps(event) if kept_raw else "")


def test_integrations_of_a_batch_are_kept(project):
    send(project, "segment", [TRACK], integrations={"All": False})
    assert json.loads(project.row()["raw"]) == {"$batch": {"integrations": {"All": False}}, **TRACK}


@pytest.mark.parametrize("message_id, stored", [
    ("9c190e8d-3280-417b-9bbb-1dc8561460b3", 1), ("m-1", 1), (float("nan"), 2), ({}, 2), (str(uuid.UUID(int=0)), 2)])
def test_message_id_identifies_a_posthog_event(project, message_id, stored):
    for _ in range(2):
        send(project, "posthog", [{**CAPTURE, "uuid": None, "messageId": message_id}])
    assert [row["message_id"] for row in project.rows()] == ([message_id] if stored == 1 else ["", ""])


@pytest.mark.parametrize("path, key", [("/v1/b", "writeKey"), ("/batch/", "api_key")])
def test_surplus_commas_between_events_are_ignored(project, path, key):
    event = json.dumps({**TRACK, **CAPTURE, "properties": {"text": '",,]'}})
    for shape in ("[,E,E]", "[E,,E]", "[E,E,]", "[ , ,E, ,E, , ]"):
        body = f'{{"batch":{shape.replace("E", event)},"{key}":"{project.token}"}}'
        assert project.door.post(path, body.encode()).status == 200
    assert [json.loads(row["properties"]) for row in project.rows()] == [{"text": '",,]'}] * 8


@pytest.mark.parametrize("dialect", ["posthog", "v1", "segment", "native"])
def test_an_empty_batch_is_accepted(project, dialect):
    response = send(project, dialect, [])
    assert response.status == 200 and project.empty()
    assert response.json["results"] == {} if dialect == "v1" else response.json["accepted"] == 0


def test_a_host_setting_may_end_in_a_slash(project):
    assert project.door.post("//batch/", {"api_key": project.token, "batch": [CAPTURE]}).status == 200
    assert project.segment("//v1/track", TRACK).status == 200
    assert project.door.post("/" + project.api + "/events", {"events": [CAPTURE]}, unix=True).status == 404
    assert len(project.rows()) == 2


def test_a_beacon_carries_its_key_in_the_query(project):
    assert project.door.post("/beacon/v1/batch?writeKey=wrong", {"batch": [TRACK]}).status == 401
    assert project.door.post(f"/beacon/v1/batch?writeKey={project.token}", {"batch": [TRACK]}).status == 200
    assert project.row()["distinct_id"] == "a"


@pytest.mark.parametrize("path, body, reason", [
    ("/v1/b", '{"batch":[{"type":"tra],"writeKey" : "KEY"}', "is expected at byte"),
    ("/v1/t", '{"event":"e","writeKey":"KEY"}', "userId or anonymousId"),
    ("/batch/", '{"api_key":"KEY","batch":7}', "batch must be an array"),
    ("/e/", '[{"properties":{"token":"KEY","a":[1,,2]}}]', "is expected at byte"),
    ("/e/", '{"api_key":"KEY","event":"e"}', "distinct_id is missing"),
])
def test_a_refused_request_is_listed_with_its_body(project, path, body, reason):
    assert project.door.post(path, body.encode()).status in (400, 401) and project.empty()
    body = body.replace("KEY", project.token)
    assert project.door.post(path, gzip.compress(body.encode())).status == 400
    entry = only_rejection(project)
    assert entry["text"] == body and reason in entry["reason"]


@pytest.mark.parametrize("dialect, event, headers, status, reason", [
    ("native", {"event": 7}, None, 400, "must be a string"),
    ("v1", {"event": "e"}, None, 200, "distinct_id is missing"),
    ("v1", CAPTURE, {"PostHog-Attempt": "x"}, 400, "PostHog-Attempt"),
    ("posthog", {**CAPTURE, "event": "$performance_event"}, None, 200, "not supported"),
    ("segment", TRACK, {"Content-Encoding": "br"}, 415, "Content-Encoding"),
])
def test_every_protocol_lists_what_it_refuses(project, dialect, event, headers, status, reason):
    assert send(project, dialect, [event], headers).status == status
    assert reason in only_rejection(project)["reason"]


def test_an_oversized_request_is_listed(project):
    assert project.door.post("/v1/t", b" " * (2 << 20), {"Authorization": basic(project.token)}).status == 413
    assert "2097152 bytes" in only_rejection(project)["reason"]


def test_the_list_does_not_show_events_of_another_project(project, instance):
    assert instance.post("/e/", [project.event(), instance.project().event()]).status == 401
    assert only_rejection(project)["text"] == ""


@pytest.mark.parametrize("encoding", ["UTF-16", "UTF-16-LE", "UTF-16-BE", "UTF-32"])
def test_a_wrong_encoding_is_named(project, encoding):
    response = project.door.post("/batch/", json.dumps({"api_key": project.token, "batch": []}).encode(encoding))
    assert response.status == 400 and encoding[:6] in response.body.decode()
    assert encoding[:6] in only_rejection(project)["reason"]
