"""tallyman setup: the files that it writes, and real Caddy and nginx running them on loopback."""
import json
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import BINARY, ROOT, batch, tallyman
from waiting import HANG_SECONDS, wait_for
import setup_proxies
from setup_proxies import URL, WORKERS, caddy

deployment, files = setup_proxies.deployment, setup_proxies.files

pytestmark = pytest.mark.no_engine
PAGE = (ROOT / "docs/operations/production.md").read_text()
OTHER_SITE = "# tally.example comes later\nother.example {\n\trespond tally.example\n}"


def without_section(path):
    return re.sub(r".*BEGIN tallyman setup.*\n(.*\n)*?.*END tallyman setup\n", "", path.read_text())


def block(kind):
    return re.search(f"```{kind}\n(.*?)```", PAGE, re.S)[1]


def example(name):
    """Without the comment at its top."""
    return re.sub(r"\A(#.*\n)+", "", (ROOT / "examples" / name).read_text())


def test_setup_adds_to_both_files_and_can_run_again(files):
    files.proxy.write_text(OTHER_SITE)
    original, before = files.settings.read_text(), files.snapshot()
    assert example("caddy.conf") in files.setup("--dry-run") and files.snapshot() == before

    files.setup(url="HTTPS://Tally.Example:443/")
    assert files.effective().items() >= {"public_url": URL, "issuer": URL, "trusted_proxies": "127.0.0.1",
                                         "token_file": str(files.token)}.items()
    assert re.fullmatch(r"[0-9a-f]{64}\n", files.token.read_text()) and files.token.stat().st_mode & 0o777 == 0o600
    assert block("json").replace("/var/lib/tallyman-keys", str(files.folder)) in files.settings.read_text()
    assert example("caddy.conf") in files.proxy.read_text()

    first = files.snapshot()
    assert files.setup().count("is up to date") == 2 and files.snapshot() == first
    files.setup(url="https://new.example:8443")
    assert files.effective()["public_url"] == "https://new.example:8443" and URL not in files.proxy.read_text()
    assert files.snapshot()["token"] == first["token"]
    assert (without_section(files.settings), without_section(files.proxy)) == (original, OTHER_SITE + "\n")


def test_only_the_first_run_advises_restarting_the_proxy(files):
    assert "run: sudo systemctl restart tallyman caddy\n" in files.setup()
    for url in URL, "https://new.example":
        assert "run: sudo systemctl restart tallyman && sudo systemctl reload caddy\n" in files.setup(url=url)


def test_the_example_is_the_nginx_site_that_setup_writes(files):
    assert "/etc/letsencrypt/live/tally.example/fullchain.pem: No such file" in files.refused("--proxy", "nginx")
    files.certificate.touch()
    files.key.touch()
    (files.folder.parent / "nginx.conf").write_text(WORKERS)
    files.setup("--proxy", "nginx", *files.own_certificate)
    written = files.proxy.read_text()
    for path, name in ((files.certificate, "fullchain"), (files.key, "privkey")):
        written = written.replace(str(path), f"/etc/letsencrypt/live/tally.example/{name}.pem")
    assert example("nginx.conf") in written


@pytest.mark.parametrize("content", [
    b"{}", b"/* { */ { // {\n}", b'\xef\xbb\xbf{\r\n"log_level": "info"\r\n}\r\n', "{ }".encode("utf-16"),
    b'{"optional_token_file": "token", "listen": "localhost:9"}', b'{"token_file": "token"}',
    b'{"public_url": "https://tally.example/", "issuer": "https://old.example", "trusted_proxies": "127.0.0.0/8"}'])
def test_settings_as_people_save_them(files, content):
    files.settings.write_bytes(content)
    files.setup()
    assert files.setup().count("is up to date") == 2
    settings = files.effective()
    assert (settings["public_url"], settings["token_file"]) == (URL, str(files.token))
    assert settings["issuer"] == ("https://old.example" if b"issuer" in content else URL)


def test_links_and_modes_are_kept_whatever_the_umask(files):
    real = files.settings.rename(files.folder / "real.json")
    real.chmod(0o640)
    files.settings.symlink_to(real)
    subprocess.run([BINARY, "setup", "--public-url", URL, "--config", files.settings.name, "--proxy-config",
                    files.proxy.name], cwd=files.folder, umask=0o077, check=True, timeout=HANG_SECONDS)
    assert files.settings.is_symlink() and files.effective()["token_file"] == str(files.token)
    assert [path.stat().st_mode & 0o777 for path in (real, files.proxy)] == [0o640, 0o644]


@pytest.mark.parametrize("name, old, new", [("settings", "127.0.0.1", "10.0.0.1"), ("proxy", "60s", "30s"),
                                            ("proxy", "# END tallyman setup", ""), ("proxy", "BEGIN", "")])
def test_an_edited_section_is_not_replaced(files, name, old, new):
    files.setup()
    path = getattr(files, name)
    path.write_text(path.read_text().replace(old, new))
    assert f"{path} that setup wrote has been edited" in files.refused(url="https://new.example")


@pytest.mark.parametrize("name, content, message", [
    ("settings", '{"public_url": "https://old.example"}', 'sets public_url to "https://old.example"'),
    ("settings", '{"trusted_proxies": "10.0.0.1"}', 'needs "127.0.0.1"'),
    ("settings", '{"listen": "0.0.0.0:8080"}', "bypass TLS"), ("settings", '{"listen": "127.0.0.1:0"}', "fixed port"),
    ("settings", '{"proxy_authenticates": true}', "proxy_authenticates"),
    ("proxy", "a.example, Tally.example {\n}\n", "already has a site"),
    ("proxy", "a.example\nfile_server\n", "no braces")])
