"""The address behind a daily ID: in the headers of CDNs, through real proxies, and when a proxy hides it."""
import contextlib
import http.client
import http.server
import json
import re
import shutil
import ssl
import subprocess
import threading
import urllib.parse

import namespaces
import pytest
import setup_proxies
from capture_kit import serving
from conftest import ROOT, Answer, free_port
from real_nginx import Nginx
from setup_proxies import Public, caddy, nginx, running_proxy
from test_cookieless import AGENT, EXTRA, HOST, check_id, visit
from waiting import HANG_SECONDS

files = setup_proxies.files

VISITOR, VISITOR_6, VISITOR_NETWORK = "203.0.113.77", "2001:db8:1:2:3::4", "2001:db8:1:2::"
EDGE, LISTED, PRIVATE, WORKERS = "198.51.100.9", "192.0.2.5", "10.0.0.5", "2a06:98c0:3600::103"
TRUSTED = "127.0.0.1, 192.0.2.0/24"
FOR, ORIGINAL, REAL, CLOUDFLARE = "X-Forwarded-For", "X-Original-Forwarded-For", "X-Real-IP", "CF-Connecting-IP"
CDN_HEADERS = {"Fastly": {"Fastly-Client-IP": VISITOR}, "CloudFront": {"CloudFront-Viewer-Address": f"{VISITOR}:4711"},
               "Azure": {"X-Azure-ClientIP": VISITOR}, "Netlify": {"X-Nf-Client-Connection-Ip": VISITOR},
               "Akamai": {"True-Client-IP": VISITOR}}


def view(case, **properties):
    return visit({"$ip": None, "case": case, **properties})


def wrong_cases(running, project, expected):
    """The cases whose daily ID is not that of the expected address."""
    wrong = set(expected)
    for row in project.rows():
        case = json.loads(row["properties"])["case"]
        with contextlib.suppress(AssertionError):
            check_id(running.server, row, (expected[case], HOST, AGENT, EXTRA))
            wrong.remove(case)
    return sorted(wrong)


# What reaches Tallyman, and the address if it is not VISITOR.
NOT_PUBLIC = "10.1.2.3, 100.64.0.1, 127.0.0.2, 169.254.0.1, 172.31.0.1, 192.168.1.1, 0.0.0.0, ::1, fd00::1, fe80::1"
HEADERS = {
    "one proxy": {FOR: VISITOR},
    "Cloudflare": {FOR: EDGE, CLOUDFLARE: VISITOR},
    "Cloudflare, listed balancer": {FOR: f"{VISITOR}, {EDGE}, {LISTED}", CLOUDFLARE: VISITOR},
    "Cloudflare comes first": {FOR: EDGE, CLOUDFLARE: VISITOR, "True-Client-IP": EDGE},
    "private balancer": {FOR: f"{VISITOR}, {PRIVATE}", REAL: PRIVATE},
    "CDN that names the visitor": {FOR: EDGE, REAL: VISITOR},
    "CDN, then nginx": {FOR: f"{VISITOR}, {EDGE}", REAL: EDGE},
    "listed CDN, then nginx": {FOR: f"{VISITOR}, {LISTED}", REAL: LISTED},
    "Worker": {FOR: VISITOR, CLOUDFLARE: WORKERS},
    **{name: {FOR: EDGE, **header} for name, header in CDN_HEADERS.items()},
    "the site's proxy, then ours": {FOR: EDGE, ORIGINAL: VISITOR},
    "the site's proxy, Cloudflare, ours": {FOR: LISTED, ORIGINAL: f"{VISITOR}, {EDGE}", CLOUDFLARE: EDGE},
    "nothing before our proxy": {FOR: VISITOR, ORIGINAL: ""},
    "the visitor is named twice": {FOR: VISITOR, ORIGINAL: f"{VISITOR}, {VISITOR}", REAL: VISITOR},
    "unusable hops": {FOR: f"{NOT_PUBLIC}, unknown, , {VISITOR}:4711, {EDGE}", REAL: PRIVATE},
    "unusable headers": {FOR: VISITOR, CLOUDFLARE: "x" * 300, "CloudFront-Viewer-Address": ":", ORIGINAL: "[,]:,"},
    "next to 172.16/12": {REAL: "172.32.0.1"},
    "next to 100.64/10": {REAL: "100.128.0.1"},
    "IPv6": {FOR: EDGE, CLOUDFLARE: VISITOR_6},
    "IPv6 at CloudFront": {FOR: EDGE, "CloudFront-Viewer-Address": f"{VISITOR_6}:4711"},
    "IPv6 in brackets at CloudFront": {FOR: EDGE, "CloudFront-Viewer-Address": f"[{VISITOR_6}]:4711"},
    "intranet": {FOR: PRIVATE, ORIGINAL: "10.9.9.9"},
    "only a listed proxy is named": {FOR: VISITOR, REAL: LISTED},
    "the visitor's address is listed": {FOR: LISTED, REAL: LISTED}}
