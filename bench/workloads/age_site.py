"""Builds a site of many days for the benchmark `age`, and runs servers on copies of it.

One day of visits and all sign-ins are really captured, under a clock that is set back to before the site's first day.
The visits are then repeated for each day inside the engine, with new IDs and times, and SQLite gets their receipts and
counts. A retention finally removes the captured originals, and leaves their persons.
"""

import contextlib
import os
import pathlib
import shutil
import sqlite3
import subprocess
import time
from collections.abc import Iterator

from bench.peers.engine_server import Server, request, serve

DAY_S = 86400
FIRST_DAYS = 14  # these have the same size on all sites, so that a retention and an erasure have the same work
EVENTS_PER_PERSON = 50
RETURN_DAYS = 4  # a signed-in user comes back for this long
VISITS_FROM_EVENTS = 500_000
VISIT_DAYS_MAX = 200  # the table of visits holds only the newest days
TABLE = "tallyman.events_v2"
COPY_DAY = """INSERT INTO {table} ({columns}) SETTINGS insert_allow_materialized_columns = 1
    WITH {start_ms} + place * {spacing_ms} AS ms
    SELECT * EXCEPT (place) REPLACE (
        reinterpretAsUUID(bitShiftLeft(toUInt128(bitOr(intHash64(ms), 0x8000000000000000)), 64) + ms * 65536 + 0x7000)
            AS uuid,
        {first_id} + place AS event_id, ms AS inserted_at, fromUnixTimestamp64Milli(toInt64(ms)) AS received_at,
        fromUnixTimestamp64Milli(toInt64(ms)) AS timestamp,
        toString(reinterpretAsUUID(sipHash128(session_id, {start_ms}))) AS session_id,
        if(startsWith(distinct_id, 'user-'),
            joinGet('default.users', 'id', toInt64({first_user} + cityHash64(distinct_id, {start_ms}) % {users})),
            toString(reinterpretAsUUID(sipHash128(distinct_id, {start_ms})))) AS distinct_id)
    FROM (SELECT * FROM default.visits WHERE place < {events}) SETTINGS prefer_column_name_to_alias = 1"""


def today() -> int:
    return int(time.time()) // DAY_S


def build_visits_at_once(events: int) -> None:
    """The builder normally rests between days, so that its work would count for later jobs."""
    os.environ.pop("TALLYMAN_VISITS_EAGER", None)
    if events >= VISITS_FROM_EVENTS:
        os.environ["TALLYMAN_VISITS_EAGER"] = "1"


@contextlib.contextmanager
def clock_at(folder: pathlib.Path, day: int) -> Iterator[int]:
    """Programs that start meanwhile see this day since 1970, at the present time of day. Yields the shift."""
    shift_s, library = (day - today()) * DAY_S, folder.resolve() / f"clock{day - today():+d}.so"
    folder.mkdir(parents=True, exist_ok=True)
    if not library.exists():
        subprocess.run(["cc", "-D_GNU_SOURCE", f"-DAHEAD=({shift_s}L)", "-shared", "-fPIC", "-o", library,
                        "tests/clock/ahead.c"], check=True)
    os.environ["LD_PRELOAD"] = str(library)
    try:
        yield shift_s
    finally:
        del os.environ["LD_PRELOAD"]


def settle(server: Server) -> None:
    server.api("wait", {"timeout": 3600})
    server.wait_until_idle()


def copy_days(server: Server, sizes: dict[int, int], persons: int, first_id: int) -> None:
    columns = server.sql("SELECT name FROM system.columns WHERE table = 'events_v2' AND default_kind != 'ALIAS'")
    names = ", ".join(columns.split())
    server.sql(f"""CREATE TABLE default.visits ENGINE = Memory AS
        SELECT {names}, row_number() OVER (ORDER BY timestamp) - 1 AS place FROM {TABLE}
        WHERE event_id <= {max(sizes.values())}""")
    server.sql(f"""CREATE TABLE default.users ENGINE = Join(ANY, LEFT, number) AS
        SELECT row_number() OVER () - 1 AS number, distinct_id AS id FROM {TABLE}
        WHERE event_id > {max(sizes.values())}""")
    users_a_day = persons // (len(sizes) + RETURN_DAYS)
    for number, (day, events) in enumerate(sizes.items()):
        server.sql(COPY_DAY.format(table=TABLE, columns=names, start_ms=day * DAY_S * 1000, events=events,
                                   spacing_ms=DAY_S * 1000 // events, first_id=first_id,
                                   first_user=number * users_a_day, users=RETURN_DAYS * users_a_day))
        first_id += events
    server.sql("DROP TABLE default.visits")
    server.sql("DROP TABLE default.users")


