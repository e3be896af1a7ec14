"""The six reports on 100 million events while more arrive, and a start, a backup, an erasure and `verify` at that size.

    python3 -m bench.workloads.large_reports BUILD

The events are generated inside the engine, with only the properties that the reports read.
scripts/bench lists the settings, and bench/README.md describes the method.
"""

import contextlib
import datetime
import functools
import os
import pathlib
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import Any

from bench.peers.engine_server import Server, data_directory, serve
from bench.workloads import reports

EVENTS = int(os.environ.get("EVENTS", 40_000 if os.environ.get("SMOKE", "0") != "0" else 100_000_000))
STEPS = os.environ.get("STEPS", "measure operate").split()
VISITORS = EVENTS * 31 // 1000  # of whom 96% come
LOAD_STEP = 1_000_000
SPAN_S = 29 * 86400
LOGIN = "visitor % 10 = 0"
DEVICE_ID = "toString(reinterpretAsUUID(sipHash128(visitor)))"
USER_ID = "concat('user-', toString(visitor))"
EVENT_COLUMNS = ("project, uuid, event_id, received_at, timestamp, type, event, distinct_id, session_id, properties, "
                 "context")
COLUMNS = {key: f"_property_{number}" for number, key in enumerate((
    "$current_url", "$pathname", "$host", "$referrer", "$referring_domain", "$browser", "$os", "$device_type",
    "$geoip_country_code", "utm_source", "utm_medium", "utm_campaign"), 12)}


def pick(values: list[str], number: str) -> str:
    return f"{values}[1 + {number} % {len(values)}]"


def varied_visitors(events: int) -> int:
    return events // 5


def insert_events(server: Server, first: int, count: int, end_s: int, in_uuid_order: bool = False,
                  total: int = EVENTS, unread_properties: int = 0, varied: bool = False) -> None:
    """A session has ten events, half a minute apart. A tenth of the visitors use two IDs.

    The property columns are given, because parsing the properties again would take most of the time. A table in UUID
    order has none. It gets random UUIDs, so that its order is unrelated to time. A varied site has far more pages,
    referrers and visitors."""
    campaign = "intHash32(session + 2) % 10 = 0"
    properties = {
        "$pathname": "path", "$current_url": "concat('https://shop.example', path)", "$host": "'shop.example'",
        "$referring_domain": pick(["$direct"] * 4 + ["www.google.com"] * 3 + [reports.REFERRER, "t.co", "blog.example"],
                                  "intHash32(session + 1)"),
        "utm_source": f"if({campaign}, 'newsletter', '')", "utm_medium": f"if({campaign}, 'email', '')",
        "utm_campaign": f"if({campaign}, concat('issue-', toString(session % 20)), '')",
        "$geoip_country_code": pick(["US", "US", "DE", "GB", "FR", "IN", "BR"], "intHash32(visitor)"),
        "$device_type": pick(["Desktop", "Mobile", "Mobile"], "visitor"),
        "$browser": pick(["Chrome", "Chrome", "Safari", "Firefox", "Edge"], "intHash32(visitor + 1)")}
    visitors, pages, steps = total * 31 // 1000, 2000, 1000
    if varied:
        visitors, pages, steps = varied_visitors(total), 55_000, 10**6
        properties["$referring_domain"] = (
            "if(intHash32(session + 3) % 5 < 2, concat('site', toString(intHash32(session + 4) % 30000), '.example'), "
            f"{properties['$referring_domain']})")
    texts = {key: f"""concat('"', {value}, '"')""" for key, value in properties.items()}
    members = ", ',', ".join(f"""'"{key}":', {texts[key]}""" for key in COLUMNS if key in texts)
    members += ", '" + "".join(f',"$other_{n}":"{n:025}"' for n in range(unread_properties)) + "'"
    given = {} if in_uuid_order else {column: texts.get(key, "''") for key, column in COLUMNS.items()}
    values = "".join(f", {value}" for value in given.values())
    uuid = "sipHash128(number, 3)" if in_uuid_order else "bitShiftLeft(toUInt128(number), 64) + intHash64(number)"
    server.sql(f"""INSERT INTO tallyman.events_v2 ({", ".join([EVENT_COLUMNS, *given])})
        SETTINGS insert_allow_materialized_columns = 1
        WITH intDiv(number, 10) AS session, intHash64(session) % {visitors} AS visitor,
            intHash32(number) % 100 AS kind,
            concat('/products/', toString(toUInt32(pow({pages}, intHash64(number) % {steps} / {steps})))) AS path,
            fromUnixTimestamp64Milli(toInt64(({end_s - SPAN_S - 400} + session * {SPAN_S * 10 / total}
                + number % 10 * 30) * 1000 + kind * 7)) AS time
        SELECT 'bench', reinterpretAsUUID({uuid}), number + 1e12,
            time + 1, time, 'capture',
            multiIf(number % 10 = 0 OR kind < 35, '$pageview', kind < 80, '$autocapture', kind < 96, '$pageleave',
                    kind < 99, 'signup', 'purchase'),
            if({LOGIN} AND session % 2 = 0, {USER_ID}, {DEVICE_ID}),
            toString(reinterpretAsUUID(sipHash128(session, 1))), concat('{{', {members}, '}}'), '{{}}'{values}
        FROM numbers({first}, {count})
        SETTINGS min_insert_block_size_rows = {count}, min_insert_block_size_bytes = 0""")


