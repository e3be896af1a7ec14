"""Tallyman behind a reverse proxy: access without a token, the issuer, and the manual's nginx block."""
import base64
import json
import re
import socket

import pytest
from capture_kit import JSON, Door, serving
from conftest import ROOT, batch, tallyman
from real_nginx import Nginx

pytestmark = [pytest.mark.no_engine, pytest.mark.default_access]
PUBLIC = ("--public-url", "https://tally.example")
MANUAL = re.search(r"    location / .*?\n    }\n", (ROOT / "examples/nginx.conf").read_text(), re.S)[0]
BARE = "location / { proxy_pass http://127.0.0.1:8080; }"
FORWARDED = {"X-Forwarded-For": "203.0.113.1"}
EMPTY_BLAKE3 = b"blake3:af1349b9f5f9a1a6a0404dea36dcc9499bcb25c9adc112b7cc9a93cae41f3262"
GUARDED = [("GET", "/v1/events", None), ("GET", "/v1/streams", None), ("GET", "/v1/head", None),
           ("GET", "/metrics", None), ("POST", "/v1/events", json.dumps(batch("b"))),
           ("POST", "/v1/sources/retire", '{"source":"test"}')]


def statuses(target, headers, **options):
    return {target.request(*request, {**JSON, **headers}, **options).status for request in GUARDED}


def problems(server):
    return [problem["code"] for problem in Door(server).status()["problems"]]


def bearer(token):
    return {"Authorization": f"Bearer {token}"}


@pytest.fixture
def token_file(workdir):
    path = workdir / "token"
    path.touch(0o600)
    path.write_text("secret")
    return str(path)


def test_the_history_and_metrics_need_a_credential_on_loopback(server):
    for headers in {}, FORWARDED, bearer("tms_unknown"):
        assert statuses(server, headers) == {401}
    with socket.create_connection((server.host, server.port)) as bare_nginx:
        bare_nginx.sendall(b"GET /v1/events HTTP/1.0\r\n\r\n")
        assert bare_nginx.makefile("rb").readline().split()[1] == b"401"
    assert "Send a valid service key, or use the Unix socket" in server.get("/metrics").json["message"]
    assert server.get("/v1/events", unix=True).json["events"] == []
    assert server.get("/readyz").status == 200

    key = server.cli("key", "create", "--instance", "--scopes", "history:read", check=0).stdout.split()[-1]
    assert server.get("/v1/events", headers=FORWARDED | bearer(key)).status == 200
    assert server.append(batch("b"), headers=bearer(key)).status == 401
    for unix in False, True:
        refused = server.get("/metrics", headers=bearer(key), unix=unix)
        assert (refused.status, refused.json["message"]) == (401, "This key lacks the scope metrics:read.")
    unknown = server.get("/metrics", headers=bearer("tms_unknown"), unix=True)
    assert "Send a valid service key. " in unknown.json["message"]
    assert server.get("/metrics", headers=bearer(key)).status == 401
    assert statuses(server, {}, unix=True) == {200}


def test_a_forwarded_request_needs_a_credential_on_the_socket(server):
    for name in ("Forwarded", "X-Forwarded-For", "x-forwarded-proto", "X-Forwarded-Server", "Via", "X-Real-IP",
                 "X-Client-IP", "True-Client-IP", "CF-Connecting-IP"):
        assert statuses(server, {name: "x"}, unix=True) == {401}, name
    assert server.get("/api/v1/projects", headers=FORWARDED, unix=True).status == 401


def test_proxy_authenticates_admits_the_proxy_but_no_web_page(make_server, token_file):
    server = make_server(*PUBLIC, "--proxy-authenticates", "on")
    assert statuses(server, FORWARDED | {"Host": "tally.example"}) == {200}
    assert server.get("/api/v1/projects", headers=FORWARDED, unix=True).status == 200
    assert server.get("/api/v1/projects", headers=FORWARDED).status == 401
    assert statuses(server, FORWARDED | {"Host": "rebound.example"}) == {401}
    assert statuses(server, FORWARDED | {"Origin": "https://page.example"}) == {401}
    guarded = make_server("--proxy-authenticates", "on", "--token-file", token_file, name="guarded")
    assert statuses(guarded, FORWARDED) == {401}


