"""A pytest plugin that selects the cases of a tier, records their CPU time, and names those that cost too much for it.

docs/internals/testing.md describes the tiers and markers.
"""
import collections
import fnmatch
import math
import pathlib
import re
import statistics

import cpu_time
import pytest
from xdist.scheduler import LoadFileScheduling

TESTS = pathlib.Path(__file__).resolve().parents[2]
COSTS = TESTS / "blackbox/costs.txt"
# CPU-seconds for one case, with its share of its module's fixtures. A test's cost is the mean of its cases.
LIMITS = {"quick": 0.3, "ci": 0.5, "costly": 12, "full": math.inf}
TOLERANCE = 3  # A test is named when it exceeds its limit by this factor, which is more than machines differ.
# Each of these cases takes minutes, and they share no module fixture. On one worker they would outlast all others.
SPREAD = re.compile(r"test_product_model\.py|::test_the_suites_of_a_single_server")
REDUCED = re.compile("QUICK|minio")

fixture_seconds = collections.Counter()  # of the current case, by scope
measured = []


def pytest_addoption(parser):
    parser.addoption("--tiers", default=",".join(LIMITS), help="run only the cases of these tiers")
    parser.addoption("--affected", default="*", help="run only the costly cases of the files with these patterns")
    parser.addoption("--cpu-log", type=pathlib.Path, help="write each case's CPU time to this file")
    parser.addoption("--file-costs", type=pathlib.Path, help="write the recorded cost of each file's cases here")
    parser.addoption("--record-costs", action="store_true", help="update costs.txt for the tests that pass")


def recorded_costs():
    lines = [line.split() for line in COSTS.read_text().splitlines() if not line.startswith("#")]
    return {name: float(seconds) for name, seconds in lines}


def record_costs(costs):
    header = "# Mean CPU-seconds of the tests that cost too much for make test. Written by pytest --record-costs.\n"
    COSTS.write_text(header + "".join(f"{name} {seconds:.2f}\n" for name, seconds in sorted(costs.items())
                                      if seconds > LIMITS["quick"] and exists(name)))


def exists(name):
    path = COSTS.parent / name.partition("::")[0]
    return path.exists() and f"def {name.rpartition('::')[2]}(" in path.read_text()


def name_of(case):
    return case.nodeid.partition("[")[0]


def part_of(nodeid):
    """Names the cases that one worker runs together."""
    return nodeid if SPREAD.search(nodeid) else nodeid.partition("::")[0]


def guarantee_tests():
    """The first test of each guarantee, as `name` or `file.py::name`."""
    return re.findall(r"^\|[^|]+\| `([\w.:]+)`[^|]*\| *$", (TESTS / "COVERAGE.md").read_text(), re.M)


def tier_of(markers, cost):
    """Returns the tier, and the limit on the cost. A marker that chooses the tier lifts the limit."""
    tiers = [tier for tier in LIMITS if tier != "quick" or not markers & {"integration", "privileged"}]
    for marker, tier in ("slow", "full"), ("essential", tiers[0]), ("costly", "costly"):
        if marker in markers:
            return tier, math.inf
    return next((tier, LIMITS[tier]) for tier in tiers if cost <= LIMITS[tier])


def assign_tiers(items):
    """The first case of each guarantee's test runs in CI, whatever it costs."""
    wanted, costs = set(guarantee_tests()), recorded_costs()
    for item in items:
        item.cost = costs.get(name_of(item), 0)
        item.tier, item.cpu_limit = tier_of({marker.name for marker in item.iter_markers()}, item.cost)
        names = wanted & {item.originalname, f"{item.path.name}::{item.originalname}"}
        if names and item.tier in ("costly", "full"):
            item.tier, item.cpu_limit = "ci", math.inf
        wanted -= names


