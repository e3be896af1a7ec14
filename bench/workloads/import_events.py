#!/usr/bin/env python3
"""The rate of `tallyman import` in each format and against capture, and its memory (bench/README.md).

  python3 -m bench.workloads.import_events BUILD
"""

import concurrent.futures
import contextlib
import csv
import datetime
import gzip
import http.client
import io
import json
import os
import pathlib
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import uuid
import zipfile
from typing import Any

from bench.workloads.receipts import BATCH, ROUNDS, SMOKE, Server

EVENTS = int(os.environ.get("EVENTS", 10_000 if SMOKE else 150_000))
FORMAT_EVENTS = 30_000  # many batches, because conversion overlaps the commit of earlier ones
CONNECTIONS = 16
# Each format, and the JSON Lines that it is compared with. In `persons`, every event also states its person.
FORMATS = {"posthog_csv": "lines", "flat_csv": "lines", "any_csv": "lines", "umami": "lines", "mixpanel": "persons",
           "amplitude": "persons"}


def exported_event(rng: random.Random) -> bytes:
    when = f"2024-01-{rng.randrange(1, 32):02}T12:00:00.{rng.randrange(10**6):06}+00:00"
    properties = {f"property_{i}": f"value {rng.randrange(10**i)}" for i in range(12)}
    return json.dumps({"uuid": str(uuid.UUID(int=rng.getrandbits(128), version=4)), "event": "$pageview",
                       "distinct_id": f"user-{rng.randrange(10_000)}", "timestamp": when, "created_at": when,
                       "elements_chain": "", "properties": properties}).encode()


def record(mode: str, event: dict[str, Any]) -> dict[str, Any]:
    user, when, properties = event["distinct_id"], event["timestamp"], event["properties"]
    columns = {name: event[name] for name in ("event", "distinct_id", "timestamp")}
    if mode == "persons":
        return {**event, "person_id": str(uuid.uuid5(uuid.NAMESPACE_DNS, user)), "person_properties": {"plan": "pro"}}
    if mode == "posthog_csv":
        return {**event, "properties": json.dumps(properties)}
    if mode == "flat_csv":
        return {"uuid": event["uuid"], **columns, **{f"properties.{name}": value for name, value in properties.items()}}
    if mode == "any_csv":
        return {**columns, **properties}
    if mode == "umami":
        names = ("website_id visit_id hostname browser os device country city url_path url_query referrer_domain "
                 "page_title").split()
        return {"event_id": event["uuid"], "session_id": user, "created_at": when, "event_type": 1,
                **dict(zip(names, properties.values()))}
    if mode == "mixpanel":
        return {"event": "$mp_web_page_view", "properties": {
            "time": int(datetime.datetime.fromisoformat(when).timestamp()), "distinct_id": user, "$user_id": user,
            "$device_id": f"pc-{user}", "$insert_id": event["uuid"], **properties}}
    if mode == "amplitude":
        return {"uuid": event["uuid"], "event_type": "[Amplitude] Page Viewed", "event_time": when, "user_id": user,
                "device_id": f"pc-{user}", "session_id": 1, "event_properties": properties,
                "user_properties": {"plan": "pro"}}
    return event


def write_export(path: pathlib.Path, mode: str, lines: list[bytes], copies: int) -> None:
    records, text = [record(mode, json.loads(line)) for line in lines], io.StringIO()
    if mode == "umami" or mode.endswith("csv"):
        csv.writer(text).writerows([list(records[0]), *(row.values() for row in records)])
    else:
        text.writelines(json.dumps(row) + "\n" for row in records)
    content = text.getvalue().encode()
    if mode in ("umami", "amplitude"):
        with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
            archive.writestr("events", (gzip.compress(content, 1) if mode == "amplitude" else content) * copies)
    else:
        path.write_bytes(content * copies)


