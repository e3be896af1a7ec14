"""A processor that the embedded engine cannot use is named at once, with remedies that exist for it."""
import os
import pathlib
import platform
import resource
import signal
import subprocess

import pytest
from conftest import ROOT, tallyman
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.skipif(platform.machine() != "x86_64", reason="it hides a feature of x86-64")

# Only glibc forgets the feature, so the engine still runs, as an operator's own build would.
NO_AVX2 = {"GLIBC_TUNABLES": "glibc.cpu.hwcaps=-AVX2"}
MACHINES = {"new": ("x86_64", "flags : sse4_2 avx avx2 bmi2"), "old": ("x86_64", "flags : sse4_2 avx"),
            "emulated": ("x86_64", "Features : fp asimd"), "arm64": ("aarch64", "Features : fp asimd")}


def status(server):
    return server.get("/api/v1/status", unix=True).json


@pytest.mark.parametrize("machine, engine, words", [
    ("new", "", None), ("emulated", "", None), ("old", "0", None), ("old", "1", None), ("arm64", "0", None),
    ("old", "", 'CPU type "host"'), ("arm64", "", "Linux aarch64"), ("arm64", "1", "Linux aarch64")])
def test_the_images_build_stops_unless_the_builder_has_chosen(workdir, machine, engine, words):
    name, flags = MACHINES[machine]
    (workdir / "cpuinfo").write_text(flags + "\n")
    (workdir / "uname").write_text(f"#!/bin/sh\necho Linux {name}\n")
    (workdir / "uname").chmod(0o755)
    env = {"PATH": f"{workdir}:{os.environ['PATH']}", "CPUINFO": workdir / "cpuinfo", "ENGINE": engine}
    done = subprocess.run([ROOT / "packaging/check-processor"], capture_output=True, text=True, timeout=HANG_SECONDS,
                          env=env)
    if words is None:
        assert (done.returncode, done.stdout) == (0, "")
    else:
        assert done.returncode == 1 and words in done.stdout and "ENGINE=0" in done.stdout
        assert ("ENGINE=1" in done.stdout) == ("AVX2" in done.stdout) == (machine == "old")


def test_the_start_and_an_illegal_instruction_name_the_processor(make_server):
    server = make_server(env=NO_AVX2)
    wait_for(lambda: "this processor lacks AVX2" in server.log and "tallyman-engine: started" in server.log)
    engine = int(server.log.split("tallyman-engine: started, process ")[1].split()[0])
    wait_for(lambda: "tallyman-engine" in pathlib.Path(f"/proc/{engine}/comm").read_text())
    resource.prlimit(engine, resource.RLIMIT_CORE, (0, 0))
    os.kill(engine, signal.SIGILL)
    wait_for(lambda: "signal 4 (Illegal instruction): this processor lacks AVX2" in status(server)["engine"]["detail"])


@pytest.mark.parametrize("env", [{}, NO_AVX2], ids=["new", "old"])
def test_a_missing_engine_has_a_remedy_that_works_on_this_processor(make_server, workdir, env):
    server = make_server("--engine-library", str(workdir / "none.so"), env=env)
    [problem] = [problem for problem in status(server)["problems"] if problem["code"] == "engine_missing"]
    assert ("AVX2" in problem["detail"]) == ("AVX2" in server.log) == bool(env)
    assert ("Install the package" in problem["remedy"]) != bool(env)


@pytest.mark.no_engine
def test_a_server_without_the_engine_does_not_warn_but_parquet_needs_it(make_server, workdir):
    server = make_server(env=NO_AVX2)
    server.cli("project", "create", "shop", check=0)
    assert "AVX2" not in server.log
    (workdir / "events.parquet").write_bytes(b"PAR1" + bytes(100) + b"PAR1")
    done = tallyman("import", "shop", workdir / "events.parquet", "--data", server.data, env=NO_AVX2)
    assert done.returncode > 0 and "lacks AVX2" in done.stderr
