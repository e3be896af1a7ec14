"""No erased text stays in the unused space of tallyman.sqlite, and no other row changes."""
import concurrent.futures
import contextlib
import json
import random
import re
import sqlite3
import threading

import pytest
from capture_world import Far
from conftest import verify
from mutation_client import edit_database
from person_client import event
from test_full_disk import fill, small_disk  # noqa: F401 (a fixture)
from user_erasures import Erasures, places
from waiting import HANG_SECONDS, wait_for

pytestmark = [pytest.mark.integration, pytest.mark.costly]
MIB = 1 << 20
DISK_MIB = 96


def users_in(server):
    files = [server.data / name for name in ("tallyman.sqlite", "tallyman.sqlite-wal")]
    return {int(n) for path in files for n in re.findall(rb"<user (\d{4})>", path.read_bytes())}


def ask(server, sql):
    with contextlib.closing(sqlite3.connect(f"file:{server.data}/tallyman.sqlite?mode=ro", uri=True,
                                            timeout=HANG_SECONDS)) as db:
        return db.execute(sql).fetchall()


def padding(mib):
    return f"""PRAGMA synchronous=OFF;
        WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {mib * 228})
        INSERT INTO meta SELECT printf('z%06d%.4560c', i, 'x'), 0 FROM n"""


def note(rng, user, size):
    """Compression leaves the user's marks readable in the queue."""
    return "".join(f"<user {user:04}>{rng.randbytes(9).hex()}" for _ in range(size // 29))


def update_profiles(client, rng, users, sizes):
    """Returns the notes. The queue's pages are reused, because each batch is delivered before the next."""
    notes = {user: note(rng, user, rng.randint(*sizes)) for user in rng.sample(users, len(users))}
    events = [event(f"u{user}", set={"note": text}) for user, text in notes.items()]
    step = len(events) // 4 + 1
    for first in range(0, len(events), step):
        client.send(*events[first:first + step])
        client.settle()
    return notes


def erase(client, users):
    lines = client.cli("erase", *(f"u{user}" for user in users), "--yes", "--json").stdout.splitlines()
    return {place for line in lines for place in places(json.loads(line), "kept")}


@pytest.mark.parametrize("count, sizes, is_busy", [(600, (100, 1500), False), (80, (5000, 13000), True)],
                         ids=["short", "long, beside capture, readers and backups"])
def test_erased_profiles_leave_no_text_in_a_large_database(make_server, workdir, count, sizes, is_busy):
    server = make_server()
    assert server.stop() == 0
    edit_database(server, padding(33))
    client, rng = Erasures(server.start(), Far(server).ask), random.Random(1)
    users = list(range(count))
    erase(client, [count])  # only a process's first erasure sweeps every page
    for _ in range(3):
        notes = update_profiles(client, rng, users, sizes)
    erased, kept = users[:40], users[40:]
    assert users_in(server) == set(users)
    done = threading.Event()

    def disturb():
        while is_busy and not done.wait(0.5):
            notes.update(update_profiles(client, rng, kept[:8], sizes))
            assert ask(server, "PRAGMA quick_check") == [("ok",)]
            server.cli("backup", workdir / "backup", "--keep", "1", check=0)

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        disturbing = pool.submit(disturb)
        try:
            kept_places = erase(client, erased)
        finally:
            done.set()
        disturbing.result()
    assert users_in(server) == set(kept) and "sqlite_fragments" not in kept_places
    server.kill()
    assert verify(server.data)["ok"]
    server.start()
    assert {user: client.find(f"u{user}")["properties"]["note"] for user in kept} == {
        user: notes[user] for user in kept}


def leave_remnants(server, sql=""):
    """As an earlier release did: in the gaps of pages, behind the ends of long rows and in free pages."""
    assert server.stop() == 0
    rows = "".join(f"INSERT INTO meta VALUES('{n} ' || '{f'<user {n % 2:04}>' * (1 + n * n % 900)}', 0);"
                   for n in range(100))
    edit_database(server, f"""{sql}; PRAGMA secure_delete=OFF; BEGIN; {rows}
        DELETE FROM meta WHERE name GLOB '*<user 0001>*' OR name = 'scrubbed';
        INSERT INTO meta SELECT 'again ' || name, 0 FROM meta WHERE name GLOB '*<user*'; COMMIT""")


def delete_a_project(server):
    server.cli("project", "delete", Erasures(server).name, "--yes", "--wait", str(HANG_SECONDS), check=0)


@pytest.mark.no_engine
@pytest.mark.parametrize("sql", ["", "PRAGMA auto_vacuum=NONE; VACUUM"], ids=["0.12.0", "0.1.0"])
def test_what_an_earlier_release_left_goes_once_after_the_upgrade(server, sql):
    delete_a_project(server)
    leave_remnants(server, sql)
    rows = ask(server, "SELECT * FROM meta WHERE name GLOB '*<user*'")
    assert b"<user 0001>" in (server.data / "tallyman.sqlite").read_bytes()
    server.start()
    wait_for(lambda: "nothing is left in tallyman.sqlite of earlier erasures" in server.log)
    assert users_in(server) == {0} and ask(server, "SELECT * FROM meta WHERE name GLOB '*<user*'") == rows
    assert server.stop() == 0
    delete_a_project(server.start())
    assert server.log.count("what earlier erasures and deletions left") == 1


@pytest.mark.parametrize("small_disk", ["tmpfs"], indirect=True)
def test_an_old_file_lists_fragments_until_it_is_converted(small_disk, make_server, clickhouse):  # noqa: F811
    server = make_server("--generation-bytes", "1MiB", "--min-free-bytes", "1MiB", "--clickhouse-url", clickhouse.url,
                         name=str(small_disk / "data"))
    client = Erasures(server)
    leave_remnants(server, f"PRAGMA auto_vacuum=NONE; VACUUM; {padding(12)}")
    fill(ballast := small_disk / "ballast")
    with open(ballast, "r+b") as file:
        file.truncate(ballast.stat().st_size - 20 * MIB)
    server.start()
    assert "sqlite_fragments" in erase(client, [1])
    assert server.stop() == 0
    ballast.unlink()
    server.start()
    assert "sqlite_fragments" not in erase(client, [1]) and users_in(server) == {0}
