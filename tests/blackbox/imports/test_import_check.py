"""tallyman import stores nothing if it would have to guess, and needs no option otherwise."""
import contextlib
import datetime as dt
import gzip
import http.server
import json
import os
import re
import resource
import signal
import subprocess
import threading
import time
import urllib.parse
import uuid

import pytest

from both_engines import engines, serving
from capture_kit import Door, rfc3339
from conftest import BINARY, free_port, tallyman
from contract import Contract
from export_client import server_flags
from person_client import Persons, event
from import_files import SAMPLES, archive
from import_kit import PARQUET, SAMPLES as JSON_SAMPLES, line, run
from import_options import HEADER, load
from import_services import NOON, amplitude, lines, mixpanel, umami
from waiting import HANG_SECONDS

AT = "2024-01-31T12:00:00Z"
LOCAL = "2024-01-31 12:00:00"
ONE_UUID = "018d5f3a-0000-7000-8000-0000000000aa"


@pytest.fixture(scope="module", params=engines(pytest.mark.slow))
def server(request, tmp_path_factory):
    with serving(request.param, *server_flags(tmp_path_factory.mktemp("key"))) as running:
        yield running


@pytest.fixture
def client(server):
    project = Persons(server)
    server.allow_queries()
    return project


@pytest.fixture
def load_file(client, workdir):
    def from_file(content, *flags, **expected):
        (workdir / "export").write_bytes(content.encode() if isinstance(content, str) else content)
        return run(client.server, client, workdir / "export", *flags, **expected)
    return from_file


def orders(count, at=AT):
    return "".join(f"order,ann,{at},{n},paid\n" for n in range(count))


def add_webhook(client, *names):
    client.call("create-pipeline", "pipelines", 201, {
        "kind": "webhook", "name": "crm", "names": names, "url": f"http://127.0.0.1:{free_port()}/"})


def local_mixpanel(n):
    record = mixpanel("e", "u", NOON + 9 * 3600, insert_id=n)
    record["properties"]["mp_processing_time_ms"] = NOON * 1000
    return record


# Each guess follows more than a batch of good rows.
GUESSES = {
    "equal rows": (HEADER + orders(1500) + orders(1), [], ":1502: this row equals line 2 and has no ID", 1500),
    "equal numbers": (HEADER + orders(1500) + f"e,u,{AT},,9.5\ne,u,{AT},,9.50\n", [], "equals line 1502", 1501),
    "equal lines": ("".join(map(line, [*range(1500), 0])), [], ":1501: this row equals line 1 ", 1500),
    "shared ID": (HEADER + orders(1500) + f"order,ann,{AT},0,sent\n", ["--id", "order_id"], 'and ID "0"', 1500),
    "shared uuid": (HEADER.replace("state", "uuid") + orders(1500).replace("paid", "") +
                    f"a,u,{AT},,{ONE_UUID}\nb,u,{AT},,{ONE_UUID}\n", [], "has the same uuid", 1501),
    "no zone": (HEADER + orders(1500) + orders(1, "2024-02-01"), [], ":1502: times have no zone", 1501),
    "no zone in JSON": (line(timestamp=LOCAL, uuid=ONE_UUID), [], "--timezone ZONE", 1),
    "local Mixpanel": (lines(map(local_mixpanel, range(3))), [], "the times look local", 3),
    "thousands": ((HEADER + orders(1500) + f"e,u,{AT},,1.234\n").replace(",", "\t"), [], "1.234 is ambiguous", 1501)}


@pytest.mark.parametrize("text, flags, cause, rows", GUESSES.values(), ids=GUESSES)
def test_a_guess_stores_nothing_until_it_is_confirmed(client, load_file, workdir, text, flags, cause, rows):
    totals, messages = load_file(archive({"a.gz": gzip.compress(text.encode())}), *flags, check=2)
    assert totals == (0, 0, 0) and cause in messages and "nothing was stored" in messages and "--yes" in messages
    assert cause in client.server.cli("import", client.name, workdir / "export", "--dry-run", *flags, check=2).stderr
    totals, messages = load_file(text, *flags, "--yes")
    assert totals[0] == rows and cause in messages


