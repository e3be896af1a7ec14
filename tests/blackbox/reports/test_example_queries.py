"""The console's example "Next pages", whose window function must see a session's views from all shards."""
import re
import time

import pytest
from both_engines import serving
from capture_kit import rfc3339
from conftest import ROOT
from mutation_client import Client

pytestmark = pytest.mark.slow


def next_pages_sql():
    source = (ROOT / "src/console/web/query.js").read_text()
    recent = re.search("const RECENT = '(.*)';", source)[1]
    template = re.search("'Next pages': `([^`]*)`", source)[1]
    return re.sub(r"\$\{RECENT.*?\}", recent, template).replace("\\n", "\n")


@pytest.mark.parametrize("engine", ["embedded", "external", "shards"])
def test_next_pages_follow_each_session(engine):
    start = time.time() - 3600
    visits = {"long": ["/", "/pricing", "/", "/docs"], "short": ["/", "/pricing"], "": ["/docs", "/"]}
    # Within a session, the distinct ID changes as at a sign-in.
    views = [{"event": "$pageview", "distinct_id": f"u{user}-{at if session else 0}", "timestamp": rfc3339(start + at),
              "properties": {"$pathname": path, "$session_id": session and f"{session}{user}"}}
             for user in range(10) for session, paths in visits.items() for at, path in enumerate(paths)]
    with serving(engine) as server:
        site, other = Client(server), Client(server)
        server.allow_queries()
        for project in (site, other):
            assert project.request("POST", "/batch", {"api_key": project.token, "batch": views[::-1]}).status == 200
        server.settle()
        result = server.cli("query", "--project", site.name, "--format", "csv", next_pages_sql(), check=0)
    assert result.stdout.split()[1:] == ['"/pricing",20', '"(exit)",10', '"/docs",10']
