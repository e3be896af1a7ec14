"""A slice of background work costs the same at any size.

Every job runs at two sizes, while SQLite counts the steps of each statement in the event loop's transactions. Slices
that end after a time repeat such statements, so the statements' costs can be compared exactly where theirs cannot.
"""
import collections
import json
import os
import subprocess
import uuid

import pytest
from conftest import ROOT, free_port
from mutation_client import edit_database
from person_client import Persons, event
from waiting import HANG_SECONDS, wait_for
from webhook_kit import Hook, start  # noqa: F401
from wrong_clock import restart_with_clock

ROWS = 2100  # more than any slice handles
NEGLIGIBLE_STEPS = 5000


def send(project, events):
    for first in range(0, len(events), 300):
        project.send(*events[first:first + 300])


def fill(project, rows):
    """Events, each with a person as PostHog exports it, and invalid events."""
    lines = [json.dumps({**event(f"u{n}", set={"n": n}), "timestamp": "2024-01-01T00:00:00Z",
                         "person_id": str(uuid.uuid4())}) + "\n" for n in range(rows)]
    project.server.cli("import", "--project", project.name, "-", "--yes", input="".join(lines), check=0)
    for _ in range(rows // ROWS):
        assert project.request("POST", "/batch", {"api_key": project.token, "batch": [{}] * 300}).json["rejected"]


def restart(server, sql=""):
    assert server.stop() == 0
    edit_database(server, sql)
    server.start()


def run_every_job(server, rows):
    shop, trial = Persons(server), Persons(server)
    hook = Hook(shop, f"http://127.0.0.1:{free_port()}/")
    hook.do("pause")
    with shop.paused():
        fill(shop, rows)
        send(shop, [event("heavy") for _ in range(rows // 10)])
        fill(trial, rows)
        restart(server, "INSERT INTO delivery_quarantine SELECT id, project, 1, 1 FROM events")
        server.cli("quarantine", "retry", shop.name, "--all", check=0)
        assert trial.request("DELETE", f"/api/v1/projects/{trial.name}").status == 202
    server.settle()
    rows_file = "".join(f"order,u,2024-01-01T00:00:00Z,{n}\n" for n in range(rows))
    undone = server.cli("import", shop.name, "-", "--yes", "--json", check=0,
                        input="event,distinct_id,timestamp,n\n" + rows_file).stdout
    server.cli("import", "undo", shop.name, json.loads(undone)["import_id"], "--yes", check=0)
    assert shop.request("DELETE", hook.path).status < 300
    server.cli("rejected", "clear", shop.name, "--yes", check=0)
    server.cli("person", "rebuild", shop.name, "--yes", check=0)
    server.cli("person", "erase", shop.name, "heavy", "--physical", "--yes", check=0)
    shop.call("set-event-retention", "event-retention", 200, {"days": 2})

    server.args += ["--receipts-max", "1", "--receipts-min-age-ms", "1s"]
    restart(server, "DELETE FROM meta WHERE name = 'persons_target'")  # all persons are sent again
    wait_for(lambda: server.metric("tallyman_store_receipts") < rows // 2, "pruned receipts")
    server.settle()

    restart_with_clock(server, 5 * 86400).settle()
    assert shop.call("set-event-retention", "event-retention", 200, {"days": 2})["events"] == rows
    server.settle()
    shop.delete_project()
    assert server.stop() == 0


def most_steps(path):
    steps = collections.Counter()
    for entry in path.read_text().split("\0")[:-1]:
        count, sql = entry.split(" ", 1)
        steps[sql] = max(steps[sql], int(count))
    return steps


@pytest.mark.slow
@pytest.mark.no_asan
def test_no_statement_of_a_slice_grows_with_the_data(start, workdir, monkeypatch):  # noqa: F811
    library = workdir / "count_steps.so"
    subprocess.run(["cc", "-D_GNU_SOURCE", "-shared", "-fPIC", "-o", library,
                    ROOT / "tests/blackbox/support/count_steps.c", "-lsqlite3"], check=True, timeout=HANG_SECONDS)
    monkeypatch.setenv("LD_PRELOAD", f"{library} {os.environ.get('LD_PRELOAD', '')}")
    for name, rows in ("small", ROWS), ("large", 10 * ROWS):
        run_every_job(start(name=name, env={"STEPS_FILE": str(workdir / f"{name}.steps")}), rows)
    small, large = most_steps(workdir / "small.steps"), most_steps(workdir / "large.steps")

    for table in ("receipts ", "receipts_recent", "persons ", "person_origins", "events_held", "rejected",
                  "delivery_quarantine", "identity_dirty", "mutation_audit"):
        assert any(sql.startswith(f"DELETE FROM {table}") for sql in small), f"no slice of {table} was counted"
    grown = [f"{small[sql]} -> {steps}: {sql}" for sql, steps in large.items()
             if steps > max(3 * small[sql], NEGLIGIBLE_STEPS)]
    assert not grown, "\n".join(grown)
