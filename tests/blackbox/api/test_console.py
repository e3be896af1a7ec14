"""The console's files and sessions, and the endpoints that its views need."""
import json

import pytest

from capture_kit import Door
from conftest import ROOT, batch
from contract import Contract
from waiting import wait_for

pytestmark = pytest.mark.no_engine
SESSION = "/api/v1/session"


def new_code(server, *flags):
    return server.cli("console", *flags, check=0).stdout.strip().split("/console/#")[1]


def sign_in(server, origin, **credential):
    return server.request("POST", SESSION, json.dumps(credential), {"Origin": origin} if origin else {})


def headers_of(response):
    return {"Cookie": f"other=1; {response.headers['set-cookie'].split(';')[0]}; last=2",
            "X-Tallyman-CSRF": response.json["csrf_token"]}


def test_the_root_leads_to_the_embedded_files(server):
    root = server.get("/")
    assert (root.status, root.reason, root.headers["location"]) == (302, "Found", "/console/")
    assert b"tallyman console" in root.body
    for path in (ROOT / "src/console/web").iterdir():
        assert server.get(f"/console/{path.name}").body == path.read_bytes(), path.name
    assert "default-src 'none'" in server.get("/console/").headers["content-security-policy"]
    assert server.get("/console/missing.js").status == 404


def test_a_session_needs_cookie_token_and_origin(server):
    code, foreign = new_code(server), "http://127.0.0.1:1"
    assert [sign_in(server, origin, code=code).status for origin in (None, foreign, "null")] == [403] * 3
    response = Contract(server).check("create-session", sign_in(server, server.url, code=code))
    assert response.headers["set-cookie"].endswith("; HttpOnly; SameSite=Strict; Path=/")
    assert sign_in(server, server.url, code=code).status == 401
    good, second = headers_of(response), headers_of(sign_in(server, server.url, code=new_code(server)))
    assert "instance:admin" in server.get(SESSION, headers=good).json["scopes"]
    for bad in (*({name: good[name]} for name in good), *({**good, name: second[name]} for name in good),
                {**good, "Origin": foreign}, {**good, "Authorization": "Bearer wrong"}):
        assert server.get(SESSION, headers=bad).status == 401, bad
    assert server.request("DELETE", SESSION, headers=good).status == 401
    good["Origin"] = server.url
    assert server.request("POST", SESSION + "/links", headers=good).status == 403
    assert server.request("DELETE", SESSION, headers=good).status == 204
    assert [server.get(SESSION, headers=each).status for each in (good, second)] == [401, 200]
    assert code not in server.log


def test_a_session_has_the_rights_and_lifetime_of_its_key(server):
    shop, other = Door(server).project("shop"), Door(server).project("other")
    key = json.loads(server.cli("key", "create", "shop", "--scopes", "events:read", "--json", check=0).stdout)
    used, unused = (server.request("POST", SESSION + "/links", headers={"Authorization": f"Bearer {key['token']}"})
                    .json["url"].split("#")[1] for _ in range(2))
    sessions = [headers_of(sign_in(server, server.url, **each)) for each in ({"key": key["token"]}, {"code": used})]
    for headers in sessions:
        paths = (shop.api + "/rejected", other.api + "/rejected", shop.api + "/keys", "/api/v1/activity")
        assert [server.get(path, headers=headers).status for path in paths] == [200, 403, 403, 403]
    assert sign_in(server, server.url, key=shop.token).status == 401
    viewer = json.loads(server.cli("key", "create", "shop", "--scopes", "reports:read", "--json", check=0).stdout)
    assert sign_in(server, server.url, key=viewer["token"]).status == 403
    server.request("DELETE", f"{shop.api}/keys/{key['id']}", unix=True)
    assert [server.get(SESSION, headers=each).status for each in sessions] == [401, 401]
    assert sign_in(server, server.url, code=unused).status == 401


@pytest.mark.integration
def test_public_url_decides_the_origin(make_server):
    server = make_server("--public-url", "https://tally.example")
    assert "https://tally.example/console/" in sign_in(server, server.url, code=new_code(server)).json["message"]
    response = sign_in(server, "https://tally.example", code=new_code(server))
    cookie = response.headers["set-cookie"]
    assert cookie.startswith("__Host-tallyman_443=") and cookie.endswith("; Secure")
    assert server.get(SESSION, headers=headers_of(response)).status == 200
    refused = make_server("--public-url", "http://tally.example", name="plain").cli("console")
    assert refused.returncode != 0 and "HTTPS or loopback" in refused.stderr


@pytest.mark.integration
def test_activity_and_newest_first(server, workdir):
    def pages(path, rows, cursor):
        target = f"{path}newest_first=true&limit=2"
        first = server.get(target, unix=True).json
        return first[rows] + server.get(f"{target}&{cursor}={first['next_' + cursor]}", unix=True).json[rows]

    shop = Door(server).project("shop")
    shop.batch([shop.event(), *[{"event": "no user"}] * 3])
    wait_for(lambda: server.get("/api/v1/activity", unix=True).json["samples"][-1]["events_pending"], "the gauge")
    activity = Contract(server).check("get-activity", server.get("/api/v1/activity", unix=True)).json
    assert [activity["samples"][-1][f"events_{name}"] for name in ("accepted", "rejected", "pending")] == [1, 3, 1]
    assert activity["projects"][0]["delivery"]["pending"] == 1 and activity["disk_free_bytes"] > 0
    assert [row["index"] for row in pages(shop.api + "/rejected?", "rejected", "after_id")] == [3, 2, 1]

    (workdir / "out").mkdir()
    server.cli("project", "create", "files", "--sink", "directory", "--directory", str(workdir / "out"), check=0)
    for name in "abc":
        server.append(batch(name))
        (workdir / name).write_text(name)
        server.cli("put", str(workdir / name), "--project", "files", check=0)
    assert [event["batch_id"] for event in server.get("/v1/events?last=2").json["events"]] == ["b", "c"]
    wait_for(lambda: len(server.get("/api/v1/deliveries?state=verified", unix=True).json["deliveries"]) == 3,
             "delivery")
    oldest_first = [row["filename"] for row in server.get("/api/v1/deliveries", unix=True).json["deliveries"]]
    for path in ("/api/v1/deliveries?", "/api/v1/deliveries?state=verified&"):
        assert [row["filename"] for row in pages(path, "deliveries", "after")] == oldest_first[::-1]


def test_activity_counts_requests_with_an_unknown_key(server):
    shop = Door(server).project("shop")
    shop.batch([shop.event()])
    for path, body in (("/batch", {"api_key": "phc_old", "batch": [shop.event(), shop.event()]}),
                       ("/v1/track", {"writeKey": "old", "userId": "ann", "event": "paid"})):
        assert server.request("POST", path, json.dumps(body)).status == 401
    assert server.get("/api/v1/activity", unix=True).json["samples"][-1]["unknown_keys"] == 2