def column(delimiter, cells):
    """The column `other` must settle nothing."""
    rows = [("event", "distinct_id", "timestamp", "other", "weight"),
            *(("e", f"u{n}", AT, "0.5", f'"{cell}"') for n, cell in enumerate(cells))]
    return "Orders, weights\n" + "".join(delimiter.join(row) + "\n" for row in rows)


@pytest.mark.parametrize("delimiter, values", [
    ("\t", {"1.234": 1.234, "12": 12, "0.25": 0.25, "1,234": 1234}), ("|", {"-1.234": -1234, "9,5": 9.5}),
    (";", {"1.234": 1234, "1,234": 1.234, "1.299,50": 1299.5, "1\xa0299,5": 1299.5, "1.234.567": 1234567}),
    (",", {"1,234": 1234, "1,299.50": 1299.5, "1,234,567": 1234567})])
def test_one_clear_cell_settles_the_decimal_mark_of_its_column(client, load_file, delimiter, values):
    text = column(delimiter, values)
    totals, messages = load_file(archive({"a.gz": gzip.compress(text.encode())}))
    assert totals == (len(values), 0, 0) and "ambiguous" not in messages
    assert load(client, text)[0] == (0, len(values), 0)
    assert load(client, column(delimiter, list(values)[:1]), "--yes")[0] == (0, 1, 0), "other rows change no UUID"
    client.settle()
    stored = sorted(client.view("events"), key=lambda row: row["distinct_id"])
    assert [json.loads(row["properties"])["weight"] for row in stored] == list(values.values())


@pytest.mark.parametrize("delimiter, cells, code", [
    ("\t", ["1.234", "2.500", "7"], 2), ("\t", ["1.234", "0.25", "9,5"], 2), ("\t", ["1.234", "v1.5", "1.2.3"], 2),
    (",", ["1,234", "9,5"], 2), (";", ["1,2,3", "9,5"], 0)])
def test_without_a_clear_mark_a_number_stays_ambiguous(load_file, delimiter, cells, code):
    assert f"export:3: {cells[0]} is ambiguous" in load_file(column(delimiter, cells), check=code)[1]


def test_all_causes_are_named_at_once_and_options_settle_them(load_file):
    text = "n," + HEADER + "".join(f"{n},item,ann,{LOCAL},7,{n}\n" for n in range(2))
    messages = load_file(text, "--id", "order_id", check=2)[1]
    assert "--timezone ZONE" in messages and "pass a unique column as --id" in messages
    for totals in (2, 0, 0), (0, 2, 0):
        assert load_file(text, "--id", "n", "--timezone", "Asia/Seoul")[0] == totals


def test_a_later_file_keeps_the_earlier_ones_out(client, workdir):
    (workdir / "1.csv").write_text(HEADER + orders(1500))
    (workdir / "2.csv").write_text(HEADER + orders(1))
    totals, messages = run(client.server, client, workdir / "1.csv", workdir / "2.csv", check=2)
    assert totals == (0, 0, 0) and f'2.csv:2: this row equals line 2 of "{workdir}/1.csv"' in messages
    assert run(client.server, client, workdir / "1.csv", workdir / "2.csv", "--id", "order_id")[0] == (1500, 1, 0)


@pytest.mark.slow
def test_a_repeat_is_found_beyond_the_cache_or_the_check_says_that_it_failed(workdir):
    (workdir / "rows").write_text(HEADER + orders(1_500_000) + orders(1))
    command = ["import", "shop", workdir / "rows", "--dry-run", "--data", workdir]
    result = tallyman(*command, env={**os.environ, "TMPDIR": str(workdir)})
    assert result.returncode == 2 and ":1500002: this row equals line 2 " in result.stderr
    result = tallyman(*command, env={**os.environ, "TMPDIR": str(workdir)}, preexec_fn=forbid_large_files)
    assert result.returncode == 2 and "set TMPDIR" in result.stderr and os.listdir(workdir) == ["rows"]


