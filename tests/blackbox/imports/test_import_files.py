"""tallyman import --dry-run: CSV as people save it, and ZIP archives."""
import gzip
import json
import zipfile

import pytest

from conftest import tallyman
from import_files import SAMPLES, archive

HEADER = "event,distinct_id,timestamp,note\n"
ROW = "order,007,2024-01-31 12:00:00,Zoë\n"


@pytest.fixture
def preview(workdir):
    def run(content, check=0, *flags):
        (workdir / "export").write_bytes(content.encode() if isinstance(content, str) else content)
        result = tallyman("import", "shop", "--dry-run", "--yes", "--json", "--data", workdir, workdir / "export",
                          *flags)
        assert result.returncode == check, result.stderr
        return json.loads(result.stdout), result.stderr
    return run


def test_every_way_to_save_a_table_gives_the_same_event(preview):
    text = HEADER + ROW
    expected = preview(text)[0]
    assert expected["example"] == {
        "event": "order", "distinct_id": "007", "timestamp": "2024-01-31T12:00:00.000000Z",
        "properties": {"note": "Zoë"}, "uuid": "5de9c3c0-746a-82cf-bd30-1bc87d844435"}
    for saved in (text.encode("utf-8-sig"), text.replace(",", "\t").encode("utf-16"), text.replace(",", " ; "),
                  text.replace("\n", "\r"), text.replace("\n", ",,\r\n\r\n"), text.strip(),
                  'sep=,\nOrders; all "shops"\n,,,\n' + text + "\ufeff" + HEADER, "[Draft] Orders\n" + text,
                  archive({"a/": "", "a/b": text}), gzip.compress(text.encode()),
                  ",note,TIMESTAMP,Distinct ID,Event,x\n0,Zoë,1706702400,007,order,\n"):
        shown, messages = preview(saved, 0, "--timezone", "UTC")
        assert shown == expected and messages.count("warning") == messages.count("rows have no ID") == 1, saved


def test_derived_ids_never_change(preview):
    shown = preview((SAMPLES / "mixpanel.jsonl").read_text())[0]
    assert shown["example"]["uuid"] == "d802c64b-9427-8f9e-9635-5c8e605b82f2"
    ids = [preview(header + ROW.replace("Zoë", cell))[0]["example"]["uuid"]
           for header, cell in ((HEADER, "9.50"), (HEADER.upper(), "9.5"), (HEADER, "95"))]
    assert ids[0] == ids[1] != ids[2]
    assert preview(HEADER + ROW, 0, "--id", "note")[0]["example"]["uuid"] == "bb295bb2-7226-81a3-b102-e2bedb96bc03"


def test_cells_get_types(preview):
    cells = {"zip": ("01067", "01067"), "order_id": ("5", "5"), "n": ("-5", -5), "price": ("9,50", 9.5),
             "unclear": ("1,234", "1,234"), "long": ("1" * 19, "1" * 19), "Paid": ("TRUE", True),
             "big": ("1.2E+03", 1200), "a.b": ("12e4", "12e4"),
             "size": ('5" disk', '5" disk'), "lines": ('"a;\n\n{b"', "a;\n\n{b"), "list": ('"[1,\n2]"', [1, 2])}
    text = f"event;distinct_id;timestamp;{';'.join(cells)}\n1;2;2024-01-31;{';'.join(c for c, _ in cells.values())}"
    assert preview(text)[0]["example"]["properties"] == {name: value for name, (_, value) in cells.items()}
    text = HEADER.replace("note", "PROPERTIES.$SET.Name") + ROW
    assert preview(text)[0]["example"]["properties"] == {"$set": {"Name": "Zoë"}}


@pytest.mark.parametrize("row, cause", [
    (b"e,u,01/02/2024,", '"01/02/2024": the time is missing, unreadable or ambiguous'), (b"e,u,45322.5,", "45322.5"),
    (b"e,1.23457E+17,2024-01-31,", "a spreadsheet has rounded"), (b"e,Zo\xeb,2024-01-31,", "not UTF-8"),
    (b"e,u,2024-01-31", "this row has 3"), (b"e,u,2024-01-31,a,b", "this row has 5"),
    (b"e,,2024-01-31,", "distinct_id"), (b"e,NULL,2024-01-31,", "distinct_id"), (b"e,#N/A,2024-01-31,", "distinct_id"),
    (b"e,u,202401311200,", "ambiguous"), (b"e,u,20240131120000,", "ambiguous"),
    (b'e,u,2024-01-31,"a\ne,u,2024-01-31,"b"', "skipped to the end of line 6"), (b"," * 20000, "16384 cells")],
    ids=lambda value: value[:20])
