"""What each node does to its own tallyman.sqlite, outside the log: the scrub, and the queue mark."""
import concurrent.futures
import random
import re
import struct

import capture_cluster
import cluster_kit
import pytest
from conftest import verify
from person_client import event
from user_erasures import Erasures, places
from waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.costly]
postgres, instance = cluster_kit.postgres, capture_cluster.instance


def test_a_former_standby_scrubs_its_file_beside_snapshots(instance, clickhouse):
    """The standby is a twin that no sweep has touched."""
    a, b = instance.first(), instance.node("b")
    shop, rng = Erasures(a, clickhouse.sql), random.Random(1)
    for _ in range(3):
        shop.send(*(event(f"u{n}", set={"note": f"<user {n:02}>" * rng.randint(10, 1400)}) for n in range(40)))
    shop.settle()
    instance.compare(a, b)
    assert a.stop() == 0
    wait_for(lambda: b.request("GET", "/api/v1/projects", unix=True).status == 200, "the takeover")
    a.start()
    shop.server = b
    for table in "events_v2", "persons_v1", "person_ids_v1":
        clickhouse.sql(f"ALTER TABLE tallyman.{table} MODIFY SETTING old_parts_lifetime = 1")
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        erasures = [shop.start(f"u{n}", physical=True) for n in range(10)]
        reports = pool.submit(lambda: [shop.wait(erasure) for erasure in erasures])
        while not reports.done():
            shop.send(event("u39", set={"note": "<user 39>" * rng.randint(10, 1400)}))
            instance.snapshot()
    assert not any("sqlite_fragments" in places(report, "kept") for report in reports.result())
    content = b"".join(path.read_bytes() for path in b.data.glob("tallyman.sqlite*"))
    assert {int(n) for n in re.findall(rb"<user (\d\d)>", content)} == set(range(10, 40))
    for standby in a, instance.node("c"):
        instance.compare(b, standby)
    assert b.stop() == 0 and verify(b.data)["ok"]


def test_a_snapshot_takes_the_place_of_a_database_with_its_own_mark(instance):
    a, b = instance.first(), instance.node("b")
    instance.capture(instance.client())
    instance.compare(a, b)
    assert b.stop() == 0
    (b.data / "queue-mark").write_bytes(struct.pack("<qq", 1000, ~1000))  # from its time as a single server
    for path in b.data.glob("tallyman.sqlite*"):
        path.unlink()
    instance.compare(a, b.start())
    assert b.stop() == 0
    b.cli("cluster", "leave", "--yes", check=0)
    assert verify(b.data)["ok"]
