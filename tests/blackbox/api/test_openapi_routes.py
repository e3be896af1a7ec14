"""The OpenAPI document describes the real requests and responses of the history and the uploads."""
import base64
import json
import os
import shutil
import subprocess

import jsonschema
import pytest
from conftest import ROOT, batch, event
from contract import closed
from waiting import HANG_SECONDS

pytestmark = pytest.mark.no_engine


def resolve(value, document):
    if isinstance(value, list):
        return [resolve(item, document) for item in value]
    if not isinstance(value, dict):
        return value
    if "$ref" in value:
        _, _, section, name = value["$ref"].split("/")
        return resolve(document["components"][section][name], document)
    return {name: resolve(item, document) for name, item in value.items()}


def test_every_route_matches_its_description(server, workdir):
    document = server.get("/api/v1/openapi.json").json
    operations = {operation["operationId"]: (method.upper(), path, operation)
                  for path, methods in resolve(document["paths"], document).items()
                  for method, operation in methods.items() if "x-access" not in operation}
    succeeded = set()

    def call(name, status, body=None, accept="*/*", **values):
        method, path, operation = operations[name]
        values = {key.replace("_", "-") if key[0].isupper() else key: value for key, value in values.items()}
        parameters = {parameter["name"]: parameter for parameter in operation.get("parameters", [])}
        assert {key for key, parameter in parameters.items() if parameter.get("required")} <= set(values)
        query, headers = [], {"Accept": accept}
        for key, value in values.items():
            jsonschema.validate(value, parameters[key]["schema"])
            if parameters[key]["in"] == "query":
                query += [f"{key}={str(item).lower()}" for item in (value if isinstance(value, list) else [value])]
            elif parameters[key]["in"] == "header":
                headers[key] = str(value)
        if body is not None:
            (headers["Content-Type"], content), = operation["requestBody"]["content"].items()
            if content["schema"].get("format") != "binary":
                jsonschema.validate(body, content["schema"])
                body = json.dumps(body).encode()
        response = server.request(method, path.format(**values) + "?" * bool(query) + "&".join(query), body, headers)
        assert response.status == status, response.body
        described = operation["responses"]["default" if status >= 400 else str(status)]
        assert all(key.lower() in response.headers
                   for key, header in described.get("headers", {}).items() if header.get("required"))
        if response.body:
            media_type = response.headers["content-type"].split(";")[0]
            schema = described["content"][media_type]["schema"]
            if media_type == "application/json":
                complete = status < 400 or name == "append-events"
                jsonschema.validate(response.json, closed(schema) if complete else schema)
        if status < 400:
            succeeded.add(name)
        return response

    call("read-events", 200)
    guarded = batch("a", event(occurred_at="2026-01-01T00:00:00Z"),
                    stream_precondition={"stream": "s", "expected_frontier": None})
    first = call("append-events", 200, guarded).json["first_event_id"]
    call("append-events", 409, {**guarded, "batch_id": "b"})
    call("append-events", 409, batch("a"))
    call("append-events", 400, batch("c", event(occurred_at="2026-13-01T00:00:00Z")))
    assert call("read-events", 200, source=["x", "test"], stream=["s"], since="2020-01-01", last=1).json["events"]
    call("read-events", 200, kind=["k"], record_key="k", after=first, limit=1, follow=False)
    assert call("read-streams", 200, source="test", through=first, after="a/a", limit=1).json["streams"]
    call("retire-source", 200, {"source": "test", "v": 1})
    call("append-events", 409, batch("d"))
    call("read-head", 200)
    call("read-checkpoint", 200, size=1)
    for accept in "text/plain", "application/json":
        call("read-inclusion-proof", 200, accept=accept, event_id=first)
    call("read-consistency-proof", 200, old=1, size=2)

    server.cli("project", "create", "files", "--no-require-key", "--directory", str(workdir), "--no-require-checksum",
               check=0)
    tus = {"Tus_Resumable": "1.0.0"}
    call("describe-uploads", 204)
    call("create-upload", 400, **tus, project="missing", Upload_Length=2)
    kept = call("create-upload", 201, b"a", **tus, Upload_Length=2,
                Upload_Metadata="project " + base64.b64encode(b"files").decode()).headers["location"].split("/")[-1]
    call("get-upload-offset", 200, id=kept)
    call("get-receipt", 409, id=kept)
    assert "artifact-receipt" in call("send-upload", 204, b"b", **tus, id=kept, Upload_Offset=1).headers
    call("get-receipt", 200, id=kept)
    call("get-signed-receipt", 200, id=kept)
    assert len(call("check-uploads", 200, {"project": "files", "object_ids": [kept, "0" * 32]}).json["files"]) == 2
    unwanted = call("create-upload", 201, **tus, project="files", Upload_Defer_Length=1).headers["location"]
    call("cancel-upload", 204, **tus, id=unwanted.split("/")[-1])
    assert succeeded == set(operations)


@pytest.mark.integration
@pytest.mark.parametrize("prefixes", [
    pytest.param(("/v1/", "/api/v1/openapi"), id="history", marks=pytest.mark.essential),
    pytest.param("/", id="all", marks=pytest.mark.costly)])
def test_a_generated_typescript_client_appends_reads_and_handles_a_conflict(server, workdir, prefixes):
    subprocess.run([ROOT / "scripts/npm-install", "build/openapi-client", "tests/openapi/generator"],
                   env={**os.environ, "npm_config_prefer_offline": "true"}, check=True, timeout=HANG_SECONDS)
    (workdir / "node_modules").symlink_to(ROOT / "build/openapi-client/node_modules")
    document = server.get("/api/v1/openapi.json").json
    document["paths"] = {path: methods for path, methods in document["paths"].items() if path.startswith(prefixes)}
    (workdir / "openapi.json").write_text(json.dumps(document))
    shutil.copy(ROOT / "tests/openapi/generator/client.mts", workdir)
    for script in ROOT / "build/openapi-client/generate.mjs", "client.mjs":
        output = subprocess.run(["node", script, server.url], cwd=workdir, capture_output=True, text=True,
                                timeout=HANG_SECONDS)
        assert output.returncode == 0, output.stdout + output.stderr
    stored, = server.get("/v1/events").json["events"]
    assert json.loads(output.stdout) == [stored["event_id"]] * 3 + ["2026-01-01T00:00:00.000Z"]
