"""Projects that require a key for uploads."""

import json
import re
import os

import pytest
from artifact_raw import door, tree  # noqa: F401
from artifact_world import BODY, TUS
from conftest import tallyman
from waiting import wait_for


@pytest.fixture(scope="module")
def world(door):  # noqa: F811
    door.server.cli("project", "set", "files", "--require-key", check=0)
    door.server.cli("project", "create", "other", check=0)
    return door


def new_key(world, scopes="artifacts:write", project="files"):
    return json.loads(world.server.cli("key", "create", project, "--name", "k", "--scopes", scopes, "--json",
                                       check=0).stdout)


def create(world, token=None):
    return world.post(world.creation(10, None, *([("Authorization", f"Bearer {token}")] if token else [])))


def test_other_credentials_are_refused_and_store_nothing(world):
    before = tree(world.data / "uploads")
    revoked = new_key(world)
    world.server.cli("key", "revoke", "files", revoked["id"], "--yes", check=0)
    project = json.loads(world.server.cli("project", "show", "files", "--json", check=0).stdout)
    assert project["artifacts"]["require_key"] is True
    for token in (None, "tms_unknown", project["capture_token"], revoked["token"]):
        assert create(world, token).fits(401, "unauthorized").headers["www-authenticate"] == "Bearer"
    for key in (new_key(world, project="other"), new_key(world, "events:write,artifacts:read,projects:admin")):
        create(world, key["token"]).fits(403, "forbidden")
    instance_key = world.server.cli("key", "create", "--instance", "--scopes", "history:write", "--json", check=0)
    assert b"belongs to no project" in create(world, json.loads(instance_key.stdout)["token"]).fits(403).body
    world.post(world.creation(1, None, ("Content-Type", BODY["Content-Type"])), b"x").fits(401)
    world.post(world.creation(None, None, ("Upload-Defer-Length", 1))).fits(401)
    assert tree(world.data / "uploads") == before


def test_a_project_needs_a_key_unless_it_says_otherwise(server, workdir):
    def upload():
        return server.request("POST", "/files/?project=films", headers={"Tus-Resumable": "1.0.0", "Upload-Length": "1"})

    def change(body):
        assert server.request("PATCH", "/api/v1/projects/films", json.dumps({"artifacts": body}),
                              {"Content-Type": "application/json"}, unix=True).status == 200

    (workdir / "out").mkdir()
    server.cli("project", "create", "films", "--directory", workdir / "out", "--no-require-checksum", check=0)
    refused = upload()
    assert refused.status == 401 and b"artifacts:write" in refused.body and b"--no-require-key" in refused.body
    assert server.get("/api/v1/status", unix=True).json["problems"] == []
    change({"require_key": False})
    assert upload().status == 201
    change({"require_key": None})
    assert upload().status == 401


def test_restoring_an_older_backup_does_not_reopen_a_project(make_server, workdir):
    server = make_server("--no-engine")
    (workdir / "out").mkdir()
    for name in "closed", "open":
        server.cli("project", "create", name, "--directory", workdir / "out", "--no-require-key", "--retention=1d",
                   check=0)
    server.cli("project", "create", "opened", "--directory", workdir / "out", check=0)
    server.cli("backup", workdir / "backup", "--keep", "2", check=0)
    server.cli("project", "set", "closed", "--require-key", check=0)
    server.cli("project", "set", "opened", "--no-require-key", check=0)
    server.cli("backup", workdir / "backup", check=0)

    restored = make_server("--no-engine", name="restored", start=False)
    report = restored.cli("restore", workdir / "backup", "--number", "1", check=0).stdout
    assert re.findall(r"(\w+): artifact_projects", report) == ["opened"]
    projects = restored.start().get("/api/v1/projects", unix=True).json["projects"]
    assert {project["id"]: project["artifacts"]["require_key"] for project in projects} == {
        "closed": True, "open": False, "opened": True}


def test_only_the_creation_needs_the_key(world):
    file = world.new(b"content")
    file.hears(world.post({**TUS, **file.creation(), "Authorization": f"Bearer {new_key(world)['token']}"}).fits(201))
    world.receipt_is(world.finish(file))


def test_the_setting_can_be_removed_and_survives_other_changes_and_a_restart(world):
    world.server.cli("project", "set", "files", "--no-require-key", check=0)
    create(world, "ignored").fits(201)
    world.server.cli("project", "set", "files", "--require-key", check=0)
    world.server.cli("project", "set", "files", "--retention", "1d", check=0)
    assert world.server.stop() == 0
    world.server.start()
    wait_for(lambda: create(world).status != 503)
    create(world).fits(401)


def test_put_takes_the_key_from_a_file_or_the_environment(world, workdir):
    def put(*options, **env):
        return tallyman("put", workdir / "a", workdir / "b", "--project", "files", "--session", workdir / "state",
                        *options, env={**os.environ, **env})

    key, url = new_key(world)["token"], f"--url={world.server.url}"
    for name, text in (("a", "one"), ("b", "two"), ("key", key + "\n")):
        (workdir / name).write_text(text)
    world.new(b"one")
    world.new(b"two")
    missing, wrong = put(url), put(url, TALLYMAN_TOKEN="tms_wrong")
    assert missing.returncode == wrong.returncode == 1
    assert "--token-file" in missing.stderr
    assert "artifacts:write" in wrong.stderr and "tms_wrong" not in wrong.stderr
    for result in (put(url, TALLYMAN_TOKEN=key), put(url, "--token-file", workdir / "key"), put("--data", world.data)):
        assert [json.loads(line)["size_bytes"] for line in result.stdout.splitlines()] == [3, 3], result.stderr
