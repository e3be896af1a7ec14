"""A key that is limited to some sources of the history."""
import contextlib
import http.client
import json

import capture_cluster
import cluster_kit
import pytest
from conftest import batch, event
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine
postgres, instance = cluster_kit.postgres, capture_cluster.instance
SCOPES = "history:read,history:write"
JSON = {"Content-Type": "application/json"}
ORIGIN = "https://tally.example"


@pytest.fixture
def server(make_server, workdir):
    (workdir / "token").write_text("t" * 40)
    (workdir / "token").chmod(0o600)
    return make_server("--generation-bytes", "1MiB", "--token-file", str(workdir / "token"), "--public-url", ORIGIN)


def new_key(server, sources="crm,shop", owner="--instance", scopes=SCOPES):
    limit = ["--sources", sources] if sources else []
    created = server.cli("key", "create", owner, "--scopes", scopes, *limit, "--json", check=0)
    return {"Authorization": "Bearer " + json.loads(created.stdout)["token"]}


def fill(server):
    return {source: server.append(batch("b", event(key=f"{source}-1"), source=source), unix=True).json["last_event_id"]
            for source in ("crm", "payroll", "sho", "shop", "shop2")}


def post(server, path, body, headers):
    return server.request("POST", path, json.dumps(body), {**JSON, **headers})


def names(rows):
    return [f"{row['source']}/{row['stream']}" for row in rows]


def assert_limited(server, headers):
    assert names(server.get("/v1/events", headers=headers).json["events"]) == ["crm/s", "shop/s"]
    assert server.append(batch("new", source="payroll"), headers=headers).status == 403


def test_reads_show_its_sources_and_the_erasures(server):
    key = new_key(server)

    def follow():
        connection = server.connection()
        connection.request("GET", "/v1/events?follow=true", headers=key)
        response, events = connection.getresponse(), []
        while (record := json.loads(response.readline()))["type"] != "caught_up":
            events += record["events"]
        return response, events

    live, _ = follow()
    ids = fill(server)
    server.cli("retire", "payroll", "--yes", check=0)
    retirement = server.get("/v1/events?last=1", unix=True).json["last_event_id"]
    server.cli("erase", "--source", "payroll", "--record-key", "payroll-1", "--yes", check=0)
    expected = ["crm/s", "shop/s", "system/tallyman.erasures"]
    for query, rows in [("", expected), ("last=2", expected[1:]), ("source=system", expected[2:]),
                        ("record_key=payroll", []), ("source=shop", ["shop/s"]),
                        ("occurred_since=1969-01-01", expected), ("occurred_until=9000-01-01&last=2", expected[1:]),
                        ("contains=payroll", []), ("record_key=payroll-1", [])]:
        response = server.get("/v1/events?" + query, headers=key)
        assert names(response.json["events"]) == rows and b"payroll" not in response.body, query
    assert names(follow()[1]) == expected
    assert names(server.get("/v1/streams?limit=3", headers=key).json["streams"]) == expected
    for target in ("events?source=payroll", "events?source=shop&source=absent", "events?source=crm+shop",
                   "streams?source=payroll", f"proofs/{ids['payroll']}", f"proofs/{retirement}",
                   "events?follow=true&source=sho"):
        for accept in "*/*", "application/json":
            response = server.get("/v1/" + target, headers={**key, "Accept": accept})
            assert (response.status, response.json.get("error")) == (403, "forbidden"), target
    for target in f"proofs/{ids['shop']}", "head", "checkpoint", "consistency?old=1":
        assert server.get("/v1/" + target, headers=key).status == 200
    assert len(server.get("/v1/events", headers=new_key(server, None)).json["events"]) == 7
    server.stop()
    assert names(e for line in live for e in json.loads(line).get("events", [])) == expected


def test_writes_need_the_source(server):
    key, ids = new_key(server, "shop,next"), fill(server)
    for source, status in ("payroll", 403), ("shop", 200):
        for body in (batch("b", event(key=f"{source}-1")), batch("small"), batch("large", event(payload="x" * 100000))):
            assert server.append({**body, "source": source}, headers=key).status == status
        retired = post(server, "/v1/sources/retire", {"source": source}, key)
        assert retired.status == status
        marker = event(stream="groundhog.source_lineage", key=source, kind="source_succeeded", payload={
            "v": 1, "predecessor_source": source,
            "predecessor_final_frontier": retired.json.get("final_frontier", ids[source])})
        assert server.append(batch("first", marker, source="next"), headers=key).status == status
    assert len(server.get("/v1/events?source=payroll", unix=True).json["events"]) == 1


def test_an_erasure_needs_its_scope_and_the_source(server):
    server.cli("project", "create", "web", check=0)
    ids = fill(server)

    def erase(key, *sources):
        return post(server, "/api/v1/erasures", {"event_ids": [ids[source] for source in sources]}, key)

    def erased():
        return [e["source"] for e in server.get("/v1/events", unix=True).json["events"] if e["payload"] is None]

    key = new_key(server, scopes="history:erase")
    assert "history:erase" in erase(new_key(server), "crm").json["message"]
    for sources in ["payroll"], ["sho"], ["crm", "shop2"]:
        refused = erase(key, *sources)
        assert refused.status == 403 and sources[-1] not in refused.json["message"]
    assert len(server.get("/v1/events", unix=True).json["events"]) == 5
    assert server.get("/v1/events", headers=key).status == server.append(batch("new"), headers=key).status == 401
    for one, sources in (key, ["crm", "shop"]), (new_key(server, None, "web", "history:erase"), ["payroll"]):
        path = "/api/v1/erasures/" + erase(one, *sources).json["erasure_event_id"]
        wait_for(lambda: server.get(path, headers=one).json["state"] == "erased", "the erasure")
    assert erased() == ["crm", "payroll", "shop"]


