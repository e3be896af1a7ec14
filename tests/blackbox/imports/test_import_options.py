"""tallyman import: --before, --timezone and --id, and the warnings that name them."""
import datetime as dt
import os
import re
import time
import uuid
from zoneinfo import ZoneInfo

import pytest

from both_engines import engines, serving
from capture_kit import rfc3339
from conftest import free_port, tallyman
from export_client import server_flags
from person_client import Persons, event
from import_kit import PARQUET, line, run
from import_services import NOON, lines, mixpanel, umami
from import_options import HEADER, dry_run, each_format, load

pytestmark = pytest.mark.costly


@pytest.fixture(scope="module", params=[*engines(pytest.mark.slow), pytest.param("shards", marks=pytest.mark.slow)])
def server(request, tmp_path_factory):
    with serving(request.param, *server_flags(tmp_path_factory.mktemp("key"))) as running:
        yield running


@pytest.fixture
def client(server):
    project = Persons(server)
    server.allow_queries()
    return project


def stored_times(client):
    client.settle()
    return {row["distinct_id"]: row["timestamp"][:19].replace("T", " ") for row in client.view("events")}


def test_before_leaves_out_later_events_but_not_persons_or_errors(client):
    for early, late in zip(each_format("2024-01-31 23:59:59"), each_format("2024-02-01 00:00:00")):
        assert load(client, early + late, "--before", "2024-02-01", "--timezone", "UTC")[0] == (1, 0, 0, 1)
    assert set(stored_times(client).values()) == {"2024-01-31 23:59:59"}
    person = lines([{"person_id": str(uuid.uuid4()), "distinct_id": "ann", "properties": {"a": 1},
                     "created_at": "2025-01-01"}])
    assert load(client, person + line(timestamp="01/02/2025"), "--before", "2024-02-01", check=4)[0] == (1, 0, 1, 0)
    for zone, totals in (("Asia/Seoul", (0, 0, 0, 1)), ("America/Lima", (1, 0, 0, 0))):
        assert load(client, line(), "--before", "2024-01-31 12:00", "--timezone", zone)[0] == totals


def test_timezone_moves_local_times_and_keeps_each_uuid(client):
    fixed = [line(distinct_id="zoned"), f"{HEADER}e,unix,{NOON},1,paid\n"]
    for text in each_format("2024-01-31 12:00:00") + fixed:
        totals, messages = load(client, text, "--timezone", "Asia/Seoul")
        assert totals == (1, 0, 0) and ("changed no" in messages) == (text in fixed or "amplitude" in text)
        assert load(client, text, "--timezone", "UTC")[0] == (0, 1, 0)
    assert stored_times(client) == {
        **dict.fromkeys("csv mixpanel umami json posthog segment bare".split(), "2024-01-31 03:00:00"),
        **dict.fromkeys("amplitude zoned unix".split(), "2024-01-31 12:00:00")}


@pytest.mark.parametrize("zone, days", [
    ("America/New_York", "2024-03-10 2024-11-03 2050-03-13"), ("Australia/Lord_Howe", "2024-04-07 2024-10-06"),
    ("Pacific/Apia", "2011-12-30 2011-12-31"), ("America/Sao_Paulo", "2018-11-04 2018-02-17")])
def test_skipped_and_repeated_hours_get_the_offset_before_the_change(client, zone, days):
    times = [dt.datetime.fromisoformat(day) + dt.timedelta(minutes=30 * n, seconds=second)
             for day in days.split() for n in range(48) for second in (0, -1)]
    load(client, HEADER + "".join(f"e,{when},{when},,\n" for when in times), "--timezone", zone)
    assert stored_times(client) == {str(when): str(when - ZoneInfo(zone).utcoffset(when)) for when in times}


@pytest.mark.no_asan  # the command loads libchdb
def test_reading_parquet_does_not_reset_the_zone(client):
    run(client.server, client, PARQUET, "-", "--timezone", "Asia/Seoul", input=line(timestamp="2024-02-01"))
    assert stored_times(client) == {"zoë": "2024-01-31 12:00:00", "d": "2024-01-31 15:00:00"}


