"""The site script and posthog-js under /static. tests/clients loads the real files in browsers."""
import gzip
import random

import pytest

from capture_kit import serving

pytestmark = pytest.mark.no_engine
SCRIPT = f"// é {random.Random(1).randbytes(400000).hex()}\n".encode()


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    directory = tmp_path_factory.mktemp("sdk")
    (directory / "array.js").write_bytes(SCRIPT)
    (directory / "private.js").write_text("private")
    with serving("--posthog-js-dir", str(directory)) as running:
        yield running, directory


def problems(running):
    return {problem["code"]: problem for problem in running.status()["problems"]}


@pytest.mark.parametrize("path", ["/static/array.js", "/static/array.js?v=1.2.3", "/static/1.2.3/array.js"])
@pytest.mark.parametrize("accepted, compressed", [
    ("identity", False), ("gzip, deflate, br", True), ("br, gzip;q=0.5", True), ("gzip;q=0.0, br;q=1", False)])
def test_a_script_is_compressed_if_the_client_accepts_it(site, path, accepted, compressed):
    response = site[0].server.get(path, headers={"Accept-Encoding": accepted, "Origin": "https://shop.example"})
    assert response.status == 200
    assert (gzip.decompress(response.body) if compressed else response.body) == SCRIPT
    assert response.headers.get("content-encoding") == ("gzip" if compressed else None)
    assert response.headers["content-type"].startswith("text/javascript")
    assert response.headers["access-control-allow-origin"] == "https://shop.example"


def test_a_cached_script_is_revalidated(site):
    server = site[0].server
    first = server.request("HEAD", "/static/array.js")
    assert first.headers["cache-control"] == "public, max-age=3600"
    assert server.get("/static/array.js", headers={"If-None-Match": first.headers["etag"]}).status == 304
    assert server.get("/static/array.js", headers={"If-None-Match": 'W/"older"'}).body == SCRIPT


def test_other_files_are_not_served_and_raise_no_problem(site):
    running, _ = site
    for name in ("private.js", "recorder.js", "../private.js", "..%2fprivate.js", "array.js.map", "array.js/"):
        assert running.server.get(f"/static/{name}").status == 404, name
    assert "posthog_js_missing" not in problems(running)


def test_a_missing_script_is_a_problem_until_it_is_served(site):
    running, directory = site
    assert running.server.get("/static/web-vitals.js").status == 404
    assert running.server.get("/static/array.js").status == 200
    problem = problems(running)["posthog_js_missing"]
    assert "web-vitals.js" in problem["detail"] and "scripts/sdk" in problem["remedy"]
    (directory / "web-vitals.js").write_text("vitals()")
    assert running.server.get("/static/web-vitals.js").body == b"vitals()"
    assert "posthog_js_missing" not in problems(running)


def test_the_site_script_is_built_in_small_and_cached(site):
    running, directory = site
    (directory / "site.js").write_text("another()")
    plain = running.server.get("/static/site.js?key=any")
    small = running.server.get("/static/site.js?key=any", headers={"Accept-Encoding": "gzip"})
    assert b"$pageview" in plain.body and gzip.decompress(small.body) == plain.body and len(small.body) <= 3880
    assert [text for text in (b"\n", b"// ", b"  ", b"/**", b" = ") if text in plain.body] == []
    assert b"'Tallyman needs its own script tag, with ?key='" in plain.body
    assert running.server.get("/static/site.js", headers={"If-None-Match": small.headers["etag"]}).status == 304