def mark_reduced_files(items):
    """The suite `future` runs fewer rounds of files that read QUICK, and gives those that use MinIO another store."""
    reduced = {path for path in {item.path for item in items} if REDUCED.search(path.read_text())}
    reduced |= {item.path for item in items if "minio" in item.fixturenames}
    for item in items:
        if item.path in reduced:
            item.add_marker("reduced_in_future")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    assign_tiers(items)
    mark_reduced_files(items)
    tiers = config.option.tiers.split(",")
    if not set(tiers) <= set(LIMITS):
        raise pytest.UsageError(f"--tiers takes any of {','.join(LIMITS)}")
    patterns = config.option.affected.split()

    def is_selected(item):
        affected = (fnmatch.fnmatch(item.nodeid.partition("::")[0], pattern) for pattern in patterns)
        return item.tier in tiers and (item.tier != "costly" or any(affected))

    config.hook.pytest_deselected(items=[item for item in items if not is_selected(item)])
    items[:] = filter(is_selected, items)
    # A file runs on one worker. The costliest start first, so that none of them runs alone at the end.
    totals = collections.Counter()
    for item in items:
        totals[item.path] += item.cost or (LIMITS["costly"] if item.tier == "costly" else 0.05)
    items.sort(key=lambda item: -totals[item.path])
    if listing := config.option.file_costs:
        listing.write_text("".join(f"{path.relative_to(COSTS.parent)} {cost:.1f}\n" for path, cost in totals.items()))


class Scheduling(LoadFileScheduling):
    def _split_scope(self, nodeid):
        return part_of(nodeid)


def pytest_xdist_make_scheduler(config, log):
    return Scheduling(config, log) if config.option.dist == "loadfile" else None


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(fixturedef):
    shared = fixturedef.scope != "function"
    before = cpu_time.total() if shared else 0
    yield
    if shared:
        fixture_seconds[fixturedef.scope] += cpu_time.total() - before


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item):
    fixture_seconds.clear()
    item.cpu_before = cpu_time.total()
    yield


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    report = (yield).get_result()
    if call.when == "teardown":
        own = max(cpu_time.total() - item.cpu_before - fixture_seconds.total(), 0)
        report.cpu = {"own": own, "module": fixture_seconds["module"], "tier": item.tier, "limit": item.cpu_limit}


def pytest_runtest_logreport(report):
    if hasattr(report, "cpu"):
        measured.append(report)


def case_costs():
    """Returns the seconds and the report of each case, the costliest first."""
    modules = collections.defaultdict(list)
    for report in measured:
        modules[report.fspath].append(report.cpu["module"])
    shares = {path: statistics.fmean(seconds) for path, seconds in modules.items()}
    return sorted(((report.cpu["own"] + shares[report.fspath], report) for report in measured), key=lambda c: -c[0])


def pytest_terminal_summary(terminalreporter, config):
    """A costly test is named but does not fail, since CPU time depends on the machine."""
    if hasattr(config, "workerinput"):
        return
    cases, tests = case_costs(), collections.defaultdict(list)
    for seconds, report in cases:
        tests[name_of(report)].append(seconds)
    costs = {name: statistics.fmean(seconds) for name, seconds in tests.items()}
    if config.option.record_costs:
        incomplete = {name_of(report) for kind in ("failed", "error", "skipped")
                      for report in terminalreporter.getreports(kind)}
        record_costs(recorded_costs() | {name: cost for name, cost in costs.items() if name not in incomplete})
    if log := config.option.cpu_log:
        log.parent.mkdir(parents=True, exist_ok=True)
        log.write_text("".join(f"{seconds:.2f}\t{report.cpu['tier']}\t{report.nodeid}\n" for seconds, report in cases))
        for name, cpu in {name_of(report): report.cpu for _, report in cases}.items():
            if costs[name] > TOLERANCE * cpu["limit"]:
                terminalreporter.write_line(f"too costly for the tier {cpu['tier']} ({costs[name]:.1f} CPU-seconds; "
                                            f"see --record-costs): {name}")
