"""Backups in a real MinIO: restore, encryption, incremental runs, damage, retention, crashes and the status."""
import hashlib
import itertools
import json
import os
import random
import shutil
import struct
import subprocess
import threading
import time
import zlib

import backup_kit
import pytest
from artifact_world import ENV, Artifacts
from backup_kit import DAY_MS, IMPAIRED, Remote, append, only_record, problems, run, upload
from conftest import BINARY, free_port, replay_all
from erasure_kit import holders, personal
from real_minio import S3Relay, chosen_store
from test_full_disk import small_disk  # noqa: F401 (a fixture)
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine
BLOCK = 256 * 1024
DISK_MIB = 288  # for small_disk
remote = backup_kit.remote


def edit(path, **fields):
    path.write_text(json.dumps({**json.loads(path.read_text()), **fields}))


def test_later_runs_send_only_changes_and_restore_whole(make_server, remote, workdir):
    server = make_server("--generation-bytes", "64KiB", env=ENV)
    content = random.Random(1).randbytes(3 * BLOCK + 5)
    id = upload(server, workdir, content)
    first = remote.backup(server.data)
    assert first["full"] and first["sent_bytes"] > len(content)
    # The position must follow the history across rotation, sealing and an idle run.
    count = 0
    for step, appends in enumerate([1, 5, 0, 3]):
        for count in range(count + 1, count + 1 + appends):
            append(server, f"b{count}", 30_000)
        if step == 3:
            server.cli("seal", check=0)
        later = remote.backup(server.data)
        assert not later["full"] and later["sent_bytes"] < len(content) / 2
        assert later["frontier_event_count"] == count
    assert remote.restore("--number", 3)[1] == 6
    events = replay_all(server)
    server.kill()
    data, _ = remote.restore()
    assert (data / "uploads" / id).read_bytes() == content
    assert replay_all(make_server(name=data.name, env=ENV)) == events
    report = remote.verify()
    assert [row["number"] for row in report["backups"] + report["unchecked"]] == [5, 4, 3, 2, 1]


def test_damage_to_old_data_is_left_to_the_full_run_but_a_lost_file_is_not(make_server, remote):
    server = make_server("--generation-bytes", "64KiB")
    for n in range(9):
        append(server, f"b{n}", 30_000)
    remote.backup(server.data)
    oldest = min((server.data / "journal/pending").iterdir())
    original = oldest.read_bytes()
    oldest.write_bytes(original.replace(b'"text":"', b'"test":"'))
    assert not remote.backup(server.data)["full"]
    assert remote.restore()[1] == 9
    assert "failed verification" in remote.fails(server.data, "--verify-every", 0, code=3)
    remote.fails(server.data, code=3)
    oldest.write_bytes(original)
    assert remote.backup(server.data)["full"]
    oldest.unlink()
    assert "does not continue" in remote.fails(server.data)
    assert remote.numbers() == [1, 2, 3]


def test_an_erasure_reaches_the_local_copy_and_the_next_backup(server, remote):
    server.append(personal("a"))
    server.cli("seal", check=0)
    remote.backup(server.data)
    server.cli("erase", "--source", "test", "--record-key", "kim", "--yes", check=0)
    assert holders(server.data / "offsite") != []
    remote.backup(server.data)
    data, events = remote.restore()
    assert holders(server.data) == holders(data) == [] and events == len(replay_all(server))


def test_encryption_hides_contents_and_names(make_server, remote, workdir):
    server = make_server(env=ENV)
    content = random.Random(2).randbytes(BLOCK + 1000)
    id = upload(server, workdir, content)
    remote.encrypt("AB" * 32)
    remote.backup(server.data)
    for key in remote.keys():
        assert key[-64:] not in {hashlib.sha256(part).hexdigest() for part in (content, content[:BLOCK])}
        stored = remote.bucket.get(key)
        assert stored.startswith(b"TME1") and content[:32] not in stored
    assert (remote.restore()[0] / "uploads" / id).read_bytes() == content

    one, other = remote.keys("blocks/")[:2]
    remote.bucket.put(one, remote.bucket.get(other))
    assert one[-64:] in remote.verify(code=3)["backups"][0]["violation"]
    remote.encrypt("cd" * 32)
    assert "another key" in remote.fails(server.data, "--replace", code=2)
    remote.encrypt("a passphrase")
    assert "64 hexadecimal digits" in remote.fails(server.data, code=2)
    (workdir / "key").unlink()
    assert "cannot read the encryption key" in remote.fails(server.data)
    remote.extra = []
    assert "are encrypted" in run("restore", *remote.args(), "--data", workdir / "no", code=2).stderr
    assert remote.numbers() == [1] and not (workdir / "no").exists()