def capture(server: Server, token: str, lines: list[bytes]) -> float:
    """Returns the seconds taken."""
    bodies = [b'{"api_key":"%s","batch":[%s]}' % (token.encode(), b",".join(lines[i:i + BATCH]))
              for i in range(0, len(lines), BATCH)]

    def send(first: int) -> None:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", server.port)) as connection:
            for body in bodies[first::CONNECTIONS]:
                connection.request("POST", "/batch", body)
                connection.getresponse().read()

    started = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(CONNECTIONS) as pool:
        list(pool.map(send, range(CONNECTIONS)))
    return time.monotonic() - started


def import_file(server: Server, path: pathlib.Path) -> float:
    """Returns the seconds taken. Memory is sampled, because ru_maxrss includes the parent's at the fork."""
    command = [server.program, "import", "--data", str(server.data), "--project", "bench", str(path)]
    started, peak_kib = time.monotonic(), 0
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            with contextlib.suppress(IndexError):
                peak_kib = int(pathlib.Path(f"/proc/{process.pid}/status").read_text().split("VmHWM:")[1].split()[0])
            time.sleep(0.002)
    if process.returncode != 0:
        raise RuntimeError("the import failed")
    print(f"import file={path.name} peak_mib={peak_kib / 1024:.1f}")
    return time.monotonic() - started


def measure(build: pathlib.Path, directory: pathlib.Path, mode: str, lines: list[bytes]) -> float:
    server = Server(build, directory / "data")
    with server.running():
        token = json.loads(server.cli("project", "create", "bench"))["capture_token"]
        seconds = capture(server, token, lines) if mode == "capture" else import_file(server, directory / mode)
        if server.queue("receipts") != len(lines):
            raise RuntimeError("events are missing")
    shutil.rmtree(server.data)
    print(f"import mode={mode} events={len(lines)} events_per_s={len(lines) / seconds:.0f}", flush=True)
    return len(lines) / seconds


def compare_rates(build: pathlib.Path, directory: pathlib.Path, baselines: dict[str, str], lines: list[bytes]) -> None:
    modes, rounds = [*dict.fromkeys(baselines.values()), *baselines], []
    for _ in range(ROUNDS):
        rounds.append({mode: measure(build, directory, mode, lines) for mode in modes})
        modes.reverse()
    for mode, baseline in baselines.items():
        ratios = [rates[mode] / rates[baseline] for rates in rounds]
        print(f"import ratio_{mode}={statistics.median(ratios):.2f} [{min(ratios):.2f}..{max(ratios):.2f}]")


def compare_formats(build: pathlib.Path, directory: pathlib.Path, lines: list[bytes]) -> None:
    for mode in {*FORMATS, *FORMATS.values()}:
        write_export(directory / mode, mode, lines, 1)
    os.sync()
    compare_rates(build, directory, FORMATS, lines)
    for mode in FORMATS:
        path = directory / f"{mode}_tenfold"
        write_export(path, mode, lines, 10)
        measure(build, directory, path.name, lines)
        path.unlink()


def compare(build: pathlib.Path, directory: pathlib.Path) -> None:
    rng = random.Random(1)
    lines = [exported_event(rng) for _ in range(EVENTS)]
    (directory / "tenth").write_bytes(b"\n".join(lines[:EVENTS // 10]))
    (directory / "plain").write_bytes(b"\n".join(lines))
    (directory / "gzip").write_bytes(gzip.compress(b"\n".join(lines), 1))
    os.sync()
    measure(build, directory, "tenth", lines[:EVENTS // 10])
    compare_rates(build, directory, {"plain": "capture", "gzip": "capture"}, lines)
    compare_formats(build, directory, lines[:FORMAT_EVENTS])


if __name__ == "__main__":
    root = pathlib.Path(sys.argv[1]).resolve()
    parent = pathlib.Path(os.environ.get("DATA", root / "bench-data"))
    parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=parent) as scratch:
        compare(root, pathlib.Path(scratch))