OTHER_ADDRESSES = {"next to 172.16/12": "172.32.0.1", "next to 100.64/10": "100.128.0.1", "intranet": PRIVATE,
                   "the visitor's address is listed": LISTED,
                   **{case: VISITOR_NETWORK for case in HEADERS if "IPv6" in case}}


@pytest.mark.parametrize("trusted, unknowable", [
    (TRUSTED, []), ("0.0.0.0/0, ::/0", ["only a listed proxy is named"]),
    ("", ["only a listed proxy is named", "intranet"])], ids=["listed", "everybody", "nobody"])
def test_the_address_is_the_first_public_one_that_is_not_a_proxys(trusted, unknowable):
    with serving("--trusted-proxies", trusted) as running:
        project = running.project()
        expected = {case: OTHER_ADDRESSES.get(case, VISITOR) for case in HEADERS if case not in unknowable}
        for case in expected:
            project.batch([view(case)], HEADERS[case])
        assert wrong_cases(running, project, expected) == []


def test_the_status_reports_many_browsers_in_a_row_from_one_address():
    with serving("--trusted-proxies", TRUSTED) as running:
        def send(project, events, agents, address=PRIVATE, **properties):
            project.batch([view("", **{"$raw_user_agent": f"Browser/{n % agents}"}, **properties)
                           for n in range(events)], {FOR: address})
            return [problem["title"] for problem in running.call("GET", f"{project.api}/status").json["problems"]]

        notice = ["All visitors seem to come from one IP address"]
        hidden, family, backend, healthy = (running.project() for _ in range(4))
        assert send(hidden, 199, 11) == []
        assert send(family, 500, 10) == []
        assert send(backend, 500, 50, **{"$ip": VISITOR}) == []
        assert [send(healthy, 199, 50, address) for address in (VISITOR, EDGE, VISITOR)] == [[]] * 3
        assert send(hidden, 1, 1) == notice
        printed = running.server.cli("status", check=0)
        status = printed.stdout + printed.stderr
        assert notice[0] in status and "reverse-proxy.md" in status and PRIVATE not in status + running.server.log
        assert send(hidden, 1, 1, **{"$ip": VISITOR}) == notice
        assert send(hidden, 1, 1, VISITOR) == []


# Who connects to the proxy in front of Tallyman, and with which headers.
ARRIVALS = {
    "one proxy": (VISITOR, {}),
    "Cloudflare": (EDGE, {FOR: VISITOR, CLOUDFLARE: VISITOR}),
    "Cloudflare, listed balancer": (LISTED, {FOR: f"{VISITOR}, {EDGE}", CLOUDFLARE: VISITOR}),
    "private balancer": (PRIVATE, {FOR: VISITOR}),
    "CDN that names the visitor": (EDGE, {FOR: VISITOR, REAL: VISITOR}),
    "CDN or the site's proxy": (EDGE, {FOR: VISITOR}),
    "listed CDN": (LISTED, {FOR: VISITOR}),
    "Worker": (EDGE, {FOR: VISITOR, CLOUDFLARE: WORKERS}),
    **{name: (EDGE, header) for name, header in CDN_HEADERS.items()},
    "rootless Docker": (PRIVATE, {})}


@pytest.fixture(scope="module")
def traefik_program():
    tools = subprocess.check_output([ROOT / "scripts/conda-install", "traefik", "traefik"], text=True)
    return tools.strip() + "/traefik"


