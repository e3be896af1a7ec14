"""A busy external ClickHouse gets one insert a second, and a query does not see the delay."""
import time

import pytest
from both_engines import serving
from person_client import event
from shard_site import Site
from waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.costly]

MANY = 400  # over 100 for each of two shards


@pytest.fixture(scope="module", params=["external", "shards"])
def server(request):
    with serving(request.param, "--query-table", "on") as running:
        running.sites = [Site(running) for _ in range(2)]
        running.allow_queries()
        running.shard_count = 2 if request.param == "shards" else 1
        yield running


def metric(server, name):
    """Unlike the status, the metrics do not end the hold."""
    return int(server.get("/metrics", unix=True).body.split(f"\ntallyman_{name} ".encode())[1].split()[0])


def send_many(site):
    site.send(*(event(f"user{n}") for n in range(MANY)))


def test_steady_traffic_gets_one_insert_a_second(server):
    site = server.sites.pop()
    inserts, delivered = metric(server, "sink_batches_total"), metric(server, "sink_delivered_total")
    start = time.monotonic()
    for _ in range(12):
        send_many(site)
        time.sleep(0.2)
    wait_for(lambda: metric(server, "sink_delivered_total") == delivered + 12 * MANY)
    assert metric(server, "sink_batches_total") - inserts <= server.shard_count * (2 + time.monotonic() - start)


def test_a_query_sees_the_held_events_of_every_shard(server):
    """Each shard gets more inserts than one a second only if queries end its hold."""
    site, sent = server.sites.pop(), 0

    def hurried():
        nonlocal sent
        start, inserts = time.monotonic(), metric(server, "sink_batches_total")
        for _ in range(6):
            send_many(site)
            sent += MANY
            asked = time.monotonic()
            assert site.query("SELECT count() FROM events") == [(sent,)] or time.monotonic() - asked > 2
        return (metric(server, "sink_batches_total") - inserts) / server.shard_count > 1 + time.monotonic() - start

    delivered = metric(server, "sink_delivered_total")
    send_many(site)  # the first events of a quiet site are not held, and so not waited for
    sent += MANY
    wait_for(lambda: metric(server, "sink_delivered_total") == delivered + MANY)
    wait_for(hurried)
