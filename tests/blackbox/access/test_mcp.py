"""The MCP protocol, its authorization and the stdio bridge, with plain requests."""
import concurrent.futures
import json
import socket

import pytest
from access_kit import bearer, message, tool_call, unpack, use_tool
from capture_kit import serving
from conftest import tallyman
from contract import Contract

VERSION = "io.modelcontextprotocol/protocolVersion"
CAPABILITIES = "io.modelcontextprotocol/clientCapabilities"
SHOP = {"id": "shop"}


@pytest.fixture(scope="module")
def api():
    with serving() as door:
        door.shop, door.other = door.project("shop"), door.project("other")
        door.admin = door.call("POST", "/api/v1/keys", {}).json["token"]
        yield door


def new_key(api, *scopes):
    return api.call("POST", api.shop.api + "/keys", {"kind": "service", "name": "agent", "scopes": scopes}).json


def post(api, body, headers=None, target="/mcp"):
    return api.post(target, body, {**bearer(api.admin), **(headers or {})})


def failure(response):
    return response.status, response.json["error"]["code"]


def test_the_handshake(api):
    for wanted, offered in (("2025-06-18",) * 2, ("2025-11-25",) * 2, ("2024-11-05", "2025-11-25")):
        result = post(api, message("initialize", protocolVersion=wanted)).json["result"]
        assert (result["protocolVersion"], result["capabilities"]) == (offered, {"tools": {}})
    assert post(api, {"jsonrpc": "2.0", "method": "notifications/initialized"}).status == 202
    assert post(api, {**message("ping"), "id": 2 ** 70}).json == {"jsonrpc": "2.0", "id": 2 ** 70, "result": {}}
    assert failure(post(api, message("resources/list"))) == (200, -32601)
    assert failure(post(api, tool_call("other"))) == (200, -32602)


def test_the_stateless_revision_needs_matching_headers(api):
    def send(method, version="2026-07-28", headers=None, meta=((CAPABILITIES, {}),), **params):
        return post(api, message(method, _meta={VERSION: version, **dict(meta)}, **params),
                    {"MCP-Protocol-Version": version, "Mcp-Method": method, **(headers or {})})

    for method in ("server/discover", "tools/list"):
        result = send(method).json["result"]
        assert (result["resultType"], result["ttlMs"], result["cacheScope"]) == ("complete", 0, "private")
    for meta in ({}, {CAPABILITIES: None}):
        assert failure(send("tools/list", meta=meta)) == (400, -32602)
    assert failure(send("ping")) == failure(send("initialize")) == (404, -32601)
    assert send("ping", "2099-01-01").json["error"]["data"] == {
        "requested": "2099-01-01", "supported": ["2026-07-28", "2025-11-25", "2025-06-18"]}
    assert failure(post(api, message("ping"), {"MCP-Protocol-Version": "1"})) == (400, -32022)
    assert failure(post(api, message("tools/list"), {"MCP-Protocol-Version": "2026-07-28"})) == (400, -32020)
    named = {"Mcp-Name": "=?base64?dGFsbHltYW5fY2FsbA==?="}
    assert send("tools/call", headers=named, name="tallyman_call").status == 200
    for wrong in ({"Mcp-Name": "tallyman_read"}, {"Mcp-Method": "ping"}, {"MCP-Protocol-Version": "2025-11-25"}):
        assert failure(send("tools/call", headers={**named, **wrong}, name="tallyman_call")) == (400, -32020)


@pytest.mark.parametrize("body, code", [
    (b"", -32700), (b"{", -32700), (b'"\xff"', -32700), (b"[" * 999, -32700), ([message("ping")], -32600),
    ({**message("ping"), "id": None}, -32600), ({**message("ping"), "jsonrpc": "1.0"}, -32600),
    (message("a\r\nb"), -32600), ({**message("ping"), "params": []}, -32602),
    (b'{"jsonrpc":"2.0","id":1,"method":"ping","method":"tools/list"}', -32600)], ids=lambda value: str(value)[:20])
def test_malformed_messages(api, body, code):
    assert failure(post(api, body)) == (400, code)


def test_http_rules(api):
    ping = message("ping")
    for token in (None, api.shop.token, "tms_" + "0" * 40):
        response = api.post("/mcp", ping, bearer(token))
        assert (response.status, response.headers["www-authenticate"]) == (401, "Bearer")
    assert [api.call(method, "/mcp").status for method in ("GET", "DELETE")] == [405, 405]
    assert post(api, ping, {"Origin": api.server.url}).status == 200
    assert post(api, ping, {"Origin": "http://other.example", "Host": "other.example"}).status == 403
    assert post(api, ping, {"Content-Type": "text/plain"}).status == 415
    assert post(api, ping, target="/mcp?readonly=1").status == 400
    assert post(api, b" " * (2 ** 20 + 1)).status == 413
    assert api.server.get("/.well-known/oauth-protected-resource/mcp").status == 404


