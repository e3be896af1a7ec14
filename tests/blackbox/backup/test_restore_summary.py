"""The list that ends a restore."""
import datetime
import json
import os
import subprocess

import pytest
from conftest import BINARY, tallyman
from mutation_client import Client
from upgrade.upgrade_support import unpack
from waiting import HANG_SECONDS, wait_for
from webhook_kit import Hook, receiver, start  # noqa: F401 (fixtures)

pytestmark = pytest.mark.integration


def restore(workdir, name, *args, code=0):
    result = tallyman("restore", str(workdir / "backup"), "--data", str(workdir / name), *args)
    assert result.returncode == code and "the list is incomplete" not in result.stderr, result.stderr
    return result.stdout


def differences(workdir, name, code=0):
    listed = json.loads(restore(workdir, name, "--number", "1", "--json", code=code))["differences"]
    return listed and [(d["project"], d["setting"], d["restored"], d["newest"]) for d in listed]


def commands(server, workdir):
    def cli(line, *more):
        return server.cli(*line.split(), *map(str, more), check=0).stdout

    return cli, lambda: cli("backup --keep 9", workdir / "backup")


def wait_for_engine(server, project):
    wait_for(lambda: server.cli("query", "SELECT count() FROM events", "--project", project).returncode == 0)


@pytest.mark.no_asan
def test_projects_and_settings_that_differ_are_named(server, workdir):
    cli, back_up = commands(server, workdir)
    (workdir / "out").mkdir()
    cli("project create shop --directory", workdir / "out")
    for project in "gone", "reused", "longer", "shorter", "cleared":
        cli("project create", project)
    wait_for_engine(server, "shop")
    for project in "longer", "shorter", "cleared":
        cli("event-retention set --days 30 --yes", project)
    back_up()
    cli("project set shop --no-require-key --no-require-checksum --cookieless --timezone Europe/Berlin --page-groups",
        '["/a/*"]')
    cli("limit set shop --events-per-minute 600")
    cli("saved-query save shop one", "SELECT\n1")
    for project, days in ("shop", 90), ("longer", 60), ("shorter", 7):
        cli("event-retention set --yes --days", days, project)
    cli("event-retention clear cleared")
    for project in "gone", "reused":
        cli("project delete --yes --wait 60", project)
    cli("project create reused")
    back_up()

    assert differences(workdir, "json") == [
        ("cleared", "event_retention.days", "30", None),
        ("gone", None, "exists", None),
        ("longer", "event_retention.days", "30", "60"),
        ("reused", None, "exists", None),
        ("reused", None, None, "exists"),
        ("shop", "artifact_projects.require_checksum", None, "false"),
        ("shop", "artifact_projects.require_key", None, "false"),
        ("shop", "cookieless_projects", None, "on"),
        ("shop", "cookieless_projects.visitor_day", None, "1"),
        ("shop", "event_retention.days", None, "90"),
        ("shop", "project_limits.events_per_minute", None, "600"),
        ("shop", "project_time_zones.zone", None, "Europe/Berlin"),
        ("shop", "saved_queries[one].text", None, "SELECT\n1"),
        ("shorter", "event_retention.days", "30", "7")]
    text = restore(workdir, "text", "--number", "1")
    for expected in ("gone: the project was deleted later, and is back", "reused: the project was created later",
                     "shop: artifact_projects.require_key is not set (newest: false)", "(newest: SELECT?1)",
                     "clear cleared ", "set longer --days 60 ",
                     "asks for confirmation\n  tallyman event-retention set shorter --days 30 "):
        assert expected in text
    assert "This is the newest backup." in restore(workdir, "newest")

    (workdir / "backup/tree-000002/tallyman.sqlite").write_bytes(b"damaged")
    assert differences(workdir, "unknown", code=4) is None
    assert "could not be compared" in restore(workdir, "unknown-text", "--number", "1", code=4)


@pytest.mark.no_asan
def test_traffic_is_no_difference_and_the_commands_resume_everything(start, receiver, workdir):  # noqa: F811
    client = Client(start())
    cli, back_up = commands(client.server, workdir)
    wait_for_engine(client.server, client.name)
    Hook(client, receiver.url)
    cli("project set --cookieless --enrich", client.name)
    cli("limit set --events-per-minute 600 --stored-size 1GB", client.name)
    cli("event-retention set --days 30 --yes", client.name)
    for _ in range(2):
        client.capture_all([{"event": "old", "properties": {"$set": {"plan": "free"}}}] * 3)
        client.settle()
        back_up()
    assert client.server.stop() == 0

    text = restore(workdir, "it's new", "--number", "1")
    assert "has the same projects and settings" in text
    (workdir / "it's new").rename(workdir / "new")
    (workdir / "it's new").symlink_to("new")
    client.server = start(name="new")
    wait_for_engine(client.server, client.name)
    script = text.split("then run:\n")[1].replace(" --days ", " --yes --days ")  # there is no terminal to confirm on
    subprocess.run(["bash", "-ec", 'tallyman() { "$0" "$@"; }\n' + script, os.path.abspath(BINARY)], check=True)
    client.capture_all([{"event": "resumed"}])
    wait_for(lambda: "resumed" in json.dumps(receiver.items))
    wait_for(lambda: client.request("GET", "/api/v1/status").json["problems"] == [])


