"""An imported event's properties are stored once, and `raw` keeps what has no column."""
import json

import pytest

from capture_kit import serving
from import_kit import line, run
from import_services import amplitude, lines, mixpanel, umami

PROPERTIES = {"plan": "pro", "items": [1, {"sku": "é"}]}


@pytest.fixture(scope="module")
def shared():
    with serving() as running:
        yield running


def stored(shared, text, *flags):
    project = shared.project()
    assert run(shared.server, project, "-", *flags, input=text)[0] == (1, 0, 0)
    return project.row()


@pytest.mark.parametrize("text", [lines([mixpanel("e", "u")]), lines([amplitude("u", "d")]), umami("s,,1,,/,")],
                         ids=["Mixpanel", "Amplitude", "Umami"])
def test_a_converted_event_without_a_person_needs_no_raw(shared, text):
    row = stored(shared, text)
    assert row["raw"] == "" and row["timestamp"].startswith("2024-01-31")


@pytest.mark.parametrize("properties", [PROPERTIES, json.dumps(PROPERTIES)], ids=["object", "text"])
def test_raw_keeps_other_fields_but_not_the_properties(shared, properties):
    row = stored(shared, line(properties=properties, team_id=7))
    assert json.loads(row["properties"]) == PROPERTIES
    assert json.loads(row["raw"]) == json.loads(line(properties={}, team_id=7))


@pytest.mark.parametrize("text", [
    line(properties={"a": 1, "b": 2}, team_id=7).replace('"b"', '"a"'),
    line(properties={"a": float("nan")}, team_id=7),
    line(properties={"$set": {"a": 1}}, **{"$set": {"a": 2}}),
    line(properties={"long": "x" * 40_000}, team_id=7)], ids=["repeated name", "NaN", "conflict", "large"])
def test_raw_is_whole_if_the_column_is_no_exact_copy_or_too_large(shared, text):
    assert stored(shared, text)["raw"] == text.strip()


def test_a_flaw_inside_json_text_is_repaired(shared):
    row = stored(shared, line(properties='{"a":1,"a":2,"b":NaN}'))
    assert row["properties"] == '{"a":2,"b":"NaN"}' and '"a":1' in row["raw"]