def read_receipts(server: Server, day: int) -> list[tuple[bytes, int]]:
    rows = server.sql(f"SELECT hex(uuid), event_id FROM {TABLE} WHERE toUInt32(toDate(received_at)) = {day}")
    return [(bytes.fromhex(uuid), int(event_id)) for uuid, event_id in map(str.split, rows.splitlines())]


def record_days(server: Server, sizes: dict[int, int], first_id: int) -> None:
    """Stops the server, and leaves SQLite as if it had accepted and delivered the copies."""
    extra = server.data.with_name("receipts.sqlite")
    with contextlib.closing(sqlite3.connect(extra)) as db, db:
        db.execute("CREATE TABLE receipts(uuid, event_id)")
        for day in sizes:
            db.executemany("INSERT INTO receipts VALUES(?, ?)", read_receipts(server, day))
    server.process.terminate()
    server.process.wait()
    with contextlib.closing(sqlite3.connect(server.data / "tallyman.sqlite")) as db, db:
        db.execute("ATTACH ? AS extra", [str(extra)])
        db.execute("INSERT INTO main.receipts SELECT 1, uuid, event_id FROM extra.receipts")
        db.execute("UPDATE project_counters SET receipts = receipts + ?", [sum(sizes.values())])
        for day, events in sizes.items():
            db.execute("""INSERT INTO delivered_days(project, day, events, revisions, first_id, last_id, oldest_day,
                changed) VALUES(1, ?, ?, 0, ?, ?, ?, 1)""", [day, events, first_id, first_id + events - 1, day])
            first_id += events
        db.execute("UPDATE meta SET value = ? WHERE name = 'next_event_id'", [first_id])
    extra.unlink()


def finish(build: pathlib.Path, data: pathlib.Path, days: int, events: int) -> None:
    """Removes the originals, and lets the server build its sessions and visits."""
    def describe(table: str, column: str) -> int:
        return int(server.sql(f"""SELECT sum(ifNull({column}, 0)) FROM system.tables
            WHERE database = 'tallyman' AND name = '{table}'"""))

    build_visits_at_once(events)
    with serve(build, data, "--listen", "") as server:
        server.api("projects/bench/event-retention", {"days": days}, "PUT")
        settle(server)
        if (found := describe("events_v2", "total_rows")) != events:
            raise RuntimeError(f"the site has {found} events instead of {events}")
        request(data / "tallyman.sock", "DELETE", "/api/v1/projects/bench/event-retention", None)
        if events >= VISITS_FROM_EVENTS:
            built = min(days, VISIT_DAYS_MAX)
            server.wait_until("the visits are built", lambda: describe("visits_v1", "active_parts") >= built, 5)
        settle(server)


def create(build: pathlib.Path, data: pathlib.Path, days: int, day_events: int, first_days_events: int) -> None:
    """The site's last day is yesterday."""
    first_day = today() - days
    sizes = {first_day + n: first_days_events if n < FIRST_DAYS else day_events for n in range(days)}
    persons = sum(sizes.values()) // EVENTS_PER_PERSON
    first_id = day_events + persons + 1
    with clock_at(data.parent, first_day - 1), serve(build, data, "--listen", "") as server:
        server.api("projects", {"id": "bench"})
        server.capture(build, f"--events={day_events}", "--days=1", "--countries")
        server.capture(build, f"--events={persons}", f"--visitors={persons}", "--days=1", "--identify=100", "--seed=2")
        settle(server)
    (data / "paused").touch()
    with serve(build, data, "--listen", "") as server:
        copy_days(server, sizes, persons, first_id)
        record_days(server, sizes, first_id)
    (data / "paused").unlink()
    finish(build, data, days, sum(sizes.values()))


def copy_site(data: pathlib.Path, to: pathlib.Path) -> None:
    """The engine never changes the files of a part, so they are linked."""
    def copy(source: str, target: str) -> None:
        if pathlib.Path(source).parent.match("engine/data/store/*/*/*_*_*_*"):
            os.link(source, target)
        else:
            shutil.copy2(source, target)

    shutil.copytree(data, to, symlinks=True, copy_function=copy, ignore=shutil.ignore_patterns("*.sock"))
