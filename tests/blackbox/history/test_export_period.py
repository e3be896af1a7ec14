"""`replay --proof --neighbours`, and `check` with a period."""
import itertools
import json

import pytest
from conftest import batch, event, replay_all, tallyman
from export_verifier import verify_export
from proof_kit import Auditor
from waiting import wait_for
from wrong_clock import restart_with_clock

pytestmark = pytest.mark.no_engine
END = "9000-01-01"


@pytest.fixture
def auditor(make_server, workdir):
    return Auditor(make_server("--no-deliver"), workdir)


def append_at_times(server, count):
    """Pairs of events, until there are `count` different times. Returns the events and the times."""
    numbers = itertools.count()

    def append_pair():
        assert server.append(batch(f"b{next(numbers)}", event(0), event(1))).status == 200
        return len({e["observed_at"] for e in replay_all(server)}) == count

    wait_for(append_pair)
    events = replay_all(server)
    return events, sorted({e["observed_at"] for e in events})


def export(auditor, since, until, *more, code=0):
    return auditor.server.cli("replay", "--proof", "--neighbours", "--since", since, "--until", until, *more,
                              check=code)


def check(auditor, text, since, until, *more, code=0):
    result = tallyman("check", auditor.save(text), "--vkey", auditor.vkey, "--period-since", since,
                      "--period-until", until, *more)
    assert result.returncode == code and bool(result.stdout) == (code == 0), result.stderr
    return result.stdout + result.stderr


def without_payload(stored):
    return {name: value for name, value in stored.items() if name != "payload"}


def test_every_period_is_shown_to_be_complete(auditor):
    events, times = append_at_times(auditor.server, 3)
    for since, until in itertools.combinations_with_replacement(["2001-01-01", "2002-01-01", *times], 2):
        inside = [e for e in events if since <= e["observed_at"] < until]
        before = [e for e in events if e["observed_at"] < since][-1:]
        after = [e for e in events if e["observed_at"] >= until][:1]
        result = export(auditor, since, until)
        assert result.stderr == ""
        assert [json.loads(line) for line in result.stdout.splitlines()[1:-1]] == [
            *map(without_payload, before), *inside, *map(without_payload, after)]
        assert verify_export(result.stdout, auditor.vkey)[2] == len(before + after)
        report = check(auditor, result.stdout, since, until, "--require-payload")
        assert f"complete: {len(inside)} events from" in report and f"{len(inside)} verified, 0 absent" in report
        assert "two ends" not in report


def test_an_export_that_is_cut_at_either_end_shows_no_period(auditor):
    events, times = append_at_times(auditor.server, 4)
    since, until = times[1], times[3]

    def plain(*options):
        return auditor.server.cli("replay", "--proof", *options, check=0).stdout

    assert "begins at" in check(auditor, plain("--since", since), since, until, code=3)
    assert "ends at" in check(auditor, plain("--until", until), since, until, code=3)
    assert "complete" in check(auditor, plain(), since, until)
    text = export(auditor, since, until).stdout
    check(auditor, text, times[0], until, code=3)
    check(auditor, text, since, until.replace("Z", "1Z"), code=3)
    assert check(auditor, text, since.replace("Z", "+00:00"), until) == check(auditor, text, since, until)
    lines = text.splitlines(keepends=True)
    withheld = "".join([*lines[:2], json.dumps(without_payload(json.loads(lines[2]))) + "\n", *lines[3:]])
    assert "1 absent payload" in check(auditor, withheld, since, until, code=3)
    assert "1 absent" in check(auditor, withheld, since, until, "--allow-absent")
    assert "2 of the absent payloads: nulls, or the ends" in auditor.check(text)
    assert "1 of" in check(auditor, withheld, since, until, "--require-payload", code=3)
    hint = tallyman("check", auditor.save(text), "--vkey", auditor.vkey, "--require-payload")
    assert hint.returncode == 3 and "--period-since" in hint.stderr
    assert "not an export" in check(auditor, auditor.proof(events[0]), since, until, code=3)


def test_a_period_is_open_until_a_later_event_exists(auditor):
    assert "no events" in auditor.server.cli("replay", "--proof", "--neighbours", "--since", "2001-01-01", "--until",
                                             END, check=1).stderr
    events, times = append_at_times(auditor.server, 2)
    for since in times[1], "8000-01-01":
        result = export(auditor, since, END, code=1)
        assert "no event after the period" in result.stderr
        assert "without its last proof" in check(auditor, result.stdout, since, END, code=3)
    open_end = auditor.server.cli("replay", "--proof", "--until", END, check=0).stdout
    assert "no later event" in check(auditor, open_end, times[1], END, code=3)
    size = sum(e["observed_at"] == times[0] for e in events)
    assert "larger --size" in export(auditor, times[0], times[1], "--size", str(size), code=1).stderr
    check(auditor, export(auditor, times[0], times[1], "--size", str(size + 1)).stdout, *times)


@pytest.mark.costly
def test_an_event_in_the_future_closes_no_period(auditor):
    server, since = auditor.server, "2001-01-01"
    server.append(batch("early"))
    restart_with_clock(server, 120).append(batch("slightly fast"))
    fast = replay_all(server)[-1]["observed_at"]
    check(auditor, export(auditor, since, fast).stdout, since, fast)
    restart_with_clock(server, 365 * 86400).append(batch("a year ahead"))
    restart_with_clock(server, 0).append(batch("misdated"))
    until = fast.replace("Z", "1Z")
    result = export(auditor, since, until, code=1)
    assert "in the future" in result.stderr and "last_proof" not in result.stdout
    whole = server.cli("replay", "--proof", check=0).stdout
    assert "in the future" in check(auditor, whole, since, until, code=3)
    assert "complete" in check(auditor, whole, since, fast)
    auditor.check(whole)


@pytest.mark.costly
def test_a_first_event_in_the_future_shows_no_empty_period(auditor):
    restart_with_clock(auditor.server, 86400).append(batch("ahead"))
    result = export(auditor, "2001-01-01", "2002-01-01", code=1)
    assert "in the future" in result.stderr and result.stdout == ""


def test_mistakes_in_the_options_are_named(auditor):
    period = "--since", "2001-01-01", "--until", END
    for options, words in [(period, "goes with --proof"), (("--proof", *period[:2]), "goes with"),
                           (("--proof", *period, "--limit", "1"), "cannot be combined"),
                           (("--proof", "--since", END, "--until", "2001-01-01"), "later than"),
                           (("--proof", "--since", "March", "--until", END), "must be like")]:
        assert words in auditor.server.cli("replay", "--neighbours", *options, check=2).stderr
    assert "--period-until: must be like" in check(auditor, "", "2001-01-01", "2001-02-30", code=2)
    assert "later than" in check(auditor, "", END, "2001-01-01", code=2)
    alone = tallyman("check", "-", "--vkey", auditor.vkey, "--period-since", END)
    assert alone.returncode == 2 and "needs both" in alone.stderr
