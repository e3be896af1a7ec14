"""A report reads only the links that have not expired, and must count the same persons as with all of them."""
import re
import time

import pytest
from both_engines import EAGER, engines, serving
from conftest import ROOT, tallyman
from mutation_client import edit_database
from person_client import Persons, event
from real_replicas import printed_statements
from waiting import wait_for
from wrong_clock import MovingClock, restart_with_clock

pytestmark = pytest.mark.costly
slow = pytest.mark.slow
ENGINES = [*engines(slow), pytest.param("shards", marks=slow)]
DAY_S, LASTS = 86400, 65535
LINKS, NEXT = "tallyman.person_ids_v1", "tallyman.person_ids_v1_next"
COLUMNS = "project, id_hash, distinct_id, person_id, deleted_us, version, is_deleted"
RELEASED = """(project LowCardinality(String), id_hash UUID, distinct_id String, person_id UUID, deleted_us UInt64,
    version UInt64, is_deleted UInt8) ENGINE = {} ORDER BY (project, id_hash)"""
USERS = "ann", "bob", "cid", "dee"


class Site(Persons):
    def sign_in(self, *users):
        for user in users:
            visitor = {"cookieless_mode": "device", "host": "shop.example", "ip": "203.0.113.1", "raw_user_agent": user}
            self.send(event("$posthog_cookieless", "$pageview", **visitor),
                      event(user, "$identify", anon_distinct_id="$posthog_cookieless", **visitor))

    def daily_id(self, user):
        return self.find(user)["distinct_ids"][1]

    def persons_who(self, name, days=7):
        self.server.settle()
        return self.call("get-trend", "trend", 200, {"days": days, "event": name})["totals"][0]["persons"]

    def rows(self, table=LINKS):
        """The daily IDs' rows, as the days from today until each expires."""
        found = self.server.sql(f"""SELECT distinct_id,
            if(expires = {LASTS}, 'lasts', toString(toDate(expires) < today()))
            FROM {table} FINAL WHERE project = '{self.name}' AND startsWith(distinct_id, 'cookieless_')""")
        return sorted(tuple(line.split("\t")) for line in found.splitlines())


def everywhere(server, statement):
    getattr(server.clickhouse, "everywhere", server.sql)(statement)


def old_site(server):
    """Its users signed in 20 days ago."""
    restart_with_clock(server, -20 * DAY_S)
    site = Site(server)
    server.allow_queries()
    site.sign_in(*USERS)
    server.settle()
    restart_with_clock(server, 0).settle()
    return site, {user: site.daily_id(user) for user in USERS}


def expected(daily, lasting=()):
    return sorted((id, "lasts" if user in lasting else "1") for user, id in daily.items())


@pytest.mark.parametrize("engine", ENGINES)
def test_an_event_that_repeats_an_old_daily_id_counts_for_its_user(engine):
    with serving(engine, "--query-table", "on", env=EAGER) as server:
        site, daily = old_site(server)
        assert site.rows() == expected(daily)
        corrected = site.capture("paid", distinct_id="nobody")
        site.send(*(event(user, "paid") for user in USERS), event(daily["ann"], "paid"))
        site.send(event(daily["bob"], "paid", at=time.time() - 60), old=True)
        site.correct(corrected, {"event": "paid", "distinct_id": daily["cid"]})
        site.send(event(daily["dee"], "late", at=time.time() - 20 * DAY_S), event("dee", "late"))
        assert site.persons_who("paid") == len(USERS)
        assert site.persons_who("late", days=30) == 1
        assert site.rows() == expected(daily, lasting=("ann", "bob", "cid"))

        site.call("merge-persons", "persons/merge", 202,
                  {"from": site.find("dee")["person_id"], "into": site.find("ann")["person_id"]})
        assert site.persons_who("$pageview", days=30) == len(USERS) - 1
        site.cli("rebuild", "--yes")
        assert site.persons_who("$pageview", days=30) == len(USERS)
        assert site.rows() == expected(daily, lasting=("ann", "bob", "cid"))


def test_a_report_leaves_out_expired_links():
    with serving("embedded", "--query-table", "on", env=EAGER) as server:
        site, daily = old_site(server)
        site.send(event("ann", "paid"))
        server.settle()
        server.sql(f"""INSERT INTO tallyman.events_v2 (project, uuid, event_id, received_at, timestamp, type, event,
            distinct_id, properties, context)
            SELECT '{site.name}', generateUUIDv4(), 1000000, now(), now(), 'capture', 'paid',
            '{daily["ann"]}', '{{}}', '{{}}'""")
        assert site.persons_who("paid") == 2, "an insert of the operator's own keeps no link"
        assert site.persons_who("paid", days=30) == 1