def test_a_console_session_does_not_open_mcp(api):
    headers = {"Origin": api.server.url}
    session = api.post("/api/v1/session", {"key": api.admin}, headers)
    headers.update({"Cookie": session.headers["set-cookie"].split(";")[0],
                    "X-Tallyman-CSRF": session.json["csrf_token"]})
    assert api.server.get(api.shop.api, headers=headers).status == 200
    assert api.post("/mcp", message("ping"), headers).status == 401


def test_every_operation_is_described_or_withheld(api):
    def listed(target):
        return {o["operation_id"] for o in use_tool(api, api.admin, "operations", target=target)[1]["operations"]}

    operations, offered = Contract(api.server).operations, listed("/mcp")
    assert listed("/mcp?read_only=1") == {name for name in offered if operations[name]["x-effect"] == "read"}
    assert not offered & {"create-project", "create-key", "create-instance-key", "create-grant", "create-session",
                          "create-console-link", "create-pipeline", "update-pipeline", "rotate-pipeline-secret"}
    for name, operation in operations.items():
        assert not operation["x-hidden"] or operation["x-scopes"] == ["instance:admin"], "MCP checks only scopes"
        if name not in offered:
            assert "not available over MCP" in use_tool(api, api.admin, "call", name)[1]["message"]
            continue
        schemas = use_tool(api, api.admin, "operations", name)[1]
        assert schemas["path"]["required"] == [p["name"] for p in operation["parameters"] if p["in"] == "path"]
        if operation["x-effect"] != "read":
            assert "use tallyman_call" in use_tool(api, api.admin, "read", name)[1]["message"]
    assert failure(post(api, tool_call("call", "pause-sinks"), target="/mcp?read_only=1")) == (200, -32602)


def test_a_key_has_the_same_rights_as_in_the_api(api):
    key = new_key(api, "events:read")
    catalog = use_tool(api, key["token"], "operations")[1]
    assert catalog["projects"] == ["shop"]
    assert "list-keys" not in [o["operation_id"] for o in catalog["operations"]]
    assert use_tool(api, key["token"], "read", "list-rejected-events", path=SHOP, query={"limit": 5}, body=None) == (
        200, api.call("GET", api.shop.api + "/rejected").json)
    for name, path in (("list-rejected-events", {"id": "other"}), ("list-keys", SHOP), ("pause-sinks", {})):
        assert use_tool(api, key["token"], "call", name, path=path)[0] == 403
    assert use_tool(api, api.admin, "call", "revoke-key", path={**SHOP, "key_id": key["id"]}) == (204, None)
    assert api.post("/mcp", message("ping"), bearer(key["token"])).status == 401


@pytest.mark.parametrize("name, arguments, status, text", [
    (None, {}, 400, "operation_id is missing"), ("nothing", {}, 404, "unknown operation_id"),
    ("get-project", {}, 400, "path.id is missing"), ("get-project", {"path": "shop"}, 400, "path must be an object"),
    ("get-project", {"path": {"id": "shop/keys"}}, 400, "one path segment"),
    ("get-project", {"path": {"id": "shop\0"}}, 400, "one path segment"),
    ("get-project", {"path": {"id": "missing"}}, 404, "no such project"),
    ("query-events", {"path": SHOP, "sql": "select 1"}, 400, 'unknown argument "sql"'),
    ("query-events", {"path": SHOP, "body": {"query": "select 1"}}, 400, '"query"; the valid ones are sql, format'),
    ("query-events", {"path": SHOP}, 400, "sql is missing"),
    ("update-project", {"path": SHOP, "body": {"name": "x" * 70000}}, 413, "at most 65536 bytes")])
def test_a_mistake_is_a_tool_error_that_names_the_cause(api, name, arguments, status, text):
    result = use_tool(api, api.admin, "call", name, **arguments)
    assert result[0] == status and text in result[1]["message"]