@pytest.mark.costly
def test_a_pipeline_that_was_deleted_later_is_not_resumed(start, receiver, workdir):  # noqa: F811
    client = Client(start())
    cli, back_up = commands(client.server, workdir)
    wait_for_engine(client.server, client.name)
    kept, deleted = (Hook(client, receiver.url).show()["id"] for _ in range(2))
    back_up()
    before_deletion = datetime.datetime.now(datetime.timezone.utc).isoformat()
    cli("pipeline delete --yes", client.name, deleted)
    back_up()

    text = restore(workdir, "older", "--number", "1")
    assert f"pipeline resume {client.name} {kept} " in text and text.count("pipeline resume") == 1
    assert f"pipeline delete {client.name} {deleted} " in text
    assert "--replace" in text and "--replace" not in restore(workdir, "newest")

    text = restore(workdir, "undone", "--number", "1", "--undo-from", before_deletion)
    assert f"pipeline show {client.name} {deleted} " in text and "pipeline delete" not in text
    assert text.count("pipeline resume") == 1


@pytest.mark.no_engine
@pytest.mark.parametrize("release", ["0.1.0", "0.4.0"])
def test_a_backup_with_an_older_schema_is_compared(make_server, workdir, release):
    unpack(release, workdir)
    assert "from the start of the backup that ended at 2" in restore(workdir, "upgraded")
    server = make_server(name="upgraded")
    cli, back_up = commands(server, workdir)
    cli("project set shop --timezone Asia/Kathmandu")
    assert server.stop() == 0
    back_up()
    assert [(project, setting, newest) for project, setting, _, newest in differences(workdir, "older")] == [
        ("shop", "project_time_zones.zone", "Asia/Kathmandu")]


def pipeline_steps(workdir, name, *args):
    """The subcommand and the description of each listed pipeline, oldest first."""
    steps = json.loads(restore(workdir, name, "--json", *args))["paused"]
    return [(step["command"].split()[2], step["what"]) for step in steps if " pipeline " in step["command"]]


@pytest.mark.no_engine
def test_only_pipelines_that_were_running_with_a_valid_key_are_resumed(start, receiver, workdir):  # noqa: F811
    client = Client(start())
    _, back_up = commands(client.server, workdir)
    scopes = ["projects:admin", "query:read"]
    valid, revoked = (client.request("POST", "keys", {"kind": "service", "name": name, "scopes": scopes}).json
                      for name in ("staff", "contractor"))
    running = Hook(client, receiver.url, valid["token"], name="$(id)")
    paused = Hook(client, receiver.url, name="crm")
    contractor = Hook(client, receiver.url, revoked["token"])
    back_up()
    paused.do("pause")
    contractor.do("pause")  # so that it cannot notice the revocation itself
    client.request("DELETE", f"keys/{revoked['id']}")
    back_up()
    assert client.server.stop() == 0

    what = f"a webhook of {client.name}"
    stopped = [("show", f'{what} named "crm", which stays paused (requested)'),
               ("show", f"{what}, which stays paused (grant_revoked)")]
    assert pipeline_steps(workdir, "older", "--number", "1") == [("resume", what), *stopped]
    assert pipeline_steps(workdir, "new") == [("resume", what), *stopped]

    client.server = start(name="new")
    _, back_up = commands(client.server, workdir)
    assert [hook.show()["reason"] for hook in (running, paused, contractor)] == ["restored"] * 3
    assert contractor.show()["error"] == "paused before the restore: grant_revoked"
    assert contractor.show()["earlier_reason"] == "grant_revoked"
    assert "delete the pipeline unless" in contractor.do("resume", 409)["message"]
    back_up()
    assert pipeline_steps(workdir, "twice") == [("show", f"{what}, which stays paused (restored)"), *stopped]

    running.do("resume", reviewed=True)
    problems = {p["code"]: p["detail"] for p in client.request("GET", "/api/v1/status").json["problems"]}
    assert problems["pipeline_halted"].endswith(f"{contractor.show()['id']} (restored, and before that grant_revoked)")
    assert paused.do("resume", reviewed=True)["error"] is None
    back_up()
    assert [command for command, _ in pipeline_steps(workdir, "resumed")] == ["resume", "resume", "show"]


@pytest.mark.no_engine
def test_the_printed_time_is_the_start_of_the_backup(server, workdir):
    socket = server.data / "tallyman.sock"
    hidden = socket.rename(server.data / "hidden")  # the backup waits for it
    command = [BINARY, "backup", workdir / "backup", "--data", server.data, "--retry", str(int(HANG_SECONDS))]
    with subprocess.Popen(command) as process:
        wait_for((workdir / "backup/backup.json.tmp").exists)
        during = datetime.datetime.now(datetime.timezone.utc).isoformat(timespec="milliseconds")[:23] + "Z"
        hidden.rename(socket)
        assert process.wait(HANG_SECONDS) == 0

    report = json.loads(restore(workdir, "json", "--json"))
    assert report["started_at"] <= during <= report["made_at"]
    result = tallyman("restore", workdir / "backup", "--data", workdir / "text")
    assert f"The data is from {report['started_at']}." in result.stdout
    assert f"made after {report['started_at']} " in result.stderr


@pytest.mark.no_asan
def test_a_retention_says_that_the_engine_is_not_up(server):
    server.cli("project", "create", "shop", check=0)
    wait_for_engine(server, "shop")
    socket = server.data / "engine/engine.sock"
    hidden = socket.rename(server.data / "engine/hidden")
    result = server.cli("event-retention", "set", "shop", "--days", "30", "--yes", "--retry", "0", check=1)
    hidden.rename(socket)
    assert "the analytics engine is starting" in result.stderr
