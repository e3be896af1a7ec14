"""How commands name a project, and what they say when the server does not find what they name."""
import json

import pytest
from conftest import BINARY, Server, batch, event, tallyman
from command_line import on_terminal
from waiting import HANG_SECONDS

pytestmark = pytest.mark.no_engine

UUID = "01890a5d-ac96-774b-bcce-b302099a8057"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    root = tmp_path_factory.mktemp("usage")
    (root / "out").mkdir()
    assert tallyman("pipeline", "keygen", root / "key").returncode == 0
    started = Server(root / "data", "--no-engine", "--pipeline-key-file", str(root / "key")).start()
    try:
        started.cli("project", "create", "shop", "--directory", root / "out", check=0)
        yield started
    finally:
        started.stop()


@pytest.mark.parametrize("command, rest", [
    ("status", ""), ("rejected", ""), ("rejected list", ""), ("quarantine list", ""), ("key list", ""),
    ("project show", ""), ("project set", "--name Shop"), ("limit show", ""), ("pipeline list", "")])
def test_the_project_is_an_argument_or_an_option(server, command, rest):
    def run(*project, check):
        return server.cli(*command.split(), *project, *rest.split(), check=check)

    assert run("shop", check=0).stdout == run("--project", "shop", check=0).stdout
    assert "no such project" in run("nowhere", check=1).stderr


@pytest.mark.parametrize("command", [("schema",), ("catalog",), ("query", "select 1")])
def test_query_commands_take_the_project_first(server, command):
    assert 'PROJECT "nowhere"' in server.cli(command[0], "nowhere", *command[1:], check=1).stderr


def test_create_and_delete_take_the_option(server):
    server.cli("project", "create", "--project", "brief", check=0)
    server.cli("project", "delete", "--project", "brief", "--yes", "--wait", str(HANG_SECONDS), check=0)
    server.cli("project", "show", "brief", check=1)


def test_put_never_takes_a_file_for_the_project(server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    (tmp_path / "reel").write_text("one")
    assert json.loads(server.cli("put", "shop", "reel", check=0).stdout)["size_bytes"] == 3
    (tmp_path / "shop").write_text("two")
    assert "could be a project or a file" in server.cli("put", "shop", "reel", check=2).stderr
    assert len(server.cli("put", "--project", "shop", "shop", "reel", check=0).stdout.splitlines()) == 2


def test_import_takes_the_project_first(server):
    line = json.dumps({"event": "e", "distinct_id": "u", "timestamp": "2024-01-01T00:00:00Z", "uuid": UUID})
    server.cli("project", "create", "moved", check=0)
    server.cli("import", "moved", "-", input=line, check=0)
    assert json.loads(server.cli("status", "moved", "--json", check=0).stdout)["delivery"]["pending"] == 1


def test_lists_of_files_are_filtered_by_the_project(server, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    name = json.loads(server.cli("put", "shop", "-", input="reel", check=0).stdout)["object_id"]
    server.cli("artifact", name, "--wait", str(HANG_SECONDS), check=0)
    for command in (["deliveries"], ["deliveries", "list"], ["packages"]):
        assert name in server.cli(*command, "shop", check=0).stdout
        assert server.cli(*command, "other", check=0).stdout == ""
    server.cli("park", "list", "shop", check=0)
    assert server.cli("park", "retry", "other", "--all", check=0).stdout == "nothing is parked in project other\n"


def test_not_found_quotes_the_arguments(server):
    assert server.cli("pipeline", "show", "pl_1", "shop", check=1).stderr == (
        'tallyman pipeline: there is no such project (not_found): PROJECT "pl_1", PIPELINE_ID "shop"\n')
    assert f'"{UUID}"; EVENT_ID must be a number, as `tallyman quarantine list` prints it' in server.cli(
        "quarantine", "retry", "shop", UUID, check=1).stderr
    assert '"support"; KEY_ID must be a number, as `tallyman key list` prints it' in server.cli(
        "key", "revoke", "shop", "support", "--yes", check=1).stderr
    assert "must be a number" not in server.cli("key", "revoke", "shop", "999", check=1).stderr


def test_a_bucket_implies_an_export(server):
    command = ("pipeline", "create", "shop", "--bucket", "b", "--region", "r")
    inferred = server.cli(*command, check=1).stderr
    assert inferred == server.cli(*command, "--kind", "s3", check=1).stderr and "--url-file" not in inferred


def test_create_takes_the_capture_settings(server):
    server.cli("project", "create", "blog", "--cookieless", "--cookieless-day", "utc", "--enrich", check=0)
    project = json.loads(server.cli("project", "show", "blog", "--json", check=0).stdout)
    assert (project["cookieless"], project["cookieless_day"], project["enrich"]) == (True, "utc", True)
    server.cli("project", "create", "half", "--cookieless-day", "utc", check=1)
    server.cli("project", "show", "half", check=1)


def test_a_warning_is_printed_once(server, tmp_path):
    result = server.cli("project", "create", "warned", "--credentials-file", tmp_path / "missing",
                        "--identifier", "{{OBJECT_ID}}", check=0)
    assert result.stderr.count("warning:") == 1


def test_help_takes_a_command_and_never_runs_it(server):
    for command in (["pipeline"], ["pipeline", "create"], ["serve"]):
        assert tallyman("help", *command).stdout == tallyman(*command, "--help").stdout
    assert tallyman("help", "key", "--data", server.data, "--", "list", "shop").stdout.startswith("usage: tallyman key")


def test_json_on_a_terminal_escapes_c1_controls(server):
    text = "Q\u009b31m \u00a0\u00c2\u0080"
    assert server.append(batch("c1", event(payload={"text": text})), unix=True).status == 200
    piped = server.cli("replay", check=0).stdout
    code, shown = on_terminal([BINARY, "replay", "--data", server.data])
    assert code == 0 and text in piped
    assert "Q\\u009b31m \u00a0\u00c2\\u0080" in shown.decode() and json.loads(shown) == json.loads(piped)


@pytest.mark.parametrize("command", ["wait --timeout soon", "wait --timeout 0", "wait --timeout 99999999",
                                     "status --timeout soon", "person erase shop ann --yes --timeout soon",
                                     "event-retention set shop --yes --days -1", "analyze trend shop --limit x"])
def test_a_bad_number_is_a_usage_error(server, command):
    words = command.split()
    assert words[-2] + ": " in server.cli(*words, check=2).stderr


def test_an_erasure_tells_a_user_without_a_person_from_a_missing_project(server):
    no_person = '"bob" has no person, so only events with this ID are erased'
    for command in ("person", "erase", "{}", "bob"), ("event", "erase", "{}", "--person-id", "bob"):
        said = server.cli(*(word.format("shop") for word in command), check=2).stderr
        assert no_person in said and "not_found" not in said and "cannot list" not in said
        said = server.cli(*(word.format("shpo") for word in command), check=2).stderr
        assert no_person not in said and "not_found" in said and "cannot list" in said
