"""The ClickHouse tables of release 0.3.0, with the definitions from its upgrade fixture."""
import functools
import pathlib
import re
import tarfile

FIXTURE = pathlib.Path(__file__).parents[1] / "upgrade/fixtures/0.3.0.tar.xz"
TABLES = ("sessions_v1", "events_by_time", "events_by_time_feed")


@functools.cache
def definitions():
    found = {}
    with tarfile.open(FIXTURE) as archive:
        for member in archive:
            path = pathlib.Path(member.name)
            if path.parts[:2] == ("data", "engine") and path.suffix == ".sql" and path.stem in TABLES:
                text = archive.extractfile(member).read().decode()
                found[path.stem] = re.sub(r"^ATTACH (.*?) _ UUID '.*?'", rf"CREATE \1 tallyman.{path.stem}", text)
    return found


def add_released_tables(sql, on_shard):
    """Adds the other tables to an events_v2 in UUID order, and copies its rows to events_by_time."""
    assert sql("SELECT sorting_key FROM system.tables WHERE database = 'tallyman' AND name = 'events_v2'"
               ).strip() == "project, uuid"
    for table in TABLES:
        sql(definitions()[table])
    columns, select = definitions()["events_by_time_feed"].split("\nAS ", 1)
    sql(f"INSERT INTO tallyman.events_by_time ({', '.join(re.findall('`(.*?)`', columns))}) {select}")
    if on_shard:  # The embedded engine replaces this view when it starts.
        view = sql("SHOW CREATE q_local.events FORMAT TSVRaw")
        assert "events_v2" in view
        sql(view.replace("CREATE", "CREATE OR REPLACE", 1).replace("events_v2", "events_by_time"))