def forget_expiry(server):
    assert server.stop() == 0
    edit_database(server, "UPDATE person_ids SET expires = NULL; DELETE FROM meta WHERE name = 'persons_settled'")


def as_released(server, *then):
    """Leaves the tables as release 0.12.0 would have, and deliveries paused."""
    server.settle()
    server.cli("sinks", "pause", "--reason", "test", check=0)
    uuid = server.sql("SELECT uuid FROM system.tables WHERE name = 'person_ids_v1'").split()[0]
    for statement in (f"CREATE TABLE {NEXT} {RELEASED.format('ReplacingMergeTree(version, is_deleted)')}"
                      f" COMMENT 'replaces {uuid}'",
                      f"INSERT INTO {NEXT} SELECT {COLUMNS} FROM {LINKS} FINAL",
                      f"EXCHANGE TABLES {LINKS} AND {NEXT}", *then):
        everywhere(server, statement)
    forget_expiry(server)
    server.start()


def sorting_keys(server):
    return set(server.sql("SELECT name, sorting_key FROM system.tables WHERE name LIKE 'person_ids%'").splitlines())


@pytest.mark.parametrize("engine", ENGINES)
def test_a_released_table_is_migrated_and_keeps_the_users_of_later_events(engine):
    with serving(engine, "--query-table", "on", env=EAGER) as server:
        site, daily = old_site(server)
        site.send(event("ann", "paid"), event(daily["ann"], "paid"))
        server.settle()
        # That release gave the link no new version. The other table stands for a copy that a crash interrupted.
        as_released(server,
                    f"ALTER TABLE {LINKS} DELETE WHERE distinct_id = '{daily['ann']}' SETTINGS mutations_sync = 1",
                    f"INSERT INTO {LINKS} SELECT {COLUMNS} FROM {NEXT} WHERE distinct_id = '{daily['ann']}'",
                    f"ALTER TABLE {NEXT} DELETE WHERE distinct_id = 'bob' SETTINGS mutations_sync = 1")
        server.stop()
        edit_database(server, f"UPDATE person_ids SET version = claim_us WHERE distinct_id = '{daily['ann']}'")
        server.start().cli("sinks", "resume", check=0)
        assert site.persons_who("paid") == 1
        assert sorting_keys(server) == {"person_ids_v1\tproject, expires, id_hash"}
        wait_for(lambda: site.rows() == expected(daily, lasting=["ann"]))
        assert site.persons_who("paid") == 1
        assert site.persons_who("$pageview", days=30) == len(USERS)
        assert "engine_copy_damaged" not in server.log and "being filled again" not in server.log

        site.cli("erase", "ann", "bob", "--yes", *(["--no-physical"] if server.clickhouse else []))
        stored = server.sql(f"SELECT DISTINCT distinct_id FROM {LINKS} WHERE distinct_id != ''"
                            f" SETTINGS final = {int(bool(server.clickhouse))}")
        assert set(stored.split()) == {"cid", "dee", daily["cid"], daily["dee"]}


@slow
@pytest.mark.parametrize("crash", ["before the exchange", "after the exchange"])
def test_the_backups_of_a_half_migrated_table_keep_every_link(workdir, crash):
    with serving("embedded", "--query-table", "on", env=EAGER) as server:
        site, daily = old_site(server)
        as_released(server, *([f"EXCHANGE TABLES {LINKS} AND {NEXT}"] if crash == "after the exchange" else []))
        place = workdir / "backups"
        server.cli("backup", place, check=0)
        assert len(sorting_keys(server)) == 2
        server.stop()
        assert tallyman("backup", str(place), "--data", str(server.data)).returncode == 0
        server.start().cli("sinks", "resume", check=0)
        site.cli("erase", "ann", "--yes")
        server.cli("backup", place, check=0)
        del daily["ann"]

        for number in "1", "2":  # of the running server, and of the stopped one
            server.stop()
            server.data.rename(workdir / f"lost-{number}")
            restored = tallyman("restore", str(place), "--number", number, "--data", str(server.data), "--verify")
            assert restored.returncode == 0, restored.stderr
            server.start().cli("sinks", "resume", check=0)
            assert site.persons_who("$pageview", days=30) == len(daily)
            wait_for(lambda: sorting_keys(server) == {"person_ids_v1\tproject, expires, id_hash"})
            wait_for(lambda: {id for id, _ in site.rows()} == set(daily.values()))
            assert server.sql(f"SELECT count() FROM {LINKS} WHERE distinct_id = 'ann'").strip() == "0"
            assert "engine_copy_damaged" not in server.log