def test_a_key_is_offered_only_the_tools_that_it_can_use(api):
    def offered(*scopes, target="/mcp"):
        headers = bearer(new_key(api, *scopes)["token"]) if scopes else None
        tools = post(api, message("tools/list"), headers, target).json["result"]["tools"]
        return {tool["name"].removeprefix("tallyman_"): tool for tool in tools}

    general, analyses = {"operations", "read"}, {"sql", "catalog", "traffic", "trend", "funnel", "retention", "person"}
    reader = offered("query:read", "events:read", "deliveries:read", "history:read", "metrics:read")
    assert set(reader) == general | analyses
    assert all(tool["annotations"]["readOnlyHint"] for tool in reader.values())
    assert set(offered("reports:read")) == general | {"traffic", "trend", "funnel", "retention"}
    assert set(offered("events:edit")) == general | {"call"}
    assert set(offered(target="/mcp?read_only=1")) == general | analyses | {"problems"}
    schema = reader["sql"]["inputSchema"]
    assert (list(schema["properties"]), schema["required"]) == (["project", "sql", "params"], ["project", "sql"])


@pytest.mark.parametrize("tool, arguments, status, text", [
    ("sql", {"project": "shop", "query": "select 1"}, 400, "the valid ones are project, sql, params"),
    ("sql", {"sql": "select 1"}, 400, "project must be"), ("funnel", {"project": "shop"}, 400, "steps is missing"),
    ("person", {"project": "other", "text": "ann"}, 403, ""), ("problems", {}, 403, "")])
def test_a_task_tool_checks_arguments_and_rights(api, tool, arguments, status, text):
    result = use_tool(api, new_key(api, "query:read")["token"], tool, **arguments)
    assert result[0] == status and text in result[1]["message"]


@pytest.mark.parametrize("tool, arguments", [
    ("sql", {"sql": "select 1"}), ("catalog", {}), ("person", {"text": "ann"}), ("trend", {"breakdown": "email"}),
    ("traffic", {"project": "other"})])
def test_reports_read_has_the_same_limits_over_mcp(api, tool, arguments):
    assert use_tool(api, new_key(api, "reports:read")["token"], tool, **{"project": "shop", **arguments})[0] == 403


def test_the_problems_tool_has_only_the_problems(api):
    status, body = use_tool(api, api.admin, "problems")
    assert (status, list(body)) == (200, ["problems"])
    expected = api.call("GET", "/api/v1/status").json["problems"]
    assert [p["code"] for p in body["problems"]] == [p["code"] for p in expected]


def bridge(lines, *options):
    result = tallyman("mcp", *options, input="\r\n".join(x if isinstance(x, str) else json.dumps(x) for x in lines))
    assert result.returncode == 0, result.stderr
    return sorted(map(json.loads, result.stdout.splitlines()), key=lambda response: response["id"] or 0)


def test_the_bridge_responds_to_each_request_once(api):
    reads = [{**tool_call("read", "get-project", path=SHOP), "id": n} for n in range(3, 40)]
    responses = bridge(["{", "", {"jsonrpc": "2.0", "method": "notifications/initialized"},
                        tool_call("call", "pause-sinks"), {**message("ping", pad="x" * 2 ** 20), "id": 2}, *reads],
                       "--data", api.server.data)
    assert [r["id"] for r in responses] == [None, *range(1, 40)]
    assert [r["error"]["code"] for r in responses[:3]] == [-32700, -32602, -32600]
    assert {unpack(r["result"])[1]["id"] for r in responses[3:]} == {"shop"}


def test_the_bridge_explains_failures(api, workdir):
    ping, key_file = [message("ping")], workdir / "key"
    key_file.touch(0o600)
    key_file.write_text(api.admin)
    assert [r["result"] for r in bridge(ping * 20, "--url", api.server.url, "--token-file", key_file)] == [{}] * 20
    assert "service key" in bridge(ping, "--url", api.server.url)[0]["error"]["message"]
    assert "is it running?" in bridge(ping, "--data", workdir)[0]["error"]["message"]
    assert "without /mcp" in tallyman("mcp", "--url", api.server.url + "/mcp").stderr


def test_the_bridge_sends_eight_at_a_time_and_never_retries():
    with socket.create_server(("127.0.0.1", 0)) as listener, concurrent.futures.ThreadPoolExecutor() as pool:
        listener.settimeout(20)
        responses = pool.submit(bridge, [message("ping")] * 8, "--url", f"http://127.0.0.1:{listener.getsockname()[1]}")
        for connection in [listener.accept()[0] for _ in range(8)]:
            with connection:
                assert connection.recv(4096).startswith(b"POST /mcp?read_only=1 ")
        assert ["may have taken effect" in r["error"]["message"] for r in responses.result()] == [True] * 8
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()