def forbid_large_files():
    signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (4096, 4096))


def test_invalid_rows_need_no_guess(load_file):
    assert load_file(HEADER + orders(1) + f"order,,{LOCAL},1,paid\n" * 2, check=4)[0] == (1, 0, 2)


def flipped():
    rows = "".join(f"order,ann,{AT},{n},100\n" for n in range(3000))
    return gzip.compress((HEADER + rows).encode(), 0).replace(b",7,100", b",7,900")


@pytest.mark.parametrize("content, code, imported", [
    ((HEADER + orders(1500) + orders(1)).encode(), 2, 0), (flipped(), 1, 0),
    (archive({"a.csv": HEADER + orders(2)}), 0, 2),
    pytest.param(PARQUET.read_bytes(), 0, 2, marks=pytest.mark.no_asan)],
    ids=["a late guess", "damaged gzip", "ZIP", "Parquet"])
@pytest.mark.parametrize("script", ['cat rows | "$@" -', '"$@" - <rows', '"$@" <(cat rows)'],
                         ids=["piped", "redirected", "substituted"])
def test_a_pipe_is_imported_as_a_file(client, workdir, script, content, code, imported):
    (workdir / "rows").write_bytes(content)
    command = BINARY, "import", client.name, "--json", "--data", client.server.data
    result = subprocess.run(["bash", "-c", script, "bash", *command], cwd=workdir, capture_output=True,
                            env={**os.environ, "TMPDIR": str(workdir)}, timeout=HANG_SECONDS)
    assert (result.returncode, json.loads(result.stdout)["imported"]) == (code, imported), result.stderr
    assert os.listdir(workdir) == ["rows"]
    assert run(client.server, client, workdir / "rows", check=code)[0] == (0, imported, 0)


def test_a_pipe_that_does_not_fit_in_the_temporary_folder_stores_nothing(client, workdir):
    (workdir / "rows").write_text(line())
    result = tallyman("import", client.name, workdir / "rows", "-", "--data", client.server.data,
                      input=HEADER + orders(2000), env={**os.environ, "TMPDIR": str(workdir)},
                      preexec_fn=forbid_large_files)
    assert result.returncode == 1 and result.stdout.startswith("0 imported")
    assert f"temporary file in {workdir}" in result.stderr and "set TMPDIR" in result.stderr


def twice(record, **changes):
    return lines([record, {**record, **changes}])


POSTHOG = {"uuid": ONE_UUID, "event": "e", "distinct_id": "u", "timestamp": LOCAL, "properties": "{}"}
EXPORTS = {
    "PostHog": twice({**POSTHOG, "elements_chain": ""}, _inserted_at=LOCAL),
    "PostHog CSV": "uuid,event,distinct_id,timestamp,properties,elements_chain\n" +
                   f"{ONE_UUID},e,u,{LOCAL},{{}},\n" * 2,
    "Segment": twice({"type": "page", "userId": "u", "messageId": "m", "timestamp": LOCAL, "receivedAt": AT},
                     receivedAt="2024-01-31T12:00:05Z"),
    "Segment without IDs": twice({"type": "page", "userId": "u", "receivedAt": AT}),
    "Tallyman": twice({**POSTHOG, "type": "capture", "source": "web", "received_at": LOCAL}),
    "Mixpanel": lines([mixpanel("e", "u"), mixpanel("e", "u", city="Bonn")]),
    "Amplitude": twice(amplitude("u", "d", uuid=ONE_UUID), processed_time=LOCAL),
    "Umami": umami("s,,1,,/,").replace("2024-01-31", LOCAL) * 2}