def test_a_conflict_changes_nothing(files, name, content, message):
    getattr(files, name).write_text(content)
    assert message in files.refused()


def test_bad_input_changes_nothing(files):
    for url in ("tally.example", "http://tally.example", "https://", "https://a.example/path", "https://u@a.example",
                "https://a.example:0", "https://a.example:", "https://a.example:65536", "https://a..example",
                "https://a.example {\n}", "https://bücher.example", "https://" + "a" * 300):
        assert "--public-url must" in files.refused(url=url, code=2), url
    assert "caddy, nginx or none" in files.refused("--proxy", "apache", code=2)
    assert "go together" in files.refused("--certificate", "/a", code=2)
    assert "absolute path" in files.refused("--certificate", "/a;b", "--certificate-key", "/c", code=2)
    files.proxy = files.folder / "missing/Caddyfile"
    assert "apt-get install caddy" in files.refused()
    files.settings.write_text('{"lsten": ""}')
    assert 'tallyman.json:1: key "lsten"' in files.refused(code=2)


@pytest.mark.privileged
def test_the_token_must_be_readable_by_the_service(files, workdir):
    workdir.chmod(0o755)
    (workdir / "data").mkdir()
    os.chown(workdir / "data", 900, 900)
    files.settings.write_text('{"data": "../data"}')
    files.setup()
    assert (files.token.stat().st_uid, files.settings.stat().st_uid) == (900, 0)
    files.setup()
    os.chown(files.token, 0, 0)
    assert "cannot read the token" in files.refused()


def put(workdir, size, url, **env):
    with open(workdir / "reel", "wb") as reel:
        reel.truncate(size)
    result = tallyman("put", str(workdir / "reel"), "--project", "shop", "--url", url, cwd=workdir,
                      env={**os.environ, "XDG_STATE_HOME": str(workdir), **env})
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def upload_key(server):
    return server.cli("key", "create", "shop", "--scopes", "artifacts:write", check=0).stdout.split()[-1]


@pytest.mark.integration
def test_the_proxy_carries_every_api(deployment, files, workdir):
    server, public = deployment
    token = {"Authorization": "Bearer " + files.token.read_text().strip()}
    assert [public.request("GET", path).status for path in ("/v1/events", "/metrics", "/api/v1/projects")] == [401] * 3

    (workdir / "delivered").mkdir()
    project = json.loads(server.cli("project", "create", "shop", "--directory", str(workdir / "delivered"), "--json",
                                    check=0).stdout)
    event = {"api_key": project["capture_token"], "event": "signup", "distinct_id": "u1"}
    assert public.request("POST", "/capture", event).json == {"status": "Ok"}

    with public.connect() as follower:
        follower.request("GET", "/v1/events?follow=true", headers=token)
        assert public.request("POST", "/v1/events", batch("first"), token).status == 200
        assert any(b'"first"' in line for line in follower.getresponse())

    receipt = put(workdir, 40 << 20, public.url, TALLYMAN_TOKEN=upload_key(server),
                  CURL_CA_BUNDLE=str(public.authority))
    assert (receipt["issuer"], receipt["size_bytes"]) == (public.url, 40 << 20)

    assert f"{public.url}/console/" in server.cli("console", check=0).stdout
    key = json.loads(server.cli("key", "create", "--instance", "--json", check=0).stdout)["token"]
    session = public.request("POST", "/api/v1/session", {"key": key}, {"Origin": public.url})
    assert session.status == 201 and "Secure" in session.headers["set-cookie"]
    problems = json.loads(server.cli("status", "--json", check=0).stdout)["problems"]
    assert {problem["code"] for problem in problems} <= {"no_destination"}  # this server has no engine


def curl(public, path, *options):
    """The HTTP version and the status of the response."""
    return subprocess.check_output(["curl", "-sS4", "--noproxy", "*", "--cacert", public.authority, "-o", os.devnull,
                                    "-w", "%{http_version} %{http_code}", public.url + path, *options],
                                   text=True, timeout=HANG_SECONDS)


@pytest.mark.integration
def test_the_proxy_offers_http2(deployment):
    assert curl(deployment[1], "/readyz") == "2 200"


@pytest.mark.integration
@pytest.mark.parametrize("deployment", [caddy], indirect=True)
@pytest.mark.parametrize("version", ["1.1", "2"])
def test_caddy_retries_an_event_until_the_server_is_back(deployment, files, version):
    server, public = deployment
    token = json.loads(server.cli("project", "create", "shop", "--json", check=0).stdout)["capture_token"]
    event = {"api_key": token, "event": "signup", "distinct_id": "u1", "properties": {"text": "{env.HOME}" * 6000}}
    server.stop()
    with ThreadPoolExecutor() as pool:
        response = pool.submit(curl, public, "/capture", f"--http{version}", "--json", json.dumps(event))
        wait_for(lambda: "connection refused" in (files.folder / "caddy.log").read_text())
        server.start()
        assert response.result() == f"{version} 200"
    wait_for(lambda: b"\ntallyman_queue_events 1\n" in server.get("/metrics", unix=True).body)


def test_the_compose_file_has_the_site_that_setup_writes():
    site = example("caddy.conf").replace("$", "$$").replace("tally.example", "${TALLYMAN_HOST}")
    compose = (ROOT / "compose.yaml").read_text().replace("tallyman:8080", "127.0.0.1:8080")
    assert " ".join(site.split()) in " ".join(compose.split())


def test_a_local_client_can_still_upload(files, make_server, workdir):
    files.setup()
    server = make_server("--config", str(files.settings))
    (workdir / "delivered").mkdir()
    server.cli("project", "create", "shop", "--directory", str(workdir / "delivered"), check=0)
    assert put(workdir, 1, server.url, TALLYMAN_TOKEN=upload_key(server))["issuer"] == URL
