"""How long deleting one event takes with many projects, against a few.

    python3 -m bench.workloads.deletion BUILD

scripts/bench lists the settings, and bench/README.md describes the method.
"""

import os
import pathlib
import statistics
import subprocess
import sys
import time

from bench.peers.engine_server import Server, data_directory, request, serve

SMOKE = os.environ.get("SMOKE", "0") != "0"
PROJECTS = int(os.environ.get("PROJECTS", 12 if SMOKE else 200))
ROUNDS = int(os.environ.get("ROUNDS", 1 if SMOKE else 5))
FEW = 4
EVENTS = 200


def settle(build: pathlib.Path, server: Server) -> None:
    subprocess.run([build / "tallyman", "wait", "--timeout", "30m", "--data", server.data], check=True,
                   stdout=subprocess.DEVNULL)


def stored_events(server: Server) -> int:
    return int(server.sql("SELECT sum(part_size) FROM tallyman.sessions_v1"))


def add_projects(server: Server, numbers: range) -> list[str]:
    """Returns the UUIDs of the first project's events."""
    uuids: list[str] = []
    events = [{"event": "$pageview", "distinct_id": f"user{n}"} for n in range(EVENTS)]
    for number in numbers:
        server.api("projects", {"id": f"p{number}"})
        accepted = server.api(f"projects/p{number}/events", {"source": "web", "events": events})["events"]
        uuids = uuids or [event["uuid"] for event in accepted]
    return uuids


def measure(build: pathlib.Path, server: Server, uuids: list[str]) -> float:
    """The median time from the request until the session table is up to date."""
    settle(build, server)
    seconds = []
    for _ in range(ROUNDS):
        before, start = stored_events(server), time.monotonic()
        request(server.data / "tallyman.sock", "DELETE",
                f"/api/v1/projects/p0/events/{uuids.pop()}?expected_revision=0", None)
        settle(build, server)
        seconds.append(time.monotonic() - start)
        if stored_events(server) != before - 1:
            raise RuntimeError("the deletion did not reach the session table")
    return statistics.median(seconds)


def main(build: pathlib.Path) -> None:
    os.environ["TALLYMAN_SESSIONS_EAGER"] = "1"  # stores the sessions of small projects too
    with data_directory(build) as data, serve(build, data, "--listen", "") as server:
        uuids = add_projects(server, range(FEW))
        few = measure(build, server, uuids)
        add_projects(server, range(FEW, PROJECTS))
        many = measure(build, server, uuids)
        if stored_events(server) != PROJECTS * EVENTS - 2 * ROUNDS:
            raise RuntimeError("not every project is in the session table")
    print(f"seconds_with_{FEW}_projects={few:.2f} seconds_with_{PROJECTS}_projects={many:.2f}",
          f"ratio={many / few:.2f} target=2")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))