def test_a_doubtful_row_is_named_with_its_cause(preview, row, cause):
    shown, messages = preview(f'{HEADER}e,u,2024-01-31,"two\nlines"\n\n'.encode() + row + b"\n" + ROW.encode(), 4)
    assert (shown["events"], shown["invalid"]) == (2, 1) and "export:5: " in messages and cause in messages


def test_a_file_that_cannot_be_imported_is_named_with_its_cause(preview):
    totals = '"date","visitors","pageviews"\n"2024-01-31",1,3\n'
    for content, cause in ((archive({"imported_visitors.csv": totals}), "daily totals"), (archive({}), "has no files"),
                           ("event,user,timestamp\n", "without the column distinct_id"),
                           ("Event," + HEADER, "two columns"), (archive({"[Content_Types].xml": ""}), "save it as CSV"),
                           (archive({"a": HEADER + ROW})[:-30], "truncated")):
        shown, messages = preview(content, 1)
        assert shown["events"] == 0 and not shown["complete"] and cause in messages
    assert "ends inside a quoted cell" in preview(HEADER + 'e,u,2024-01-31,"cut', 4)[1]
    assert "thousands separators" in preview(HEADER + ROW.replace("Zoë", '"1,209"'))[1]
    assert "may have rounded" in preview(HEADER + ROW.replace("007", "123456789012345000"))[1]


def test_every_member_that_is_not_imported_is_named(preview):
    others = {"damaged": HEADER + ROW.replace("order", "intact") * 9000, "notes": "Hello", "empty": "",
              "__MACOSX/._good": "\0\5", "inner": archive({"a": HEADER + ROW}), "manifest": '{"files":[]}',
              "cut": gzip.compress(HEADER.encode())[:-9]}
    content = archive(others | {".good": HEADER + ROW}, zipfile.ZIP_STORED).replace(b"intact", b"broken", 1)
    shown, messages = preview(content, 1)
    assert shown["counts"] == {"order": 1} and "export/damaged is damaged" in messages
    assert all(f"export/{name}" in messages for name in others), messages


def test_the_summary_is_bounded_and_masks_control_characters(workdir):
    rows = "a\x1b[2J,u,2024-03-01,\n" + ROW * 2 + "".join(f"e{n},u,2024-02-01,\n" for n in range(1005))
    out = tallyman("import", "shop", "--dry-run", "--data", workdir, "-", input=HEADER + rows).stdout
    lines = [" ".join(line.split()) for line in out.splitlines()]
    assert lines[:5] == ["Format: CSV", "Period: 2024-01-31T12:00:00Z to 2024-03-01T00:00:00Z",
                         "Events, including duplicates:", "2 order", "1 a?[2J"]
    assert lines[-3] == "7 (other names)" and lines[-1].startswith("1008 events") and "\x1b" not in out


@pytest.mark.parametrize("delimiter, cell, value, warns", [
    ("\t", "9,5", 9.5, False), (",", '"9,5"', "9,5", True), (";", "1.234", "1.234", True), ("\t", "1.234", 1.234, True),
    (",", "1.234", 1.234, False), (";", "-1.234.567", "-1.234.567", True), ("\t", "1,234", "1,234", True),
    (";", "0.125", 0.125, False), (";", "1234,567", 1234.567, False), (";", "10.100.100.100", "10.100.100.100", False)])
def test_an_ambiguous_number_gets_a_warning(preview, delimiter, cell, value, warns):
    shown, messages = preview((HEADER + ROW).replace(",", delimiter).replace("Zoë", cell))
    assert shown["example"]["properties"] == {"note": value} and ("is ambiguous" in messages) == warns
    if isinstance(value, float):
        assert shown == preview(HEADER + ROW.replace("Zoë", f"{value}0"))[0]


def test_versions_and_group_keys_stay_text(preview):
    names = ("$os_version", "appVersion", "$browser_version", "conversion", "$groups.firm")
    header = HEADER.replace("note", ",".join("properties." + name for name in names))
    assert preview(header + ROW.replace("Zoë", "10.10,2,120,1,42"))[0]["example"]["properties"] == {
        "$os_version": "10.10", "appVersion": "2", "$browser_version": 120, "conversion": 1, "$groups": {"firm": "42"}}


def test_a_database_null_is_an_empty_cell(preview):
    text = "event_id,session_id,created_at,event_type,url_path,referrer_domain,utm_campaign,distinct_id\n"
    text += "018d5f3a-0000-7000-8000-000000000011,s,2024-01-31,1,/"
    for null in ("NULL", "null", "\\N", "[NULL]"):
        assert preview(text + f",{null}" * 3) == preview(text + ",,,")


