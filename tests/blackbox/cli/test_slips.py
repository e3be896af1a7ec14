"""An unset shell variable, a piped key or the wrong folder never makes a command do something else in silence."""
import itertools
import json
import os
import re
import subprocess

import pytest
from conftest import BINARY, batch, event, tallyman
from command_line import commands_in, help_of, run
from waiting import HANG_SECONDS

pytestmark = pytest.mark.no_engine


@pytest.fixture
def server(make_server, workdir):
    assert tallyman("pipeline", "keygen", workdir / "key").returncode == 0
    started = make_server("--pipeline-key-file", str(workdir / "key"), "--pipeline-allow", "127.0.0.1:*")
    started.cli("project", "create", "shop", check=0)
    return started


# ---- options ----

def options_of(command):
    """Each option's name, and whether it needs a value. A value in brackets is optional."""
    rows = re.findall(r"^  (--[a-z0-9-]+)( [^ \[])?", help_of(command), re.M)
    return {name: bool(value) for name, value in rows if name != "--help"}


@pytest.mark.costly
def test_no_option_takes_another_as_its_value(workdir):
    emptied, followed = set(), set()
    for command in sorted({name.split(" --")[0] for name in commands_in(help_of(""))}):
        verb, options = command.split()[0], options_of(command)
        with_value = [name for name in options if options[name]]
        # Each option of a verb lacks its value at least once, and follows one that does at least once.
        for name, other in zip(itertools.cycle(with_value), reversed(options)):
            if (verb, name) in emptied and (verb, other) in followed:
                continue
            done = run(*command.split(), name, f"{other}=hidden" if options[other] else other, cwd=workdir)
            message = done.stderr.decode()
            assert (done.returncode, done.stdout) == (2, b""), (command, name, other, message)
            assert f"{name} needs a value" in message and f"write {name}={other}" in message and "hidden" not in message
            emptied.add((verb, name))
            followed.add((verb, other))
    assert {("import", "--source"), ("serve", "--data"), ("person", "--reason")} <= emptied
    assert list(workdir.iterdir()) == []


def test_a_value_may_still_look_like_an_option(server):
    def name():
        return json.loads(server.cli("project", "show", "shop", "--json", check=0).stdout)["name"]

    assert "--name=--dry-run" in server.cli("project", "set", "shop", "--name", "--dry-run", check=2).stderr
    assert name() == "shop"
    for words, wanted in ("--name=--dry-run", "--dry-run"), ("--name --sale--", "--sale--"), ("--name -x", "-x"):
        server.cli("project", "set", "shop", *words.split(), check=0)
        assert name() == wanted


@pytest.mark.parametrize("swallowed", ["--", "--dryrun"])
def test_an_attempt_without_its_name_does_not_import_again(server, workdir, swallowed):
    rows = workdir / "rows.csv"
    rows.write_text("event,distinct_id,timestamp\npaid,bob,2024-01-01T00:00:00Z\n")
    refused = server.cli("import", "shop", "--attempt", swallowed, rows, check=2)
    assert refused.stdout == "" and "--attempt needs a name" in refused.stderr


# ---- empty values ----

def test_an_empty_filter_of_follow_selects_everything_with_a_warning(server):
    assert server.append(batch("b", event(1), event(2))).status == 200
    for option in "--source", "--stream", "--kind", "--record-key", "--since":
        done = server.cli("follow", "--until-caught-up", option, "", check=0)
        assert len(done.stdout.splitlines()) == 2
        assert done.stderr.count(f"warning: {option} is empty") == (option != "--since")
    done = server.cli("follow", "--until-caught-up", "--record-key", "k1", check=0)
    assert (len(done.stdout.splitlines()), done.stderr) == (1, "")


def test_empty_names_of_a_pipeline_select_everything_with_a_warning(server):
    def save(*words, **more):
        done = server.cli("pipeline", *words, "--json", check=0, **more)
        return json.loads(done.stdout), "warning: --names is empty" in done.stderr

    made, warned = save("create", "shop", "--url-file", "/dev/stdin", "--names", "", input="http://127.0.0.1:1/")
    assert (made["names"], warned) == ([], True)
    for names, *wanted in ("a,b", ["a", "b"], False), (" , ", [], True), ("[]", [], False), ("", [], True):
        changed, warned = save("update", "shop", made["id"], "--names", names)
        assert [changed["names"], warned] == wanted


def test_a_release_of_nothing_is_a_warning(server):
    assert "no file was released" in server.cli("release", "", check=0).stderr
    assert "warning" not in server.cli("release", "a" * 32, check=1).stderr


def test_an_empty_variable_that_overrides_the_file_is_a_warning(workdir):
    def token_file(*flags, **env):
        done = run("serve", "--config", workdir / "settings.json", "--print-config", *flags, env=env)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)["token_file"]["value"], done.stderr.decode()

    token = workdir / "token"
    token.touch(0o600)
    token.write_text("secret\n")
    (workdir / "settings.json").write_text('{"token_file": "token", "public_url": "", "engine": false}')
    value, messages = token_file(TALLYMAN_TOKEN_FILE="")
    assert value == "" and "TALLYMAN_TOKEN_FILE is empty, and overrides token_file" in messages
    assert token_file(TALLYMAN_PUBLIC_URL="", TALLYMAN_CLICKHOUSE_URL="") == (str(token), "")
    assert token_file("--token-file", token, TALLYMAN_TOKEN_FILE="") == (str(token), "")