@pytest.fixture
def ports():
    """Runs the test in a network namespace of its own, where it can connect from any of the addresses above."""
    reserved = [free_port() for _ in range(3)]  # a reservation holds only in the namespace that makes it
    with namespaces.returning():
        namespaces.checked(namespaces.libc.unshare(namespaces.CLONE_NEWNET))
        commands = ["link set lo up", *(f"address add {host} dev lo" for host in (VISITOR, EDGE, LISTED, PRIVATE))]
        subprocess.run([shutil.which("ip", path="/usr/sbin:/sbin:/usr/bin"), "-batch", "-"], check=True, text=True,
                       input="\n".join(commands) + "\n", timeout=HANG_SECONDS)
        yield reserved


class Site:
    """A proxy on loopback. With an authority, it speaks TLS."""

    def __init__(self, port, authority=None):
        self.port, self.authority = port, authority

    def request(self, method, target, body=None, headers=(), source="127.0.0.1"):
        options = {"timeout": HANG_SECONDS, "source_address": (source, 0)}
        connection = (http.client.HTTPConnection("localhost", self.port, **options) if self.authority is None else
                      http.client.HTTPSConnection("localhost", self.port, **options,
                                                  context=ssl.create_default_context(cafile=self.authority)))
        with contextlib.closing(connection):
            connection.request(method, target, body and json.dumps(body), dict(headers))
            return Answer(connection.getresponse())

    def ready(self):
        with contextlib.suppress(OSError):
            return self.request("GET", "/readyz").status == 200

    def send_views(self, project, arrivals, target="/e/"):
        for case, (source, headers) in arrivals.items():
            body = {"api_key": project.token, "batch": [view(case)]}
            assert self.request("POST", target, body, headers, source).status == 200, case
        return {case: PRIVATE if case == "rootless Docker" else VISITOR for case in arrivals}


@contextlib.contextmanager
def from_setup(proxy, files, server, port):
    files.settings.write_text(json.dumps({"listen": f"127.0.0.1:{server.port}"}))
    command, authority = proxy(files, port)
    with running_proxy(files, command, Public(port, authority)):
        yield Site(port, authority)


@contextlib.contextmanager
def traefik(program, files, server, port, *options):
    routes = files.folder / "routes.yml"
    routes.write_text(json.dumps({"http": {
        "routers": {"tallyman": {"rule": "PathPrefix(`/`)", "service": "tallyman"}},
        "services": {"tallyman": {"loadBalancer": {"servers": [{"url": server.url}]}}}}}))
    with running_proxy(files, [program, f"--entrypoints.web.address=127.0.0.1:{port}", *options,
                               "--global.checknewversion=false", f"--providers.file.filename={routes}"], Site(port)):
        yield Site(port)


@pytest.mark.privileged
@pytest.mark.parametrize("proxy", ["setup's Caddy", "setup's nginx", "Debian's nginx", "Traefik",
                                   "distrustful Traefik"])
def test_each_visitor_keeps_their_address_through_a_real_proxy(proxy, traefik_program, files, ports):
    with serving("--trusted-proxies", TRUSTED, port=ports[0]) as running, contextlib.ExitStack() as stack:
        server, port = running.server, ports[1]
        if proxy.startswith("setup"):
            site = stack.enter_context(from_setup(caddy if "Caddy" in proxy else nginx, files, server, port))
        elif proxy == "Debian's nginx":
            location = "location / { proxy_pass http://127.0.0.1:8080; include /etc/nginx/proxy_params; }"
            site = Site(stack.enter_context(Nginx(server, location, port=port)).port)
        else:
            trust = [f"--entrypoints.web.forwardedheaders.trustedips={EDGE},{LISTED},{PRIVATE}"] * (proxy == "Traefik")
            site = stack.enter_context(traefik(traefik_program, files, server, port, *trust))
        project = running.project()
        # Unless it trusts the sender, Traefik discards X-Forwarded-For and X-Real-IP, as the manual says.
        lost = ["CDN or the site's proxy", "CDN that names the visitor", "Worker", "listed CDN", "private balancer"]
        assert wrong_cases(running, project, site.send_views(project, ARRIVALS)) == lost * ("distrustful" in proxy)