def test_an_optional_token_file_applies_if_it_exists(make_server, workdir, token_file):
    settings = workdir / "settings.json"
    settings.write_text('{"optional_token_file": "token"}')
    server = make_server("--config", str(settings))
    assert statuses(server, {}) == {401} and statuses(server, bearer("secret")) == {200}
    assert statuses(make_server("--optional-token-file", f"{token_file}-missing", name="other"),
                    bearer("secret")) == {401}

    (workdir / "empty").touch(0o600)
    unusable = ("serve", "--check-config", "--optional-token-file", str(workdir / "empty"))
    assert tallyman(*unusable).returncode == 2
    assert tallyman(*unusable, "--token-file", token_file).returncode == 0


@pytest.mark.integration
@pytest.mark.parametrize("block, flags, unix", [(MANUAL, (), False), (MANUAL, (), True), (BARE, PUBLIC, False)],
                         ids=["manual", "socket", "bare"])
def test_nginx_does_not_expose_a_server_without_a_token(make_server, block, flags, unix):
    server = make_server(*flags)
    with Nginx(server, block, f"unix:{server.socket_path}" if unix else None) as proxy:
        assert statuses(proxy, {"Host": "localhost"}) == {401}
        assert proxy.request("GET", "/api/v1/projects").status == 401
        assert proxy.request("GET", "/healthz").status == 200
    assert statuses(server, {}, unix=True) == {200}


@pytest.mark.integration
@pytest.mark.parametrize("flags, issuer", [(PUBLIC, "https://tally.example"), ((), None),
                                           ((*PUBLIC, "--issuer", "https://a.example"), "https://a.example")])
def test_the_issuer_of_an_upload_through_nginx(make_server, workdir, token_file, flags, issuer):
    server = make_server("--token-file", token_file, *flags)
    (workdir / "delivered").mkdir()
    server.cli("project", "create", "films", "--no-require-key", "--directory", str(workdir / "delivered"), check=0)
    assert problems(server) == []
    with Nginx(server, MANUAL) as proxy:
        assert statuses(proxy, {}) == {401} and statuses(proxy, bearer("secret")) == {200}
        headers = {"Tus-Resumable": "1.0.0", "Upload-Length": "0", "Upload-Metadata": ",".join(
            f"{name} {base64.b64encode(value).decode()}"
            for name, value in [("project", b"films"), ("filename", b"empty"), ("checksum", EMPTY_BLAKE3)])}
        created = proxy.request("POST", "/files/", None, headers)
        assert created.status == 201, created.body
        receipt = proxy.request("GET", "/api/v1/receipts/" + created.headers["location"].split("/")[-1]).json
    assert receipt["issuer"] == (issuer or server.url)
    assert problems(server) == ([] if issuer else ["loopback_issuer"])


@pytest.mark.integration
def test_cookieless_visitors_behind_nginx():
    with serving("--trusted-proxies", "127.0.0.1") as running:
        project = running.project()
        running.server.cli("project", "set", project.name, "--cookieless", check=0)
        body = json.dumps({"api_key": project.token, "batch": [{
            "event": "$pageview", "distinct_id": "$posthog_cookieless",
            "properties": {"$cookieless_mode": True, "$host": "shop.example", "$raw_user_agent": "UA"}}]})
        # Each visitor is given a public address, as if nginx had accepted its connection from there.
        visitors = "set_real_ip_from 127.0.0.1; real_ip_header X-Visitor;\n"
        forged, from_a_cdn = {"Forwarded": "for=192.0.2.9"}, {"X-Forwarded-For": "203.0.113.1"}
        with Nginx(running.server, visitors + MANUAL) as proxy:
            for address, headers in [("203.0.113.1", {}), ("198.51.100.2", {}),
                                     ("203.0.113.1", forged), ("192.0.2.9", from_a_cdn), ("127.0.0.1", {})]:
                response = proxy.request("POST", "/batch/", body, {"X-Visitor": address, **headers})
                assert response.json == {"status": "Ok"}
        for block in (BARE, re.sub(r".*X-Forwarded-For.*", "", MANUAL)):
            with Nginx(running.server, block) as proxy:
                response = proxy.request("POST", "/batch/", body)
                assert response.json["rejected"] == 1
        assert b"X-Forwarded-For" in running.call("GET", project.api + "/rejected").body
        first, second, first_again, through_the_cdn, local = (row["distinct_id"] for row in project.rows())
        assert first == first_again == through_the_cdn and len({first, second, local}) == 3
