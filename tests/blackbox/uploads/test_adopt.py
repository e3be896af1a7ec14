"""tallyman adopt. The fixtures follow Canner's documented formats; Canner itself is not run."""

import contextlib
import fcntl
import os
import random
import shutil
import subprocess

import pytest
from artifact_world import BODY, ENV, TUS
from conftest import BINARY, tallyman
from test_full_disk import fill, small_disk  # noqa: F401 (a fixture)
from warc_packages import warc_files
from waiting import HANG_SECONDS, wait_for
from canner_directory import SCHEMAS, Canner, adopt

pytestmark = pytest.mark.no_engine


def snapshot(data):
    return {path: path.is_file() and path.read_bytes() for path in data.rglob("*")}


def uploads_and_database(data):
    return {path: content for path, content in snapshot(data).items() if path.suffix not in (".lock", ".sqlite-shm")}


def check_locations(server, canner):
    for file in canner.delivered, canner.purged, canner.waiting:
        assert server.get(f"/api/v1/receipts/{file.id}").body == file.receipt + b"\n"
    for file in canner.delivered, canner.purged:
        status = server.get(f"/api/v1/artifacts/{file.id}").json
        assert (status["project"], status["filename"], status["delivery"]) == ("files", file.name, None)
        assert status["adopted"] == {"from": "canner", "sink": "internet_archive", "identifier": "item-" + file.id,
                                     "name": "remote.warc", "delivered_at": "2023-11-14T22:14:20.000Z",
                                     **({"offset": 5} if canner.schema == "packages" else {})}


def check_intact(data):
    result = tallyman("verify", "--data", str(data))
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.parametrize("schema", SCHEMAS)
def test_an_adopted_directory_keeps_everything_and_sends_only_the_rest(make_server, workdir, schema):
    canner = Canner(workdir / "data", schema).stop()
    before = snapshot(canner.data)
    for command in ("serve", "--listen", "127.0.0.1:0", "--engine", "off"), ("deliver",):
        refused = tallyman(*command, "--data", str(canner.data))
        assert refused.returncode == 1 and "tallyman adopt --data" in refused.stderr
    assert snapshot(canner.data) == before

    printed = adopt(canner.data)
    assert "2 delivered, 1 undelivered and 1 unfinished" in printed and "park retry --all --waiting" in printed
    assert "already" in adopt(canner.data)
    check_intact(canner.data)
    server = make_server("--min-free-bytes", "1", env=ENV)
    place = workdir / "place"
    place.mkdir()
    problem, = wait_for(lambda: [found for found in server.get("/api/v1/status", unix=True).json["problems"]
                                 if found["code"] == "files_failing"])
    assert canner.waiting.id in server.cli(*problem["remedy"].split("`")[1].split()[1:], check=0).stdout
    server.cli("project", "create", "files", "--no-require-key", "--directory", str(place), check=0)
    server.cli("park", "retry", "--all", "--waiting", check=0)
    assert server.request("HEAD", canner.partial.path, headers=TUS).headers["upload-offset"] == "400"
    assert server.request("PATCH", canner.partial.path, canner.partial.content[400:],
                          {**BODY, "Upload-Offset": "400"}).status == 204
    for file in canner.waiting, canner.partial:
        server.cli("artifact", file.id, "--wait", str(HANG_SECONDS), check=0)
        assert (place / file.id / file.name).read_bytes() == file.content
    assert {path.name for path in place.iterdir()} == {canner.waiting.id, canner.partial.id}
    check_locations(server, canner)
    assert f"item-{canner.purged.id}/remote.warc" in server.cli("artifact", canner.purged.id, "--wait", check=1).stdout
    assert "Canner delivered" in server.cli("park", "retry", canner.delivered.id, check=1).stderr
    assert server.stop() == 0
    assert "ERROR" not in server.log.upper() and "unrecognized" not in server.log

    (canner.data / "uploads" / canner.delivered.id).unlink()
    for command in (("backup", str(workdir / "backup"), "--data", str(canner.data)),
                    ("restore", str(workdir / "backup"), "--data", str(workdir / "restored"))):
        result = tallyman(*command)
        assert result.returncode == 0, result.stderr
    check_intact(workdir / "restored")
    restored = make_server("--no-deliver", name="restored", env=ENV)
    check_locations(restored, canner)

    (canner.data / "uploads" / canner.delivered.id).write_bytes(canner.delivered.content)
    server.start()
    wait_for(lambda: f"artifact delete {canner.delivered.id}" in
             server.request("DELETE", "/api/v1/projects/files", unix=True).json.get("last_error", ""))
    server.cli("artifact", "delete", canner.delivered.id, "--yes", check=0)
    server.cli("project", "delete", "files", "--yes", "--wait", str(HANG_SECONDS), check=0)
    assert not any(path.is_file() for path in (canner.data / "uploads").iterdir())


