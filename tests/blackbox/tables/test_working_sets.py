"""Who can see a working set, how long it lives, and what happens without one."""
import concurrent.futures

import pytest
from both_engines import serving
from clickhouse_faults import lose_parts
from mutation_client import TABLE, edit_database
from session_checks import ask
from stored_text import holders
from waiting import wait_for
from working_site import SETS, Site, view

SECRET = "/only-ann-was-here"


@pytest.fixture(scope="module")
def server():
    with serving("embedded") as running:
        yield running


def visited(server, path=SECRET):
    site = Site(server)
    site.send(view("ann", path=path), view("bob"))
    assert site.pages() == {path: 1, "/": 1}
    return site


def insert(site, count, received="now64(3)", user="toString(number)"):
    site.sql(f"""INSERT INTO {TABLE} (project, uuid, event_id, received_at, timestamp, type, event, distinct_id,
        properties, context) SELECT '{site.name}', generateUUIDv4(), 1000000 + number, {received}, now64(6),
        'capture', '$pageview', {user}, '{{"$pathname":"/own"}}', '{{}}' FROM numbers({count})""")


def test_reports_within_its_period_read_a_set_until_the_events_change(server):
    site = visited(server)
    [name] = site.sets()
    site.sql(f"ALTER TABLE {SETS}.{name} DELETE WHERE distinct_id = 'ann'")
    assert site.pages() == site.pages(days=1, timezone="Pacific/Auckland") == {"/": 1}
    assert ask(site, "trend", {"days": 7, "event": "$pageview"})["totals"][0]["events"] == 1
    assert site.sets() == [name]
    site.send(view("cat"))
    assert ask(site, "trend", {"days": 7, "event": "$pageview"})["totals"][0]["events"] == 3
    assert site.pages() == {SECRET: 1, "/": 2}
    assert len(site.sets()) == 1 and site.sets() != [name]


@pytest.mark.costly
@pytest.mark.parametrize("received", ["now64(3)", "now64(3) - INTERVAL 2 DAY"])
def test_the_operator_s_statements_show_in_the_next_report(server, received):
    site = visited(server, "/a")
    own = f"project = '{site.name}' AND event_id >= 1000000"
    insert(site, 3, received)
    assert site.pages()["/own"] == 3
    site.sql(f"ALTER TABLE {TABLE} DELETE WHERE {own} AND distinct_id = '0' SETTINGS mutations_sync = 1")
    assert site.pages()["/own"] == 2
    site.sql(f"""ALTER TABLE {TABLE} UPDATE properties = '{{"$pathname":"/new"}}' WHERE {own}
        SETTINGS mutations_sync = 1""")
    assert site.pages()["/new"] == 2
    site.sql(f"DELETE FROM {TABLE} WHERE {own}")
    assert site.pages() == {"/a": 1, "/": 1}


@pytest.mark.costly
def test_a_table_that_allows_lightweight_updates_gets_no_sets():
    with serving("embedded") as server:
        site = visited(server)
        site.sql(f"ALTER TABLE {TABLE} MODIFY SETTING enable_block_number_column = 1, enable_block_offset_column = 1")
        assert site.pages() == {SECRET: 1, "/": 1}
        site.sql(f"UPDATE {TABLE} SET event = 'other' WHERE distinct_id = 'ann'")
        assert site.pages() == {"/": 1} and not site.sets()


def test_no_query_of_a_project_reaches_a_set(server):
    site, other = visited(server), visited(server, "/other")
    [name] = site.sets()
    for client in site, other:
        for source in f"{SETS}.{name}", "working_set", f"merge('{SETS}', '.*')":
            response = client.request("POST", "query", {"sql": f"SELECT * FROM {source}"})
            assert response.status == 400 and SECRET not in response.body.decode()
        listed = ask(client, "query", {"sql": "SELECT database, name FROM system.tables"})["data"]
        assert not [row for row in listed if "working" in str(row)]


@pytest.mark.costly
def test_an_erasure_and_a_deletion_end_only_when_the_sets_have_gone(server):
    site, other = visited(server), visited(server, "/other")
    server.cli("person", "erase", site.name, "ann", "--physical", "--yes", check=0)
    assert not site.sets()
    assert site.pages() == {"/": 1} and other.pages() and site.sets()
    site.delete_project()
    assert not site.sets() and other.sets()


