"""OAuth access tokens and grants, with oidc-provider as the issuer."""
import base64
import contextlib
import http.client
import json
import sqlite3
import time
import urllib.parse
import urllib.request

import pytest
from access_kit import bearer, message, program, sdk_client, tool_call, use_tool
from capture_kit import Door
from conftest import batch, free_port, tallyman, verify
from contract import Contract
from deleted_files import Files
from waiting import HANG_SECONDS, wait_for

pytestmark = [pytest.mark.integration, pytest.mark.no_engine]

SHOP = "/api/v1/projects/shop"
READ = "/rejected"  # needs events:read
METADATA = "/.well-known/oauth-protected-resource"


class Issuer:
    def __init__(self, port):
        self.url = f"http://127.0.0.1:{port}"

    def post(self, path, body):
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(self.url + path, body.encode(), 30) as r:
            return json.load(r)

    def control(self, name, value=None):
        return self.post("/test/" + name, json.dumps(value))


class Api(Door):
    """A server that trusts the issuer, with the projects shop and other."""

    def __init__(self, server, issuer):
        super().__init__(server)
        self.issuer, self.shop, self.other = issuer, self.project("shop"), self.project("other")

    def grant(self, scopes, project="shop", subject="RS256"):
        where = ["--project", project] if project else ["--instance"]
        return json.loads(self.server.cli("grant", "add", "robot", "--subject", subject, *where, "--scopes", scopes,
                                          "--json", check=0).stdout)["id"]

    def remove(self, grant):
        self.server.cli("grant", "remove", grant, "--yes", check=0)

    def token(self, scope="events:read", resource="/api", client="RS256"):
        return self.issuer.post("/token", urllib.parse.urlencode({
            "grant_type": "client_credentials", "client_id": client, "client_secret": "secret", "scope": scope,
            "resource": self.server.url + resource}))["access_token"]

    def custom_token(self, header=None, suffix="}", **changes):
        """Correctly signed. A claim set to None is left out."""
        claims = {"iss": self.issuer.url, "aud": self.server.url + "/api", "sub": "RS256", "scope": "events:read",
                  "exp": time.time() + 600, **changes}
        text = json.dumps({name: value for name, value in claims.items() if value is not None})[:-1] + suffix
        return self.issuer.control("sign", {"header": header, "claims": text})

    def get(self, token, path=SHOP + READ):
        return self.server.get(path, headers=bearer(token))


@pytest.fixture(scope="module")
def issuer():
    port = free_port()
    with program("issuer.mjs", port) as process:
        assert "ready\n" in process.stdout
        yield Issuer(port)


@pytest.fixture
def make_api(make_server, issuer, workdir):
    def make(*flags):
        issuer.control("outage", False)
        (workdir / "token").touch(0o600)
        (workdir / "token").write_text("history-token")
        server = make_server("--token-file", str(workdir / "token"), *flags, "--oauth-issuer", issuer.url)
        wait_for(lambda: "2 usable signing keys" in server.log, "the issuer's keys")
        return Api(server, issuer)
    return make


@pytest.fixture
def api(make_api):
    return make_api()


def encode(value):
    return base64.urlsafe_b64encode(json.dumps(value).encode()).decode().rstrip("=")


@pytest.mark.parametrize("algorithm", ["RS256", "PS256", "ES256"])
def test_a_token_needs_a_grant_and_an_intact_signature(api, algorithm):
    token = api.token(client=algorithm)
    header, claims, signature = token.split(".")
    fields = json.loads(base64.urlsafe_b64decode(header + "=="))
    assert fields["alg"] == algorithm
    refusal = api.get(token)
    assert refusal.status == 403 and f'subject "{algorithm}"' in refusal.json["message"]
    grant = api.grant("events:read", subject=algorithm)
    assert api.get(token).status == 200
    other_claims = api.token("events:read query:read", client=algorithm).split(".")[1]
    for parts in [(header, other_claims, signature), (header, claims, ""), (header, claims, signature[:8]),
                  (header, claims, "A" * len(signature)), (header, claims, signature, ""), (header, claims),
                  (encode({**fields, "alg": "none"}), claims, ""),
                  *((encode({**fields, "alg": name}), claims, signature) for name in ("HS256", "PS256", "ES256"))]:
        assert api.get(".".join(parts)).status == 401, parts
    api.remove(grant)
    assert api.get(token).status == 403
    assert signature not in api.server.log


