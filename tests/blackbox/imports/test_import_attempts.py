"""Undoing an import that has no record, --attempt, and the question at an overlap."""
import contextlib
import hashlib
import json
import os
import pty
import re
import select
import subprocess
import time
import uuid

import pytest

from both_engines import EAGER, engines, serving
from capture_kit import rfc3339
from conftest import BINARY, ROOT
from mutation_client import edit_database
from person_client import Persons, event, identify
from import_kit import line
from import_options import HEADER, dry_run, each_format, load
from import_services import lines, umami
from waiting import HANG_SECONDS

pytestmark = pytest.mark.costly
PAGE = (ROOT / "docs/reference/undo-older-imports.md").read_text()


@pytest.fixture(scope="module")
def server():
    with serving("embedded") as running:
        yield running


@pytest.fixture
def client(server):
    return Persons(server)


def own_export(at):
    return line(uuid=str(uuid.uuid4()), type="capture", source="web", message_id="m", timestamp=at, received_at=at)


def segment(at):
    return lines([{"type": "page", "userId": "u", "timestamp": at, "messageId": "1"}])


def test_each_attempt_has_its_own_repeatable_ids(client):
    at = "2024-01-31 12:00:00"
    cases = [*([text] for text in each_format(at)), [own_export(at)], [f"{HEADER}e,u,{at},7,\n", "--id", "order_id"],
             [segment(at), "--source", "web"], [segment(at), "--source", "app"]]
    for case in cases:
        for attempt in ([], ["--attempt", "2"], ["--attempt", "zweiter Versuch ü"]):
            totals, messages = load(client, *case, *attempt, "--yes")
            assert totals == (1, 0, 0) and "Undo" not in messages
            assert ("deleted events return" in messages) == bool(attempt)
        totals, messages = load(client, *case, "--attempt", "2", "--timezone", "Asia/Seoul")
        assert totals == (0, 1, 0) and "Undo an import" in messages
    assert load(client, line(distinct_id="") + "{]\n", "--attempt", "2", check=4)[0] == (0, 0, 2)
    for name, message in ("", "needs a name"), ("--dry-run", "needs a value"):
        refused = client.server.cli("import", client.name, "-", "--attempt", name, input="", check=2)
        assert message in refused.stderr


def test_the_uuid_of_an_attempt_never_changes(client):
    original = "018d5f3a-0000-7000-8000-0000000000aa"
    digest = bytearray(hashlib.sha256(f"--attempt\0two\0{original}".encode()).digest()[:16])
    digest[6], digest[8] = digest[6] & 15 | 128, digest[8] & 63 | 128
    load(client, line(uuid=original.upper()), "--attempt", "two")
    client.settle()
    assert [row["uuid"] for row in client.view("events")] == [str(uuid.UUID(bytes=bytes(digest)))]


def test_an_attempt_overlaps_the_live_events_that_would_have_been_its_duplicates(client):
    client.capture("e", distinct_id="live")
    client.capture("$pageview", distinct_id="live")
    client.settle()
    later = rfc3339(time.time() + 5)
    for case in ([own_export(later)], [segment(later), "--source", "web"]):
        assert "overlaps" not in dry_run(client, *case)
        assert "overlaps" in dry_run(client, *case, "--attempt", "2", check=2)


def test_an_umami_row_without_a_name_names_its_column(client):
    totals, messages = load(client, umami("s,,view,,/,", "s,,2,,/,", "s,,custom,signup,/,"), check=4)
    assert totals == (1, 0, 2) and ":2: event_type is not a number" in messages and ":3: event_name is" in messages


@pytest.mark.parametrize("flags, answers, imported", [
    ([], [b"\n", b"No\n"], 0), ([], [b"y\n"], 1003), (["--yes"], [], 1003), (["--dry-run"], [], 0),
    pytest.param([], [b"\x04"], 0, id="end of input"),
    pytest.param([], [b""], 0, marks=pytest.mark.slow, id="unanswered")])
