"""A restore that cannot carry a revocation forward says so, exits with 4, and leaves a usable directory."""
import datetime as dt
import json
import shutil

import pytest
from backup_kit import problems, run
from mutation_client import Client

pytestmark = pytest.mark.no_engine


def test_a_revocation_is_either_carried_forward_or_reported(server, make_server, workdir):
    client, place = Client(server), workdir / "backup"
    key = json.loads(server.cli("key", "create", client.name, "--scopes", "events:read", "--json", check=0).stdout)
    server.cli("backup", str(place), "--keep", "2", check=0)
    server.cli("key", "revoke", client.name, str(key["id"]), check=0)
    between = dt.datetime.now(dt.UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    server.cli("backup", str(place), check=0)

    def restore(name, *options, code):
        return run("restore", place, "--number", 1, "--data", workdir / name, *options, code=code)

    for name, options in ("whole", []), ("undone", ["--undo-from", between]):
        done = restore(name, "--verify", "--json", *options, code=0)
        assert json.loads(done.stdout).items() >= {"verified": True, "incomplete": False}.items()
        assert "revoked keys and grants: 1" in done.stderr and "incomplete" not in done.stderr

    shutil.copy(place / "tree-000001/tallyman.sqlite", place / "tree-000002/tallyman.sqlite")
    report = json.loads(restore("json", "--verify", "--json", code=4).stdout)
    assert report.items() >= {"verified": False, "incomplete": True}.items()
    for name, options in ("plain", []), ("checked", ["--verify"]), ("also undone", ["--undo-from", between]):
        done = restore(name, *options, code=4)
        assert done.stdout.startswith(f"restored {workdir / name}, incomplete: ")
        assert "tallyman.sqlite" in done.stderr and "may work again" in done.stderr
        assert "sinks resume --reviewed" in done.stderr and "repeat this command" not in done.stderr
    assert ("restore_unreviewed", "") in problems(make_server(name="checked"))

    run("backup", "--replace", place, "--keep", 3, "--data", workdir / "plain")
    assert "after an incomplete restore" in restore("from the third", code=4).stderr
    assert ("restore_unreviewed", "") in problems(make_server(name="from the third"))

    for number, code in enumerate([4, 0]):  # before and after the review
        run("backup", workdir / "again", "--data", workdir / "plain")
        done = run("restore", workdir / "again", "--data", workdir / f"second-{number}", "--verify", code=code)
        assert ("after an incomplete restore" in done.stderr, ", verified" in done.stdout) == (code == 4, code == 0)
        run("sinks", "resume", "--reviewed", "--data", workdir / "plain")