def test_damaged_and_missing_objects_are_reported_and_sent_again(server, remote, workdir):
    append(server, "a", 2 * BLOCK)
    remote.backup(server.data)
    head_key = "site/one/blocks/" + hashlib.sha256((server.data / "head.key").read_bytes()).hexdigest()
    remote.bucket.put(head_key, remote.bucket.get(remote.keys("backups/")[0]))
    assert "is damaged" in run("restore", *remote.args(), "--data", workdir / "bad", code=3).stderr
    assert (workdir / "bad/restoring").exists()
    assert remote.backup(server.data)["repaired_objects"] == 1
    remote.verify()

    for key in remote.keys("files/"):
        remote.bucket.delete(key)
    assert "is missing" in remote.verify(code=3)["backups"][0]["violation"]
    assert remote.backup(server.data)["full"]
    remote.verify("--number", 1)

    remote.bucket.put(remote.keys("backups/")[-1], b"damaged")
    older, events = remote.restore("--number", 2, code=4)
    assert events == 1 and "--replace" in remote.fails(older, code=3)  # it did not write the damaged one
    assert remote.backup(server.data, "--replace")["number"] == 4


def test_only_the_directory_that_holds_the_latest_backup_continues(make_server, remote):
    server, empty = make_server(), make_server(name="empty")
    append(server, "a")
    remote.backup(server.data)
    before = remote.keys()
    assert "neither wrote nor was restored from backup 1" in remote.fails(empty.data)
    assert remote.keys() == before and problems(empty) == {("backup_failing", "offsite")}
    (first, _), (second, _) = remote.restore(), remote.restore()
    assert "only after `tallyman sinks resume`" in remote.fails(first)
    for copy in first, second:
        run("sinks", "resume", "--data", copy)
    assert remote.backup(first)["number"] == 2
    remote.fails(second)
    assert "If this is the live server" in remote.fails(server.data)
    assert remote.backup(empty.data, "--replace")["number"] == 3
    assert problems(empty) == set() and remote.restore("--number", 2, code=4)[1] == 1


def test_a_race_for_the_commit_has_one_winner(server, remote, minio):
    remote.backup(server.data)
    rival, _ = remote.restore()
    run("sinks", "resume", "--data", rival)

    def let_the_rival_commit(request):
        if request.command == "PUT" and "/backups/" in request.path:
            remote.endpoint = minio.url
            remote.backup(rival)
        return request.forward()

    with S3Relay(minio) as relay:
        relay.intercept, remote.endpoint = let_the_rival_commit, relay.url
        assert "another data directory wrote backup 2" in remote.fails(server.data)
    assert remote.backup(rival)["number"] == 3


def test_throttling_and_a_lost_commit_response(server, remote, minio):
    requests = itertools.count()

    def lose_commit_response(request):
        if next(requests) == 0:
            return 503, {}, b"<Error><Code>SlowDown</Code></Error>"
        response = request.forward()
        return None if request.command == "PUT" and "/backups/" in request.path and response[0] == 200 else response

    with S3Relay(minio) as relay:
        relay.intercept, remote.endpoint = lose_commit_response, relay.url
        assert remote.backup(server.data)["number"] == 1
        remote.fails(server.data, "--retry", 0)
        relay.reset()
        assert remote.backup(server.data)["number"] == 3


def test_an_endpoint_below_a_path(server, remote, minio):
    paths = []

    def refuse(request):
        paths.append(request.path)
        return 403, {}, b"<Error><Code>AccessDenied</Code></Error>"

    with S3Relay(minio) as relay:
        relay.intercept, remote.endpoint = refuse, relay.url + "/storage/v1/s3"
        assert "AccessDenied" in remote.fails(server.data)
    assert paths[0].startswith(f"/storage/v1/s3/{remote.bucket.name}")