def test_a_terminal_is_asked_before_anything_is_stored(client, workdir, flags, answers, imported):
    client.send(event("live", name="a", at=time.time() - 60))
    client.settle()
    (workdir / "rows").write_text("".join(map(line, range(1001))) + "".join(
        line(name, timestamp=rfc3339(time.time())) for name in "ab"))
    keyboard, terminal = pty.openpty()
    command = [BINARY, "import", client.name, workdir / "rows", "--data", client.server.data, "--json", *flags]
    with subprocess.Popen(command, stdin=terminal, stderr=terminal, stdout=subprocess.PIPE) as process:
        os.close(terminal)
        screen, answered = b"", 0
        with contextlib.suppress(OSError):  # reading fails once the command has ended
            while select.select([keyboard], [], [], HANG_SECONDS)[0]:
                screen += os.read(keyboard, 4096)
                if answered < min(screen.count(b"yes or no"), len(answers)):
                    os.write(keyboard, answers[answered])
                    answered += 1
        os.close(keyboard)
        totals = json.loads(process.communicate(timeout=HANG_SECONDS)[0])
    assert b"rows:1002: the import overlaps" in screen and screen.count(b"yes or no") == len(answers)
    assert (totals.get("imported", 0), process.returncode) == (imported, 0 if imported else 2)
    assert (b"would have to guess" in screen) == (not imported) and b"no duplicates" not in screen
    client.settle()
    assert len(client.view("events")) == imported + 1


@pytest.mark.parametrize("script, asks", [
    ('"$@" rows', True), ('"$@" rows & wait $!', False), ('"$@" rows 2>&1 | cat', False),
    ('cat rows | "$@" -', False), ('"$@" -', True)], ids=["foreground", "background", "logged", "piped", "pasted"])
def test_a_shell_job_asks_only_if_it_can_read_an_answer(client, workdir, script, asks):
    client.send(event("live", name="a", at=time.time() - 60))
    client.settle()
    rows = "".join(line(name, timestamp=rfc3339(time.time())) for name in "ab")
    (workdir / "rows").write_text(rows)
    keyboard, terminal = pty.openpty()
    end_of_file = "\x04"
    os.write(keyboard, ("yes\n" if "rows" in script else rows + end_of_file + "yes\n").encode())
    # Job control needs a controlling terminal.
    shell = ["setsid", "--ctty", "--wait", "bash", "-o", "pipefail", "-mc", f"{script}; exit $?", "bash"]
    with open(keyboard, "rb", buffering=0) as output:
        with open(terminal, "rb"):
            job = subprocess.run([*shell, BINARY, "import", client.name, "--data", client.server.data], cwd=workdir,
                                 stdin=terminal, stdout=terminal, stderr=terminal, timeout=HANG_SECONDS)
        screen = b""
        with contextlib.suppress(OSError):  # reading fails at the end of the output
            while text := output.read(4096):
                screen += text
    assert b"the import overlaps" in screen and b"%d imported, 0 duplicates, 0 invalid" % (2 * asks) in screen
    assert (b"yes or no" in screen, job.returncode) == (asks, 0 if asks else 2)


