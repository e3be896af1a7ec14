"""CPU time and stored bytes per event for importing a realistic export, against a bulk load into ClickHouse.

    [BASELINE=PROGRAM] python3 -m bench.workloads.import_cost BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import datetime
import gzip
import json
import os
import pathlib
import resource
import subprocess
import sys
import urllib.parse
import uuid
import zipfile
from typing import Any

from bench.peers.engine_server import Server, data_directory, request, serve
from bench.workloads.cost import BULK_INSERT, BULK_ROWS, BULK_TABLE, SMOKE, UNSTORED_EVENTS, summary

EVENTS = int(os.environ.get("EVENTS", 5_000 if SMOKE else 100_000))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 3))
Record = dict[str, Any]


def as_posthog(event: Record) -> Record:
    """A row of a batch export, with its person."""
    user = event["properties"]["distinct_id"]
    return {**event, "distinct_id": user, "created_at": event["timestamp"], "elements_chain": "",
            "person_id": str(uuid.uuid5(uuid.NAMESPACE_DNS, user))}


def renamed(properties: Record, names: dict[str, str]) -> Record:
    return {names.get(name, name): value for name, value in properties.items()}


def as_mixpanel(event: Record) -> Record:
    properties = renamed(event["properties"], {"$host": "current_domain", "$pathname": "current_url_path",
                                               "$device_type": "$device"})
    return {"event": "$mp_web_page_view" if event["event"] == "$pageview" else event["event"], "properties": {
        **properties, "time": int(datetime.datetime.fromisoformat(event["timestamp"]).timestamp()),
        "distinct_id": "$device:" + properties["$device_id"], "mp_lib": "web"}}


def as_amplitude(event: Record) -> Record:
    properties = renamed(event["properties"], {
        "$current_url": "[Amplitude] Page Location", "$host": "[Amplitude] Page Domain",
        "$pathname": "[Amplitude] Page Path", "$referrer": "referrer", "$referring_domain": "referring_domain"})
    fields = {field: properties.pop(name, None) for field, name in (
        ("device_id", "$device_id"), ("os_name", "$browser"), ("os_version", "$os_version"), ("device_family", "$os"),
        ("device_type", "$device_type"))}
    return {"uuid": event["uuid"], "event_time": event["timestamp"], "user_id": None, "platform": "Web", **fields,
            "event_type": "[Amplitude] Page Viewed" if event["event"] == "$pageview" else event["event"],
            "session_id": uuid.UUID(properties["$session_id"]).int >> 80, "library": "amplitude-ts/2.11.0",
            "event_properties": properties, "user_properties": {}}


FORMATS = {"posthog": as_posthog, "mixpanel": as_mixpanel, "amplitude": as_amplitude}


def write_export(path: pathlib.Path, lines: list[str]) -> None:
    content = "".join(json.dumps(FORMATS[path.name](json.loads(line)), separators=(",", ":")) + "\n"
                      for line in lines).encode()
    if path.name == "amplitude":
        with zipfile.ZipFile(path, "w") as archive:
            archive.writestr("events.json.gz", gzip.compress(content, 1))
    else:
        path.write_bytes(content)


def bulk_seconds(server: Server, lines: list[str]) -> float:
    server.sql("CREATE DATABASE bench ENGINE = Atomic")
    server.sql(BULK_TABLE)
    server.wait_until_idle()
    before = server.cpu_seconds()
    for first in range(0, len(lines), BULK_ROWS):
        request(server.data / "engine/engine.sock", "POST", "/?query=" + urllib.parse.quote(BULK_INSERT),
                "\n".join(lines[first:first + BULK_ROWS]))
    server.wait_until_idle()
    return server.cpu_seconds() - before


def commands_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure_import(server: Server, program: str, path: pathlib.Path) -> dict[str, float]:
    server.api("projects", {"id": "bench"})
    server.wait_until_idle()
    server_before, command_before = server.cpu_seconds(), commands_seconds()
    subprocess.run([program, "import", "--project", "bench", path, "--data", server.data],
                   check=True, stdout=subprocess.DEVNULL)
    command = commands_seconds() - command_before
    server.api("wait", {"timeout": 3600})
    server.wait_until("the sessions are stored", lambda: EVENTS < UNSTORED_EVENTS or int(
        server.sql("SELECT sum(part_size) FROM tallyman.sessions_v1")) > EVENTS - UNSTORED_EVENTS, pause=1)
    server.wait_until_idle()
    total = server.cpu_seconds() - server_before + command
    server.check_count(EVENTS)
    stored = int(server.sql("SELECT sum(total_bytes) FROM system.tables WHERE database = 'tallyman' "
                            "AND engine LIKE '%MergeTree' AND name NOT LIKE 'person%'"))
    return {"cpu_us_per_event": total * 1e6 / EVENTS, "command_us": command * 1e6 / EVENTS,
            "bytes_per_event": stored / EVENTS}


def undo_seconds(server: Server, program: str) -> float:
    server_before, command_before = server.cpu_seconds(), commands_seconds()
    subprocess.run([program, "import", "undo", "bench", "1", "--yes", "--data", server.data], check=True,
                   capture_output=True)
    command = commands_seconds() - command_before
    server.api("wait", {"timeout": 3600})
    server.wait_until_idle()
    total = server.cpu_seconds() - server_before + command
    server.check_count(0)
    return total


def main(build: pathlib.Path, folder: pathlib.Path) -> None:
    lines = subprocess.run([build / "bench/traffic", f"--events={EVENTS}", "--days=0.01", "--identify=0"],
                           check=True, capture_output=True, text=True).stdout.splitlines()
    programs = {"build": str(build / "tallyman")} | (
        {"baseline": os.environ["BASELINE"]} if os.environ.get("BASELINE") else {})
    runs = [(name, side) for name in FORMATS for side in programs]
    results: dict[tuple[str, str], list[dict[str, float]]] = {run: [] for run in runs}
    for name in FORMATS:
        write_export(folder / name, lines)
    for _ in range(ROUNDS):
        with data_directory(build) as data, serve(build, data, "--listen", "") as server:
            bulk_us = bulk_seconds(server, lines) * 1e6 / EVENTS
        print(f"bulk cpu_us_per_event={bulk_us:.1f}", flush=True)
        for name, side in runs:
            with data_directory(build) as data, serve(build, data, "--listen", "", program=programs[side]) as server:
                result = measure_import(server, programs[side], folder / name)
                if side == "build":
                    undo_us = undo_seconds(server, programs[side]) * 1e6 / EVENTS
                    result["undo_to_import"] = undo_us / result["cpu_us_per_event"]
            print(name, side, *(f"{key}={value:.2f}" for key, value in result.items()), flush=True)
            results[name, side].append({**result, "cpu_to_bulk": result["cpu_us_per_event"] / bulk_us})
        runs.reverse()
    for name, side in results:
        print(name, side, *(f"{key}={summary([result[key] for result in results[name, side]])}"
                            for key in ("cpu_to_bulk", "bytes_per_event")))


if __name__ == "__main__":
    root = pathlib.Path(sys.argv[1]).resolve()
    with data_directory(root) as unused:
        main(root, unused.parent)