def test_a_date_without_separators_is_no_unix_time_in_json(preview):
    for time in (202401311200, "202401311200"):
        assert "ambiguous" in preview(json.dumps({"event": "e", "distinct_id": "u", "timestamp": time}), 4)[1]


@pytest.mark.parametrize("family, system, device", [
    ("Samsung Galaxy Phone", "Android", "Mobile"), ("Samsung Galaxy Tab", "Android", "Tablet"),
    ("Apple iPad", "iOS", "Tablet"), ("Linux", "Linux", "Desktop"), ("Acme", None, None)])
def test_amplitudes_device_family_is_no_operating_system(preview, family, system, device):
    shown = preview((SAMPLES / "amplitude.jsonl").read_text().replace("Mac", family))[0]["example"]["properties"]
    assert (shown["$device"], shown.get("$os"), shown.get("$device_type")) == (family, system, device)


def mixpanel_rows(delays_s, name="e", **properties):
    return "".join(json.dumps({"event": name, "properties": {
        "time": 1665032400, "mp_processing_time_ms": (1665032400 + delay) * 1000 + 300, "distinct_id": "u",
        "$insert_id": str(n), **properties}}) + "\n" for n, delay in enumerate(delays_s))


@pytest.mark.parametrize("zone, hours, shown", [
    ("Asia/Seoul", 9, "9:00 hours later"), ("America/Los_Angeles", -7, "7:00 hours earlier")])
def test_mixpanels_local_times_are_noticed(preview, zone, hours, shown):
    for rows in (1, 250):
        local = mixpanel_rows([2 - hours * 3600] * rows)
        assert preview(local)[1].count(shown) == 1 and "warning" not in preview(local, 0, "--timezone", zone)[1]
    utc = mixpanel_rows([-hours * 3600, 5000, 40000, 1, 3, 60, 2])
    assert "warning" not in preview(utc)[1] and "--timezone looks wrong" in preview(utc, 0, "--timezone", zone)[1]


def test_mixpanels_deleted_rows_are_left_out(preview):
    text = mixpanel_rows([0], "$delete") + "".join(mixpanel_rows([0], **{"$is_deleted": d}) for d in (True, False))
    shown, messages = preview(text, 4)
    assert (shown["counts"], shown["invalid"]) == ({"e": 1}, 0) and "rows left out: 2" in messages


@pytest.mark.parametrize("text, status, advice", [
    ("event,time,distinct_id,$insert_id,$device_id,$user_id\n", 1, "Mixpanel's raw export"),
    ("event,timestamp,distinct_id,$insert_id,$device_id,$user_id\n", 0, "Mixpanel's raw export"),
    ("amplitude_id,event_type,event_time\n", 1, "Export API"),
    ('{"error": {"http_code": 403, "type": "unspecified", "message": "Invalid API Key"}}', 1, "Invalid API Key"),
    ("event_id,session_id,created_at,event_type,url_path,country\n", 0, "s.hostname"),
    (HEADER + ROW.replace("007", "17850.0"), 0, "differs from 17850;"),
    ('{"event":"e","distinct_id":17850.0,"timestamp":"2024-01-31"}', 0, "differs from 17850;"),
    ('{"event":"e","distinct_id":"u","timestamp":"2024-01-31","properties.$browser":"Firefox"}', 4, "flattened"),
    ('{"event_type":"e","user_id":"u","event_time":"2024-01-31","event_properties.a":1}', 4, "flattened")],
    ids=range(9))
def test_a_mistaken_export_gets_advice(preview, text, status, advice):
    assert advice in preview(text, status)[1]


def test_only_posthogs_csv_loses_the_apostrophe_before_a_formula(preview):
    row = "e,'+15550100,2024-01-31,'-5\n"
    assert preview(HEADER + row)[0]["example"]["distinct_id"] == "'+15550100"
    shown = preview(HEADER.replace("note", "properties.note") + row)[0]["example"]
    assert (shown["distinct_id"], shown["properties"]) == ("+15550100", {"note": "-5"})
    assert shown["uuid"] == preview(HEADER + row)[0]["example"]["uuid"]


def test_many_rows_with_one_fault_give_few_messages(preview):
    shown, messages = preview(HEADER + "".join(f"e,u,1/{n % 28 + 1}/2024,\n" for n in range(3000)) + "e,u\n", 4)
    assert shown["invalid"] == 3001 and messages.count("ambiguous") == 11
    assert "the last of 3000" in messages and "export:3002: the header has" in messages
