"""The operation table: authorization of every operation, scopes, the OpenAPI document and generated commands."""
import contextlib
import http.client
import json
import os
import pathlib
import pty
import re
import socket
import subprocess
import tempfile

import jsonschema
import pytest

from artifact_world import Artifacts
from capture_kit import Door, environment
from conftest import ROOT, SCRATCH, Server, batch, tallyman, verify
from contract import Contract
from waiting import HANG_SECONDS, wait_for

PROJECT_SCOPES = {"events:write", "events:read", "events:edit", "query:read", "artifacts:release", "project:manage",
                  "deliveries:read", "artifacts:write", "artifacts:delete", "reports:read", "reports:write"}
IMPLIED = {"projects:admin": {"project:manage", "deliveries:read"}, "artifacts:read": {"deliveries:read"}}
SCOPES = PROJECT_SCOPES | set(IMPLIED) | {"history:read", "history:write", "history:erase", "metrics:read"}

# The exceptions to "a key opens only its own project". Each filtered operation needs its own isolation test.
PUBLIC = {"get-openapi", "get-artifact", "create-session"}
FILTERED = {"list-projects", "list-deliveries", "query-artifacts", "release-artifacts", "withdraw-release",
            "delete-artifact", "create-console-link", "get-session", "delete-session"}


def bearer(token):
    return {"Authorization": f"Bearer {token}"} if token else {}


class Api:
    """Calls operations over TCP and checks every response against the document."""

    def __init__(self, server, directory):
        self.server, self.door, self.contract = server, Door(server), Contract(server)
        self.files = Artifacts(server, directory)
        self.file = self.files.new(b"content")
        self.files.create(self.file)
        self.files.finish(self.file)
        self.other = self.door.project("other")
        self.admin = server.cli("key", "create", "--instance", check=0).stdout.split()[-1]

    def __call__(self, name, token, body=None, query="", **path):
        operation = self.contract.operations[name]
        target = re.sub(r"{(\w+)}", lambda m: {"id": "files", **path}.get(m[1], "999999"), operation["path"])
        response = self.door.call(operation["method"], target + query, body, bearer(token), unix=False)
        return self.contract.check(name, response)

    def create_key(self, token, scopes, project="files"):
        return self("create-key", token, {"kind": "service", "name": "test", "scopes": list(scopes)}, id=project)

    def key(self, *scopes, project="files"):
        return self.create_key(self.admin, scopes, project).json["token"]


@pytest.fixture(scope="module")
def api():
    with tempfile.TemporaryDirectory(dir=SCRATCH) as name:
        directory = pathlib.Path(name)
        (directory / "token").touch(0o600)
        (directory / "token").write_text("history-token")
        server = Server(directory / "data", "--token-file", str(directory / "token"), env=environment())
        try:
            yield Api(server.start(), directory)
        finally:
            server.stop()


def test_every_operation_refuses_missing_and_wrong_keys(api):
    keys = {scope: api.key(scope) for scope in SCOPES}
    foreign = api.key(*SCOPES - {"history:erase"}, project="other")  # that scope reaches beyond a project
    for name, operation in api.contract.operations.items():
        assert (operation["x-access"] == "public") == (name in PUBLIC), name
        assert (operation["x-access"] == "filtered") == (name in FILTERED), name
        if name in PUBLIC:
            continue
        for token in (None, "tms_" + "0" * 40, api.other.token):
            assert api(name, token).status == 401, name
        assert api(name, "history-token").status == (404 if operation["x-hidden"] else 401), name
        refused = 401 if operation["x-hidden"] else 403
        for scope, token in keys.items():
            if not {scope, *IMPLIED.get(scope, ())} & set(operation["x-scopes"]):
                # Like the history's token, which also opens the metrics, this key learns only that nothing is there.
                absent = operation["x-hidden"] and scope == "metrics:read"
                assert api(name, token).status == (404 if absent else refused), (name, scope)
            elif operation["x-effect"] == "read":
                assert api(name, token).status not in (401, 403, 500), (name, scope)
        if name not in FILTERED:
            expected = 404 if operation["x-hidden"] else 403  # the foreign key has metrics:read too
            for project in ("files", "missing"):
                assert api(name, foreign, id=project).status == expected, (name, project)


