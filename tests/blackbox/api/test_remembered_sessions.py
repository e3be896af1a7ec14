"""Console sessions with "Keep me signed in", everything that ends one, and an analyst's rights."""
import contextlib
import json
import sqlite3

import pytest
from capture_kit import Door
from conftest import tallyman
from mutation_client import edit_database
from test_console import SESSION, headers_of, new_code, sign_in
from waiting import HANG_SECONDS, wait_for
from wrong_clock import restart_with_clock

pytestmark = pytest.mark.no_engine
ORIGIN, DAY = "https://tally.example", 86400


@pytest.fixture
def server(make_server):
    """The cookie's name depends on the origin, which a restored server must share."""
    started = make_server("--public-url", ORIGIN)
    Door(started).project("shop")
    return started


def new_key(server, scopes="events:read", owner="shop"):
    return json.loads(server.cli("key", "create", owner, "--name", "ann", "--scopes", scopes, "--json", check=0).stdout)


def session(server, key, remember=True):
    return {**headers_of(sign_in(server, ORIGIN, key=key["token"], remember=remember)), "Origin": ORIGIN}


def statuses(server, *sessions):
    return [server.get(SESSION, headers=each).status for each in sessions]


def stored(server):
    with contextlib.closing(sqlite3.connect(f"file:{server.data}/tallyman.sqlite?mode=ro", uri=True)) as db:
        return db.execute("SELECT count(*) FROM console_sessions").fetchone()[0]


def crash(server):
    server.kill()
    server.start()


def test_it_survives_a_crash_with_the_rights_of_its_key_and_only_a_hash_is_stored(server):
    key, other = new_key(server), Door(server).project("other")
    response = sign_in(server, ORIGIN, key=key["token"], remember=True)
    cookie = response.headers["set-cookie"]
    assert cookie.endswith(f"; HttpOnly; SameSite=Strict; Path=/; Secure; Max-Age={30 * DAY}")
    kept, plain = headers_of(response), session(server, key, remember=False)
    admin = session(server, new_key(server, "instance:admin", "--instance"))
    crash(server)
    assert statuses(server, kept, admin, plain) == [200, 200, 401]
    paths = ("/api/v1/projects/shop/rejected", "/api/v1/projects/shop/keys", other.api + "/rejected")
    assert [server.get(path, headers=kept).status for path in paths] == [200, 403, 403]
    mixed = [{**kept, name: admin[name]} for name in kept]
    assert statuses(server, *mixed, {**kept, "Origin": "https://other.example"}) == [401] * 3
    assert server.request("POST", SESSION + "/links", headers=admin).status == 403
    written = b"".join(path.read_bytes() for path in server.data.glob("tallyman.sqlite*")) + server.log.encode()
    for secret in (cookie.split(";")[0].split("=")[1], response.json["csrf_token"]):
        assert secret.encode() not in written and bytes.fromhex(secret) not in written
    server.cli("verify", check=0)


def test_a_link_or_a_viewer_cannot_have_one(server):
    code = new_code(server)
    refused = sign_in(server, ORIGIN, code=code, remember=True)
    assert refused.status == 400 and "needs a key" in refused.json["message"]
    assert sign_in(server, ORIGIN, code=code).status == 201
    assert sign_in(server, ORIGIN, key=new_key(server, "reports:read")["token"], remember=True).status == 403
    assert stored(server) == 0


@pytest.mark.essential
def test_signing_out_ends_only_that_session(server):
    key = new_key(server)
    first, second, plain = session(server, key), session(server, key), session(server, key, remember=False)
    assert server.request("DELETE", SESSION, headers=first).headers["set-cookie"].endswith("; Max-Age=0")
    assert statuses(server, first, second, plain) == [401, 200, 200]
    crash(server)
    assert statuses(server, first, second) == [401, 200]


@pytest.mark.essential
def test_revoking_the_key_or_deleting_the_project_ends_it(server):
    key = new_key(server)
    revoked, other = session(server, key), session(server, new_key(server))
    server.cli("key", "revoke", "shop", key["id"], check=0)
    assert statuses(server, revoked, other) == [401, 200]
    crash(server)
    assert statuses(server, revoked, other) == [401, 200]
    server.cli("project", "delete", "shop", "--yes", "--wait", str(HANG_SECONDS), check=0)
    assert statuses(server, other) == [401]
    wait_for(lambda: stored(server) == 0)


@pytest.mark.essential
def test_a_restore_ends_it(server, make_server, workdir):
    key = new_key(server)
    kept = session(server, key)
    server.cli("backup", str(workdir / "backup"), check=0)
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "restored")).returncode == 0
    restored = make_server("--public-url", ORIGIN, name="restored")
    assert statuses(restored, kept, session(restored, key)) == [401, 200]
    assert statuses(server, kept) == [200]


def test_it_lasts_30_days_even_if_it_began_under_a_wrong_clock(server):
    key = new_key(server)
    kept = session(server, key)
    assert statuses(restart_with_clock(server, 30 * DAY - 3600), kept) == [200]
    assert statuses(restart_with_clock(server, 30 * DAY + 1), kept) == [401]
    from_the_future = session(server, key)
    assert stored(server) == 1
    assert statuses(restart_with_clock(server, 0), from_the_future) == [401]


def test_a_key_displaces_only_its_own_oldest_session(server):
    other, key = session(server, new_key(server)), new_key(server)
    sessions = [session(server, key) for _ in range(101)]
    assert statuses(server, other, *sessions[:2], sessions[-1]) == [200, 401, 200, 200]


def test_an_unreadable_table_is_an_error_and_leaves_plain_sessions_working(server):
    key = new_key(server)
    kept = session(server, key)
    assert server.stop() == 0
    edit_database(server, "ALTER TABLE console_sessions RENAME hash TO damaged")
    server.start()
    assert statuses(server, kept, session(server, key, remember=False)) == [500, 200]
    refused = sign_in(server, ORIGIN, key=key["token"], remember=True)
    assert refused.status == 500 and "set-cookie" not in refused.headers


def test_an_analyst_saves_reports_and_queries_and_manages_nothing(server):
    analyst, reader = (session(server, new_key(server, each)) for each in ("query:read,reports:write", "query:read"))

    def outcomes(method, path, body=None):
        return [server.request(method, "/api/v1/projects/shop" + path, body and json.dumps(body), headers).status
                for headers in (reader, analyst)]

    for path, body in (("/saved-queries", {"sql": "SELECT 1"}), ("/saved-reports", {"kind": "trend", "request": {}})):
        assert outcomes("POST", path, {"name": "a", **body}) == [403, 200]
        assert outcomes("DELETE", path + "?name=a") == [403, 204]
    assert outcomes("GET", "/keys") == outcomes("PATCH", "", {"name": "Mine"}) == [403, 403]
