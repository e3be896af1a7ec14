"""A backup zeroes the space that SQLite does not use, where deleted text remains, and changes no row."""
import contextlib
import random
import sqlite3

import pytest
from backup_kit import remote, run  # noqa: F401 (a fixture)

pytestmark = pytest.mark.no_engine
GONE = b"zoe.quixby@wyvern.zz"


def rows(path):
    with contextlib.closing(sqlite3.connect(f"file:{path}?immutable=1", uri=True)) as db:
        assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        return db.execute("SELECT * FROM meta UNION ALL SELECT * FROM sqlite_sequence").fetchall()


def leave_deleted_text(path, auto_vacuum="INCREMENTAL", page_size=4096):
    """In the gaps and free blocks of tables and indexes, behind overflowing rows, and in free pages."""
    rng = random.Random(1)
    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as db:
        db.executescript(f"""PRAGMA journal_mode=DELETE; PRAGMA auto_vacuum={auto_vacuum};
            PRAGMA page_size={page_size}; VACUUM; PRAGMA secure_delete=OFF; PRAGMA cache_size=-50000""")
        db.execute("BEGIN")
        for count, share in (600, 0.7), (150, 0):
            for _ in range(count):
                word = GONE.decode() if rng.random() < share else rng.randbytes(9).hex()
                text = rng.randbytes(4).hex() + word * rng.choice([1, 5, 60, 230, 700])
                db.execute("INSERT INTO meta VALUES (?, 1)", (text,))  # stored as an index
                db.execute("INSERT INTO sqlite_sequence(rowid, name, seq) VALUES (?, ?, 1)",
                           (rng.getrandbits(48), text))
            for table in "meta", "sqlite_sequence":
                db.execute(f"DELETE FROM {table} WHERE instr(name, ?)", (GONE.decode(),))
        db.execute("COMMIT")
        db.execute("PRAGMA journal_mode=WAL")
        assert db.execute("PRAGMA freelist_count").fetchone()[0] > 10
    assert path.read_bytes().count(GONE) > 1000


@pytest.mark.parametrize("auto_vacuum, page_size", [("INCREMENTAL", 4096), ("NONE", 4096),
                                                    pytest.param("INCREMENTAL", 512, marks=pytest.mark.costly)])
def test_a_backup_holds_no_deleted_text(server, workdir, auto_vacuum, page_size):
    server.stop()
    live, copy = server.data / "tallyman.sqlite", workdir / "backups/tree-000001/tallyman.sqlite"
    leave_deleted_text(live, auto_vacuum, page_size)
    before = live.read_bytes()
    server.cli("backup", workdir / "backups", check=0)
    content = copy.read_bytes()
    assert [GONE[at:at + 5] for at in range(len(GONE) - 4) if GONE[at:at + 5] in content] == []
    assert rows(copy) == rows(live) and live.read_bytes() == before
    run("verify", "--backup", workdir / "backups")


@pytest.mark.integration
def test_a_bucket_gets_no_deleted_text_and_stays_incremental(server, remote):  # noqa: F811
    server.stop()
    leave_deleted_text(server.data / "tallyman.sqlite")
    first, second = remote.backup(server.data), remote.backup(server.data)
    assert second["sent_bytes"] < first["sent_bytes"] / 20
    assert GONE not in (remote.restore()[0] / "tallyman.sqlite").read_bytes()
