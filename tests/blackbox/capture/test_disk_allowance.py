"""The last tenth of a small disk is kept for light use, so one project's public token stops only that project."""
import os
import random
import time
import uuid

import pytest
from artifact_world import BODY, TUS
from conftest import batch
from fake_clickhouse import FakeClickHouse
from mutation_client import Client
from test_full_disk import small_disk  # noqa: F401 (a fixture)
from waiting import wait_for
from wrong_clock import restart_with_clock

DISK_MIB = 400
MIB, DAY = 1 << 20, 86400
pytestmark = [pytest.mark.integration, pytest.mark.no_asan,
              pytest.mark.parametrize("small_disk", ["ext4"], indirect=True)]


@pytest.fixture
def server(small_disk, make_server):  # noqa: F811
    """It delivers to a ClickHouse elsewhere, so only the test fills the disk."""
    with FakeClickHouse() as far:
        server = make_server("--generation-bytes", "1MiB", "--clickhouse-url", far.url, name=str(small_disk / "data"))
        yield server
        server.stop()


def status(server):
    return server.get("/api/v1/status", unix=True).json


def problems(server):
    return {(problem["code"], problem["subject"]): problem for problem in status(server)["problems"]}


def events(kib, rng=random.Random(1)):
    """Events of about 10 KiB, or one small one."""
    return [{"event": "e", "distinct_id": "u", "uuid": str(uuid.UUID(int=rng.getrandbits(128), version=4)),
             "properties": {"noise": rng.randbytes(5000 if kib else 5).hex()}} for _ in range(kib // 10 or 1)]


def send(client, sent):
    return client.request("POST", "/batch", {"api_key": client.token, "batch": sent})


def active(server):
    """A project that has received an event, so that the others have an allowance."""
    client = Client(server)
    assert send(client, events(0)).status == 200
    return client


def leave(server, percent):
    """Fills the disk up to this share of it above capture's floor."""
    wait_for((server.data / "reserve/space").exists)
    filler = server.data.parent / "filler"
    filler.unlink(missing_ok=True)
    disk = os.statvfs(server.data)
    room = disk.f_bavail * disk.f_frsize - status(server)["disk"]["reserve_bytes"]
    with filler.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, room - disk.f_blocks * disk.f_frsize * percent // 100)
    return filler


def flood(client, kib=500, each=lambda: None):
    """Sends until the first refusal, which must be the allowance's. Returns the MiB that were accepted."""
    for count in range(4 * DISK_MIB * 1024 // kib):
        response = send(client, events(kib))
        if response.status != 200:
            assert response.status == 503 and b"kept for projects that send little" in response.body, response.body
            return count * kib / 1024
        each()
    raise AssertionError("the flood is never refused")


def test_a_flood_gets_one_allowance_until_space_is_freed(server):
    noisy, quiet = Client(server), active(server)
    filler, stored = leave(server, 8), events(0)
    assert send(noisy, stored).status == 200
    assert 3 < flood(noisy) < 4  # a hundredth of the disk
    remedy = problems(server)["project_storage_full", noisy.name]["remedy"]
    assert "public token" in remedy and "`tallyman event erase ID --distinct-id USER`" in remedy
    assert send(noisy, events(0)).status == 503 and send(noisy, stored).status == 200, "only a duplicate gets in"
    segment = {"writeKey": noisy.token, "userId": "u", "event": "e"}
    assert noisy.request("POST", "/v1/track", segment).status == 429
    assert send(noisy, [{"event": "", "distinct_id": "u"}]).json["rejected"] == 1
    assert noisy.request("GET", "rejected").json["rejected"] == []
    assert noisy.capture(), "a secret key is exempt"
    assert send(quiet, events(500)).status == server.append(batch("b")).status == 200

    server.kill()
    server.start()
    assert send(noisy, events(0)).status == 503
    filler.unlink()
    assert send(noisy, events(0)).status == 200
    wait_for(lambda: not problems(server).keys() & {("project_storage_full", noisy.name), ("disk_low", "")})
    wait_for(lambda: (server.data / "reserve/stopped").read_text() == "")
    leave(server, 8)
    assert flood(noisy) > 3


@pytest.mark.costly
def test_eleven_days_renew_only_the_allowance_of_a_light_project(server):
    noisy, quiet = Client(server), active(server)
    leave(server, 8)
    flood(noisy)
    for day in range(1, 12):
        restart_with_clock(server, day * DAY)
        assert flood(noisy, 10) == 0
        assert send(quiet, events(500)).status == server.append(batch(f"day-{day}")).status == 200


def test_midnight_renews_only_the_allowance_of_a_light_project(server):
    def day():
        return server.get("/healthz").headers["date"][:16]

    noisy, quiet = Client(server), active(server)
    leave(server, 8)
    today = day()
    restart_with_clock(server, DAY - time.time() % DAY - 4)
    flood(noisy)
    assert send(quiet, events(3000)).status == 200
    if day() != today:
        pytest.skip("the machine was too slow to send that before midnight")
    wait_for(lambda: day() != today)
    assert (send(noisy, events(0)).status, send(quiet, events(3000)).status) == (503, 200)


def test_a_project_has_no_allowance_while_no_other_is_active(server):
    busy, other = Client(server), Client(server)
    leave(server, 8)
    for _ in range(12):
        assert send(busy, events(500)).status == 200
    assert send(other, events(0)).status == 200
    assert flood(busy) == 0
    wait_for(lambda: status(server)["queue"]["pending"] == 0)
    restart_with_clock(server, 29 * DAY)
    assert flood(busy, 10) == 0
    restart_with_clock(server, 31 * DAY)
    for _ in range(12):
        assert send(busy, events(500)).status == 200
    assert ("project_storage_full", busy.name) not in problems(server)


def test_uploads_and_backups_stop_before_a_busy_project(server, workdir):
    def upload():
        return server.request("POST", f"/files/?project={other.name}", bytes(4 * MIB),
                              {**TUS, **BODY, "Upload-Length": str(4 * MIB)}).status

    busy, other = Client(server), Client(server)
    (workdir / "out").mkdir()
    server.cli("project", "set", other.name, "--no-require-key", "--no-require-checksum",
               "--directory", workdir / "out", check=0)
    leave(server, 9)
    assert upload() == 201, "a server without events keeps no space for them"
    server.cli("backup", server.data.parent / "backup", check=0)

    leave(server, 25)
    assert send(other, events(0)).status == 200
    for _ in range(12):  # more than an allowance
        assert send(busy, events(500)).status == 200
    wait_for(lambda: status(server)["queue"]["pending"] == 0)
    assert {upload() for _ in range(25)} == {201, 429}
    assert "must stay free for capture" in server.cli("backup", server.data.parent / "backup", check=1).stderr
    for _ in range(6):
        assert send(busy, events(500)).status == 200
    server.stop()
    assert "must stay free for capture" in server.cli("backup", server.data.parent / "backup", check=1).stderr


def test_a_project_is_warned_well_before_it_is_refused(server):
    client = Client(server)
    active(server)
    leave(server, 18)
    assert "busy projects can fill" in wait_for(lambda: problems(server).get(("disk_low", "")))["detail"]
    for _ in range(10):
        assert send(client, events(500)).status == 200
    leave(server, 8)
    assert flood(client) == 0, "what it sent earlier that day counts"


@pytest.mark.slow
def test_a_flood_that_fills_the_engine_s_disk_stops_nobody_else(small_disk, make_server):  # noqa: F811
    def others_get_in():
        assert send(quiet, events(0)).status == server.append(batch(uuid.uuid4().hex)).status == 200
        warned.append(("disk_low", "") in problems(server))

    server, warned = make_server("--generation-bytes", "1MiB", name=str(small_disk / "data")), []
    noisy, quiet = Client(server), active(server)
    server.settle()
    while flood(noisy, 1000, others_get_in) > 0:
        others_get_in()
        server.settle()
    others_get_in()
    assert sum(warned) > 10 and ("disk_full", "") not in problems(server)
    server.stop()


@pytest.mark.slow
def test_the_advised_erasure_lets_a_flooded_project_send_again(small_disk, make_server):  # noqa: F811
    server = make_server("--generation-bytes", "1MiB", name=str(small_disk / "data"))
    noisy = Client(server)
    active(server)
    assert send(noisy, events(0)).status == 200
    server.settle()
    leave(server, 13)
    while flood(noisy) > 0:
        server.settle()
    assert all("event erase" in problems(server)[key]["remedy"]
               for key in [("project_storage_full", noisy.name), ("disk_low", "")])
    server.cli("event", "erase", noisy.name, "--distinct-id", "u", "--yes", check=0)
    wait_for(lambda: send(noisy, events(0)).status == 200, seconds=90)
    server.stop()
