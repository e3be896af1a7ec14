"""Every command's help ends with examples, which are listed in src/cli/help.c."""
import functools
import os
import pty
import re
import subprocess

import pytest

from conftest import BINARY
from test_cli import run

pytestmark = pytest.mark.no_engine


@functools.cache
def help_of(command):
    done = run(*command.split(), "--help")
    assert (done.returncode, done.stderr) == (0, b""), command
    return done.stdout.decode()


def commands_in(text):
    return re.findall(r"^  ([a-z].*?)  ", text, re.M)


def test_options_name_their_choices_and_defaults():
    assert "(hour, day, week or month; default day)\n" in help_of("analyze trend")
    assert "(pending, applied, rejected, cancelled or superseded)\n" in help_of("mutation list")
    assert "by timestamp (default 30)\n" in help_of("catalog")


def test_every_command_is_listed_once_under_a_heading():
    overview = help_of("")
    grouped = commands_in("".join(re.findall(r"^[A-Z].*:\n(?:  .*\n)+", overview, re.M)))
    assert {"serve", "project create"} <= set(grouped)
    assert sorted(set(grouped)) == sorted(commands_in(overview))


def test_a_terminal_gets_one_line_for_each_top_level_command():
    master, slave = pty.openpty()
    with open(master) as screen, subprocess.Popen([BINARY, "--help"], stdout=slave):
        os.close(slave)
        shown = ""
        while not shown.endswith(help_of("")[-40:]):
            shown += screen.readline()
    names_and_headings = re.compile(r"^  [a-z-]+|^[A-Z].*:$", re.M).findall
    assert names_and_headings(shown) == list(dict.fromkeys(names_and_headings(help_of(""))))
    assert max(map(len, shown.splitlines())) <= 80


def test_engine_help_applies_to_any_clickhouse():
    assert "Check ClickHouse" in help_of("engine") and "embedded" not in help_of("engine")


def test_every_help_ends_with_examples_that_use_its_options():
    for command in sorted({name.split(" --")[0] for name in commands_in(help_of(""))}):
        text, _, examples = help_of(command).partition("\nExamples:\n")
        assert examples, f"add an example of `{command}` to src/cli/help.c"
        for example in examples.splitlines():
            assert example.startswith(f"  tallyman {command}")
            options = text + help_of(" ".join(example.split()[1:3]))
            for flag in re.findall(r" (--[a-z0-9-]+)", example):
                assert f"\n  {flag} " in options, example
