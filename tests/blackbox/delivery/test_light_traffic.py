"""Light traffic makes few inserts and leaves few files, and a query does not see the delay."""
import time

import pytest
from capture_world import Far
from export_client import ENV, Export, server_flags
from live_files import live_paths
from mutation_client import Client
from real_minio import S3Relay
from waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.no_asan]

BURST, INTERVAL = 10, 30


def identify(site, n):
    body = {"api_key": site.token, "event": "visit", "distinct_id": f"user{n % 500}", "properties": {"$set": {"n": n}}}
    assert site.request("POST", "/capture", body).status == 200


def stored(site):
    """The engine's own socket does not hurry delivery."""
    return int(site.sql("SELECT count() FROM tallyman.events_v2 FINAL"))


def counted(site, source):
    return site.request("POST", "query", {"sql": f"SELECT count() AS n FROM {source}"}).json


@pytest.fixture
def site(make_server):
    server = make_server()
    client = Client(server, Far(server).ask)
    server.settle()
    return client


def use_up_the_burst(site):
    """Returns the number of events sent, and the time of the last."""
    def inserts():
        return site.request("GET", "/api/v1/status").json["sink"]["batches"]

    start, sent = time.monotonic(), 0
    while sent < BURST + 1 + (time.monotonic() - start) / INTERVAL:
        sent, last = sent + 1, time.monotonic()
        identify(site, sent)
        wait_for(lambda sent=sent: inserts() == sent)
    return sent, last


def test_steady_traffic_is_batched_and_a_query_flushes_it(site):
    sent, last = use_up_the_burst(site)
    sent += 1
    identify(site, sent)
    time.sleep(0.5)
    assert stored(site) == sent - 1 or time.monotonic() - last > INTERVAL - 1
    for source in "events", "persons":
        asked = time.monotonic()
        fresh = counted(site, source)["data"] == [{"n": sent}]
        assert fresh or time.monotonic() - asked > 2 or asked - last > INTERVAL - 1, source

    identify(site, sent + 1)
    wait_for(lambda: stored(site) == sent + 1)  # with nobody asking

    site.sql("OPTIMIZE TABLE tallyman.events_v2 FINAL")
    table = site.sql("SELECT toString(uuid) FROM system.tables WHERE name = 'events_v2'").strip()
    wait_for(lambda: len(list(site.server.data.glob(f"engine/data/store/*/{table}/*_*_*_*"))) == 1)


def test_nothing_that_needs_held_events_waits_for_the_interval(make_server, workdir, minio):
    """The pace allows one insert for each interval, so more than that were hurried."""
    def find(user):
        wait_for(lambda: site.request("GET", f"persons?distinct_id={user}").status == 200)

    def build(user):
        wait_for(lambda: site.server.cli("person", "build", site.name, check=0) and
                 user in site.sql("SELECT distinct_id FROM tallyman.events_v2").split())

    def rebuild(_):
        site.server.cli("person", "rebuild", site.name, "--yes", check=0)

    def export(user):
        wait_for(lambda: any(row["distinct_id"] == user for manifest in site.manifests().values()
                             for file in manifest["files"] for row in site.read_file(manifest, file)))

    with S3Relay(minio) as relay:
        server = make_server(*server_flags(workdir), env=ENV)
        site = Export(server, minio, relay, Far(server).ask)
        site.server.settle()
        use_up_the_burst(site)
        for step in find, build, rebuild, export:
            if step is export:
                site.create()
            start, inserts = time.monotonic(), 0
            while inserts <= 2 + (time.monotonic() - start) / INTERVAL:
                assert inserts < 10, step.__name__
                inserts += 1
                site.capture(distinct_id=f"{step.__name__}{inserts}")
                step(f"{step.__name__}{inserts}")


@pytest.mark.slow
def test_the_files_of_light_traffic_do_not_pile_up(site):
    """Each flush stands for one interval, so this makes the inserts of half an hour."""
    for n in range(1800 // INTERVAL):
        identify(site, n)
        wait_for(lambda n=n: counted(site, "person_events")["data"] == [{"n": n + 1}])
    wait_for(lambda: len(live_paths(site.server.data)) < 2000)


def test_a_query_waits_for_person_changes_made_at_different_times(site):
    for n in range(1, 7):
        identify(site, n)
        time.sleep(0.1)
        if n % 3 == 0:
            asked = time.monotonic()
            assert counted(site, "persons")["data"] == [{"n": n}] or time.monotonic() - asked > 2