@pytest.mark.parametrize("engine", [*engines(pytest.mark.slow), pytest.param("shards", marks=pytest.mark.slow)])
def test_the_statements_of_the_page_remove_one_import_and_nothing_else(engine):
    def orders(name):
        return HEADER + "".join(f"{name},u{n},2024-01-31T00:00:00Z,{n},\n" for n in range(20))

    def counts(project):
        server.settle()
        report = project.call("get-trend", "trend", 200, {"to": "2024-02-01", "event_breakdown": True})
        return {row["value"]: row["events"] for row in report["totals"]}

    with serving(engine, "--query-table", "on", env=EAGER) as server:
        site, other = Persons(server), Persons(server)
        sql = server.clickhouse.everywhere if engine == "shards" else server.sql
        server.allow_queries()
        load(site, orders("earlier"))
        load(site, orders("order"))
        load(other, orders("order"))
        site.capture("live", distinct_id="u1", timestamp="2024-01-31T00:00:00Z")
        load(site, orders("refund"), "--yes")
        server.settle()
        wrong = [row for row in site.view("events") if row["event"] in ("order", "refund")]
        site.delete(wrong[0]["uuid"])
        site.correct(wrong[1]["uuid"], {"event": "corrected", "distinct_id": "u", "timestamp": "2024-01-31T00:00:00Z"})
        server.settle()
        first, *_, last = sorted(row["received_at"] for row in wrong)
        condition = re.search('condition="(.*)"', PAGE)[1].replace("cafe", site.name)
        condition = condition.replace("$first", first).replace("$last", last)
        count, deletion = (text.replace("$condition", condition) for text in re.findall('engine "(.*)"', PAGE))
        assert sum(map(int, re.findall(r"events: (\d+)", sql(count)))) == 39
        sql(deletion)
        assert counts(site) == {"earlier": 20, "live": 1} and counts(other) == {"order": 20}
        server.cli("status", check=0)
        assert load(site, orders("order"))[0] == (0, 20, 0)
        assert load(site, orders("order"), "--attempt", "2", "--yes")[0] == (20, 0, 0)
        assert counts(site) == {"earlier": 20, "live": 1, "order": 20}


def monthly_orders(*months, amount=2):
    """Five orders a month. Only February's have the given amount."""
    return "event,distinct_id,timestamp,order_id,amount\n" + "".join(
        f"order,u{n},2024-0{month}-1{n}T00:00:00Z,{month}{n},{amount if month == 2 else 2}\n"
        for month in months for n in range(5))


@pytest.mark.parametrize("ids, march, totals", [
    (["--id", "order_id"], (1, 2, 3), (5, 10, 0)), ([], (1, 3), (5, 5, 0))], ids=["same IDs", "no IDs"])
def test_a_recurring_export_continues_after_one_import_is_undone(client, ids, march, totals):
    """Each export has all orders so far. Without IDs, the corrected rows must be left out of later ones."""
    assert load(client, monthly_orders(1), *ids)[0] == (5, 0, 0)
    assert load(client, monthly_orders(1, 2, amount=200), *ids)[0] == (5, 5, 0)
    client.settle()
    first, *_, last = sorted(row["received_at"] for row in client.view("events") if "2024-02" in row["timestamp"])
    condition = re.search('condition="(.*)"', PAGE)[1].replace("cafe", client.name)
    condition = condition.replace("$first", first).replace("$last", last)
    client.server.sql(re.findall('engine "(.*)"', PAGE)[1].replace("$condition", condition))
    client.server.settle()
    assert load(client, monthly_orders(2), *ids, "--attempt", "2")[0] == (5, 0, 0)
    assert load(client, monthly_orders(*march), *ids)[0] == totals
    client.settle()
    stored = sorted((row["timestamp"][:10], json.loads(row["properties"])["amount"]) for row in client.view("events"))
    assert stored == [(f"2024-0{month}-1{n}", 2) for month in (1, 2, 3) for n in range(5)]


def test_with_a_retention_correcting_single_persons_keeps_what_a_rebuild_loses(make_server):
    client = Persons(make_server("--engine", "off"))
    client.send(identify("ann", "phone", set={"plan": "pro"}))
    client.server.stop()
    edit_database(client.server, "UPDATE events SET checksum = NULL, received_ms = received_ms - 40 * 86400000;"
                                 "UPDATE projects SET created_ms = 1")
    client.server = make_server(env=EAGER)
    client.send(event("ann", "today"), event("phone", "today"))
    client.settle()
    client.server.cli("event-retention", "set", client.name, "--days", "30", "--yes", check=0)
    client.settle()
    assert [row["event"] for row in client.view("events")] == ["today"] * 2

    client.send(identify("ann", "stranger"))  # as a wrong import would
    client.cli("detach", "stranger", "--yes")
    client.settle()
    assert client.profiles()["ann phone"] == {"plan": "pro"}
    client.cli("rebuild", "--yes")
    client.settle()
    assert not any(client.profiles().values()) and "ann phone" not in client.profiles()
