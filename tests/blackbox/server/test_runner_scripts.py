"""scripts/test, scripts/affected and scripts/run-unit. A small repository of its own stands in for the long suites."""
import os
import re
import subprocess

import pytest
from capture_world import wait_gone
from conftest import ROOT
from test_sandbox import LANDLOCK
from waiting import HANG_SECONDS

pytestmark = [pytest.mark.integration, pytest.mark.no_asan]
COPIED = ["scripts/test", "scripts/affected", "scripts/lib.sh", "tests/blackbox/pytest.ini",
          *(f"tests/blackbox/support/{name}.py" for name in ("tiers", "resume", "cpu_time"))]
CASES = """import os, pathlib, pytest
@pytest.mark.parametrize("case", "12")
def test_it(case):
    name = pathlib.Path(__file__).stem[5:] + case
    print(name, file=open("build/ran", "a"), flush=True)
    if name == os.environ.get("ENDS"):
        while not any("test_b" in path.read_text() for path in pathlib.Path("build").rglob("*.parts")):
            os.sched_yield()
        os.killpg(0, 15)
    assert name != os.environ.get("FAILS")
"""


class Repository:
    def __init__(self, path):
        self.path = path
        self.write({name: (ROOT / name).read_text() for name in COPIED})
        self.write({"scripts/setup": "", "scripts/engine": "", "scripts/tidy": "echo tidy >>build/ran",
                    "scripts/lint": "${LINT:-true}; echo lint >>build/ran", "Makefile": "all build/bench/traffic:",
                    ".gitignore": "build", "tests/COVERAGE.md": "", "tests/blackbox/costs.txt": "",
                    "tests/blackbox/conftest.py": 'pytest_plugins = ["tiers", "resume"]',
                    **{f"tests/blackbox/api/test_{name}.py": CASES for name in "abc"}})
        self.run("git", "init")
        self.first = self.commit()

    def write(self, files):
        for name, text in files.items():
            (self.path / name).parent.mkdir(parents=True, exist_ok=True)
            (self.path / name).write_text(text)
            (self.path / name).chmod(0o755)

    def run(self, *command, code=0, **env):
        result = subprocess.run(command, cwd=self.path, env={"PATH": os.environ["PATH"], "WORKERS": "1", **env},
                                capture_output=True, text=True, timeout=HANG_SECONDS)
        assert result.returncode == code, result.stdout + result.stderr
        return result

    def commit(self):
        self.run("git", "add", ".")
        self.run("git", "-c", "user.name=test", "-c", "user.email=", "commit", "--allow-empty", "-m", "change")
        return self.run("git", "rev-parse", "--short=8", "HEAD").stdout.strip()

    def test(self, arguments, **options):
        """Returns the cases and suites that ran."""
        self.write({"build/ran": ""})
        self.output = self.run("scripts/test", *arguments.split(), **options).stdout
        return " ".join((self.path / "build/ran").read_text().split())

    def results(self):
        return re.findall(r"^(\w+) +([\w-]+) +\d+ s  (\S+)", self.output, re.M)


@pytest.fixture
def repository(workdir):
    return Repository(workdir)


@pytest.mark.costly
def test_a_resumed_run_repeats_only_what_failed_or_did_not_finish(repository):
    assert repository.test("tidy blackbox", code=1, FAILS="a1", ENDS="c2") == "tidy a1 a2 b1 b2 c1 c2"
    second = repository.commit()
    assert repository.test("--resume tidy blackbox") == "a1 a2 c1 c2"
    assert "assert 'a1' != 'a1'" in (repository.path / "build/test-logs/blackbox.earlier.log").read_text()
    assert repository.test("--resume tidy blackbox") == ""
    assert repository.results() == [("ok", "tidy", repository.first),
                                    ("ok", "blackbox", f"{repository.first},{second}")]
    assert repository.test("tidy blackbox") == "tidy a1 a2 b1 b2 c1 c2"


@pytest.mark.costly
def test_some_cases_do_not_count_for_their_file(repository):
    assert repository.test("blackbox", PYTEST_ADDOPTS="-k 'test_it[1]'") == "a1 b1 c1"
    assert repository.test("--resume blackbox") == "a1 a2 b1 b2 c1 c2"


@pytest.mark.costly
def test_affected_takes_several_files(repository):
    repository.write({"tests/blackbox/costs.txt": "\n".join(f"api/test_{name}.py::test_it 1" for name in "abc")})
    assert repository.test("blackbox-costly", AFFECTED="api/test_a.py\n   api/*c.py") == "a1 a2 c1 c2"


