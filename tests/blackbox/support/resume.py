"""A pytest plugin that records each finished part of a long run, and leaves out the parts that have passed.

A part is what a worker gets at once: a file, or one of the longest cases. scripts/test describes the record.
"""
import collections
import os
import pathlib

import pytest
from tiers import part_of


def pytest_addoption(parser):
    parser.addoption("--parts", type=pathlib.Path, help="record finished files here, and leave out those that passed")


def pytest_configure(config):
    if config.option.parts:
        config.pluginmanager.register(Record(config))


class Record:
    def __init__(self, config):
        self.config, self.path = config, config.option.parts
        self.is_worker = hasattr(config, "workerinput")
        # A worker that replaces a crashed one must collect the same cases, although more parts have passed by then.
        self.passed = config.workerinput["passed_parts"] if self.is_worker else self.read_passed()
        self.unfinished = {}  # the number of cases, by part
        self.failed = set()

    def read_passed(self):
        lines = self.path.read_text().splitlines() if self.path.exists() else []
        return [line.split(" ", 2)[2] for line in lines if line.startswith("ok ")]

    def write(self, verdict, part):
        with self.path.open("a") as file:
            print(verdict, os.environ.get("TESTED_COMMIT", "unknown"), part, file=file)

    def pytest_configure_node(self, node):
        node.workerinput["passed_parts"] = self.passed

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        items[:] = [item for item in items if part_of(item.nodeid) not in self.passed]
        self.unfinished = collections.Counter(part_of(item.nodeid) for item in items)

    def pytest_xdist_node_collection_finished(self, ids):
        self.unfinished = self.unfinished or collections.Counter(map(part_of, ids))

    def pytest_runtest_logreport(self, report):
        if self.is_worker:
            return
        part = part_of(report.nodeid)
        if report.failed:
            # The run may be ended before pytest prints its summary.
            terminal = self.config.get_terminal_writer()
            terminal.write(f"\nFAILED {report.nodeid}\n{report.longreprtext}\n{report.capstdout}\n", flush=True)
            self.failed.add(part)
            self.write("FAIL", part)
        if report.when == "teardown":
            self.unfinished[part] -= 1
            if self.unfinished[part] == 0 and part not in self.failed:
                self.write("ok", part)

    def pytest_sessionfinish(self, session, exitstatus):
        """The last run may have been ended just after its last part."""
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self.passed:
            session.exitstatus = pytest.ExitCode.OK
