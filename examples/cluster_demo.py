"""make run-cluster: loses the active node and the PostgreSQL primary, and shows that the history survives.

    python3 -m examples.cluster_demo build/tallyman

Everything runs on loopback in temporary directories, which are removed at the end.
"""
import contextlib
import pathlib
import shutil
import signal
import sys
import tempfile
import time

from bench.peers.cluster_node import Node
from tests.blackbox.support.real_postgres import Postgres, wait_for


def heading(text: str) -> None:
    print(f"\n{text}", flush=True)


def append(node: Node, order: int) -> str:
    def attempt() -> str:
        status, receipt = node.request("/v1/events", {"source": "shop", "batch_id": f"order-{order}", "events": [event]})
        if status == 503:
            return ""
        print(f"  {node.data.name}: order-{order} {receipt['status']}, event {receipt['first_event_id']}")
        return str(receipt["first_event_id"])

    event = {"stream": "orders", "record_key": str(order), "kind": "placed", "payload": {"cents": 100 * order}}
    return wait_for(attempt, "a receipt")


def demonstrate(stack: contextlib.ExitStack, program: str) -> None:
    heading("Starting three PostgreSQL servers and two nodes")
    postgres = stack.enter_context(Postgres())
    directory = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
    first = Node(program, directory / "node-1", postgres.flags("demo"))
    first.adopt()
    process = stack.enter_context(first.running())
    first.wait_until_active()
    second = first.standby("node-2")
    stack.enter_context(second.running())
    print(f"  --store {postgres.url()}")
    for node in first, second:
        print(f"  {node.data.name}: /readyz", node.request("/readyz")[0])
    ids = [append(first, order) for order in range(1, 4)]

    heading("Killing node-1 and deleting its disk")
    process.kill()
    start = time.monotonic()
    process.wait()
    shutil.rmtree(first.data)
    second.wait_until_active()
    print(f"  node-2 took over after {time.monotonic() - start:.1f} s")
    ids.append(append(second, 4))

    heading("Deleting the PostgreSQL primary, promoting a replica and repeating every batch")
    postgres.destroy(postgres.primary)
    postgres.promote(postgres.most_advanced_replica())
    if [append(second, order) for order in range(1, 5)] != ids:
        sys.exit("The receipts changed.")

    heading("Rebuilding node-1 from an empty disk")
    first = second.standby("node-1")
    stack.enter_context(first.running())
    first.catch_up_with(second)
    print(first.cli("verify", "--chain"))
    heading("Nothing was lost or doubled. To run a cluster, see docs/operations/cluster.md.")


if __name__ == "__main__":
    for stop_signal in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(stop_signal, lambda *_: sys.exit(1))
    with contextlib.ExitStack() as resources:
        demonstrate(resources, sys.argv[1])
