"""A pytest plugin that fails a test if a process that it started, or a child of one, printed a sanitizer's report.

Exit codes are not enough: the server restarts a child that fails, and tests kill servers. The reports are taken from
standard error, which the children inherit, because the sandbox would refuse to open a `log_path`.
"""
import os
import re
import subprocess

import pytest

REPORT = re.compile(rb"(Address|Leak|Thread|UndefinedBehavior)Sanitizer|:\d+: runtime error: ")
REPORT_BYTES = 12000
logs = {}  # path: a reader, which outlives the file's removal
reports = []


def scan(source, output):
    output = output.encode(errors="replace") if isinstance(output, str) else output or b""
    if found := REPORT.search(output):
        start = output.rfind(b"\n", 0, found.start()) + 1
        reports.append(f"Sanitizer report in {source}:\n" + output[start:start + REPORT_BYTES].decode(errors="replace"))


class WatchedProcess(subprocess.Popen):
    def __init__(self, *args, **options):
        path = getattr(options.get("stderr"), "name", None)
        if isinstance(path, str) and os.path.isfile(path) and path not in logs:
            logs[path] = open(path, "rb")
        super().__init__(*args, **options)

    def communicate(self, *args, **options):
        output = super().communicate(*args, **options)
        scan(f"the output of {self.args}", output[1])
        return output


def pytest_configure():
    subprocess.Popen = WatchedProcess


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport():
    result = (yield).get_result()
    for path, log in list(logs.items()):
        scan(path, log.read())
        if not os.path.exists(path):
            logs.pop(path).close()
    if reports:
        result.outcome = "failed"
        # The report comes last, where the summary of a suite shows it. Captured output would follow it.
        result.longrepr = "\n".join([result.longreprtext, *(text for _, text in result.sections), *reports])
        result.sections = []
        reports.clear()
