"""scripts/run on a terminal, in a copy of the checkout that has the built programs and stand-ins for the downloads."""
import contextlib
import json
import os
import pathlib
import pty
import re
import shutil
import subprocess
import threading

import pytest
from conftest import BINARY, ROOT, free_port
from waiting import HANG_SECONDS, wait_for

COPIED = ("scripts/run", "scripts/demo", "scripts/lib.sh", "scripts/receipts.awk", "scripts/sample-visits.mjs",
          "README.md", "LICENSE")
INHERITED = {"PATH", "LD_PRELOAD", "TALLYMAN_ENGINE_LIBRARY"}
OFFLINE = "echo 'npm error: no network'; exit 1"
ENDLESS = "sleep 100000 & wait"
ONE_RECORD = """echo '{"stream":"log","record_key":"1","kind":"install","payload":{}}' |
    "$TALLYMAN" append --source dpkg --prefix log "$@" -"""


class Checkout:
    def __init__(self, path):
        self.path, self.shown, self.inherited = path, "", set(INHERITED)
        for folder in ("scripts", "examples", "src", "build"):
            (path / folder).mkdir(parents=True)
        for name in COPIED:
            shutil.copy(ROOT / name, path / name)
        (path / "build/tallyman").symlink_to(pathlib.Path(BINARY).resolve())
        self.make("true")
        for name in ("setup", "engine", "sdk"):
            self.script(f"scripts/{name}", "true")
        self.script("examples/dpkg-history", ONE_RECORD)

    def make(self, command):
        (self.path / "Makefile").write_text(f"all:\n\t@{command.replace('$', '$$')}\n")

    def download_engine(self, command):
        """With a library of its own, scripts/run would download none."""
        self.inherited.remove("TALLYMAN_ENGINE_LIBRARY")
        self.script("scripts/engine", command)

    def script(self, name, command):
        (self.path / name).unlink(missing_ok=True)
        (self.path / name).write_text(f"#!/bin/sh\n{command}\n")
        (self.path / name).chmod(0o755)

    def processes(self):
        found = []
        for link in pathlib.Path("/proc").glob("[0-9]*/cwd"):
            with contextlib.suppress(OSError):
                if link.readlink() == self.path:
                    found.append(int(link.parent.name))
        return found

    def read_screen(self):
        with contextlib.suppress(OSError):  # the end of a terminal's output
            while text := os.read(self.keyboard, 4096):
                self.shown += text.decode()

    def start(self, *args, **env):
        self.keyboard, terminal = pty.openpty()
        self.shown = ""
        env = {**{name: os.environ[name] for name in self.inherited & os.environ.keys()},
               "LISTEN": f"127.0.0.1:{free_port()}", **env}
        self.process = subprocess.Popen(["env", "--default-signal", "setsid", "--ctty", "scripts/run", *args],
                                        cwd=self.path, env=env, stdin=terminal, stdout=terminal, stderr=terminal)
        os.close(terminal)
        self.reader = threading.Thread(target=self.read_screen, daemon=True)
        self.reader.start()

    def wait_for_text(self, text):
        wait_for(lambda: text in self.shown or not self.reader.is_alive())
        assert text in self.shown

    def lines(self):
        """What stays on the screen: a progress line is overwritten after a carriage return."""
        return [line.split("\r")[-1].replace("\033[K", "") for line in self.shown.split("\r\n")[:-1]]

    def end(self, keys=b""):
        if keys:
            os.write(self.keyboard, keys)
        code = self.process.wait(HANG_SECONDS)
        assert self.processes() == []
        self.reader.join(HANG_SECONDS)
        os.close(self.keyboard)
        return code


@pytest.fixture
def checkout(workdir):
    copy = Checkout(workdir.resolve())
    yield copy
    for pid in copy.processes():
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, 9)


@pytest.mark.parametrize("engine", ["0", "1"], ids=["offline", "engine"])
def test_the_first_run_is_short_and_its_link_and_commands_work(checkout, engine):
    if engine == "0":
        checkout.script("scripts/sdk", OFFLINE)
    checkout.start(ENGINE=engine)
    checkout.wait_for_text("until Ctrl-C")
    lines = checkout.lines()
    assert len(lines) <= 22, "setup and Ctrl-C add three"
    assert re.findall(r"^  ([A-Z]\w+)  ", "\n".join(lines), re.M) == ["Events", "History", "Files"]
    assert re.search(r"^  http://127.0.0.1:\d+/console/#\w+$", "\n".join(lines), re.M)
    assert ("snippet will not work" in checkout.shown) == (engine == "0")
    assert [path.read_text() for path in checkout.path.glob("build/demo-files/*/README.md")] == [
        (ROOT / "README.md").read_text()]
    report, records, receipt = (
        subprocess.check_output(line.split(), cwd=checkout.path, text=True, timeout=HANG_SECONDS)
        for line in lines if line.startswith("  build/tallyman "))
    sent = re.search(r"(\d{5}) sample events", checkout.shown)[1]
    assert re.search(rf"delivery.pending +{sent}\b" if engine == "0" else r": [1-9]\d* visitors", report), report
    if engine == "1":
        traffic = json.loads(subprocess.check_output("build/tallyman analyze traffic demo --days 30 --json".split(),
                                                     cwd=checkout.path, timeout=HANG_SECONDS))
        growth = [traffic["current"][name] / traffic["previous"][name] for name in ("visitors", "sessions", "views")]
        assert 1.1 < min(growth) and max(growth) < min(growth) + 0.2, "the sample's story is consistent"
    assert '"source":"dpkg"' in records and '"object_id"' in receipt
    assert checkout.end(b"\x03") == 0 and "stopped cleanly" in checkout.shown