def test_id_identifies_an_event_together_with_its_name(client):
    rows = "order,ann,2024-01-31,1001,paid\norder,ann,2024-01-31,ü-2,paid\nrefund,ann,2024-01-31,1001,paid\n"
    assert load(client, HEADER + rows, "--id", "Order ID", "--timezone", "UTC") == ((3, 0, 0), "")
    later = rows.replace("paid", "shipped").replace("01-31", "02-01")
    assert load(client, HEADER.replace("order_id", "uuid") + later, "--id", "uuid", "--timezone", "UTC")[0] == (0, 3, 0)
    for text in (line("order", properties={"$n": 1001}), line("order", properties='{"$n":"ü-2"}'),
                 line("order", **{"$n": "ü-2"}), lines([mixpanel("order", "ann", n=1001)]),
                 lines([{"type": "track", "event": "order", "userId": "u", "timestamp": NOON, "messageId": "m",
                         "properties": {"$n": 1001}}])):
        assert load(client, text, "--id", "$n")[0] == (0, 1, 0)
    numbered = "," + HEADER + "".join(f"{n},order,ann,2024-01-31,,\n" for n in (0, 1, "", "1.2E+17", "NaN"))
    totals, messages = load(client, numbered, "--id", "", "--timezone", "UTC", check=4)
    assert totals == (2, 0, 3) and "input:4: the row has no value for --id" in messages and "rounded" in messages


def test_with_yes_different_rows_that_share_an_id_get_a_warning(client, workdir):
    client.settle()  # a dry run does not wait long for an engine that is starting
    flags = ("--id", "order_id", "--timezone", "UTC", "--yes")
    hat, scarf, sock = (f"item,ann,2024-01-31,7,{name}\n" for name in ("hat", "scarf", "sock"))
    text = HEADER + hat + "item,bob,2024-01-31,8,hat\n" + scarf + sock
    warning = dry_run(client, text, *flags)
    assert re.fullmatch(r'.*input:4: this row differs from line 2, .* ID "7", .*--id\n', warning)
    assert load(client, text, *flags) == ((2, 2, 0), warning)
    items = "".join(line(properties={"order_id": 7, "size": n}) for n in (1, 2))
    assert "differs from line 1" in dry_run(client, items, *flags)
    distinct = "".join(f"e,u,2024-01-31,{n},\n" for n in range(2000))
    assert dry_run(client, HEADER + hat + hat + distinct, *flags) == ""
    (workdir / "early").write_text(HEADER + hat)
    (workdir / "late").write_text(HEADER + scarf)
    (workdir / "copy").write_text(HEADER + hat)
    totals, messages = run(client.server, client, workdir / "early", workdir / "copy", *flags)
    assert totals == (0, 2, 0) and re.fullmatch("tallyman import: nothing was new.*\n", messages)
    totals, warning = run(client.server, client, workdir / "early", workdir / "late", *flags)
    assert totals == (0, 2, 0) and f'late:2: this row differs from line 2 of "{workdir / "early"}", but' in warning


def test_a_zone_that_shifts_umami_times_gets_a_warning(client):
    for zone, count in (("Europe/Berlin", 1), ("UTC", 0)):
        assert dry_run(client, umami("s,,1,,/,") * 2, "--timezone", zone).count("Umami Cloud exports UTC") == count


def test_a_wrong_option_stores_nothing(client, workdir):
    (workdir / "a").write_text(HEADER + "".join(f"e,u,2024-01-31,{n},\n" for n in range(6000)))
    (workdir / "b").write_text("event,distinct_id,timestamp\ne,u,2024-01-31\n")
    (workdir / "c").write_text(line())
    for flags, cause in [
            (["--id", "order_id", workdir / "b"], 'b has no column "order_id"'),
            (["--id", "order_id", workdir / "c"], "c has no field"),
            *[(["--timezone", zone], "unknown") for zone in ("Mars/Olympus", "Europe", "leapseconds", "", "UTC+9")],
            *[(["--before", when], "unreadable") for when in ("01/02/2024", "yesterday", "")]]:
        assert cause in client.server.cli("import", client.name, workdir / "a", *flags, input="", check=2).stderr
    for name in "bc":
        client.server.cli("import", client.name, "-", "--id", "order_id", input=(workdir / name).read_text(), check=2)
    assert stored_times(client) == {}
    piped = HEADER + "e,u,2024-01-31,new,\n"
    assert load(client, piped, workdir / "a", "--id", "order_id", "--timezone", "UTC")[0] == (6001, 0, 0)


