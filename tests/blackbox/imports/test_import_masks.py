"""tallyman import masks the secrets in other services' URLs, and changes no identity."""
import json
import uuid

import pytest

from capture_kit import serving
from import_kit import line, run
from import_services import amplitude, lines, mixpanel

AT = "2024-01-31T12:00:00Z"
SECRET = "Summer2026"
URL, MASKED = (f"https://a.example/login?password={text}" for text in (SECRET, "*" * len(SECRET)))
ID = "018d5f3a-0000-7000-8000-0000000000aa"
JSON_EXPORTS = {
    "PostHog": line(uuid=ID, properties={"$current_url": URL}),
    "PostHog without an ID": line(properties={"$current_url": URL}),
    "PostHog with JSON text": line(properties=json.dumps({"a": 'x"y', "$current_url": URL})),
    "Segment": lines([{"type": "page", "userId": "u", "messageId": "m", "timestamp": AT, "properties": {"url": URL}}]),
    "Segment without an ID": lines([{"type": "page", "userId": "u", "timestamp": AT, "properties": {"url": URL}}])}
# With the UUIDs that these rows had in 0.11.0, which masked no import.
CONVERTED = {
    "Mixpanel": (lines([mixpanel("e", "u", insert_id=None, current_url=URL)]),
                 "faf412f3-b284-8f9c-894c-f526ee58083f"),
    "Amplitude": (lines([amplitude("u", "d", event_properties={"url": URL})]),
                  "a79d06b5-6a86-86e0-ab77-71923d132c6d"),
    "PostHog CSV": (f"event,distinct_id,timestamp,properties.$current_url\ne,u,{AT},{URL}\n",
                    "53c60209-c476-8f65-b201-504cffef5d93"),
    "Umami": ("event_id,created_at,session_id,event_type,event_name,hostname,url_path,url_query\n"
              f"{ID},{AT},s,1,,a.example,/login,password={SECRET}\n",
              "018d5f3a-0000-7000-8000-0000000000aa")}


@pytest.fixture(scope="module")
def shared():
    with serving() as running:
        yield running


def load(shared, project, text, *flags):
    return run(shared.server, project, "-", *flags, input=text)[0]


@pytest.mark.parametrize("text", JSON_EXPORTS.values(), ids=JSON_EXPORTS)
def test_a_masked_line_is_the_same_event_as_the_line_as_written(shared, text):
    project = shared.project()
    assert load(shared, project, text) == (1, 0, 0)
    assert MASKED in project.row()["properties"] and SECRET not in json.dumps(project.row())
    key = project.key("service", "w", ["events:write"])
    as_written = shared.post(project.api + "/import", text.encode(), {"Authorization": f"Bearer {key}"})
    assert as_written.json["duplicates"] == 1


@pytest.mark.parametrize("text, identity", CONVERTED.values(), ids=CONVERTED)
def test_a_converted_row_is_masked_and_keeps_its_uuid(shared, text, identity):
    project = shared.project()
    assert load(shared, project, text) == (1, 0, 0)
    row = project.row()
    assert MASKED in row["properties"] and SECRET not in json.dumps(row) and row["uuid"] == identity


@pytest.mark.parametrize("url, identity", [(f"https://ann:{SECRET}@a.example/", "6793a732-3e4f-8e39-afdc-2a0a955a39d2"),
                                           (f"/?pass={SECRET}", "465c5ba2-644a-83e2-b1b6-cccfe16d147e"),
                                           (f"/?otp={SECRET}", "72738b53-30f4-8740-816a-1b3de77c5c99")])
def test_every_kind_of_password_keeps_the_uuid_of_0_11_0(shared, url, identity):
    project = shared.project()
    assert load(shared, project, lines([mixpanel("e", "u", insert_id=None, current_url=url)])) == (1, 0, 0)
    row = project.row()
    assert url.replace(SECRET, "*" * len(SECRET)) in row["properties"] and row["uuid"] == identity


def test_rows_that_differ_only_in_a_secret_stay_two_events(shared):
    text = line(properties={"url": URL})
    for flags in [], ["--id", "url"]:
        assert load(shared, shared.project(), text + text.replace("2026", "2027"), *flags) == (2, 0, 0)


def test_plain_csv_and_our_own_exports_keep_their_text(shared):
    own = line(uuid=str(uuid.uuid4()), type="native", source="backend", received_at=AT, properties={"url": URL})
    for text in f"event,distinct_id,timestamp,url\ne,u,{AT},{URL}\n", own:
        project = shared.project()
        assert load(shared, project, text) == (1, 0, 0)
        assert json.loads(project.row()["properties"]) == {"url": URL}


def test_profiles_are_masked_and_ids_are_not(shared):
    project = shared.project()
    person = {"uuid": ID, "distinct_ids": [URL], "properties": {"$initial_current_url": URL}, "created_at": AT}
    event = line(uuid=ID, properties=json.dumps({"$device_id": URL, "$groups": {"site": URL}, "url": URL}))
    assert load(shared, project, lines([person]) + event) == (2, 0, 0)
    assert json.loads(project.row()["properties"]) == {"$device_id": URL, "$groups": {"site": URL}, "url": MASKED}
    found = shared.server.cli("person", "find", project.name, URL, "--json", check=0).stdout
    assert json.loads(found)["properties"] == {"$initial_current_url": MASKED}
