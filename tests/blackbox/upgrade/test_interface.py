"""The current build keeps the interface of the latest release, which record.py wrote to fixtures/interface.json.

Additions pass. A removal or a change fails, unless breaks.txt lists it.
"""
import json

import pytest

import checks
import interface
import piped_output
import upgrade_support as support
from conftest import ROOT
from site_0_13_0 import Site
from upgrade_support import assert_contains

RELEASED = support.recording("interface")
STORED = support.recording(RELEASED["release"])
BREAKS = [line for line in (support.FIXTURES.parent / "breaks.txt").read_text().splitlines()
          if line and not line.startswith("#")]
# These print `name value` lines or the schema, and may gain lines.
GROWING = ("status", "project show", "pipeline show", "artifact", "schema", "limit show", "sinks show", "ledger show",
           "query-table show", "event-retention show", "person status", "engine check")
proxy = checks.proxy


def is_deliberate(change):
    return any(change == line or change.startswith(f"{line}:") for line in BREAKS)


def assert_deliberate(changes):
    unlisted = [change for change in changes if not is_deliberate(change)]
    assert not unlisted, "\n".join(["not in breaks.txt:", *unlisted])


@pytest.fixture
def upgraded(workdir, proxy):
    yield from support.released_server(RELEASED["release"], workdir, "data", proxy.flags)


def test_operations_and_metrics(upgraded):
    support.wait_for_engine(upgraded.start())
    types = support.metric_types(upgraded)
    assert_deliberate([*interface.breaking_changes(RELEASED["operations"], interface.operations(upgraded)),
                       *(f"metric {name}: no such {kind}" for name, kind in RELEASED["metrics"].items()
                         if types.get(name) != kind)])


def test_piped_output_and_status_fields(upgraded):
    site = Site(upgraded.start(), STORED).open()
    changes = []
    for command, output in RELEASED["output"].items():
        actual = piped_output.run(upgraded, command.format(**STORED))
        if difference := piped_output.difference(actual, output, may_grow=command.startswith(GROWING)):
            changes.append(f"output {command}: {difference}")
    site.finish_work()
    for path, fields in site.status_fields().items():
        changes += [f"status {name}: missing from {path}" for name in RELEASED["status"][path] if name not in fields]
    assert_deliberate(changes)


def command_changes(command, released):
    text = interface.help_text(command)
    yield from (f"form {form}: missing" for form in released["forms"] if form not in interface.command_forms(text))
    # The parser accepts the flags of a whole group, while the help lists those of one subcommand.
    listed = [flag for flag in released["flags"] if flag.split()[0] in interface.listed_flags(text)]
    yield from (f"flag {command} {flag.split()[0]}: missing" for flag in released["flags"] if flag not in listed)
    if not interface.accepts(command, *listed):
        yield from [f"flag {command} {flag.split()[0]}: refused" for flag in listed
                    if not interface.accepts(command, flag)] or [f"command {command}: refuses its flags together"]


def test_commands_and_flags():
    listed = interface.listed_commands()
    assert_deliberate(change for command, released in RELEASED["commands"].items() for change in
                      (command_changes(command, released) if command in listed else [f"command {command}: missing"]))
    for command in {command.split()[0] for command in listed}:
        assert not interface.accepts(command, "--never-released"), f"cannot detect a removed flag of {command}"


def test_settings_are_read_from_file_flags_and_environment(workdir):
    settings = {name: value for name, value in RELEASED["settings"].items() if not is_deliberate(f"setting {name}")}
    settings["data"] = str(workdir)
    (workdir / "config.json").write_text(json.dumps(settings))
    results = {
        "file": support.print_config("--config", workdir / "config.json"),
        "flag": support.print_config(*(f"--{name.replace('_', '-')}={value}" for name, value in settings.items())),
        "env": support.print_config(env={"TALLYMAN_" + name.upper(): str(value) for name, value in settings.items()}),
    }
    for source, actual in results.items():
        assert_contains(actual, {name: {"value": value, "from": source} for name, value in settings.items()}, source)


def test_error_codes_keep_their_status_and_retry_advice():
    current = support.error_codes(ROOT)
    assert_deliberate(f"error {row[0]}: missing or changed" for row in RELEASED["errors"] if row not in current)


@pytest.mark.parametrize("change, breaks", [
    (lambda operation: operation["request"].update({"body.new": ["string", "optional"]}), False),
    (lambda operation: operation["request"].update({"body.new": ["object", "optional"], "body.new.id": []}), False),
    (lambda operation: operation["request"]["body.kind"].append("=new"), False),
    (lambda operation: operation["response"].update({"201.new": ["string", "always"]}), False),
    (lambda operation: operation["request"].update({"body.new": ["string"]}), True),
    (lambda operation: operation["request"]["body.kind"].remove("=s3"), True),
    (lambda operation: operation["request"]["body.kind"].remove("optional"), True),
    (lambda operation: operation["response"].pop("201.id"), True),
    (lambda operation: operation["x-scopes"].append("instance:admin"), True),
    (lambda operation: operation.update(method="PUT"), True),
])
def test_the_operation_comparison_allows_only_additions(change, breaks):
    changed = json.loads(json.dumps(RELEASED["operations"]))
    change(changed["create-pipeline"])
    assert bool(interface.breaking_changes(RELEASED["operations"], changed)) == breaks


@pytest.mark.parametrize("actual, may_grow, breaks", [
    ([0, "ID  KIND  NAME", "1   s3    a", "", "age 9", '{"a":1,"b":2}'], False, False),
    ([0, "ID KIND", "1 s3", "", "new 1", "age 9", '{"a":1}'], True, False),
    ([0, "ID KIND", "1 s3", "", "new 1", "age 9", '{"a":1}'], False, True),
    ([0, "ID NAME KIND", "1 a s3", "", "age 9", '{"a":1}'], True, True),
    ([0, "ID KIND", "1 s3", "", "age 9", '{"a":"1"}'], True, True),
    ([0, "ID KIND", "1 s3", "", '{"a":1}'], True, True),
    ([1, "ID KIND", "1 s3", "", "age 9", '{"a":1}'], True, True),
])
def test_the_output_comparison_allows_only_additions(actual, may_grow, breaks):
    released = [0, "ID KIND", "1 s3", "", "age …", '{"a":1}']
    assert bool(piped_output.difference(actual, released, may_grow)) == breaks