def test_a_store_without_conditional_writes_and_a_session_token(server, remote, minio):
    tokens, requests = set(), []
    append(server, "large", 16 * BLOCK)

    def no_conditions(request):
        requests.append((request.command, "/blocks/" in request.path, "If-None-Match" in request.headers))
        if "If-None-Match" in request.headers:
            return 501, {}, b"<Error><Code>NotImplemented</Code></Error>"
        return request.forward()

    def note_token(request):
        tokens.add(request.headers["X-Amz-Security-Token"])
        return 403, {}, b"<Error><Code>AccessDenied</Code></Error>"

    with S3Relay(minio) as relay:
        relay.intercept, remote.endpoint = no_conditions, relay.url
        remote.backup(server.data)
        assert sum(conditional for *_, conditional in requests) <= 4  # one for each connection
        assert ("GET", True, False) not in requests
        remote.verify()
        relay.intercept = note_token
        remote.credentials.write_text("[default]\naws_access_key_id=a\naws_secret_access_key=b\naws_session_token=c\n")
        assert "AccessDenied" in remote.fails(server.data)
    assert tokens == {"c"}


def backdate(remote, data, number, days):
    """In the bucket and in the local summaries."""
    key = f"site/one/backups/{number:010}"
    text = subprocess.run(["zstd", "-d"], input=remote.bucket.get(key), capture_output=True, check=True).stdout
    line, rest = text.split(b"\n", 1)
    header = json.loads(line)
    del header["crc32"]
    summary = struct.pack("QQ", number, header["started_ms"])
    header["started_ms"] = (header["started_ms"] // DAY_MS - days) * DAY_MS + number
    path, = data.glob("offsite/*.recent")
    summaries = path.read_bytes()[:-32].replace(summary, struct.pack("QQ", number, header["started_ms"]))
    path.write_bytes(summaries + hashlib.sha256(summaries).digest())
    start = json.dumps(header, separators=(",", ":")).encode()[:-1]
    text = start + b',"crc32":%d}\n' % zlib.crc32(start) + rest
    command = ["zstd", f"--stream-size={len(text)}"]
    remote.bucket.put(key, subprocess.run(command, input=text, capture_output=True, check=True).stdout)


def test_retention_keeps_recent_daily_and_verified_backups_whole(server, remote):
    remote.bucket.put("site/one/blocks/notes.txt", b"not ours")
    append(server, "large", 2 * BLOCK)
    for number in range(1, 18):
        append(server, f"b{number}")
        remote.backup(server.data, *(["--keep-days", 20] if number == 1 else []))
        if number == 6:
            for older, days in {1: 40, 2: 30, 3: 10, 4: 10, 5: 2}.items():
                backdate(remote, server.data, older, days)
    assert remote.numbers()[:3] == [1, 4, 5]  # 1 is the last one that was verified in full
    before = set(remote.keys("files/"))
    report = remote.backup(server.data, "--verify-every", 0)
    assert (report["keep_days"], report["stderr"]) == (20, "")
    assert [n for n in remote.numbers() if n != 6] == [4, 5, *range(7, 19)]  # 6 stays if midnight followed it
    assert before - set(remote.keys("files/")) and "site/one/blocks/notes.txt" in remote.keys()
    for number in (4, 5, 7, 18):
        assert remote.restore("--number", number)[1] == min(number, 17) + 1


def test_a_refused_deletion_is_a_warning(server, remote, minio):
    remote.bucket.put("site/one/blocks/" + "1" * 64, b"unused")
    with S3Relay(minio) as relay:
        denied = 403, {}, b"<Error><Code>AccessDenied</Code></Error>"
        relay.intercept, remote.endpoint = lambda r: denied if r.command == "DELETE" else r.forward(), relay.url
        assert "expired backups remain" in remote.backup(server.data)["stderr"]
        assert not remote.backup(server.data)["full"] and problems(server) == IMPAIRED
        relay.reset()
        assert remote.backup(server.data, "--verify-every", 0)["stderr"] == "" and problems(server) == set()


def test_a_run_notices_what_the_bucket_has_lost(server, remote):
    append(server, "a", 4 * BLOCK)
    remote.backup(server.data)
    first = remote.keys()
    remote.backup(server.data)
    for lost, words in [(first, "were missing or damaged"), (None, "have vanished")]:
        for key in lost or remote.keys():
            remote.bucket.delete(key)
        report = remote.backup(server.data)
        assert report["full"] and words in report["stderr"] and remote.restore()[1] == 1
        assert not remote.backup(server.data)["full"] and problems(server) == IMPAIRED
        remote.backup(server.data, "--verify-every", 0)
        assert problems(server) == set()
    remote.bucket.delete(remote.keys("backups/")[0])
    assert "have vanished" in remote.backup(server.data)["stderr"]


def test_one_damaged_block_makes_a_full_run_read_all(make_server, remote, workdir):
    server = make_server(env=ENV)
    content = random.Random(3).randbytes(20 * BLOCK)
    upload(server, workdir, content)
    remote.backup(server.data)
    for n in range(256):  # so that a full run reads back half of the objects
        remote.bucket.put(f"site/one/blocks/{n + 1:032x}{0:032x}", b"")
    names = [hashlib.sha256(content[at:at + BLOCK]).hexdigest() for at in range(0, len(content), BLOCK)]
    for half in 0, 1:
        remote.bucket.put("site/one/blocks/" + next(name for name in names if int(name[:2], 16) % 2 == half), b"x")
    assert remote.backup(server.data, "--verify-every", 0)["repaired_objects"] == 2
    remote.verify()


def test_a_damaged_upload_is_named_by_every_run(make_server, remote, workdir):
    server = make_server(env=ENV)
    remote.backup(server.data)
    id = upload(server, workdir, b"content")
    assert not remote.backup(server.data)["full"]
    (server.data / "uploads" / id).unlink()
    for options in [], ["--verify-every", 0], *[[]] * 11:
        assert id in remote.fails(server.data, *options, code=4)
    assert IMPAIRED < problems(server) and not (remote.restore(code=4)[0] / "uploads" / id).exists()
    assert (remote.restore("--number", 2)[0] / "uploads" / id).read_bytes() == b"content"
    server.cli("park", "give-up", id, check=0)
    assert not remote.backup(server.data)["full"] and not IMPAIRED & problems(server)


def test_a_versioned_bucket_and_archived_objects_are_named(server, remote, minio):
    def archived(request):
        if request.command == "GET" and "/blocks/" in request.path:
            return 403, {}, b"<Error><Code>InvalidObjectState</Code></Error>"
        return request.forward()

    versioning = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
    remote.bucket.call("PUT", "", versioning, {"versioning": ""})
    remote.bucket.put("site/one/blocks/" + "1" * 64, b"unused")
    with S3Relay(minio) as relay:
        remote.endpoint = relay.url
        assert "noncurrent versions" in remote.backup(server.data)["stderr"]
        relay.intercept = archived
        assert "is archived: restore it, and remove the lifecycle rule" in remote.fails(server.data)


def test_two_providers_with_the_same_bucket_name(server, remote, minio, workdir):
    with chosen_store()(workdir / "other", free_port()) as other:
        second = Remote(other, workdir / "other")
        other.bucket(remote.bucket.name)
        second.url = remote.url
        reports = [place.backup(server.data) for place in (remote, second, remote, second)]
    assert [(r["number"], r["full"], r["stderr"]) for r in reports] == [(1, True, "")] * 2 + [(2, False, "")] * 2
    with S3Relay(minio) as moved:
        remote.endpoint = moved.url
        assert remote.backup(server.data)["number"] == 3


def test_a_backup_waits_for_a_server_that_holds_the_lock(server, remote):
    socket = server.data / "tallyman.sock"
    hidden = socket.rename(server.data / "hidden")
    assert "no server answers" in remote.fails(server.data, "--retry", 0)
    shutil.rmtree(server.data / "offsite")
    with subprocess.Popen([BINARY, "backup", *remote.args(), "--data", server.data]) as process:
        wait_for((server.data / "offsite/copy/backup.json.tmp").exists)
        hidden.rename(socket)
        assert process.wait(HANG_SECONDS) == 0
    assert problems(server) == set()


def test_a_schedule_reports_failures_and_recovers(server, remote):
    credentials = remote.credentials.read_text()
    remote.credentials.write_text("wrong\nkeys\n")
    command = [BINARY, "backup", *remote.args(), "--data", server.data, "--every", "1s"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            wait_for(lambda: problems(server) == {("backup_failing", "offsite")})
            remote.credentials.write_text(credentials)
            wait_for(lambda: len(remote.numbers()) >= 2)
        finally:
            process.kill()
    assert problems(server) == set() and server.metric("tallyman_offsite_age_seconds") > 0
    edit(only_record(server.data), started_ms=int(time.time() * 1000) - 7_200_000)
    assert problems(server) == {("backup_stale", "offsite")}


@pytest.mark.parametrize("small_disk", ["tmpfs"], indirect=True)
def test_a_nearly_full_disk_fails_the_run_but_not_the_server(make_server, remote, small_disk, workdir):  # noqa: F811
    def free():
        return shutil.disk_usage(small_disk).free

    def leave(size):
        with open(small_disk / f"filler-{size}", "wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, free() - size)

    server = make_server(name=str(small_disk / "data"), start=False)
    server.start()
    append(server, "first")
    remote.backup(server.data)
    append(server, "second")
    reserve = server.get("/api/v1/status", unix=True).json["disk"]["reserve_bytes"] + (1 << 20)
    leave(reserve)
    assert "must stay free for capture" in remote.fails(server.data)
    assert free() > reserve - 65536 and ("backup_failing", "offsite") in problems(server)
    append(server, "third")
    leave(0)
    assert "the status will not show this failure" in remote.fails(server.data)
    assert remote.numbers() == [1] and remote.restore()[1] == 1
    for filler in small_disk.glob("filler-*"):
        filler.unlink()
    remote.backup(server.data)
    assert remote.restore()[1] == 3 and ("backup_failing", "offsite") not in problems(server)
    server.stop()


def test_a_mistaken_operand_makes_no_directory(server, workdir):
    cwd = workdir / "cwd"
    cwd.mkdir()
    s3 = ["--endpoint", "http://127.0.0.1:1", "--region", "r", "--credentials-file", "none"]
    for args, reason in [(["remote:tally"], "looks remote"), (["me@host:/b"], "looks remote"),
                         (["gs://bucket/b"], "looks remote"), (["list"], "no subcommand"),
                         (["s3://bucket/b"], "needs --endpoint"), (["b", *s3], "need an s3://"),
                         (["b", "--keep-days", "5"], "need an s3://"), (["s3://bucket/a/../b", *s3], "expected s3://"),
                         (["s3://bucket", *s3, "--keep", 2], "--keep-days"),
                         (["s3://bucket", *s3, "--every", 9, "--replace"], "single run")]:
        assert reason in run("backup", *args, "--data", server.data, cwd=cwd, code=2).stderr
    assert not list(cwd.iterdir()) and problems(server) == set()
    for name in ("./list", "list", "at-02:30"):
        run("backup", name, "--data", server.data, cwd=cwd)


@pytest.mark.slow
def test_a_directory_lost_under_load_keeps_the_promise(make_server, remote, workdir):
    server = make_server()
    server.stop()
    del server.env["TALLYMAN_ENGINE"]
    server.start()
    token = json.loads(server.cli("project", "create", "web", "--json", check=0).stdout)["capture_token"]
    acknowledged, done = [], threading.Event()

    def load():
        while not done.wait(0.05):
            n = len(acknowledged)
            body = json.dumps({"api_key": token, "batch": [{"event": "e", "distinct_id": "d", "properties": {"n": n}}]})
            assert server.request("POST", "/batch/", body, {"Content-Type": "application/json"}).status == 200
            append(server, f"b{n}")
            acknowledged.append(n)

    def count(of, below):
        sql = f"select count() from events where JSONExtractInt(properties, 'n') < {below}"
        words = of.cli("query", sql, "--project", "web", "--format", "csv").stdout.split()
        return int(words[-1]) if words else 0

    thread = threading.Thread(target=load)
    thread.start()
    try:
        wait_for(lambda: acknowledged)
        server.settle()
        assert count(server, 1) == 1
        remote.backup(server.data)
        promised = len(acknowledged)
        assert not remote.backup(server.data)["full"]
    finally:
        done.set()
        thread.join()
    server.stop()
    assert any(path.stat().st_nlink > 1 for path in server.data.glob("offsite/copy/*/engine/data/store/*/*/*/*"))
    shutil.rmtree(server.data)
    data, events = remote.restore()
    assert events >= promised
    server.data = data
    server.cli("sinks", "resume", check=0)
    server.start()
    server.settle()
    assert count(server, promised) == promised


@pytest.mark.slow
@pytest.mark.parametrize("options", [[], ["--verify-every", "0"]], ids=["incremental", "full"])
def test_a_kill_at_every_request_leaves_restorable_backups(server, remote, minio, options):
    with S3Relay(minio) as relay:
        remote.endpoint = relay.url  # throughout, because a change of endpoint starts a full run
        for events in range(1, 13):
            append(server, f"b{events}", 2 * BLOCK if events == 1 else 0)
            remote.backup(server.data)

        for limit in range(200):
            append(server, f"k{limit}")
            requests, started = itertools.count(), threading.Event()

            def kill_after(request, limit=limit, requests=requests, started=started):
                response = request.forward()
                if next(requests) == limit:
                    started.wait()
                    process.kill()
                return response

            relay.intercept = kill_after
            process = subprocess.Popen([BINARY, "backup", *remote.args(), "--data", server.data, *options])
            started.set()
            code = process.wait(HANG_SECONDS)
            relay.reset()
            assert remote.restore()[1] in (events, events + 1)
            remote.verify("--number", remote.numbers()[0])
            events += 1
            assert remote.backup(server.data, *options)["frontier_event_count"] == events
            if code == 0:
                break
            assert code == -9
    assert 5 < limit < 199


@pytest.mark.costly
@pytest.mark.parametrize("local", [True, False])
def test_the_last_backup_of_each_lost_file_is_retained(make_server, remote, workdir, local):
    server = make_server(env=ENV)
    server.cli("sinks", "pause", check=0)
    files, paths = Artifacts(server, workdir), []
    place = [workdir / "backups"] if local else remote.args()
    command = "backup", *place, "--data", server.data, *(("--keep", 1) if local else ("--keep-days", 0))
    for n in range(3):
        file = files.new(b"%d" % n)
        assert files.create(file, file.content).status == 201
        run(*command, code=4 if n else 0)
        paths.append(server.data / "uploads" / file.id)
        paths[n].rename(workdir / file.id)
    (workdir / paths[0].name).rename(paths[0])  # the number of lost files stays at two
    for _ in range(3 if local else 13):
        run(*command, code=4)
    assert "no backup 4" in run("restore", *place, "--number", 4, "--data", workdir / "none", code=1).stderr
    for n in (1, 2):
        run("restore", *place, "--number", n + 1, "--data", workdir / f"r{n}", code=4)
        shutil.copy(workdir / f"r{n}" / "uploads" / paths[n].name, paths[n])
    run(*command)
    if local:
        assert len(list(place[0].glob("tree-*"))) == 1


@pytest.mark.costly
def test_undo_from_after_the_newest_backup_is_refused(server, remote, workdir):
    for place, keep in (([workdir / "backups"], ["--keep", 2]), (remote.args(), [])):
        for _ in range(2):
            run("backup", *place, "--data", server.data, *keep)
        newest = json.loads(run("restore", *place, "--list", "--json").stdout.splitlines()[0])["made_at"]
        command = "restore", *place, "--data", workdir / "restored", "--undo-from"
        for number in (1, 2):
            assert newest in run(*command, "9000-01-01", "--number", number, code=2).stderr
            assert not (workdir / "restored").exists()
        run(*command, newest, "--number", 1)
        shutil.rmtree(workdir / "restored")