@pytest.mark.parametrize("text", EXPORTS.values(), ids=EXPORTS)
def test_an_export_needs_no_option_for_its_zone_or_its_repeats(client, load_file, text):
    assert load_file(text)[0] == (1, 1, 0)
    assert load_file(("\ufeff" + text.replace("\n", "\r\n")).encode())[0] == (0, 2, 0)
    client.settle()
    assert [row["timestamp"][:19].replace("T", " ") for row in client.view("events")] == [LOCAL]


@pytest.mark.parametrize("name", ["PostHog", "PostHog CSV", "Segment", "Mixpanel", "Umami"])
def test_a_zone_for_one_file_never_shifts_another_services_export(client, workdir, name):
    plain, export = workdir / "plain.csv", workdir / "export"
    plain.write_text(HEADER + orders(1, "2024-01-31 13:00:00"))
    export.write_text(EXPORTS[name])
    assert "--timezone ZONE" in run(client.server, client, plain, export, check=2)[1]
    for args in [plain, export], [export, plain, "--yes"], [workdir / "export", "-"], [plain, export, "--dry-run"]:
        messages = client.server.cli("import", client.name, *args, "--timezone", "Europe/Berlin",
                                     input=plain.read_text(), check=2).stderr
        assert "separate commands" in messages and f"{export}: " in messages and "without --timezone" in messages
    assert "standard input: " in client.server.cli("import", client.name, plain, "-", "--timezone", "Europe/Berlin",
                                                   input=EXPORTS[name], check=2).stderr
    assert run(client.server, client, plain, "--timezone", "Europe/Berlin")[0] == (1, 0, 0)
    assert run(client.server, client, export)[0] == (1, 1, 0)
    assert run(client.server, client, plain, export, "--timezone", "UTC")[0] == (0, 3, 0)
    client.settle()
    assert [row["timestamp"][:19].replace("T", " ") for row in client.view("events")] == [LOCAL] * 2


def test_the_zone_of_a_local_mixpanel_export_shifts_no_other_export(client, workdir):
    utc = local_mixpanel(9)
    utc["properties"]["time"] = NOON
    (workdir / "local").write_text(lines([local_mixpanel(1)]))
    for other, cause in (EXPORTS["PostHog"], "separate commands"), (lines([utc]), "--timezone looks wrong"):
        (workdir / "other").write_text(other)
        assert cause in client.server.cli("import", client.name, workdir / "local", workdir / "other",
                                          "--timezone", "Asia/Seoul", check=2).stderr
    assert run(client.server, client, workdir / "local", "--timezone", "Asia/Seoul")[0] == (1, 0, 0)


def test_an_empty_pipe_fails_and_an_empty_file_does_not(client, load_file):
    for path in "-", "/dev/stdin":
        assert "is empty; check the command that writes it" in run(client.server, client, path, input="", check=1)[1]
    assert load_file("")[0] == (0, 0, 0)


def test_equal_rows_with_one_id_are_one_event_as_the_advice_says(load_file):
    assert "add a column that differs between them" in load_file(HEADER + orders(1) * 2, check=2)[1]
    assert load_file(HEADER + orders(1) * 2, "--id", "order_id")[0] == (1, 1, 0)


def test_the_samples_of_all_services_need_no_option(client):
    names = ("amplitude.jsonl", "mixpanel.jsonl", "posthog.csv", "umami.csv")
    assert run(client.server, client, *JSON_SAMPLES, *(SAMPLES / name for name in names))[0][2] == 0


def test_mixpanels_equal_rows_without_ids_each_count_as_they_do_there(client, load_file, workdir):
    click = lines([mixpanel("click", "u", insert_id=None)])
    assert load_file(click * 2) == ((2, 0, 0), "")
    (workdir / "longer").write_text(click * 3)
    assert load_file(click * 2, workdir / "longer")[0] == (1, 4, 0)
    assert load(client, click * 3, "--yes", "--timezone", "Asia/Seoul")[0] == (0, 3, 0)
    assert load(client, click * 3, "--attempt", "2")[0] == (3, 0, 0)


