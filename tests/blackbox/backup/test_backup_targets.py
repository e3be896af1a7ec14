"""Each directory and bucket answers for itself in the status and the metrics."""
import json
import os
import re

import pytest
from backup_kit import DAY_MS, Timeline, only_record, problems, remote, run  # noqa: F401 (a fixture)
from test_going_back import set_start

pytestmark = pytest.mark.no_engine


@pytest.fixture
def time(make_server, workdir):
    return Timeline(make_server, workdir)


def test_the_status_shows_local_backups(time, workdir):
    assert time.status(0)["backup"] == {"age_seconds": None}
    assert "one disk failure loses both" in time.backup(0, workdir / "b").stdout
    assert 1 <= time.status(0.001)["backup"]["local"]["age_seconds"] < 600
    time.backup(3, workdir / "no/such/parent", code=1)
    assert time.problems(3.1) == {("backup_stale", "b"), ("backup_failing", "parent")}
    assert time.server.metric("tallyman_backup_failing") == 1
    assert time.server.metric("tallyman_backup_age_seconds") >= 3 * 86400
    assert "does not exist" in time.status(3.1)["backup"]["local"]["error"]
    time.backup(3.2, workdir / "b")
    assert time.problems(30) == {("backup_stale", "b"), ("backup_failing", "parent")}


def test_a_job_that_works_hides_no_other_and_the_remedy_gives_one_up(time, workdir):
    odd = 'se"c\\ond\n'
    for day in range(6):
        for name in ["first", odd][:2 if day < 2 else 1]:
            time.backup(day, workdir / name)
        assert time.problems(day + 0.5) == ({("backup_stale", odd)} if day >= 3 else set())
    metrics = time.server.get("/metrics", unix=True).body.decode()
    assert re.findall(r'^tallyman_backup_problem\{code="(\w+)",target=".*/(.*)"\} 1$', metrics, re.M) == [
        ("backup_stale", r'se\"c\\ond\n')]
    status = time.status(5.5)
    assert sorted((t["target"], t["age_seconds"] // 86400, round(t["stale_after_seconds"] / 86400))
                  for t in status["backup"]["targets"]) == [(f"{workdir}/first", 0, 2), (f"{workdir}/{odd}", 4, 2)]
    problem, = (p for p in status["problems"] if p["code"] == "backup_stale")
    assert "docker compose exec tallyman rm FILE" in problem["remedy"]
    os.remove(re.search(r"\(record: (.*)\)$", problem["detail"])[1])
    assert time.problems(5.5) == set()


def test_a_failure_stays_until_its_own_target_succeeds(time, workdir):
    def back_up(day, name, code):
        time.clock.set(day)
        run("backup", name, "--data", time.server.data, code=code, cwd=workdir, env=time.env)

    for disk in "one", "two":
        back_up(0, f"{disk}/{disk}", 1)
    (workdir / "two").mkdir()
    for day in range(1, 5):
        back_up(day, ["./two//two/", "two/../two/two"][day % 2], 0)
    assert time.problems(4) == {("backup_failing", "one")}
    (workdir / "one").mkdir()
    back_up(4, workdir / "one/one", 0)
    assert time.problems(4) == set()
    for number in range(20):
        back_up(4 + number / 1000, f"absent/{number}", 1)
    assert time.problems(4.1) == {("backup_failing", str(number)) for number in range(4, 20)}


@pytest.mark.parametrize("first, second, same", [
    ("2031-01-31", "2031-02-01", True), ("tally-20310131-0200/b", "tally-20310201-0200/b", True),
    ("31.01.2031", "01.02.2031", True), ("disk1", "disk2", False), ("1234-5678", "1234-5679", False),
    ("2031-01-31/shop", "2031-01-31/blog", False), ("2031/disk1", "2031/disk2", False)])
def test_names_that_differ_only_in_a_date_are_one_job(server, workdir, first, second, same):
    server.cli("backup", workdir / "disk" / first, check=1)
    (workdir / "disk" / second).mkdir(parents=True)
    server.cli("backup", workdir / "disk" / second, check=0)
    assert problems(server) == (set() if same else {("backup_failing", "local")})


def test_a_directory_is_one_target_under_a_link_and_after_a_move(time, workdir):
    for day in range(2):
        time.backup(day, workdir / "old")
    (workdir / "old").rename(workdir / "new")
    (workdir / "link").symlink_to(workdir / "new")
    for day, name in (2, "new"), (2.5, "link"), *((day, "new") for day in range(3, 7)):
        time.backup(day, workdir / name)
    assert time.problems(7) == set() and time.problems(9) == {("backup_stale", "new")}


def test_an_empty_record_ends_the_watch_of_directories_until_the_next_run(time, workdir):
    assert time.wake(0, workdir / "first", "1h") and time.problems(1) == {("backup_stale", "first")}
    (time.server.data / "last-local-backup").touch()
    assert time.problems(9) == set() and time.status(9)["backup"] == {"age_seconds": None}
    time.backup(9, workdir / "second")
    assert time.problems(10) == set() and time.problems(12) == {("backup_stale", "second")}


def test_the_shared_record_of_0_12_0_counts_until_the_next_good_backup(time, workdir):
    time.backup(0, workdir / "weekly")
    os.remove(time.server.data / time.status(0)["backup"]["targets"][0]["record"])
    old = time.server.data / "last-local-backup"
    old.write_text(json.dumps({"started_ms": time.clock.start * 1000, "stale_ms": DAY_MS, "error": "no disk",
                               "warning": "", "targets": [{"key": 1}]}))
    assert time.problems(0.5) == {("backup_failing", "local")}
    assert time.problems(1.5) == {("backup_failing", "local"), ("backup_stale", "local")}
    time.backup(7, workdir / "weekly")
    assert time.problems(20) == set() and not old.exists()


def test_a_bucket_is_watched_beside_a_directory(time, remote, workdir):  # noqa: F811
    remote.backup(time.server.data)  # on the true clock, which the bucket requires
    only_record(time.server.data).unlink()
    set_start(remote, 1, (time.clock.start - 2 * 86400) * 1000)  # yesterday
    remote.backup(time.server.data, "--replace")  # because that has changed the backup
    time.backup(5, workdir / "nightly")
    subjects = [(p["code"], p["subject"]) for p in time.status(5.5)["problems"]]
    assert subjects == [("backup_stale", f"{remote.url} at {remote.endpoint.split('//')[1]}")]