def test_a_running_canner_or_a_damaged_package_stops_the_adoption(workdir):
    canner = Canner(workdir / "data", "packages")
    assert "stop Canner" in adopt(canner.data, 1)
    canner.stop()
    with open(canner.data / "delivery.lock", "wb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert "stop Canner" in adopt(canner.data, 1)
    package = next((canner.data / "packages").iterdir())
    content = package.read_bytes()
    package.write_bytes(content[:500])
    before = uploads_and_database(canner.data)
    assert f"file {canner.waiting.id}: its bytes in packages/ do not match" in adopt(canner.data, 1)
    assert uploads_and_database(canner.data) == before
    package.write_bytes(content)
    assert "2 delivered" in adopt(canner.data)


@pytest.mark.parametrize("size", [500, 1000, 1001])
def test_a_damaged_upload_is_replaced_from_its_package(workdir, size):
    canner = Canner(workdir / "data", "packages").stop()
    path = canner.data / "uploads" / canner.waiting.id
    path.write_bytes(bytes(size) if size == 1000 else (canner.waiting.content + b"x")[:size])
    adopt(canner.data)
    assert path.read_bytes() == canner.waiting.content


@pytest.mark.parametrize("small_disk", ["tmpfs"], indirect=True)
def test_too_little_space_changes_nothing(small_disk):  # noqa: F811
    canner = Canner(small_disk / "data", "packages")
    large = canner.accept("large.warc", "retry_wait", local=False, content=os.urandom(3 << 20))
    before = uploads_and_database(canner.stop().data)
    filler = small_disk / "filler"
    fill(filler)
    os.truncate(filler, filler.stat().st_size - (4 << 20))
    assert "needs 6 MiB of free space" in adopt(canner.data, 1)
    assert uploads_and_database(canner.data) == before
    os.truncate(filler, filler.stat().st_size - (2 << 20))
    adopt(canner.data)
    assert (canner.data / "uploads" / large.id).read_bytes() == large.content


def test_a_damaged_database_is_named(workdir):
    canner = Canner(workdir / "data", "files").stop()
    (canner.data / "delivery.sqlite").write_bytes(b"x" * 4096)
    assert "intact delivery.sqlite" in adopt(canner.data, 1)


def test_a_directory_without_a_database_is_adopted_and_any_other_is_refused(workdir):
    assert "not a data directory of Canner" in adopt(workdir, 1)
    canner = Canner(workdir / "data", "files")
    canner.db.close()
    (canner.data / "delivery.sqlite").unlink()
    output = adopt(canner.data)
    assert "0 delivered, 2 undelivered" in output and f"receipt {canner.purged.id}" in output


@pytest.mark.slow
@pytest.mark.parametrize("call", ["rename", "unlink"])
def test_an_interrupted_adoption_can_be_repeated(make_server, workdir, call):
    canner = Canner(workdir / "original", "packages").stop()
    data = workdir / "data"
    for count in range(1, 100):
        with contextlib.suppress(FileNotFoundError):
            shutil.rmtree(data)
        shutil.copytree(canner.data, data)
        result = subprocess.run(["strace", "-o", os.devnull, "-e", f"inject={call}:signal=KILL:when={count}",
                                 BINARY, "adopt", "--data", data], capture_output=True, check=False,
                                env={**os.environ, "ASAN_OPTIONS": "detect_leaks=0"})
        adopt(data)
        assert (data / "uploads" / canner.waiting.id).read_bytes() == canner.waiting.content
        server = make_server("--no-deliver", env=ENV)
        check_locations(server, canner)
        assert server.stop() == 0
        check_intact(data)
        if result.returncode == 0:
            break
    assert result.returncode == 0 and count > 1


def test_a_receipt_without_a_trace_is_given_up(workdir):
    canner = Canner(workdir / "data", "packages")
    lost = canner.accept("lost.warc", "delivered", local=False)
    canner.db.execute("DELETE FROM artifacts WHERE object_id = ?", [lost.id])
    assert "given up" in adopt(canner.stop().data)
    check_intact(canner.data)
    assert tallyman("backup", str(workdir / "backup"), "--data", str(canner.data)).returncode == 0


def test_projects_that_cannot_be_created_must_be_renamed(make_server, workdir):
    canner = Canner(workdir / "data", "packages")
    packaged = canner.accept("a.warc", "retry_wait", local=False, project="SinaVideo")
    purged = canner.accept("b.warc", "delivered", local=False, project="Example.org")
    partial = canner.upload("c.warc", 400, project="SinaVideo")
    before = uploads_and_database(canner.stop().data)
    refusal = adopt(canner.data, 1)
    assert "project SinaVideo: " in refusal and "project Example.org: " in refusal and "--rename OLD=NEW" in refusal
    renames = ["SinaVideo=sina", "Example.org=example"]
    assert "SinaVideo" not in adopt(canner.data, 1, renames[:1])
    for wrong, message in [("files", "OLD=NEW"), ("files=Files", "a-z"), ("flies=x", "no file belongs"),
                           ("sina=x", "only once"), ("SinaVideo=x", "only once")]:
        assert message in adopt(canner.data, 2, [*renames, wrong])
    assert uploads_and_database(canner.data) == before

    printed = adopt(canner.data, 0, renames)
    assert "Project files\n" in printed and "Project sina, which was SinaVideo" in printed
    assert "tallyman project create sina --no-require-key --directory DIR\n" in printed
    check_intact(canner.data)
    server = make_server("--min-free-bytes", "1", env=ENV)
    (workdir / "place").mkdir()
    server.cli("project", "create", "sina", "--no-require-key", "--directory", str(workdir / "place"), check=0)
    server.cli("park", "retry", "--all", "--waiting", check=0)
    assert server.request("PATCH", partial.path, partial.content[400:], {**BODY, "Upload-Offset": "400"}).status == 204
    for file in packaged, partial:
        server.cli("artifact", file.id, "--wait", str(HANG_SECONDS), check=0)
        assert (workdir / "place" / file.id / file.name).read_bytes() == file.content
    assert server.get(f"/api/v1/artifacts/{purged.id}").json["project"] == "example"


@pytest.mark.parametrize("paused", [False, True])
def test_waiting_files_take_the_packager_of_their_new_project(make_server, workdir, paused):
    canner = Canner(workdir / "data", "packages")
    files = [canner.accept(f"{n}.warc.zst", "retry_wait", local=n % 2, project="crawl", content=content)
             for n, (content, _, _) in enumerate(warc_files(random.Random(1), workdir, 20))]
    adopt(canner.stop().data)
    if paused:
        server = make_server("--no-deliver", env=ENV)
        server.cli("sinks", "pause", check=0)
        assert server.stop() == 0
    server = make_server("--min-free-bytes", "1", env=ENV)
    wait_for(lambda: "20 files: the project crawl has no destination"
             in server.get("/api/v1/status", unix=True).body.decode())
    (workdir / "place").mkdir()
    server.cli("project", "create", "crawl", "--no-require-key", "--directory", str(workdir / "place"), "--packager",
               "mergewarc",
               "--package-target", "1GiB", "--package-trigger", "10GiB", "--package-max-wait", "24h", check=0)
    server.cli(*(("sinks", "resume") if paused else ("park", "retry", "--all", "--waiting")), check=0)
    server.cli("artifact", files[0].id, "--wait", str(HANG_SECONDS), check=0)
    package, = (workdir / "place").glob("*/*.warc.zst")
    assert package.read_bytes() == b"".join(file.content for file in sorted(files, key=lambda file: file.id))