def test_an_instance_key_gets_documented_responses(api):
    api.other.batch([api.other.event(), {"event": "no distinct_id"}])
    wait_for(lambda: api("list-deliveries", api.admin, query="?state=verified").json["deliveries"], "the delivery")
    api.server.settle("other")
    assert api("list-rejected-events", api.admin, id="other").json["rejected"]
    bodies = {"create-project": {"id": "new"}, "update-project": {"artifacts": {"retention": "9d"}},
              "query-events": {"sql": "select 1", "format": "csv"}, "query-artifacts": {"object_ids": [api.file.id]}}
    for name in (*bodies, "list-projects", "get-project", "list-keys", "create-instance-key", "list-instance-keys",
                 "get-artifact", "retry-artifact", "seal-history", "get-seal-status", "pause-sinks", "get-sinks",
                 "resume-sinks", "get-status", "get-project-status"):
        response = api(name, api.admin, bodies.get(name), object_id=api.file.id)
        assert response.status < 300, (name, response.body)
    assert api.door.post(api.other.api + "/events", {"events": [{"event": "e"}]}, bearer(api.admin)).status == 200
    assert verify(api.server.data)["ok"]


def test_keys_cannot_widen_their_reach(api):
    grantable = PROJECT_SCOPES | set(IMPLIED)
    for creator in "project:manage", "projects:admin":
        token = api.key(creator)
        for scope in SCOPES | {"instance:admin"}:
            assert api.create_key(token, ["query:read", scope]).status == (201 if scope in grantable else 403), scope
        instance_key = api("list-instance-keys", api.admin).json["keys"][0]
        assert api("revoke-key", token, key_id=instance_key["id"]).status == 404
    assert api.create_key(api.admin, ["instance:admin"]).json["error"] == "invalid_key"
    assert api("create-instance-key", api.admin, {"scopes": ["query:read"]}).json["error"] == "invalid_key"


REPORTS = {"get-traffic": {}, "get-traffic-lists": {}, "get-trend": {}, "get-funnel": {"steps": ["a", "b"]},
           "get-retention": {}}


def test_reports_read_opens_only_the_reports(api):
    """test_every_operation_refuses_missing_and_wrong_keys checks that each operation keeps to its scopes."""
    opened = {name for name, operation in api.contract.operations.items() if "reports:read" in operation["x-scopes"]}
    assert opened == {*REPORTS, "get-session"}
    exclude = {"persons": {"email": "boss@example.com"}}
    assert api("update-project", api.admin, {"exclude": exclude}, id="other").status == 200
    api.server.settle("other")
    viewer, analyst = api.key("reports:read", project="other"), api.key("reports:read", "query:read", project="other")
    for name, body in REPORTS.items():
        response = api(name, viewer, body, id="other")
        assert (response.json["sql"], response.json["exclusions"]) == ("", ["persons"]) and b"boss" not in response.body
        assert "boss" in api(name, analyst, body, id="other").json["sql"]
        assert api(name, viewer, body).status == 403
        failed = api(name, viewer, {**body, "timezone": "No/Where"}, id="other")
        assert failed.status == 400 and b"DB::Exception" not in failed.body
    assert api("update-project", api.admin, {"exclude": {}}, id="other").status == 200


@pytest.mark.parametrize("name, body, allowed", [
    *((name, {"person_filters": {"email": {"starts_with": "a"}}}, False) for name in REPORTS),
    *((name, {"exact": True}, False) for name in REPORTS),
    *((name, body, allowed) for name in ("get-trend", "get-funnel", "get-retention") for body, allowed in (
        ({"person_breakdown": "email"}, False), ({"breakdown": "email"}, False), ({"breakdown": "$current_url"}, False),
        ({"filters": {"$os": "iOS", "email": "a"}}, False), ({"breakdown": "$page", "filters": {"$os": "iOS"}}, True))),
    ("get-trend", {"sum": "revenue"}, False), ("get-funnel", {"list_dropped": True}, False),
    ("get-funnel", {"step_filters": [{}, {"email": "a"}]}, False),
    ("get-funnel", {"step_filters": [{}, {"$page": "/"}]}, True),
    ("get-traffic", {"filters": {"page": {"contains": "blog"}}}, True)])
