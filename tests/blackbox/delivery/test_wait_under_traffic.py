"""`tallyman wait` returns although the session table's job always finds more work."""
import itertools
import threading

import pytest
from both_engines import EAGER
from clickhouse_relay import Relay
from session_checks import stored_events
from session_site import Site, view
from waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.costly]
SAVES_STATE = b"INSERT INTO tallyman.sessions_v1 (project, is_state"


@pytest.mark.parametrize("received", ["now64(3)", "toDateTime64('2025-03-03 13:00:00', 3, 'UTC')"], ids=["new", "late"])
def test_it_awaits_earlier_sessions_of_every_project_and_no_later_ones(make_server, clickhouse, received):
    """Another event arrives during each update of the busy project. A new one extends the table, and a late one
    needs a repair."""
    flowing, numbers = threading.Event(), itertools.count(1000)

    def add_event(parameters, body):
        if flowing.is_set() and body.lstrip().startswith(SAVES_STATE) and busy.name.encode() in body:
            busy.insert(1, received, first=next(numbers))
        return body

    with Relay(clickhouse) as relay:
        relay.rewrite = add_event
        server = make_server("--clickhouse-url", relay.url, "--query-table", "on", env=EAGER)
        server.sql = clickhouse.sql
        before, busy, after = sorted((Site(server) for _ in range(3)), key=lambda site: site.name)
        busy.send(view("ann", 100))
        flowing.set()
        busy.send(view("bob", 100))
        for site in before, after:
            site.send(view("ann", 100), view("bob", 100))
            assert stored_events(site) == 2
        server.settle()

        rows = f"SELECT count() FROM tallyman.events_v2 WHERE project = '{busy.name}'"
        so_far = int(clickhouse.sql(rows))
        wait_for(lambda: int(clickhouse.sql(rows)) > so_far, "the job is still busy")
        flowing.clear()
        wait_for(lambda: server.settle() or stored_events(busy) == int(clickhouse.sql(rows)))
        server.cli("query-table", "verify", check=0)
        server.stop()
