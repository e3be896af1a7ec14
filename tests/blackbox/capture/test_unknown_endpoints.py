"""Data that is sent with a project's token to an unknown endpoint shows in the status."""
from capture_kit import basic, packed, serving


def refusals(status):
    return [problem["detail"] for problem in status.get("problems", []) if problem["code"] == "capture_refused"]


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