def test_reports_read_sees_no_persons_and_few_properties(api, name, body, allowed):
    api.server.settle("files")
    assert api(name, api.key("reports:read"), {**REPORTS[name], **body}).status == (200 if allowed else 403)


@pytest.mark.parametrize("scope", ["project:manage", "projects:admin"])
def test_project_manage_sets_no_host_path(api, scope):
    token = api.key(scope)
    assert api("update-project", token, {"artifacts": {"retention": "8d"}}).json["artifacts"]["retention"] == "8d"
    for setting in ("directory", "credentials_file"):
        for path in (api.files.place, api.files.place / "missing"):
            assert api("update-project", token, {"artifacts": {setting: str(path)}}).status == 403
    assert [project["id"] for project in api("list-projects", token).json["projects"]] == ["files"]


@pytest.mark.parametrize("scope, project, sees", [("deliveries:read", "files", True), ("artifacts:read", "files", True),
                                                  ("artifacts:read", "other", False), ("projects:admin", "other",
                                                                                       False),
                                                  ("deliveries:read", "other", False)])
def test_deliveries_read_keeps_to_its_project(api, scope, project, sees):
    wait_for(lambda: api("list-deliveries", api.admin, query="?state=verified").json["deliveries"], "the delivery")
    token = api.key(scope, project=project)
    for query in ("", "?state=verified"):
        assert bool(api("list-deliveries", token, query=query).json["deliveries"]) == sees
    assert api("list-deliveries", token, query="?project=files").status == (200 if sees else 403)
    [result] = api("query-artifacts", token, {"object_ids": [api.file.id]}).json["artifacts"]
    assert (result.get("project"), result.get("error")) == (("files", None) if sees else (None, "not_found"))


def test_history_scopes(api):
    for token, expected in ((api.key("metrics:read"), (401, 401, 200)),
                            (api.key("history:read"), (200, 401, 401)), (api.key("history:write"), (401, 200, 401)),
                            (api.key(*PROJECT_SCOPES, *IMPLIED), (401, 401, 401)), (api.admin, (200, 200, 200)),
                            ("history-token", (200, 200, 200))):
        headers = bearer(token)
        assert (api.server.get("/v1/events", headers=headers).status,
                api.server.append(batch("scopes"), headers=headers).status,
                api.server.get("/metrics", headers=headers).status) == expected


def test_revocation_stops_history_requests_in_progress(api):
    key = api("create-instance-key", api.admin, {"scopes": ["history:read", "history:write"]}).json
    body = json.dumps(batch("late")).encode()
    with contextlib.closing(api.server.connection(timeout=10)) as reader, \
            socket.create_connection((api.server.host, api.server.port), 10) as writer:
        reader.request("GET", "/v1/events?follow=true&source=live", headers=bearer(key["token"]))
        stream = reader.getresponse()
        assert any(b"caught_up" in line for line in stream)
        api.server.append(batch("before", source="live"), unix=True)
        assert b'"before"' in stream.readline()
        writer.sendall(f"POST /v1/events HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {key['token']}\r\n"
                       f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n"
                       "Expect: 100-continue\r\n\r\n".encode())
        assert writer.recv(100).startswith(b"HTTP/1.1 100")
        assert api("revoke-instance-key", api.admin, key_id=key["id"]).status == 204
        writer.sendall(body)
        assert writer.recv(100).startswith(b"HTTP/1.1 401")
        api.server.append(batch("after", source="live"), unix=True)
        with pytest.raises((http.client.IncompleteRead, ConnectionResetError)):
            stream.read(1)