def test_an_overlap_is_refused_only_for_new_events(client, load_file):
    old, recent = orders(1500), orders(2, rfc3339(time.time() - 30))
    client.send(event("live", name="order", at=time.time() - 60))
    client.settle()
    totals, messages = load_file(HEADER + old + recent, check=2)
    assert totals == (0, 0, 0) and "export:1502: the import overlaps" in messages
    limit = messages.split("pass --before ")[1].split()[0]
    assert load_file(HEADER + old + recent, "--before", limit)[0] == (1500, 0, 0, 2)
    assert load(client, HEADER + recent, check=2)[0] == (0, 0, 0)
    assert load_file(HEADER + recent, "--yes")[0] == (2, 0, 0)
    assert load_file(HEADER + old + recent)[0] == (0, 1502, 0)


def test_a_nightly_import_overlaps_only_live_events_of_its_own_names(client, load_file):
    now = int(time.time())
    client.send(event("live", name="$pageview", at=now - 600), event("live", name="Käufe", at=now - 300))
    client.settle()
    for night in range(2):
        tonight = orders(2 + night, rfc3339(now - 30))
        assert load_file(HEADER + tonight, "--id", "order_id") == ((2 - night, 2 * night, 0), "")
        assert load_file(HEADER + f"lead,ann,{rfc3339(now)},{night},\n", "--source", "crm")[0] == (1, 0, 0)
        client.settle()
    assert load_file(HEADER + f"Käufe,ann,{rfc3339(now - 400)},1,\n")[0] == (1, 0, 0), "before the first live one"
    page = {"type": "page", "name": "Home", "userId": "u", "messageId": "m", "timestamp": rfc3339(now)}
    assert load_file(lines([{**page, "type": "screen"}]))[0] == (1, 0, 0)
    for text, start in (line("Käufe", timestamp=rfc3339(now)), 300), (lines([{**page, "messageId": "n"}]), 600):
        assert f"--before {rfc3339(now - start)[:19]}Z" in load_file(line("old") + text, check=2)[1]


def test_a_nightly_import_is_asked_once_about_an_overlap(client, load_file):
    now = int(time.time())
    client.send(event("live", name="order", at=now - 600), event("live", name="refund", at=now - 600))
    client.settle()

    def night(n, *flags, name="order", **expected):
        row = f"{name},ann,{rfc3339(now - 60 + n)},{n},\n"
        result = load_file(HEADER + row, "--id", "order_id", *flags, **expected)
        client.settle()
        return result

    assert load_file(HEADER + orders(1, rfc3339(now - 601)))[0] == (1, 0, 0), "this accepts nothing"
    for n, source in (0, "till"), (10, "import"):
        messages = night(n, "--source", source, check=2)[1]
        assert "overlaps" in messages and "add --yes this once" in messages and "--before" not in messages
        night(n, "--source", source, "--yes")
        assert night(n + 1, "--source", source) == ((1, 0, 0), "")
    assert night(20, "--source", "till") == ((1, 0, 0), "")
    assert "overlaps" in night(21, name="refund", check=2)[1]
    assert "overlaps" in night(22, "--source", "till", "--attempt", "2", check=2)[1]


def test_an_accepted_overlap_is_found_at_any_distance(client, load_file):
    load_file(HEADER + "".join(f"order,bo,2024-{month}-15T00:00:00Z,,\n" for month in ("01", "11", "12")) +
              "order,bo,2024-12-17T00:00:00Z,,\n", "--source", "shop")
    client.settle()
    late = HEADER + orders(1, "2024-12-16T00:00:00Z")
    assert "overlaps" in load_file(late, check=2)[1]
    load_file(HEADER + orders(1, "2024-02-01T00:00:00Z"), "--yes")
    client.settle()
    assert load_file(late)[0] == (1, 0, 0)