def test_commands_send_the_largest_token(api, tmp_path):
    api.grant("events:read")
    token, path = api.custom_token(padding="x" * 11700), tmp_path / "token"
    assert 16000 < len(token) <= 16384
    command = ("rejected", "--project", "shop", "--url", api.server.url)
    path.write_text(token + "\r\n")
    for result in (tallyman(*command, "--token-file", str(path)), tallyman(*command, env={"TALLYMAN_TOKEN": token})):
        assert result.returncode == 0, result.stderr
    path.write_text("x" * 16385)
    result = tallyman(*command, "--token-file", str(path))
    assert result.returncode == 2 and "1 to 16384" in result.stderr


def test_claims(api):
    api.grant("events:read")
    now, audience = time.time(), api.server.url + "/api"
    for changes in ({"exp": now - 20}, {"nbf": now + 50}, {"aud": ["x", audience]}, {"scope": "openid  events:read"},
                    {"scope": None, "scp": "events:read"}, {"scope": None, "scp": ["x", "events:read"]},
                    {"scope": None, "roles": [7, "events:read"]}, {"groups": ["0" * 36] * 200}):
        assert api.get(api.custom_token(**changes)).status == 200, changes
    for cause, changes in [
            ("expired", {"exp": now - 61}), ("(exp)", {"exp": None}), ("(exp)", {"exp": "9999999999"}),
            ("(exp)", {"exp": 1e300}), ("(nbf)", {"nbf": now + 120}), ("issuer", {"iss": api.issuer.url + "/"}),
            ("issuer", {"iss": None}), ("audience", {"aud": audience + "x"}), ("audience", {"aud": []}),
            ("(sub)", {"sub": None}), ("(sub)", {"sub": "x" * 256}), ("well-formed", {"sub": "RS256\0"}),
            ("well-formed", {"suffix": ',"sub":"other"}'}), ("(crit)", {"header": {"crit": ["b64"]}}),
            ("(kid)", {"header": {"kid": None}}), ("16384", {"padding": "x" * 12288})]:
        response = api.get(api.custom_token(**changes))
        assert response.status == 401 and cause in response.json["message"], changes
    for changes in ({"scope": "openid"}, {"scope": ""}, {"scope": None, "scp": []}):
        assert api.get(api.custom_token(roles=["events:read"], **changes)).status == 403, changes
    assert api.get(api.custom_token(scope=None, roles=["instance:admin"]), SHOP + "/keys").status == 403
    assert "opaque" in api.get("abcdef").json["message"]
    assert api.get(api.custom_token(sub="other", email="RS256", groups=["RS256"])).status == 403


def test_the_api_and_mcp_are_separate_resources(api):
    api.grant("events:read")
    for resource, path, other in (("/api", SHOP + "/query", "/mcp"), ("/api", SHOP + "/events", "/mcp"),
                                  ("/api", "/v1/events", "/mcp"), ("/mcp", "/mcp", "/api")):
        challenge = f'Bearer resource_metadata="{api.server.url}{METADATA}{resource}"'
        assert api.post(path, {}).headers["www-authenticate"] == challenge
        response = api.post(path, {}, bearer(api.token(resource=other)))
        assert (response.status, response.headers["www-authenticate"]) == (401, challenge + ', error="invalid_token"')
        document = api.server.get(METADATA + resource).json
        assert (document["resource"], document["authorization_servers"]) == (
            api.server.url + resource, [api.issuer.url])
    assert api.post("/mcp", message("ping"), bearer(api.token(resource="/mcp"))).status == 200


