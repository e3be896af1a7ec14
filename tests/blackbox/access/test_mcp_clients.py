"""The unmodified official MCP clients and the conformance suite, against the embedded engine."""
import pathlib
import subprocess
import tempfile

import pytest
from access_kit import PROGRAMS, install_programs, program, sdk_client, use_tool
from capture_kit import Door, environment
from capture_world import TABLE, Far
from conftest import BINARY, SCRATCH, Server, free_port
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def api():
    with tempfile.TemporaryDirectory(dir=SCRATCH) as name:
        door = Door(Server(pathlib.Path(name) / "data", env=environment()))
        try:
            door.server.start()
            door.admin = door.call("POST", "/api/v1/keys", {}).json["token"]
            door.server.settle()
            yield door
        finally:
            door.server.stop()


@pytest.mark.parametrize("transport", ["http", "stdio"])
@pytest.mark.parametrize("sdk", [1, 2])
def test_an_agent_queries_events_and_retries_a_quarantined_one(api, sdk, transport):
    project = api.project()
    Far(api.server).ask(f"ALTER TABLE {TABLE} ADD CONSTRAINT no_refund CHECK event != 'refund'")
    project.native([{"event": name, "distinct_id": "d"} for name in ("signup", "refund")])
    wait_for(lambda: [project.delivery()[name] for name in ("pending", "quarantined")] == [1, 1], "the quarantine")
    Far(api.server).ask(f"ALTER TABLE {TABLE} DROP CONSTRAINT no_refund")
    options = {"http": {"url": api.server.url + "/mcp", "key": api.admin},
               "stdio": {"command": BINARY, "args": ["mcp", "--write", "--data", str(api.server.data)]}}

    with sdk_client(sdk=sdk, **options[transport]) as (connection, call):
        def read(name, **more):
            status, body = call("read", operation_id=name, path={"id": project.name}, **more)
            assert status == 200, body
            return body

        def events():
            return read("query-events", body={"sql": "SELECT event FROM events ORDER BY event"})["data"]

        assert sdk == 1 or connection["version"] == "2026-07-28"
        assert [t["name"] for t in connection["tools"] if not t["annotations"]["readOnlyHint"]] == ["tallyman_call"]
        assert call("sql", project=project.name, sql="SELECT event FROM events")[1]["data"] == [{"event": "signup"}]
        assert "retry-quarantined-event" in [o["operation_id"] for o in call("operations")[1]["operations"]]
        assert call("operations", operation_id="query-events")[1]["body"]["required"] == ["sql"]
        assert "distinct_id" in str(read("get-schema"))
        assert "signup" in str(read("get-catalog"))
        assert events() == [{"event": "signup"}]
        [event] = read("list-quarantined-events")["events"]
        assert call("call", operation_id="retry-quarantined-event",
                    path={"id": project.name, "event_id": event["event_id"]})[1]["requeued"]
        api.server.settle(project.name)
        assert events() == [{"event": "refund"}, {"event": "signup"}]


def test_query_results_arrive_whole_or_not_at_all(api):
    path = {"id": api.project().name}

    def query(sql, **more):
        return use_tool(api, api.admin, "read", "query-events", path=path, body={"sql": sql, **more})

    assert query("SELECT 'é' AS a", format="csv") == (200, '"a"\n"é"\n')
    assert query("SELECT unhex('ff0a') AS a")[1]["data"] == [{"a": "\ufffd\n"}]
    assert len(query("SELECT repeat('x', 250000) AS a")[1]["data"][0]["a"]) == 250000
    for result in (query("SELECT repeat('x', 270000)"), query("SELECT repeat('\"', 100000)", format="csv")):
        assert result[0] == 413 and "fewer rows" in result[1]["message"]
    assert query("DROP TABLE events")[0] == 400


@pytest.mark.no_engine
@pytest.mark.parametrize("scenario", ["server-initialize", "ping", "tools-list", "dns-rebinding-protection"])
def test_conformance(make_server, workdir, scenario):
    port = free_port()
    server = make_server("--public-url", f"http://127.0.0.1:{port}")
    key = Door(server).call("POST", "/api/v1/keys", {}).json["token"]
    with program("key_proxy.mjs", port, server.port, KEY=key) as proxy:
        assert "ready\n" in proxy.stdout
        install_programs()
        result = subprocess.run(["node", PROGRAMS / "node_modules/.bin/conformance", "server", "--scenario", scenario,
                                 "--url", f"http://127.0.0.1:{port}/mcp"],
                                cwd=workdir, capture_output=True, text=True, timeout=HANG_SECONDS)
    assert result.returncode == 0 and "SUCCESS" in result.stdout and " 0 failed" in result.stdout, result