def test_the_tour_ends_with_the_link_although_npm_fails(checkout):
    checkout.script("scripts/npm-install", OFFLINE)
    (checkout.path / "scripts/sample-visits.mjs").write_text("console.log(0)")
    checkout.start("demo", ENGINE="0", ONCE="1")
    assert checkout.end() == 0, checkout.shown
    assert checkout.shown.count("Skipped. Run make demo again") == 2
    assert "chain head" in checkout.shown and "/console/#" in checkout.shown


def test_the_visits_are_sent_until_that_has_succeeded_once(checkout):
    for program, code in ("process.exit(1)", 1), ("console.log(7)", 0), ("process.exit(1)", 0):
        (checkout.path / "scripts/sample-visits.mjs").write_text(program)
        checkout.start(ENGINE="0", ONCE="1")
        assert checkout.end() == code, checkout.shown
        assert ("7 sample events" in checkout.shown) == ("7" in program)


@pytest.mark.parametrize("args", [(), ("demo",)], ids=["run", "demo"])
def test_a_server_with_paused_deliveries_keeps_running_and_the_remedy_works(checkout, args):
    def tallyman(line):
        return subprocess.check_output(line.split(), cwd=checkout.path, text=True, timeout=HANG_SECONDS)

    (checkout.path / "data").mkdir()
    tallyman("build/tallyman sinks pause")
    checkout.start(*args, ENGINE="0")
    checkout.wait_for_text("until Ctrl-C")
    assert "Deliveries are paused" in checkout.shown and "/console/#" in checkout.shown
    tallyman(re.search(r"until you run (.*)", checkout.shown)[1])
    assert tallyman("build/tallyman sinks show") == "not paused\n"
    assert checkout.end(b"\x03") == 0


@pytest.mark.parametrize("args, cached", [((), True), (("CCACHE=",), False)], ids=["default", "off"])
def test_make_run_passes_ccache_to_the_build(checkout, args, cached):
    shutil.copy(ROOT / "Makefile", checkout.path)
    (checkout.path / "src/one.c").touch()
    checkout.script("scripts/ccache", "true")
    checkout.script("scripts/run", "unset MAKEFLAGS MAKEOVERRIDES; make -n build/obj/one.o")
    shown = subprocess.check_output(["make", "run", *args], cwd=checkout.path, text=True, timeout=HANG_SECONDS,
                                    env={"PATH": f"{checkout.path}/scripts:{os.environ['PATH']}"})
    [command] = [line for line in shown.splitlines() if "-c src/one.c" in line]
    assert ("scripts/ccache " in command) == cached


def test_a_failed_download_of_the_engine_names_its_cause_and_remedy(checkout):
    checkout.download_engine(OFFLINE)
    checkout.start()
    assert checkout.end() == 1
    assert "no network" in checkout.shown and "ENGINE=0 make run" in checkout.shown


def test_a_processor_without_avx2_is_named_before_any_long_step(checkout):
    (checkout.path / "cpuinfo").write_text("flags : sse4_2 avx\n")
    checkout.download_engine(OFFLINE)
    checkout.script("scripts/setup", "echo installing")
    (checkout.path / "scripts/sample-visits.mjs").write_text("console.log(0)")
    checkout.start(CPUINFO="cpuinfo", ONCE="1")
    assert checkout.end() == 0, checkout.shown
    assert "AVX2" in checkout.lines()[0] and "are queued" in checkout.shown


def test_a_failed_build_ends_the_downloads(checkout):
    checkout.download_engine(ENDLESS)
    checkout.make("echo 'a compiler error'; false")
    checkout.start()
    assert checkout.end() == 1 and "a compiler error" in checkout.shown


@pytest.mark.parametrize("build, progress", [(ENDLESS, "Compiling: 0 of"), ("true", "Waiting for the downloads")],
                         ids=["build", "downloads"])
def test_long_steps_show_progress_and_ctrl_c_ends_them(checkout, build, progress):
    checkout.download_engine(ENDLESS)
    checkout.script("scripts/sdk", ENDLESS)
    checkout.make(build)
    checkout.start()
    checkout.wait_for_text(progress)
    checkout.wait_for_text("engine 0 of 566 MB")
    assert checkout.end(b"\x03") == 1 and "interrupted" in checkout.shown