@pytest.mark.privileged
@pytest.mark.parametrize("proxy", [caddy, nginx])
def test_naming_a_visitors_address_to_the_proxy_does_not_give_their_daily_id(proxy, files, ports):
    with serving("--trusted-proxies", TRUSTED, port=ports[0]) as running, \
            from_setup(proxy, files, running.server, ports[1]) as site:
        project = running.project()
        body = {"api_key": project.token, "batch": [view("", **{"$cookieless_mode": "device"})]}
        for source, headers in (VISITOR, {}), (EDGE, {FOR: VISITOR}), (EDGE, {ORIGINAL: VISITOR}):
            assert site.request("POST", "/e/", body, headers, source).status == 200
        own, *others = [row["distinct_id"] for row in project.rows()]
        assert len(others) == 2 and own not in others


@contextlib.contextmanager
def own_domain(proxy, server, folder, port, upstream, authority):
    """A site with the recipe of the manual. Its other paths show index.html."""
    page = (ROOT / "docs/guides/own-domain.md").read_text()
    recipe = re.search(rf"```{'caddyfile' if proxy is caddy else 'nginx'}\n(.*?)```", page, re.S)[1]
    recipe = recipe.replace("tally.example", f"localhost:{upstream}")
    folder.mkdir()
    (folder / "index.html").write_text("the shop")
    if proxy is nginx:
        recipe = recipe.replace("/etc/ssl/certs/ca-certificates.crt", str(authority))
        with Nginx(server, recipe + "location ~ [.]js$ { return 200 'the shop'; }\n"
                                    "location / { return 200 'the shop'; }\n", port=port):
            yield Site(port)
    else:
        (folder / "Caddyfile").write_text("{\n\tadmin off\n}\n" + recipe.replace(
            "shop.example", f"http://localhost:{port}").replace("/var/www/shop", str(folder)))
        command = ["env", f"SSL_CERT_FILE={authority}", "caddy", "run", "--config", folder / "Caddyfile"]
        with running_proxy(setup_proxies.Files(folder), command, Site(port)):
            yield Site(port)


@pytest.mark.privileged
@pytest.mark.parametrize("ours", [caddy, nginx])
@pytest.mark.parametrize("theirs", [caddy, nginx])
def test_a_site_serves_the_script_from_its_own_domain(theirs, ours, files, workdir, ports):
    with serving("--trusted-proxies", TRUSTED, port=ports[0]) as running, \
            from_setup(ours, files, running.server, ports[1]) as public, \
            own_domain(theirs, running.server, workdir / "shop", ports[2], public.port, public.authority) as site:
        project = running.project()
        script = site.request("GET", f"/t/static/site.js?key={project.token}")
        assert (script.status, script.body) == (200, running.server.get("/static/site.js").body)
        assert b"'../e/'" in script.body
        target = urllib.parse.urljoin("/t/static/site.js", "../e/")
        arrivals = {case: arrival for case, arrival in ARRIVALS.items() if case != "rootless Docker"}
        assert wrong_cases(running, project, site.send_views(project, arrivals, target)) == []


@pytest.mark.privileged
@pytest.mark.parametrize("theirs", [caddy, nginx])
def test_that_site_forwards_only_two_paths_and_no_cookies(theirs, files, workdir, ports):
    received, secrets = [], {"Cookie": "session=secret", "Authorization": "Basic eDp5"}

    class Recorder(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            received.append((self.path, self.headers["Cookie"], self.headers["Authorization"]))
            self.send_response(200)
            self.send_header("Set-Cookie", "session=replaced")
            self.end_headers()

    nginx(files, ports[1])  # for its certificate
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.certificate, files.key)
    with serving(port=ports[0]) as running, \
            http.server.ThreadingHTTPServer(("127.0.0.1", ports[1]), Recorder) as recorder:
        recorder.socket = context.wrap_socket(recorder.socket, server_side=True)
        threading.Thread(target=recorder.serve_forever, args=[0.05], daemon=True).start()
        try:
            with own_domain(theirs, running.server, workdir / "shop", ports[2], ports[1], files.certificate) as site:
                for path in ("/t/static/site.js?key=k", "/t/e/", "/t/", "/t/api/v1/status", "/t/static/array.js",
                             "/t/e/more", "/t/e/../console/", "/e/"):
                    assert "set-cookie" not in site.request("GET", path, headers=secrets).headers
                assert site.request("GET", "/pricing").body == b"the shop"
        finally:
            recorder.shutdown()
    assert received == [("/static/site.js?key=k", None, None), ("/e/", None, None)]