def test_rows_in_any_order_and_of_any_year_are_checked(client, load_file):
    now = int(time.time())
    client.send(event("live", name="order", at=now - 600))
    client.settle()
    times = ["2024-01-31T12:00:00Z", "1900-01-01T00:00:00Z", "2299-12-31T00:00:00Z", rfc3339(now - 30)]
    for ordered in times, times[::-1], sorted(times):
        messages = load_file(HEADER + "".join(orders(1, at) for at in ordered), check=2)[1]
        assert f"export:{ordered.index(times[3]) + 2}: the import overlaps" in messages
        assert f"--before {rfc3339(now - 600)[:19]}Z" in messages


@contextlib.contextmanager
def with_a_time_limit(server, days_max):
    """A proxy that refuses to read more days of January 2024 than this, as a large project would. Yields its URL."""
    def busy_days(query):
        since, until = (dt.date.fromisoformat(query.get(name, default)[:10])
                        for name, default in (("since", "1900-01-01"), ("until", "2299-01-01")))
        return (min(until, dt.date(2024, 2, 1)) - max(since, dt.date(2024, 1, 1))).days

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            url, status, body = urllib.parse.urlsplit(self.path), 422, b'{"error":"query_limit","message":"too long"}'
            if "live-events" not in url.path or busy_days(dict(urllib.parse.parse_qsl(url.query))) <= days_max:
                content = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                response = server.request(self.command, self.path, content or None, dict(self.headers), unix=True)
                status, body = response.status, response.body
            self.send_response(status)
            self.send_header("Content-Length", len(body))
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_GET

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as proxy:
        threading.Thread(target=proxy.serve_forever, args=[0.05]).start()
        try:
            yield f"http://127.0.0.1:{proxy.server_port}"
        finally:
            proxy.shutdown()


@pytest.mark.costly
def test_a_period_that_exceeds_the_servers_limits_is_checked_in_pieces(client, load_file, workdir):
    def limited(days_max, *days, name="order"):
        (workdir / "rows").write_text(HEADER + "".join(f"{name},ann,{day}T12:00:00Z,,\n" for day in days))
        with with_a_time_limit(client.server, days_max) as url:
            result = tallyman("import", client.name, workdir / "rows", "--url", url)
        client.settle()
        return result.returncode, result.stderr

    load_file(HEADER + "".join(f"order,bo,2024-01-{day:02}T00:00:00Z,,\n" for day in range(1, 31)), "--source", "shop")
    client.settle()
    code, messages = limited(5, "2024-01-28", "2023-06-01")
    assert code == 2 and "overlaps" in messages and "--before 2024-01-01T00:00:00Z" in messages
    assert limited(5, "2023-12-31", "2024-02-01")[0] == 0
    code, messages = limited(1, "2024-01-28", name="visit")
    assert code == 1 and "could not be checked" in messages and "too long" in messages
    load_file(HEADER + orders(1, "2024-01-02T00:00:00Z"), "--yes")
    client.settle()
    assert limited(5, "2024-01-28")[0] == 0, "the overlap was accepted in another piece"


def test_a_name_that_is_no_longer_sent_live_overlaps_only_until_a_day_after_its_last_event(client, load_file):
    client.send(event("live", name="order"))
    client.settle()
    assert "overlaps" in load_file(HEADER + orders(1, rfc3339(time.time() + 23 * 3600)), check=2)[1]
    assert load_file(HEADER + orders(1, rfc3339(time.time() + 25 * 3600)))[0] == (1, 0, 0)


def test_a_webhook_is_no_guess_for_events_from_after_its_creation(client, load_file):
    add_webhook(client)
    assert load_file(HEADER + orders(2, rfc3339(time.time())), "--id", "order_id") == ((2, 0, 0), "")