def test_settings_override_the_audience_the_key_url_and_the_scopes(make_api, issuer):
    api = make_api("--oauth-audience-api", "tallyman", "--oauth-jwks-url", issuer.url + "/jwks?p=1",
                   "--oauth-mcp-scopes", "events:edit, project:manage")
    api.grant("events:read")
    assert [api.get(token).status for token in (api.custom_token(aud="tallyman"), api.token())] == [200, 401]
    assert {"query:read", "events:edit"} < set(api.server.get(METADATA + "/mcp").json["scopes_supported"])


def test_rights_are_the_intersection_of_grant_and_token(api):
    api.grant("events:read,events:write,project:manage")
    api.grant("history:read", project=None)
    token, events = api.token(), {"events": [{"event": "e", "distinct_id": "d"}]}
    for response, scopes in [
            (api.get(token, SHOP + "/keys"), "events:read project:manage"),
            (api.get(token, "/v1/events"), "events:read history:read"),
            (api.post(SHOP + "/events", events, bearer(token)), "events:write events:read"),
            (api.post("/mcp", tool_call("read", "list-keys", path={"id": "shop"}), bearer(api.token(resource="/mcp"))),
             "events:read project:manage")]:
        assert (response.status, response.json["error"]) == (403, "insufficient_scope")
        assert response.headers["www-authenticate"].endswith(f'error="insufficient_scope", scope="{scopes}"')
    with contextlib.closing(api.server.connection(False, 30)) as connection:
        connection.request("POST", SHOP + "/events", headers=bearer(token))
        assert len(connection.getresponse().headers.get_all("www-authenticate")) == 1
    wide = api.token("instance:admin")
    for path in (SHOP + "/schema", api.other.api + READ, "/api/v1/projects/missing", "/api/v1/grants", "/metrics"):
        assert api.get(wide, path).json["error"] == "forbidden", path
    assert api.server.append(batch("b"), headers=bearer(wide)).status == 403
    assert api.post(SHOP + "/events", events, bearer(wide)).status == 200
    with contextlib.closing(sqlite3.connect(f"file:{api.server.data}/tallyman.sqlite?mode=ro", uri=True)) as db:
        assert db.execute("SELECT source FROM events").fetchall() == [("robot",)]


def test_one_subject_has_different_rights_in_each_project(api):
    def projects():
        return [project["id"] for project in api.get(token, "/api/v1/projects").json["projects"]]

    api.project("third")
    api.project("private")
    api.grant("events:read,project:manage,deliveries:read")
    api.grant("project:manage,deliveries:read", "other")
    api.grant("events:read", "third")
    token = api.token("events:read project:manage deliveries:read")
    names = ["shop", "other", "third"]
    assert [api.get(token, f"/api/v1/projects/{name}{READ}").status for name in names] == [200, 403, 200]
    assert [api.get(token, f"/api/v1/deliveries?project={name}").status for name in names] == [200, 200, 403]
    assert projects() == names
    assert use_tool(api, api.token(resource="/mcp"), "operations")[1]["projects"] == names
    api.grant("instance:admin", project=None)
    assert projects() == [*names, "private"]
    assert api.get(token, api.other.api + READ).status == 200
    assert api.get(token, "/api/v1/grants").json["error"] == "insufficient_scope"
    assert api.get(token, SHOP + "/schema").json["error"] == "insufficient_scope"
    assert api.get(api.token("instance:admin"), "/metrics").status == 200


def test_a_grant_is_not_a_key(api):
    grant = api.grant("project:manage")
    assert api.post("/capture", {**api.shop.event(), "api_key": f"{api.issuer.url} RS256"}).status == 401
    assert [key["kind"] for key in api.call("GET", SHOP + "/keys").json["keys"]] == ["capture"]
    assert api.call("DELETE", f"{SHOP}/keys/{grant}").status == 404
    assert api.call("DELETE", "/api/v1/grants/1").status == 404


