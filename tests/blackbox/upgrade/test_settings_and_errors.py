"""The current build keeps the settings, error codes and commands of every release."""
import json

import pytest

import interface
import upgrade_support as support
from conftest import ROOT
from upgrade_support import assert_contains

RELEASES = ["first_build", "0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0",
            "0.9.0"]


@pytest.fixture(params=RELEASES)
def released(request):
    return support.recording(request.param)


def test_released_settings_are_read_from_file_flags_and_environment(released, workdir):
    settings = {**released["settings"], "data": str(workdir)}
    (workdir / "config.json").write_text(json.dumps(settings))
    results = {
        "file": support.print_config("--config", workdir / "config.json"),
        "flag": support.print_config(*(f"--{name.replace('_', '-')}={value}" for name, value in settings.items())),
        "env": support.print_config(env={"TALLYMAN_" + name.upper(): str(value) for name, value in settings.items()}),
    }
    for source, actual in results.items():
        assert_contains(actual, {name: {"value": value, "from": source} for name, value in settings.items()}, source)


def test_released_error_codes_keep_their_status_and_retry_advice(released):
    current = support.error_codes(ROOT)
    assert [row for row in released["errors"] if row not in current] == []


@pytest.mark.parametrize("release", RELEASES[1:])
def test_released_commands_and_flags_exist(release):
    commands = support.recording(release)["commands"]
    assert set(commands) - set(interface.listed_commands()) == set()
    for command, released in commands.items():
        text = interface.help_text(command)
        forms = {interface.required_arguments(form) for form in interface.command_forms(text)}
        assert {interface.required_arguments(form) for form in released["forms"]} - forms == set(), command
        # The parser accepts the flags of a whole group, while the help lists those of one subcommand.
        assert {flag.split()[0] for flag in released["flags"]} - set(interface.listed_flags(text)) == set(), command
        assert interface.accepts(command, *released["flags"]), command
    for command in {command.split()[0] for command in commands}:
        assert not interface.accepts(command, "--never-released"), f"cannot detect a removed flag of {command}"