def test_a_changed_table_stays_and_gives_the_same_answers():
    with serving("embedded", "--query-table", "on", env=EAGER) as server:
        site, daily = old_site(server)
        as_released(server, f"DROP TABLE {NEXT} SYNC", f"ALTER TABLE {LINKS} ADD COLUMN note String")
        server.cli("sinks", "resume", check=0)
        site.send(event("ann", "paid"), event(daily["ann"], "paid"))
        assert site.persons_who("paid") == 1
        assert sorting_keys(server) == {"person_ids_v1\tproject, id_hash"}
        assert "person_ids_v1 is not sorted by expiry yet: the table is replicated, or has your own" in server.log

        # A copy that appears while the server runs is left to the next check, but no removal may miss it.
        for remove in lambda: site.cli("erase", "ann", "--yes"), site.delete_project:
            server.sql(f"CREATE TABLE {NEXT} ENGINE = MergeTree ORDER BY tuple() AS SELECT * FROM {LINKS}")
            remove()
            assert sorting_keys(server) == {"person_ids_v1\tproject, id_hash"}


@slow
def test_an_id_that_a_restore_forgot_gets_no_second_row(workdir):
    with serving("external", "--query-table", "on", env=EAGER) as server:
        restart_with_clock(server, -20 * DAY_S)
        site = Site(server)
        server.allow_queries()
        server.cli("backup", str(workdir / "backup"), check=0)
        site.sign_in("ann")
        daily = site.daily_id("ann")
        server.settle()
        restart_with_clock(server, 0).stop()
        server.data.rename(workdir / "lost")
        assert tallyman("restore", str(workdir / "backup"), "--data", str(server.data)).returncode == 0
        server.start().cli("sinks", "resume", check=0)
        server.settle()
        site.cli("build")
        assert site.persons_who("$pageview", days=30) == 1
        assert site.rows() == [(daily, "0")]
        site.cli("erase", "ann", "--yes", "--no-physical")
        assert server.sql(f"SELECT count() FROM {LINKS} FINAL") == "0"


@slow
def test_the_manual_s_statements_migrate_a_replicated_table():
    page = (ROOT / "docs/operations/table-migration.md").read_text().split("## The table of links")[1]
    before, after = re.split(r"-- Here.*", re.search(r"```sql no-run\n(.*?)```", page, re.S)[1])
    with serving("replicas", "--query-table", "on", env=EAGER) as server:
        replicas = server.clickhouse
        replicas.each(f"DROP TABLE {LINKS} SYNC")
        replicas.each(f"CREATE TABLE {LINKS} " + RELEASED.format(
            "ReplicatedReplacingMergeTree('/clickhouse/tables/tallyman/person_ids_v1', '{replica}',"
            " version, is_deleted)"))
        site, daily = old_site(server)
        site.send(event("ann", "paid"), event(daily["ann"], "paid"))
        assert site.persons_who("paid") == 1
        forget_expiry(server)
        for statement in [*before.split(";"), *printed_statements(), *after.split(";")]:
            if "ON CLUSTER main" in statement or statement in printed_statements():
                replicas.each(statement.replace(" ON CLUSTER main", ""))
            elif statement.strip():
                replicas[0].sql(statement)
        server.start()
        assert site.persons_who("paid") == 1
        assert sorting_keys(server) == {"person_ids_v1\tproject, expires, id_hash"}
        assert {id for id, _ in site.rows()} == set(daily.values()) and len(site.rows()) == len(USERS)


def test_the_lists_of_recent_persons_and_events_survive_a_wrong_clock(workdir):
    clock = MovingClock(workdir)
    with serving("embedded", "--query-table", "on", env=EAGER | clock.env) as server:
        site = Site(server)
        for day, user in (0, "first"), (1, "second"), (2, "third"), (-10, "slow clock"), (3, "fourth"), (4, "fifth"):
            clock.set(day + 0.5)
            site.send(event(user))
            server.settle()
            spans = site.call("get-arrivals", "arrivals", 200)["spans"]
            for span in spans:
                assert server.sql(f"SELECT count() FROM tallyman.events_v2 WHERE event_id > {span['after_id']}"
                                  f" AND toDate(received_at) < '{span['since']}'").strip() == "0"
        assert spans == [{"since": time.strftime("%F", time.gmtime(clock.start + 3 * DAY_S)), "after_id": "4"}]

        clock.set(4.6)
        everyone = site.call("list-persons", "persons/list", 200, {})["persons"]
        users = [person["user_id"] for person in everyone]
        assert users == ["fifth", "fourth", "third", "second", "first", "slow clock"]
        for days, count in (1, 1), (2, 2), (30, 6):
            assert site.call("list-persons", "persons/list", 200, {"days": days})["persons"] == everyone[:count]