def load(server: Server) -> int:
    """Continues where an earlier run stopped, and returns the Unix time at which the events end."""
    if not server.api("projects")["projects"]:
        server.api("projects", {"id": "bench"})
    progress = server.data.with_name("loaded")
    loaded, end_s = map(int, progress.read_text().split()) if progress.exists() else (0, int(time.time()))
    for first in range(loaded, EVENTS, LOAD_STEP):
        count = min(LOAD_STEP, EVENTS - first)
        insert_events(server, first, count, end_s)
        progress.write_text(f"{first + count} {end_s}")
    if server.sql("SELECT count() FROM tallyman.person_ids_v1") == "0":
        server.sql(f"""INSERT INTO tallyman.person_ids_v1 (project, id_hash, distinct_id, person_id, version)
            SELECT 'bench', reinterpretAsUUID(sipHash128(id)), arrayJoin([{DEVICE_ID}, {USER_ID}]) AS id,
                reinterpretAsUUID(sipHash128(visitor, 2)), 1
            FROM (SELECT number AS visitor FROM numbers({VISITORS})) WHERE {LOGIN}""")
    server.api("wait", {"timeout": 3600})
    return end_s


@contextlib.contextmanager
def receiving(build: pathlib.Path, server: Server) -> Iterator[None]:
    """Posts browser events of the last minutes, at the site's usual rate."""
    token = server.api("projects/bench")["capture_token"]
    with subprocess.Popen([build / "bench/traffic", "--url=http://localhost/batch", f"--token={token}", "--identify=0",
                           f"--socket={server.data / 'tallyman.sock'}", "--events=100000", "--days=0.01", "--batch=4",
                           "--conns=1", f"--rate={max(4, EVENTS // SPAN_S)}", f"--seed={time.time_ns() % 10**9}"],
                          stdout=subprocess.DEVNULL) as sender:
        try:
            yield
        finally:
            sender.terminate()


def totals(answer: dict[str, Any]) -> list[int]:
    if "current" in answer:
        return [answer["current"][name] for name in ("visitors", "views", "sessions", "persons", "events")]
    rows = answer.get("totals") or answer.get("steps") or answer.get("cohorts") or []
    return [row["persons"] for row in rows]


def measure(build: pathlib.Path, data: pathlib.Path, last_day: datetime.date) -> None:
    answers = {}
    for name, report in reports.reports(last_day).items():
        with serve(build, data, "--listen", "") as server, receiving(build, server):
            server.api("wait", {})
            began = time.monotonic()
            answers[name] = report(server)
            took = time.monotonic() - began
            print(f"{name:24}{took:8.2f} s, share {answers[name].get('sample_share', 1)}", flush=True)
    with serve(build, data, "--listen", "", "--query-time-ms", "10min") as server:
        for name, report in reports.reports(last_day).items():
            if answers[name].get("sample_share", 1) < 1:
                began, exact = time.monotonic(), report(server)
                errors = [(abs(a / b - 1), b) for a, b in zip(totals(answers[name]), totals(exact))]
                print(f"{name:24}{time.monotonic() - began:8.2f} s with share {exact['sample_share']}; the sample's "
                      f"errors: {', '.join(f'{error:.2%} of {count}' for error, count in errors)}", flush=True)


def operate(build: pathlib.Path, data: pathlib.Path) -> None:
    def run(*words: object) -> None:
        command = [str(word) for word in (build / "tallyman", *words, "--data", data)]
        took = reports.seconds(functools.partial(subprocess.run, command, check=True, stdout=subprocess.DEVNULL))
        print(f"{' '.join(command[1:-2]):48.48}{took:8.1f} s", flush=True)

    began = time.monotonic()
    with data_directory(build) as backup, serve(build, data, "--listen", "") as server:
        print(f"{'start, until the property columns are in use':48}{time.monotonic() - began:8.1f} s", flush=True)
        run("backup", backup)
        user = server.query("SELECT distinct_id FROM events WHERE distinct_id LIKE '%-%-%' LIMIT 1")[0]["distinct_id"]
        run("person", "erase", "bench", user, "--physical", "--yes")
    run("verify")


def main(build: pathlib.Path) -> None:
    with data_directory(build, f"reports-{EVENTS}") as data:
        with serve(build, data, "--listen", "") as server:
            last_day = datetime.datetime.fromtimestamp(load(server), datetime.UTC).date()
            server.wait_until_idle()
            print(server.sql("SELECT name, total_rows, formatReadableSize(total_bytes) FROM system.tables "
                             "WHERE database = 'tallyman' AND total_rows > 0"), flush=True)
        if "measure" in STEPS:
            measure(build, data, last_day)
        if "operate" in STEPS:
            operate(build, data)


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))
