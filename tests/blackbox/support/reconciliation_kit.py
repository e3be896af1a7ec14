"""Servers on each kind of ClickHouse, and checks of what they report as lost."""
import pytest
from mutation_client import TABLE
from person_client import event
from real_shards import RealShards
from waiting import HANG_SECONDS

LOST = "engine_events_lost"
EVERYWHERE = pytest.mark.parametrize("server", ["embedded", "external", "shards"], indirect=True)
ON_BOTH = pytest.mark.parametrize("server", ["embedded", "external"], indirect=True)


def externals(server):
    return list(server.clickhouse) if isinstance(server.clickhouse, RealShards) else [server.clickhouse] * bool(
        server.clickhouse)


def column(server, statement):
    return sorted(line for each in externals(server) or [server] for line in each.sql(statement).split())


def visible(site):
    return column(site.server, f"SELECT uuid FROM {TABLE} FINAL WHERE project = '{site.name}'")


def users(count):
    return [event(f"user{n}") for n in range(count)]


def check_loss(site, text):
    assert text in site.server.cli("wait", "--timeout", str(HANG_SECONDS), check=1).stderr
    assert text in site.problems()[LOST] and site.delivery()["events_lost"]


def check_clean(site):
    site.server.settle()
    assert not site.problems().keys() & {LOST, "events_removed", "engine_unchecked"}