def test_invalid_grants_are_refused(api):
    contract = Contract(api.server)
    valid = {"name": "n", "subject": "auth0|é 1", "project": "shop", "scopes": ["query:read"]}
    wider = [{"scopes": [name]} for name in ("instance:admin", "metrics:read", "history:read")]
    for changes in (*wider, {"scopes": []}, {"scopes": ["query:read", "x"]}, {"instance": True}, {"project": ""},
                    {"subject": ""}, {"subject": "a\0"}, {"subject": "x" * 256}, {"name": "a b"}):
        assert api.call("POST", "/api/v1/grants", {**valid, **changes}).status == 400, changes
    assert api.call("POST", "/api/v1/grants", {**valid, "project": "missing"}).status == 404
    created = contract.check("create-grant", api.call("POST", "/api/v1/grants", valid)).json
    assert api.call("POST", "/api/v1/grants", valid).status == 409
    api.grant("history:read", project=None)
    assert contract.check("list-grants", api.call("GET", "/api/v1/grants?limit=1")).json == {
        "grants": [created], "next_after": created["id"]}


def test_grants_survive_a_restore_but_not_their_project(api, make_server, workdir):
    api.grant("events:read")
    kept = api.grant("history:read", project=None)
    token = api.token()
    api.server.kill()
    assert verify(api.server.data)["ok"]
    api.server.cli("backup", str(workdir / "backup"), check=0)
    api.server = make_server(*api.server.args, name="restored", port=api.server.port, start=False)
    api.server.cli("restore", str(workdir / "backup"), check=0)
    api.server.start()
    wait_for(lambda: api.get(token).status == 200, "the restored grant")
    api.server.cli("project", "delete", "shop", "--yes", "--wait", str(HANG_SECONDS), check=0)
    assert api.get(token).status == 403
    assert [grant["id"] for grant in api.call("GET", "/api/v1/grants").json["grants"]] == [kept]


def test_removing_a_grant_ends_an_idle_follow(api):
    grant = api.grant("history:read", project=None)
    with contextlib.closing(api.server.connection(timeout=10)) as connection:
        connection.request("GET", "/v1/events?follow=true", headers=bearer(api.token("history:read")))
        response = connection.getresponse()
        assert response.status == 200
        api.remove(grant)
        with pytest.raises((http.client.IncompleteRead, ConnectionResetError)):
            response.read()


def test_removing_a_grant_pauses_the_pipelines_it_created(make_api, workdir):
    assert tallyman("pipeline", "keygen", workdir / "key").returncode == 0
    api = make_api("--pipeline-key-file", str(workdir / "key"), "--pipeline-allow", "127.0.0.1:*")
    grant = api.grant("project:manage,query:read")
    hook = {"url": api.issuer.url + "/test/fetches"}  # responds 200 to any JSON
    assert api.post(SHOP + "/pipelines", hook, bearer(api.token("project:manage"))).status == 403
    created = api.post(SHOP + "/pipelines", hook, bearer(api.token("project:manage query:read"))).json

    def pipeline():
        return api.call("GET", f"{SHOP}/pipelines/{created['id']}").json

    api.shop.batch([api.shop.event()])
    wait_for(lambda: pipeline()["delivered"] == 1, "the delivery")
    api.remove(grant)
    api.shop.batch([api.shop.event()])
    wait_for(lambda: pipeline()["reason"] == "grant_revoked", "the pause")
    assert (pipeline()["state"], pipeline()["delivered"]) == ("paused", 1)


@pytest.mark.parametrize("removed", ["project", "history"])
def test_a_history_webhook_depends_on_both_of_its_grants(make_api, workdir, removed):
    assert tallyman("pipeline", "keygen", workdir / "key").returncode == 0
    api = make_api("--pipeline-key-file", str(workdir / "key"), "--pipeline-allow", "127.0.0.1:*")
    hook = {"url": api.issuer.url + "/test/fetches", "source": "history"}
    token = bearer(api.token("project:manage history:read"))
    grants = {"project": api.grant("project:manage")}
    assert api.post(SHOP + "/pipelines", hook, token).status == 403
    grants["history"] = api.grant("history:read", project=None)
    assert api.post(SHOP + "/pipelines", hook, bearer(api.token("project:manage"))).status == 403
    path = f"{SHOP}/pipelines/{api.post(SHOP + '/pipelines', hook, token).json['id']}"
    api.server.append(batch("b"), headers=bearer("history-token"))
    wait_for(lambda: api.call("GET", path).json["delivered"] == 1, "the delivery")
    api.remove(grants[removed])
    wait_for(lambda: api.call("GET", path).json["reason"] == "grant_revoked", "the pause")