def test_a_run_that_its_budget_ends_is_unfinished(repository):
    assert repository.test("lint tidy") == "lint tidy"
    assert repository.test("lint tidy", code=3, BUDGET="2", LINT="sleep infinity") == ""
    assert [verdict for verdict, _, _ in repository.results()] == ["UNFINISHED"] * 2
    assert "scripts/test --resume lint tidy" in repository.output
    assert repository.test("--resume lint tidy") == "lint tidy"
    assert "reuses no result" in repository.run("scripts/test", "--tier", "ci", "--resume", code=1).stderr


def test_the_printed_command_resumes_the_same_cases(repository):
    choice = {"AFFECTED": "api/test_a.py\n  api/*b.py", "PYTEST_ADDOPTS": "-k 'a or $b'"}
    assert repository.test("tidy lint", code=1, LINT="exit 1", **choice) == "tidy"
    repository.run("sh", "-c", re.search("has not passed: (.*tidy lint)", repository.output, re.S)[1])
    assert (repository.path / "build/ran").read_text().split() == ["tidy", "lint"]


@pytest.mark.parametrize("name", ["INT", "TERM", "HUP"])
def test_a_signal_ends_the_running_suite(repository, name):
    repository.write({"scripts/lint": f"echo $$ >build/pid; kill -{name} $RUNNER; exec sleep {2 * HANG_SECONDS}"})
    result = repository.run("env", "--default-signal", "sh", "-c", "RUNNER=$$ exec scripts/test lint", code=1)
    assert "scripts/test --resume lint" in result.stdout
    wait_gone(int((repository.path / "build/pid").read_text()))


@pytest.mark.parametrize("variable, value", [("AFFECTED", "api/test_a.py api/test_typo.py"), ("AFFECTED", "api"),
                                             ("AFFECTED", "tests/unit/typo"), ("HANG_SECONDS", "10m")])
def test_a_wrong_variable_is_refused(repository, variable, value):
    message = repository.run("scripts/test", "tidy", code=1, **{variable: value}).stderr
    assert variable in message and f"'{value.split()[-1]}'" in message


def test_every_suite_of_the_full_tier_is_known(repository):
    repository.write({"scripts/setup": "exit 42"})
    repository.test("--tier full", code=42)


def test_the_sample_fits_the_budget_begins_with_changed_tests_and_follows_the_source(repository):
    budget = int(re.search(r"^BUDGET = (\d+)", (ROOT / "scripts/affected").read_text(), re.M)[1])
    files = {f"api/test_{number}.py" for number in range(30)}
    repository.write({"tests/affected.txt": "src -> api/* crash clients", "tests/unit/os/test_os.c": "",
                      "tests/costs.txt": f"crash {budget + 1}\nclients {budget + 1}",
                      "build/costs": "\n".join(f"{name} {budget // 5}" for name in files)})
    repository.commit()

    def sample(source):
        repository.write({"src/main.c": source, "tests/blackbox/api/test_7.py": ""})
        result = repository.run("scripts/affected", "--sample", "build/costs", BASE="HEAD")
        chosen = set(result.stdout.split()) - {"blackbox-costly"}
        _, left_out, command = result.stderr.partition("left out")[2].split("'")
        assert len(chosen) == 5 and "api/test_7.py" in chosen and set(left_out.split()) == files - chosen
        assert command.strip() == "scripts/test blackbox-costly clients crash"
        return chosen

    assert sample("one") == sample("one") != sample("two")


@pytest.mark.essential
@pytest.mark.parametrize("version, left_out", [(0, ["files", "truncation", "ports", "signals"]),
                                               (2, ["truncation", "ports", "signals"]), (6, [])])
def test_the_sandbox_test_names_what_a_kernel_lacks(version, left_out, workdir):
    if version > max(LANDLOCK, 0):
        pytest.skip(f"this kernel lacks Landlock {version}")
    program = "build/unit/os/test_sandbox"
    subprocess.run(["make", "-s", program], cwd=ROOT, check=True)
    result = f"retval={version}" if version else "error=ENOSYS"
    kernel = workdir / "kernel"
    kernel.write_text(f'#!/bin/sh\nexec strace -o /dev/null -e inject=landlock_create_ruleset:{result} "$1"\n')
    kernel.chmod(0o755)
    output = subprocess.check_output([ROOT / "scripts/run-unit", program], env=os.environ | {"EMULATOR": str(kernel)},
                                     text=True, timeout=HANG_SECONDS)
    assert re.findall(r"^skipped: os/test_sandbox: restricting (\w+)", output, re.M) == left_out