def test_live_segment_pages_count_as_views(client, load_file):
    now = int(time.time())
    page = {"type": "page", "name": "Home", "userId": "u", "messageId": "m", "timestamp": rfc3339(now - 60)}
    load_file(lines([page]), "--source", "web")
    client.settle()
    assert load_file(line("Home", timestamp=rfc3339(now)))[0] == (1, 0, 0)
    assert "overlaps" in load_file(lines([mixpanel("$mp_web_page_view", "u", now)]), check=2)[1]


def test_another_sources_import_overlaps_only_its_own_period(client, load_file):
    load_file(HEADER + orders(1), "--source", "shop")
    client.settle()
    assert load_file(HEADER + orders(1, "2024-02-01T00:00:00Z"))[0] == (1, 0, 0)
    assert "overlaps" in load_file(HEADER + orders(2), check=2)[1]


def test_a_webhook_is_refused_only_for_new_events_that_it_sends(client, load_file):
    load_file(HEADER + orders(1500))
    add_webhook(client, "order")
    assert load_file(HEADER + orders(1500) + f"view,ann,{AT},,\n")[0] == (1, 1500, 0)
    assert load(client, HEADER + orders(1500))[0] == (0, 1500, 0)
    for attempt in load_file, lambda *args, **expected: load(client, *args, **expected):
        totals, messages = attempt(HEADER + orders(1501), check=2)
        assert totals[0] == 0 and "(crm) will send imported events" in messages and "pipeline delete" in messages
    assert load_file(HEADER + orders(1501), "--yes")[0] == (1, 1500, 0)


@pytest.mark.parametrize("flags", [["--attempt", "2"], ["--id", "message_id"]], ids=["attempt", "id"])
def test_a_resumed_import_does_not_overlap_its_own_events(client, load_file, flags):
    rows = [line(n, uuid=str(uuid.uuid4()), type="capture", source="web", message_id=str(n), received_at=AT)
            for n in range(4)]
    load_file("".join(rows[:2]), *flags)
    client.settle()
    assert load_file("".join(rows), *flags)[0] == (2, 2, 0)
    assert "overlaps" in load_file("".join(rows), "--attempt", "3", check=2)[1]


def test_the_endpoints_dry_run_only_counts(client):
    load(client, line("known"))
    person = {"person_id": ONE_UUID, "distinct_id": "ann", "properties": {"a": 1}, "created_at": AT}
    body = (line("known") + line("new") + "{]\n" + json.dumps(person)).encode()
    for _ in range(2):
        counts = client.request("POST", "import?dry_run=true", body).json
        assert (counts["accepted"], counts["rejected"], counts["dry_run"]) == (1, 1, True)
    client.settle()
    assert len(client.view("events")) == 1 and client.profiles() == {}


def test_a_key_that_may_import_is_checked_without_reading_names(client, workdir):
    start = time.time() - 60
    client.send(event("live", name="secret plan", at=start))
    add_webhook(client, "refund")
    client.settle()
    key = client.key("events:write")

    def remote(name, *flags, url=client.server.url):
        (workdir / "rows").write_text(line(name, timestamp=rfc3339(start + 1), uuid=str(uuid.uuid4())))
        result = tallyman("import", client.name, workdir / "rows", "--url", url, *flags,
                          env={**os.environ, "TALLYMAN_TOKEN": key})
        return result.returncode, result.stderr

    assert remote("order") == remote("order", "--dry-run") == (0, "")
    for name, cause in ("secret plan", "the import overlaps"), ("refund", "will send imported events"):
        code, messages = remote(name)
        assert code == 2 and cause in messages and "crm" not in messages
    contract = Contract(client.server)
    for name in "target", "live-events":
        response = Door(client.server).call("GET", f"/api/v1/projects/{client.name}/import/{name}", None,
                                            {"Authorization": f"Bearer {key}"}, unix=False)
        assert contract.check(f"get-import-{name}", response).status == 200
        assert not re.search(b"secret|refund|crm|127.0.0.1", response.body)
    code, messages = remote("order", url=f"http://127.0.0.1:{free_port()}")
    assert code == 1 and "nothing was stored, because this could not be checked" in messages
