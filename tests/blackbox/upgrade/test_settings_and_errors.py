"""The current build keeps the settings and error codes of every release."""
import json

import pytest

import upgrade_support as support
from conftest import ROOT
from upgrade_support import assert_contains


@pytest.fixture(params=["9e08048", "20aeac3"])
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
