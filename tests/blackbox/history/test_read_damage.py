"""Damage that appears while the server runs is never served, and the operator learns which file has it."""
import pytest
from conftest import batch, event, replay_all, verify
from waiting import wait_for

pytestmark = pytest.mark.no_engine


def append(server, n, size=0):
    return server.append(batch(f"b{n}", event(payload={"amount": 1000, "fill": "x" * size})))


def change_last_amount(path):
    with open(path, "r+b") as file:
        file.seek(file.read().rindex(b'"amount":1000'))
        file.write(b'"amount":9')


def journal_status(server):
    return server.get("/api/v1/status", unix=True).json["journal"]


def assert_replay_reports_damage(server, *args):
    result = server.cli("replay", *args, check=1)
    assert '"amount":9000' not in result.stdout
    assert "history is damaged" in result.stderr and "tallyman verify" in result.stderr
    assert "--after" not in result.stderr


@pytest.mark.parametrize("restart", [False, True])
def test_a_changed_byte_in_the_tail_is_not_served(make_server, restart):
    server = make_server("--generation-bytes", "1MiB")
    for n in range(5):
        assert append(server, n, 30000).status == 200
        assert append(server, n, 30000).json["status"] == "duplicate"
    if restart:
        server.stop()
        server.start()
    assert len(replay_all(server)) == 5
    change_last_amount(server.data / "journal" / "tail.ndjson")
    assert_replay_reports_damage(server)
    assert_replay_reports_damage(server, "--last", "1")
    assert "journal/tail.ndjson" in server.cli("status", check=1).stderr
    assert append(server, 5).status == 503

    # The acknowledged batch must not pass for a torn write after a restart.
    server.stop()
    assert verify(server.data)["failure"]["code"] == "content_hash_mismatch"
    server.start()
    assert journal_status(server)["damaged"]


def test_closing_a_damaged_tail_does_not_give_it_valid_checksums(make_server):
    server = make_server("--generation-bytes", "64KiB")
    append(server, 0, 40000)
    change_last_amount(server.data / "journal" / "tail.ndjson")
    append(server, 1, 40000)
    wait_for(lambda: journal_status(server)["damaged"], "the damage to be found")
    assert_replay_reports_damage(server)


def test_status_names_a_damaged_closed_generation_and_appends_continue(make_server):
    server = make_server("--generation-bytes", "64KiB")
    for n in range(4):
        append(server, n, 40000)
    server.stop()
    server.start()
    second = sorted((server.data / "journal" / "pending").iterdir())[1]
    change_last_amount(second)
    assert_replay_reports_damage(server)
    status = journal_status(server)
    assert second.name in status["cause"] and status["damaged"] and not status["poisoned"]
    assert second.name in server.cli("status", check=1).stderr
    assert append(server, 4).status == 200
    assert server.get("/readyz").status == 200