def test_a_console_session_ends_with_its_token(api):
    api.grant("events:read")
    link = api.post("/api/v1/session/links", {}, bearer(api.custom_token(exp=time.time() - 55))).json["url"]
    session = api.post("/api/v1/session", {"code": link.split("#")[1]}, {"Origin": api.server.url})
    headers = {"Cookie": session.headers["set-cookie"].split(";")[0], "X-Tallyman-CSRF": session.json["csrf_token"]}
    assert api.server.get(SHOP + READ, headers=headers).status == 200
    wait_for(lambda: api.server.get(SHOP + READ, headers=headers).status == 401, "the expiry, due in 5 s", 30)


def test_key_rotation(api, issuer):
    api.grant("events:read")
    old, fetches = api.token(), issuer.control("fetches")
    assert api.get(old).status == 200
    issuer.control("rotate")
    new = api.token()
    first = api.get(new)
    assert (first.status, first.headers["retry-after"]) == (503, "1")
    wait_for(lambda: api.get(new).status == 200, "the new key")
    assert {api.get(old).status for _ in range(20)} == {401}
    assert issuer.control("fetches") == fetches + 1


def test_an_issuer_outage(api, issuer):
    api.grant("events:read")
    token, key = api.token(), api.call("POST", "/api/v1/keys", {}).json["token"]
    healthy = api.status()["oauth"]
    assert healthy["issuer"] == issuer.url and healthy["keys"] > 0 and healthy["error"] == ""
    issuer.control("outage", True)
    assert api.get(api.custom_token({"kid": "unknown"})).status == 503
    wait_for(lambda: "cannot fetch the issuer's keys" in api.server.log, "the failed fetch")
    wait_for(lambda: api.status()["oauth"]["error"], "the error in the status")
    assert api.status()["oauth"]["keys"] == healthy["keys"]
    assert api.get(token).status == 200
    assert api.server.stop() == 0
    api.server.start()
    for response in (api.get(token), api.get(token, "/v1/events"), api.post(SHOP + "/events", {}, bearer(token))):
        assert (response.status, response.json["error"], response.headers["retry-after"]) == (
            503, "issuer_unavailable", "1")
    assert api.get(key).status == api.get("history-token", "/v1/events").status == 200
    assert api.status()["oauth"]["keys"] == 0
    issuer.control("outage", False)
    wait_for(lambda: api.get(token).status == 200, "the recovery")
    assert api.status()["oauth"]["error"] == ""


def test_a_grant_belongs_to_one_issuer(api, issuer):
    api.grant("events:read")
    api.server.stop()
    api.server.args[-1] += "/"
    api.server.start()
    wait_for(lambda: "must equal the metadata's issuer" in api.server.log, "the explanation")
    api.server.stop()
    api.server.args += ["--oauth-jwks-url", issuer.url + "/jwks"]
    api.server.start()
    token = api.custom_token(iss=issuer.url + "/")
    wait_for(lambda: api.get(token).status != 503, "the keys")
    assert api.get(token).status == 403


@pytest.mark.parametrize("sdk", [1, 2])
def test_an_mcp_client_signs_in_with_pkce(api, sdk):
    api.grant("events:read,project:manage", subject="alice")
    with sdk_client(sdk=sdk, url=api.server.url + "/mcp") as (connection, call):
        assert set(connection["scope"].split()) == {"events:read", "query:read", "deliveries:read"}
        assert call("read", operation_id="list-rejected-events", path={"id": "shop"})[0] == 200
        assert call("read", operation_id="list-rejected-events", path={"id": "other"})[0] == 403
        assert call("read", operation_id="list-keys", path={"id": "shop"})[0] == 200, "it asks for project:manage"


