"""Data that is sent with a project's token to an unknown endpoint shows in the status."""
from capture_kit import basic, packed, serving
from waiting import wait_for


def refusals(status):
    return [problem["detail"] for problem in status.get("problems", []) if problem["code"] == "capture_refused"]


def test_a_token_in_the_body_is_found_under_any_path():
    with serving() as running:
        for path, key, encode in (("/ingest/batch/", "api_key", packed), ("/batch/batch/", "api_key", dict),
                                  ("/api/capture", "token", dict), ("/v1/trak", "writeKey", dict),
                                  ("/seg/v1/batch", "writeKey", packed)):
            assert running.post(path, encode({"batch": ["x" * 100_000], key: running.project().token})).status == 404
            detail = f"unknown endpoint {path} was"
            wait_for(lambda detail=detail: detail in str(refusals(running.status())))


def test_one_request_with_a_token_is_a_problem_of_its_project():
    with serving() as running:
        bearer, segment, body, quiet = (running.project() for _ in range(4))
        for path in ("/i/v2/events", "/v2/batch"):
            assert running.post(path, {"api_key": "tmc_none"}, {"Authorization": "Bearer tmc_none"}).status == 404
        assert refusals(running.status()) == []

        for project, path, content, headers in (
                (bearer, "/i/v2/analytics/events", b"\0", {"Authorization": f"Bearer {bearer.token}"}),
                (segment, "/v2/tms_secret", {}, {"Authorization": basic(segment.token)}),
                (body, "/i/v2/e/", packed(body.event()), {})):
            assert running.post(path, content, headers).status == 404
            assert refusals(running.call("GET", project.api + "/status").json) == [
                f"data sent to the unknown endpoint {path.replace('_secret', '...')} was not stored"]
            assert project.empty()
        assert refusals(running.call("GET", quiet.api + "/status").json) == []
        assert len(refusals(running.status())) == 3

        for _ in range(10):
            running.post("/e", {})
        series = [line for line in running.call("GET", "/metrics").body.splitlines() if b'"capture_refused"' in line]
        assert series == [b'tallyman_problem{code="capture_refused",critical="false"} 4']