def test_a_list_of_backups_says_that_it_verifies_nothing(server, workdir):
    server.cli("backup", workdir / "backup", check=0)
    plain, verifying = (tallyman("restore", workdir / "backup", "--list", *more) for more in ([], ["--verify"]))
    assert (verifying.returncode, verifying.stdout) == (0, plain.stdout)
    assert "verify --backup" in verifying.stderr and "warning" not in plain.stderr


# ---- confirmations ----

def test_a_refused_script_is_told_what_the_command_does(server):
    refusal = server.cli("person", "rebuild", "shop", check=2).stderr
    assert "Discard all persons and build them from events again: this cannot be undone; add --yes" in refusal
    assert "values and links from expired or deleted events" in refusal
    assert "Revoke an instance key: this cannot" in server.cli("key", "revoke", "--instance", "1", check=2).stderr
    assert "a project's key is revoked without asking" in help_of("key revoke")


# ---- a piped key ----

def with_piped_key(server, key, *words):
    script = 'exec "$@" --token-file <(printenv KEY)'
    return subprocess.run(["bash", "-c", script, "bash", BINARY, *words, "--url", server.url], text=True,
                          env={**os.environ, "KEY": key}, stdin=subprocess.DEVNULL, capture_output=True,
                          timeout=HANG_SECONDS)


def admin_key(server):
    made = server.cli("key", "create", "--instance", "--name", "admin", "--scopes", "instance:admin", "--json", check=0)
    return json.loads(made.stdout)["token"]


def test_a_piped_key_serves_every_request_of_a_command(server):
    key = admin_key(server)
    done = with_piped_key(server, key, "project", "delete", "shop", "--yes", "--wait", str(HANG_SECONDS))
    assert (done.returncode, done.stdout) == (0, "project shop deleted\n"), done.stderr
    stored = server.append(batch("b", {**event(1), "payload": {"name": "somebody"}})).json
    done = with_piped_key(server, key, "erase", stored["first_event_id"], "--yes")
    assert done.returncode == 0 and "erased the payloads of 1 events" in done.stdout, done.stderr


@pytest.mark.parametrize("command, code", [
    ("project delete shop", 2), ("person erase shop bob", 2),
    ("event-retention set shop --days 30", 1)])  # its preview fails, because this server has no engine
def test_a_piped_key_gets_the_same_preview_as_a_file(server, workdir, command, code):
    key = admin_key(server)
    (workdir / "token").touch(0o600)
    (workdir / "token").write_text(key)
    from_file = tallyman(*command.split(), "--url", server.url, "--token-file", workdir / "token", "--retry", "0")
    piped = with_piped_key(server, key, *command.split(), "--retry", "0")
    without_times = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z").sub
    assert piped.returncode == from_file.returncode == code
    assert without_times("", piped.stderr) == without_times("", from_file.stderr)


def test_an_invalid_piped_key_is_reported_as_it_was_read(server):
    done = with_piped_key(server, 'KEY="tms_x"', "project", "delete", "shop", "--yes")
    assert done.returncode == 2 and "write the key alone" in done.stderr
    server.cli("project", "show", "shop", check=0)


# ---- the wrong folder ----

def sinks(command, folder, code=0):
    done = tallyman("sinks", command, "--data", folder)
    assert done.returncode == code, done
    return done


@pytest.mark.parametrize("command", ["pause", "resume", "show"])
def test_sinks_refuses_the_parent_of_the_data_directory(server, workdir, command):
    before = sorted(workdir.iterdir())
    done = sinks(command, workdir, code=1)
    assert done.stdout == "" and "is not a data directory" in done.stderr
    assert "name is empty" in sinks(command, "", code=1).stderr
    assert sorted(workdir.iterdir()) == before and sinks("show", server.data).stdout == "not paused\n"


def test_an_empty_folder_is_paused_for_its_first_start(make_server, workdir):
    (workdir / "data/lost+found").mkdir(parents=True)
    for _ in range(2):  # the second run finds `lock` and `paused`
        assert "has no data" in sinks("pause", workdir / "data").stderr
    server = make_server()
    shown = sinks("show", server.data)
    assert shown.stdout.startswith("paused since") and shown.stderr == ""


def test_showing_the_pause_of_an_empty_folder_creates_nothing(workdir):
    (workdir / "empty").mkdir()
    shown = sinks("show", workdir / "empty")
    assert shown.stdout == "not paused\n" and "has no data; check --data" in shown.stderr
    assert list((workdir / "empty").iterdir()) == []


def test_an_existing_pause_is_resumed_in_any_folder(workdir):
    sinks("pause", workdir)
    (workdir / "notes.txt").touch()
    sinks("pause", workdir, code=1)
    assert sinks("show", workdir).stdout.startswith("paused since")
    assert "has no data" in sinks("resume", workdir).stderr and not (workdir / "paused").exists()


def test_a_directory_that_lost_its_journal_can_be_paused(server, workdir):
    server.stop()
    (server.data / "journal").rename(workdir / "moved")
    assert sinks("pause", server.data).stderr == "" and (server.data / "paused").exists()