@pytest.mark.costly
def test_a_retention_shows_in_the_next_report_and_drops_the_sets():
    with serving("embedded") as server:
        site = Site(server)
        server.settle()
        server.cli("sinks", "pause", check=0)
        site.request("POST", "/batch", {"api_key": site.token, "batch": [view("ann", path=SECRET)]})
        assert server.stop() == 0
        edit_database(server, "UPDATE events SET checksum = NULL, received_ms = received_ms - 100 * 86400000; "
                              "UPDATE projects SET created_ms = 1")
        server.start()
        server.cli("sinks", "resume", check=0)
        site.send(view("bob"))
        assert site.pages() == {SECRET: 1, "/": 1} and site.sets()
        server.cli("event-retention", "set", site.name, "--days", "30", "--yes", check=0)
        server.settle()
        wait_for(lambda: not site.sets())
        assert site.pages() == {"/": 1} and site.sets()


@pytest.mark.costly
def test_a_loss_and_its_recovery_show_in_the_next_report(workdir):
    with serving("embedded") as server:
        site = visited(server)

        def deliver():
            site.send(view("cat", path="/lost"))
            server.cli("backup", workdir / "backup", check=0)
            assert "/lost" in site.pages() and site.sets()

        lose_parts([server], deliver)
        assert site.pages() == {SECRET: 1, "/": 1} and site.sets()
        assert "lacks 1" in server.cli("wait", check=1).stderr
        server.cli("engine", "recover", workdir / "backup", check=0)
        assert site.pages() == {SECRET: 1, "/": 1, "/lost": 1}


@pytest.mark.costly
def test_no_file_and_no_backup_has_a_set(server, workdir):
    site = visited(server)
    [name] = site.sets()
    site.sql(f"ALTER TABLE {SETS}.{name} UPDATE distinct_id = 'only' || '-in-memory' WHERE 1")
    server.cli("backup", workdir / "backup", check=0)
    assert not holders(server.data, [name, "only-in-memory"]) and not holders(workdir, [name, "only-in-memory"])


def test_a_report_whose_set_has_gone_reads_the_tables(server):
    site = visited(server)
    site.sql(f"DROP TABLE {SETS}.{site.sets()[0]}")
    assert site.pages() == {SECRET: 1, "/": 1} and not site.sets()
    assert site.pages() == {SECRET: 1, "/": 1} and site.sets()


@pytest.mark.costly
def test_a_busy_site_gets_no_set(server):
    site = Site(server)
    server.settle()
    insert(site, 10_001)
    assert site.pages() == {"/own": 10_001} and not site.sets()


@pytest.mark.costly
@pytest.mark.parametrize("rules", [{"hosts": ["localhost"]}, {"paths": [SECRET]}])
def test_a_project_with_exclusions_reads_a_set(server, rules):
    site = Site(server)
    site.call("update-project", f"/api/v1/projects/{site.name}", 200, {"exclude": rules})
    site.send(view("ann", path=SECRET, **{"$host": "localhost"}), view("bob"), view("cat"))
    assert site.pages() == {"/": 2}
    site.sql(f"ALTER TABLE {SETS}.{site.sets()[0]} DELETE WHERE distinct_id = 'cat'")
    assert site.pages() == {"/": 1}


def test_concurrent_reports_share_one_build(server):
    site = visited(server)
    site.send(view("cat"))
    with concurrent.futures.ThreadPoolExecutor() as pool:
        assert list(pool.map(lambda _: site.pages(), range(3))) == [{SECRET: 1, "/": 2}] * 3
    assert len(site.sets()) == 1


@pytest.mark.costly
def test_the_sets_stay_within_a_sixteenth_of_the_engine_s_memory():
    """Long IDs make each set take about 24 MiB of the 64, and the last one more than all of it."""
    with serving("embedded", "--engine-memory-bytes", "1GiB") as server:
        sites = [Site(server) for _ in range(4)]
        server.settle()
        for site, count in zip(sites, (6000, 6000, 6000, 9000)):
            insert(site, count, user=f"randomPrintableASCII({4000 if count == 6000 else 9000})")
            assert site.pages() == {"/own": count}
            used = site.sql(f"SELECT sum(total_bytes) FROM system.tables WHERE database = '{SETS}'")
            wait_for(lambda: len(site.sets()) <= (count == 6000))
            assert count == 9000 or int(used) <= 64 << 20
        assert [bool(site.sets()) for site in sites] == [False, True, True, False]
