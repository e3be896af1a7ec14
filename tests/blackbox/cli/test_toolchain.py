"""The Makefile and scripts/setup with the required tools, and with older ones."""
import os
import shutil
import subprocess

import pytest
from conftest import ROOT
from waiting import HANG_SECONDS

HELP = 'See "Get GCC 16 and Node.js 26" in docs/install.md'


@pytest.fixture
def checkout(workdir):
    for folder in "src", "scripts", "bin":
        (workdir / folder).mkdir()
    for name in "Makefile", "scripts/run", "scripts/setup", "scripts/packages", "scripts/lib.sh":
        shutil.copy(ROOT / name, workdir / name)
    return workdir


def make(checkout, *args):
    env = {"PATH": f"{checkout}/bin:{os.environ['PATH']}", "CCACHE_DIR": f"{checkout}/cache"}
    return subprocess.run(["make", "-s", *args], cwd=checkout, env=env, capture_output=True, text=True,
                          timeout=HANG_SECONDS)


def stand_in(checkout, name, command):
    (checkout / "bin" / name).write_text(f"#!/bin/sh\n{command}\n")
    (checkout / "bin" / name).chmod(0o755)


@pytest.mark.parametrize("command, found", [("echo __clang_major__ 14", "GCC 14"), ("echo 19 4", "Clang 19"),
                                            ("exit 127", "missing or another compiler")])
def test_an_older_compiler_stops_make_with_one_message(checkout, command, found):
    stand_in(checkout, "cc", command)
    for goal in (), ("run",):
        result = make(checkout, *goal)
        [message] = result.stderr.splitlines()
        assert result.returncode != 0 and f"needs GCC 16 or Clang 22, but cc is {found}. {HELP}" in message
    assert make(checkout, "clean").returncode == 0


@pytest.mark.parametrize("macros, hardened", [("__clang_major__ 16", True), ("__clang_major__ 17", True),
                                              ("22 4", False)])
def test_only_gcc_gets_its_own_flags(checkout, macros, hardened):
    stand_in(checkout, "cc", f"echo {macros}")
    (checkout / "src/one.c").touch()
    [command] = [line for line in make(checkout, "-n", "build/obj/one.o").stdout.splitlines() if "-c src/one.c" in line]
    assert ("-fhardened" in command) == ("-fzero-init-padding-bits=all" in command) == hardened
    assert ("-D_FORTIFY_SOURCE=3" in command) != hardened


@pytest.mark.parametrize("command, found", [("echo v22.23.3", "v22.23.3"), ("exit 127", "missing")])
def test_an_older_node_stops_make_run_before_anything_is_installed(checkout, command, found):
    stand_in(checkout, "node", command)
    result = make(checkout, "run")
    assert (result.returncode, result.stdout) == (2, "")
    assert result.stderr.splitlines()[0] == f"scripts/setup: Tallyman needs Node.js 26, but node is {found}. {HELP}."


@pytest.mark.costly
def test_a_changed_embedded_file_reaches_the_object_despite_ccache(checkout):
    shutil.copytree(ROOT / "src/base", checkout / "src/base")
    (checkout / "src/one.c").write_text('#include "base/sql_file.h"\nSQL_FILE(one_sql, "src/one.sql");\n')
    for text in "SELECT 'first'", "SELECT 'second'":
        (checkout / "src/one.sql").write_text(text)
        result = make(checkout, "build/obj/one.o")
        assert result.returncode == 0, result.stderr
        assert text.encode() in (checkout / "build/obj/one.o").read_bytes()