@contextlib.contextmanager
def terminal_with(typed):
    keyboard, terminal = pty.openpty()
    try:
        os.write(keyboard, typed)
        yield terminal
    finally:
        os.close(keyboard)
        os.close(terminal)


@pytest.mark.parametrize("flags, typed, revoked", [((), None, False), (("--yes",), None, True),
                                                   ((), b"no\n", False), ((), b"yes\n", True)])
def test_destructive_commands_need_confirmation(api, flags, typed, revoked):
    key = api("create-instance-key", api.admin).json
    with terminal_with(typed or b"") as terminal:
        result = api.server.cli("key", "revoke", "--instance", key["id"], *flags, check=0 if revoked else 2,
                                stdin=terminal if typed else subprocess.DEVNULL)
    assert api("get-status", key["token"]).status == (401 if revoked else 200)
    assert (f'KEY_ID "{key["id"]}"' in result.stderr) == (typed is not None)


@pytest.mark.parametrize("command, target", [
    (("saved-query", "delete", "files", "weekly"), 'NAME "weekly"'),
    (("event", "erase", "files", "--distinct-id", "Zoë\x1b[2J"), 'DISTINCT_ID "Zoë?[2J"')])
def test_a_prompt_names_what_it_deletes(api, command, target):
    with terminal_with(b"no\n") as terminal:
        shown = api.server.cli(*command, check=2, stdin=terminal).stderr.partition("Type yes")[0]
    assert 'PROJECT "files"' in shown and target in shown


@pytest.mark.parametrize("command, operand", [(("artifact", "delete", "", "--yes"), "OBJECT_ID"),
                                              (("artifact", ""), "OBJECT_ID"),
                                              (("key", "revoke", "files", ""), "KEY_ID"),
                                              (("key", "list", ""), "PROJECT")])
def test_an_empty_operand_is_named(api, command, operand):
    error = api.server.cli(*command, check=1).stderr
    assert f'{operand} "" is empty' in error and "not_found" in error


def test_a_usage_error_comes_before_an_empty_operand(api):
    assert "--days: must be a number" in api.server.cli("event-retention", "preview", "", "--days", "x", check=2).stderr


def test_json_options(api, workdir):
    command = ("project", "set", "files", "--json", "--artifacts")
    for days, encoding in enumerate(("utf-8", "utf-8-sig", "utf-16"), 2):
        (workdir / "settings").write_text(f'{{"retention":\r\n"{days}d"}}\r\n', encoding)
        result = api.server.cli(*command, f"@{workdir}/settings", check=0)
        assert json.loads(result.stdout)["artifacts"]["retention"] == f"{days}d"
    for value in ("", "{", '{},"name":"x"', f"@{workdir}/missing"):
        assert "--artifacts" in api.server.cli(*command, value, check=2).stderr


def test_every_command_has_help(api):
    overview = tallyman("--help").stdout
    for operation in api.contract.operations.values():
        if operation["x-command"]:
            assert operation["x-command"] in overview
            assert operation["summary"] in tallyman(*operation["x-command"].split(), "--help").stdout


@pytest.mark.integration
def test_the_document_is_valid_openapi(api):
    def validate(document):
        return json.loads(subprocess.check_output(["node", ROOT / "build/openapi/validate.mjs"],
                                                  input=json.dumps(document).encode(), timeout=HANG_SECONDS))

    def check_object(pairs):
        assert len(dict(pairs)) == len(pairs), "a name occurs twice"
        if "schema" in dict(pairs):
            jsonschema.Draft202012Validator.check_schema(dict(pairs)["schema"])
        return dict(pairs)

    subprocess.run([ROOT / "scripts/npm-install", "build/openapi", "tests/openapi"], check=True, timeout=HANG_SECONDS)
    document = json.loads(api("get-openapi", None).body, object_pairs_hook=check_object)
    ids = [operation["operationId"] for methods in document["paths"].values() for operation in methods.values()]
    assert len(ids) == len(set(ids)), "an id occurs twice"
    assert validate(document) == {"valid": True, "version": "3.1"}
    assert not validate({**document, "info": {}})["valid"]
