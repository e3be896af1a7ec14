"""The engine writes a large part back in pieces. The kernel reports a lost piece once, and the sync then succeeds."""
import random
from types import SimpleNamespace

import pytest
from capture_world import Capture
from tracer import Attached
from waiting import wait_for


@pytest.mark.costly
def test_events_stay_queued_if_a_piece_of_their_part_is_lost(make_server, workdir):
    world = Capture(make_server(), workdir)
    world.wait_connected()
    engine = SimpleNamespace(process=SimpleNamespace(pid=world.engine_pid()))
    with Attached(engine, workdir / "trace", "sync_file_range:error=EIO", calls="sync_file_range"):
        world.put(1, noise=random.Random(1).randbytes(200_000).hex())
        wait_for(lambda: "error" in (delivery := world.delivery()) or delivery["pending"] == 0, what="an insert")
        assert world.delivery()["pending"] == 1
    world.wait_delivered()
    world.check_rows()
    world.ledger.close()
