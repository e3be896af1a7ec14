"""Every route of a server as `setup` leaves it, against one list of who may use it.

The routes come from the server's own table, so a new one must refuse all four callers until it is listed here.
"""
import base64
import json
import re
import time
import urllib.parse
import uuid

import pytest
from setup_proxies import files  # noqa: F401 (a fixture)

pytestmark = pytest.mark.no_engine
METHODS = "GET", "POST", "PUT", "PATCH", "DELETE"
NOW = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
SECRET_NAME = "salaries.txt"


def listed(methods, paths):
    return {f"{method} {path}" for method in methods.split() for path in paths.split()}


ANYONE = (
    listed("GET", "/ /console /console/ /console/* /console/*/* /console/*/*/* /console/*/*/*/* /healthz /readyz "
                  "/api/v1/openapi.json /.well-known/oauth-protected-resource/*")
    # What SDKs load is the same for every project. The patterns under /i only report an unknown endpoint.
    | listed("GET", "/api/early_access_features /array/*/config /array/*/config.js /sourceConfig /static/* /static/*/* "
                    "/v1/projects/*/settings")
    | listed("GET POST", "/decide /flags /i/*/* /i/*/*/* /i/*/*/*/*")
    # An upload's random ID is the credential.
    | listed("GET", "/api/v1/artifacts/* /api/v1/receipts/* /api/v1/receipts/*/note") | listed("GET PATCH", "/files/*"))
PUBLIC_TOKEN = (
    listed("GET POST", "/batch /capture /e /engage /i/v0/e /track")
    | listed("POST",
             "/i/v0/ai /i/v0/ai/batch /i/v1/ai/events /i/v1/analytics/events /beacon/v1/batch /v1/batch/v1/batch "
             "/v1/import /v1/batch /v1/b /v1/alias /v1/a /v1/group /v1/g /v1/identify /v1/i /v1/page /v1/p "
             "/v1/screen /v1/s /v1/track /v1/t"))
# MCP's tools are operations, with their own checks.
ANY_KEY = listed("GET", "/api/v1/session") | listed("POST", "/mcp")
VIEWER = ANY_KEY | {f"POST /api/v1/projects/*/{report}" for report in (
    "traffic", "traffic/lists", "trend", "funnel", "retention")}
# These keep to the caller's project, so the test also looks for the shop's data in their responses.
OTHER_PROJECT = (ANY_KEY | listed("GET", "/api/v1/projects /api/v1/deliveries")
                 | listed("POST", "/api/v1/artifacts/query /api/v1/releases /api/v1/session/links")
                 | listed("DELETE", "/api/v1/artifacts/* /api/v1/releases/* /api/v1/session"))


def create_key(server, project, scopes):
    return server.cli("key", "create", project, "--scopes", ",".join(scopes), check=0).stdout.split()[-1]


def send(server, method, route, file_id, key):
    """A request for the project `shop` that is valid enough to reach the check of its credential."""
    path = re.sub(r"^(/files|/api/v1/(artifacts|receipts|releases))/\*", rf"\1/{file_id}", route)
    path = re.sub(r"^(/array|/v1/projects)/\*", rf"\1/{key or 'none'}",
                  path).replace("/projects/*", "/projects/shop").replace("*", "1")
    event = {"event": "e", "distinct_id": "u", "userId": "u", "type": "track"}
    body = json.dumps({} if route.startswith("/api/v1/") else {"api_key": key, "writeKey": key, **event,
                                                               "batch": [event]})
    headers = {"Content-Type": "application/json", **({"Authorization": f"Bearer {key}"} if key else {})}
    if route == "/files/receipts":
        body = json.dumps({"project": "shop", "object_ids": [file_id]})
    elif route.startswith("/files"):
        headers |= {"Tus-Resumable": "1.0.0", "Upload-Length": "1"}
        path, body = path + "?project=shop", None
    elif route in ("/api/v1/artifacts/query", "/api/v1/releases"):
        body = json.dumps({"object_ids": [file_id]})
    elif route.startswith("/i/v1/"):
        headers |= {"PostHog-Sdk-Info": "test/1.0", "PostHog-Attempt": "1", "PostHog-Request-Id": str(uuid.uuid4()),
                    "PostHog-Request-Timestamp": NOW, "User-Agent": "test/1.0"}
        body = json.dumps({"created_at": NOW, "batch": [{**event, "uuid": str(uuid.uuid4()), "timestamp": NOW}]})
    elif method == "GET" and not route.startswith("/api/v1/"):
        path += "?" + urllib.parse.urlencode({"data": base64.b64encode(body.encode()), "token": key, "writeKey": key})
    return server.request(method, path, None if method in ("GET", "DELETE") else body, headers)


def test_each_caller_may_use_only_what_is_listed(files, make_server, workdir):  # noqa: F811
    files.setup()
    server = make_server("--config", str(files.settings), "--log-level", "debug")
    routes = set(re.findall(r"route of site 0: (\S+)", server.log))
    document = server.get("/api/v1/openapi.json").json
    assert {re.sub(r"{\w+}", "*", path).rstrip("/") for path in document["paths"]} <= routes

    (workdir / "out").mkdir()
    (workdir / SECRET_NAME).write_text("content")
    shop = json.loads(server.cli("project", "create", "shop", "--directory", workdir / "out", "--json", check=0).stdout)
    server.cli("project", "create", "other", check=0)
    file_id = json.loads(server.cli("put", "shop", workdir / SECRET_NAME, "--verified", check=0,
                                    env={"XDG_STATE_HOME": str(workdir)}).stdout)["object_id"]
    scopes = {scope for methods in document["paths"].values() for operation in methods.values()
              for scope in operation.get("x-scopes", [])} | {"artifacts:write", "events:write", "projects:admin"}
    project_scopes = [scope for scope in scopes if not scope.startswith(("instance:", "history:", "metrics:"))]
    callers = {"anyone": ("", set()),
               "a public token": (shop["capture_token"], PUBLIC_TOKEN),
               "a viewer": (create_key(server, "shop", ["reports:read"]), VIEWER),
               "another project's key": (create_key(server, "other", project_scopes), OTHER_PROJECT)}

    for caller, (key, allowed) in callers.items():
        opened = set()
        for route in routes:
            for method in METHODS:
                response = send(server, method, route, file_id, key)
                if response.status not in (401, 403, 405):
                    opened.add(f"{method} {route}")
                if f"{method} {route}" not in ANYONE | PUBLIC_TOKEN:
                    assert SECRET_NAME.encode() not in response.body, (caller, method, route)
                    assert shop["capture_token"].encode() not in response.body, (caller, method, route)
        assert opened == ANYONE | allowed, caller
    assert (server.data / "uploads" / file_id).read_text() == "content"
    assert b"released_at" not in server.get(f"/api/v1/artifacts/{file_id}").body.replace(b'"released_at":null', b"")