def test_the_overlap_warning_gives_the_time_for_before(client):
    now = int(time.time())
    text = lines(mixpanel("e", "u", now - seconds) for seconds in (601, 600, 0))
    load(client, lines([mixpanel("e", "imported", now - 900)]))
    load(client, lines([{"type": "page", "userId": "u", "timestamp": NOON}]), "--source", "web")
    client.settle()
    assert dry_run(client, text) == ""
    client.send(event("live", at=now - 599.5), event("wrong clock", at=NOON))
    client.settle()
    warning = dry_run(client, text, "--yes")
    [limit] = re.findall(r"input:2: .* --before (\S+)", warning)
    assert limit == rfc3339(now - 600)[:19] + "Z"
    assert load(client, text, "--before", limit) == ((1, 0, 0, 2), "")
    assert "Test events" not in warning
    assert "keep your --before" in dry_run(client, text, "--before", rfc3339(now), check=2)
    assert load(client, text, "--yes")[1] == warning


def test_an_export_of_tallyman_does_not_overlap_its_own_earlier_files(client):
    january, february = (lines([{"uuid": str(uuid.uuid4()), "type": "capture", "event": "e", "distinct_id": "u",
                                 "source": "web", "timestamp": at, "received_at": at}])
                         for at in ("2024-01-15T12:00:00Z", "2024-02-15T12:00:00Z"))
    load(client, january)
    client.settle()
    assert load(client, february) == ((1, 0, 0), "")


def test_webhooks_that_will_fire_are_named_if_the_key_may_list_them(client):
    for name, names in (("crm", ["refund", "Käufe"]), ("all", []), ("other", ["signup"])):
        client.call("create-pipeline", "pipelines", 201, {
            "kind": "webhook", "name": name, "names": names, "url": f"http://127.0.0.1:{free_port()}/"})
    text = lines(mixpanel(name, "u") for name in ("e", "Käufe", "refund"))
    warnings = dry_run(client, text, "--yes")
    assert re.findall(r"webhook pl_\w+ \((\w+)\)", warnings) == ["crm", "all"]
    env = {**os.environ, "TALLYMAN_TOKEN": client.key("events:write")}
    command = "import", client.name, "--dry-run", "-", "--url"
    result = tallyman(*command, client.server.url, input=text, env=env)
    assert result.returncode == 2 and len(re.findall(r"webhook pl_\w+ will send", result.stderr)) == 2
    result = tallyman(*command, f"http://127.0.0.1:{free_port()}", input=text, env=env)
    assert result.returncode == 0 and "not checked: webhooks" in result.stderr
    assert load(client, text, "--yes") == ((3, 0, 0), warnings)


def test_with_yes_a_file_gets_one_warning_for_each_cause(client):
    client.server.cli("project", "set", client.name, "--timezone", "America/New_York", check=0)
    for text in (HEADER + "order,ann,2024-02-01,1,paid\n" * 3, line(timestamp="2024-02-01") * 3):
        ids, times, repeat = dry_run(client, text, "--yes").splitlines()
        assert "--id COLUMN, unless these rows are already imported" in ids
        assert "--timezone ZONE" in times and "America/New_York" in times
        assert "this row equals line" in repeat
        assert load(client, text, "--yes") == ((1, 2, 0), f"{ids}\n{times}\n{repeat}\n")
    assert dry_run(client, umami("s,,1,,/,").replace("screen", "country").replace("event_name", "hostname")) == ""
