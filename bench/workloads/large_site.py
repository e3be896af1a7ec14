"""The questions of `queries` on 30 million events of 10 million visitors, made by copying a sample inside the engine.

    python3 -m bench.workloads.large_site BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import os
import pathlib
import sys

from bench.peers.engine_server import Server, data_directory, serve
from bench.workloads import queries, questions

SAMPLE = int(os.environ.get("SAMPLE", 20_000 if queries.SMOKE else 1_500_000))
COPIES = int(os.environ.get("COPIES", 20))
EVENTS = SAMPLE * COPIES
LIMIT_S = 10  # the default of query_time_ms
COLUMNS = ", ".join([*(f"_property_{number}" for number in range(24)), "_slots_version"])


def renamed(column: str, copy: int) -> str:
    return f"if({column} = '', '', concat('{copy:02x}x', substring({column}, 4))) AS {column}"


def rehashed(column: str, copy: int) -> str:
    return f"reinterpretAsUUID(sipHash128({column}, {copy})) AS {column}"


def load_sample(build: pathlib.Path, server: Server) -> None:
    if not server.api("projects")["projects"]:
        server.api("projects", {"id": "bench"})
    for key in "plan", "revenue":
        server.api("projects/bench/columns", {"property": key})
    stored = int(server.query("SELECT count() AS n FROM events")[0]["n"])
    first = max(0, stored - 10_000)  # an interrupted load may have gaps near its end
    if stored < SAMPLE:
        server.capture(build, f"--events={EVENTS}", f"--visitors={EVENTS // 3}", "--days=30", "--identify=1",
                       f"--end={questions.END_SECONDS}", f"--first={first}", f"--count={SAMPLE - first}")
    server.wait_until_delivered()
    server.wait_until("the property columns are filled", lambda: all(
        column["state"] == "ready" for column in server.api("projects/bench/columns")["columns"]))


def add_copy(server: Server, copy: int) -> None:
    """Each copy has its own visitors, its own part of the month and its own day of receipt."""
    server.sql(f"""INSERT INTO tallyman.events_v2 (*, {COLUMNS}, inserted_at)
        SETTINGS insert_allow_materialized_columns = 1
        SELECT * REPLACE (
            {rehashed("uuid", copy)}, {renamed("distinct_id", copy)}, {renamed("session_id", copy)},
            received_at - INTERVAL {copy} DAY AS received_at, '' AS properties, '' AS raw,
            timestamp + INTERVAL {copy * 30 * 86400 // COPIES} SECOND AS timestamp), 0
        FROM (SELECT *, {COLUMNS} FROM tallyman.events_v2 WHERE project = 'bench' AND inserted_at != 0)
        SETTINGS min_insert_block_size_rows = {SAMPLE}, min_insert_block_size_bytes = 0""")
    server.sql(f"""INSERT INTO tallyman.person_ids_v1 SELECT * REPLACE (
            {rehashed("id_hash", copy)}, {rehashed("person_id", copy)}, {renamed("distinct_id", copy)})
        FROM (SELECT * FROM tallyman.person_ids_v1 FINAL WHERE substring(distinct_id, 3, 1) != 'x')""")


def main(build: pathlib.Path) -> None:
    with (data_directory(build, f"large-{SAMPLE}x{COPIES}") as data,
          serve(build, data, "--listen", "", "--query-time-ms", "10min") as server):
        load_sample(build, server)
        for copy in range(int(server.query("SELECT count() AS n FROM events")[0]["n"]) // SAMPLE, COPIES):
            add_copy(server, copy)
        server.sql("OPTIMIZE TABLE tallyman.events_v2 FINAL SETTINGS optimize_skip_merged_partitions = 1")
        server.wait_until_idle()
        server.check_count(EVENTS)
        print(server.query("SELECT count() AS events, uniq(distinct_id) AS distinct_ids FROM events")[0], flush=True)
        cases = {name: questions.on_view(q) for name, q in questions.EVERYDAY.items()}
        cases |= {f"{name} by person": questions.on_view(q, "person_events", "person_id")
                  for name, q in questions.BY_PERSON.items()}
        for name, sql in cases.items():
            wall, cpu = queries.timed(queries.as_user(server, sql))
            print(f"{name:24}{wall:8.2f} s{cpu:8.2f} s of CPU{'  over the limit' * (wall > LIMIT_S)}", flush=True)


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))
