"""A project adopts the public key that its clients already have."""
import json

import pytest

from capture_kit import serving
from waiting import wait_for

pytestmark = pytest.mark.no_engine


@pytest.fixture(scope="module")
def shared():
    with serving() as running:
        yield running


def adopt(project, token, headers=None, **fields):
    body = {"kind": "capture", "token": token, **fields}
    return project.door.call("POST", project.api + "/keys", body, headers, unix=headers is None)


def send(running, token):
    return running.post("/e", {"api_key": token, "event": "e", "distinct_id": "d"}).status


def test_adopted_keys_send_events_and_nothing_else(shared):
    project, token, write_key = shared.project(), "phc_" + "Ab1" * 14, "k3yFromSegment"
    made = shared.server.cli("key", "create", project.name, "--kind", "capture", "--token", token, "--json", check=0)
    assert json.loads(made.stdout)["token"] == token
    assert adopt(project, write_key, kind="segment", name="web").status == 201
    shared.server.kill()
    shared.server.start()
    assert (send(shared, token), send(shared, project.token)) == (200, 200)
    assert project.segment("/v1/track", {"event": "e", "userId": "d"}, write_key).status == 200
    assert [row["source"] for row in project.rows()] == ["default", "default", "web"]
    assert shared.call("GET", project.api).json["capture_token"] == token
    assert shared.call("GET", project.api, headers={"Authorization": f"Bearer {token}"}, unix=False).status == 401


def test_a_token_moves_to_another_project_only_after_it_is_revoked_or_its_project_deleted():
    # The fake ClickHouse cannot delete a project's rows, and the server may log that.
    with serving(clean=False) as running:
        check_token_moves(running)


def check_token_moves(shared):
    first, second, token = shared.project(), shared.project(), "phc_moves_around"
    key = adopt(first, token).json
    assert [adopt(second, text).status for text in (token, first.token)] == [409, 409]
    assert shared.call("DELETE", f"{first.api}/keys/{key['id']}").status == 204
    assert send(shared, token) == 401
    assert adopt(second, token).status == 201
    assert send(shared, token) == 200
    assert (len(first.rows()), len(second.rows())) == (0, 1)
    assert shared.call("DELETE", second.api).status in (202, 204)
    wait_for(lambda: adopt(first, token).status == 201, "the deletion")


def test_adopting_needs_rights_beyond_the_project(shared):
    project = shared.project()
    administrator = shared.server.cli("key", "create", "--instance", check=0).stdout.split()[-1]
    for key, status in (project.key("service", "manager", ["project:manage", "projects:admin"]), 403), (administrator,
                                                                                                        201):
        headers = {"Authorization": "Bearer " + key}
        assert adopt(project, "phc_of_another_team", headers).status == status


def test_unusable_tokens_are_refused_without_being_quoted(shared):
    project = shared.project()
    for token in ("phc_abc", "x" * 65, "phc_with space", "phc_naïve_key", "phc_nul\0byte", "phx_personal",
                  "phs_secret_key", "tms_service_key"):
        response = adopt(project, token)
        assert response.status == 400 and token not in response.json["message"], token
    assert adopt(project, "").status == 400
    assert adopt(project, "phc_as_service", kind="service", name="s", scopes=["query:read"]).status == 400
    assert len(shared.call("GET", project.api + "/keys").json["keys"]) == 1


def test_a_key_that_was_not_adopted_is_logged_once_with_the_remedy(make_server):
    server, token = make_server(), "phc_not_adopted"
    body = json.dumps({"api_key": token, "event": "e", "distinct_id": "d"})
    assert [server.request("POST", "/e", body).status for _ in range(2)] == [401, 401]
    assert server.log.count("tallyman key create --token") == 1 and token not in server.log
    assert "--kind capture" in server.cli("key", "create", "shop", "--token", token, check=2).stderr