def test_an_issuer_with_one_audience_and_prefixed_scopes(make_api):
    prefix = "api://" + "t" * 121 + "/"
    api = make_api("--oauth-audience-api", "one", "--oauth-audience-mcp", "one", "--oauth-scope-prefix", prefix,
                   "--oauth-mcp-scopes", f"{prefix}events:edit,project:manage")
    api.grant("instance:admin", project=None)
    assert set(api.server.get(METADATA + "/mcp").json["scopes_supported"]) == {
        prefix + name for name in ("events:read", "query:read", "deliveries:read", "events:edit", "project:manage")}
    for scope in ("events:read", prefix + "events:read", [prefix + "events:read"]):
        token = api.custom_token(aud="one", scope=scope)
        assert api.get(token).status == 200
        assert use_tool(api, token, "read", operation_id="list-rejected-events", path={"id": "shop"})[0] == 200
    assert api.get(api.custom_token(aud="one", scope="api://other/events:read")).status == 403
    assert api.get(api.custom_token()).status == 401

    others = [name for name in api.server.get(METADATA + "/api").json["scopes_supported"]
              if not name.endswith((":admin", ":manage"))]
    challenge = api.get(api.custom_token(aud="one", scope=others), SHOP + "/keys").headers["www-authenticate"]
    assert set(challenge.split('scope="')[-1].rstrip('"').split()) == {*others, prefix + "project:manage"}


def test_a_grant_takes_the_project_before_its_name(api):
    api.server.cli("grant", "add", "shop", "robot", "--subject", "RS256", "--scopes", "events:read", check=0)
    assert api.get(api.token()).status == 200
    assert api.get(api.token(), "/api/v1/projects/other" + READ).status == 403


def test_invalid_settings_stop_the_server(issuer, workdir):
    valid = ["--oauth-issuer", issuer.url]
    for cause, flags in [("oauth_issuer must", ["--oauth-issuer", issuer.url.replace("http", "ftp")]),
                         ("oauth_jwks_url must", [*valid, "--oauth-jwks-url", "keys.json"]),
                         ("need oauth_issuer", ["--oauth-audience-api", "a"]),
                         ("must differ", [*valid, "--public-url", "https://t.example",
                                          "--oauth-audience-api", "https://t.example/mcp"]),
                         ("oauth_scope_prefix must", [*valid, "--oauth-scope-prefix", 'a"b']),
                         ("unknown scope", [*valid, "--oauth-mcp-scopes", "write"]),
                         ("https public_url", [*valid, "--public-url", "http://tallyman.example"])]:
        result = tallyman("serve", "--data", workdir / "data", "--listen", "127.0.0.1:0", "--no-engine", *flags)
        assert result.returncode == 2 and cause in result.stderr, result.stderr


def test_an_access_token_deletes_files_where_it_has_a_grant(api, workdir):
    projects = [Files(api.server, workdir) for _ in range(3)]
    for files, scope in zip(projects, ("artifacts:delete", "artifacts:delete", "deliveries:read"), strict=True):
        api.grant(scope, files.name)
    token = api.custom_token(scope="artifacts:delete deliveries:read")
    statuses = [files.ask(files.verified(), f"?project={files.name}", token).status for files in projects]
    assert statuses == [202, 202, 403]
    assert projects[2].ask(projects[2].verified(), key=token).status == 404


def test_an_access_token_creates_uploads_where_it_has_a_grant(api, workdir):
    def create(project, scope):
        return api.server.request("POST", "/files/", headers={
            **bearer(api.custom_token(scope=scope)), "Tus-Resumable": "1.0.0", "Upload-Length": "1",
            "Upload-Metadata": "project " + base64.b64encode(project.encode()).decode()})

    for project, scope in (("other", "events:read"), ("shop", "artifacts:write")):
        api.server.cli("project", "set", project, "--directory", workdir, "--require-key", "--no-require-checksum",
                       check=0)
        api.grant(scope, project)
    assert [create(project, "artifacts:write").status for project in ("shop", "other")] == [201, 403]
    refused = create("shop", "events:read")
    assert refused.status == 403 and "artifacts:write" in refused.headers["www-authenticate"]
