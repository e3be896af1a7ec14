"""Every command's help ends with examples, which are listed in src/cli/help.c."""
import contextlib
import json
import os
import pty
import re
import subprocess

import pytest

from conftest import BINARY
from command_line import commands_in, help_of, run

pytestmark = pytest.mark.no_engine


def test_options_name_their_choices_and_defaults():
    assert "(hour, day, week or month; default day)\n" in help_of("analyze trend")
    assert "(pending, applied, rejected, cancelled or superseded)\n" in help_of("mutation list")
    assert "by timestamp (default 30)\n" in help_of("catalog")


def test_every_command_is_listed_once_under_a_heading():
    overview = help_of("")
    grouped = commands_in("".join(re.findall(r"^[A-Z].*:\n(?:  .*\n)+", overview, re.M)))
    assert {"serve", "project create"} <= set(grouped)
    assert sorted(set(grouped)) == sorted(commands_in(overview))


def on_a_terminal(*args):
    master, slave = pty.openpty()
    with open(master) as screen, subprocess.Popen([BINARY, *args], stdout=slave):
        os.close(slave)
        shown = ""
        with contextlib.suppress(OSError):  # the end of a terminal's output
            for line in screen:
                shown += line
    assert max(map(len, shown.splitlines())) <= 80
    return shown


def options_by_heading(text):
    groups = re.findall(r"^(?:([A-Z].*):\n)?((?:  --.*\n)+)", text, re.M)
    return {heading: re.findall(r"^  (--\S+)", options, re.M) for heading, options in groups}


def test_a_terminal_gets_the_core_commands_first():
    shown = on_a_terminal("--help")
    assert commands_in(shown) == """serve setup console status backup restore verify project key limit pipeline
        query analyze import rejected person append replay follow put artifact""".split()
    assert len(shown.splitlines()) <= 40 and "`tallyman help all`" in shown
    assert on_a_terminal("help") == shown


def test_help_all_has_one_line_for_each_top_level_command_on_a_terminal():
    shown = on_a_terminal("help", "all")
    names_and_headings = re.compile(r"^  [a-z-]+|^[A-Z].*:$", re.M).findall
    assert names_and_headings(shown) == list(dict.fromkeys(names_and_headings(help_of(""))))
    assert re.findall(r"^  (\S+) .*\(started by serve\)$", shown, re.M) == ["deliver", "relay"]
    assert run("help", "all").stdout.decode() == help_of("")


def test_every_setting_is_listed_once_and_the_common_ones_come_first():
    groups = options_by_heading(help_of("serve"))
    assert list(groups)[:2] == ["", "Common"]
    assert groups["Common"][:2] == ["--data", "--listen"] and "--no-engine" in groups["Embedded engine"]
    listed = [flag for heading in groups if heading for flag in groups[heading] if not flag.startswith("--no-")]
    settings = json.loads(run("serve", "--print-config").stdout)
    assert sorted(listed) == sorted("--" + name.replace("_", "-") for name in settings)


@pytest.mark.parametrize("command", ["project create", "project set"])
def test_a_projects_options_for_files_come_last(command):
    general, files = options_by_heading(help_of(command)).values()
    assert {"--name", "--cookieless", "--data"} <= set(general)
    assert {"--metadata", "--artifacts", "--directory", "--no-require-key"} <= set(files)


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