def test_a_mistake_creates_no_wider_key(server):
    server.cli("project", "create", "web", check=0)
    most = [f"{n:0128}" for n in range(32)]
    mistakes = [("--instance", "--scopes", SCOPES, "--sources", sources)
                for sources in ("", ",", "Shop", "shop-*", "system", ",".join([*most, "a"]))]
    mistakes += [(*more, "--sources", "shop") for more in (
        ["--instance"], ["--instance", "--scopes", "instance:admin,history:read"], ["web", "--kind", "capture"],
        ["web", "--scopes", "query:read"])]
    for arguments in mistakes:
        refused = server.cli("key", "create", *arguments)
        assert refused.returncode != 0 and "sources" in refused.stderr, arguments
    new_key(server, "crm,shop,crm")
    assert server.cli("key", "list", "--instance", check=0).stdout.count("crm") == 1
    key = new_key(server, ",".join(most), "web", SCOPES + ",projects:admin")
    assert ",".join(most) in server.cli("key", "list", "web", check=0).stdout
    assert server.append(batch("b", source=most[-1]), headers=key).status == 200
    assert len(server.get("/v1/events", headers=key).json["events"]) == 1
    wider = {"kind": "service", "name": "wider", "scopes": ["history:read"]}
    assert post(server, "/api/v1/projects/web/keys", wider, key).status == 403
    server.cli("project", "delete", "web", "--yes", "--wait", str(HANG_SECONDS), check=0)
    assert server.get("/v1/events", headers=key).status == 401


def test_a_sign_in_and_a_restore_keep_the_limit(server, make_server, workdir):
    key = new_key(server)
    fill(server)
    for remember in False, True:
        response = post(server, "/api/v1/session", {"key": key["Authorization"].split()[1], "remember": remember},
                        {"Origin": ORIGIN})
        session = {"Cookie": response.headers["set-cookie"].split(";")[0],
                   "X-Tallyman-CSRF": response.json["csrf_token"], "Origin": ORIGIN}
        assert_limited(server, session)
    server.kill()
    assert_limited(server.start(), session)
    server.cli("backup", str(workdir / "backup"), check=0)
    restored = make_server("--generation-bytes", "1MiB", name="restored", start=False)  # it needs no credential
    restored.cli("restore", str(workdir / "backup"), "--verify", check=0)
    assert_limited(restored.start(), key)


def test_revoking_does_not_widen_a_key_on_a_server_without_a_token(make_server):
    server = make_server("--public-url", ORIGIN, "--proxy-authenticates", "on")
    limited, unlimited = new_key(server, scopes="history:write"), new_key(server, None)
    fill(server)
    signed_in = post(server, "/api/v1/session", {"key": limited["Authorization"].split()[1]}, {"Origin": ORIGIN})
    session = {"Cookie": signed_in.headers["set-cookie"].split(";")[0], "X-Tallyman-CSRF": signed_in.json["csrf_token"]}
    for headers in limited, session:  # such a server does not check scopes
        assert names(server.get("/v1/events", headers=headers).json["events"]) == ["crm/s", "shop/s"]
    with contextlib.closing(server.connection()) as follower:
        follower.request("GET", "/v1/events?follow=true", headers=limited)
        stream = follower.getresponse()
        while json.loads(stream.readline())["type"] != "caught_up":
            pass
        for key in json.loads(server.cli("key", "list", "--instance", "--json", check=0).stdout)["keys"]:
            server.cli("key", "revoke", "--instance", key["id"], "--yes", check=0)
        server.append(batch("later", source="shop"))
        with contextlib.suppress(http.client.IncompleteRead, ConnectionResetError):
            assert all(b"later" not in line for line in stream)

    for restart in False, True:
        if restart:
            server.kill()
            server.start()
        for headers in limited, session:
            for target in "events", "streams", "head", "events?follow=true":
                assert server.get("/v1/" + target, headers=headers).status == 401, target
            assert server.append(batch("new", source="payroll"), headers=headers).status == 401
            assert post(server, "/v1/sources/retire", {"source": "payroll"}, headers).status == 401
            assert server.get("/healthz", headers=headers).status == 200
        assert server.get("/v1/events", headers=limited, unix=True).status == 401
        for headers in unlimited, {"Authorization": "Bearer tms_unknown"}:
            assert len(server.get("/v1/events", headers=headers).json["events"]) == 6


@pytest.mark.integration
def test_a_takeover_keeps_the_limit(instance):
    first = instance.first()
    instance.node("b")
    key = {**new_key(first), "X-Forwarded-For": "192.0.2.1"}  # or the node's socket would give it all rights
    fill(first)
    assert_limited(first, key)
    instance.lose(first)
    assert_limited(instance.active(), key)
