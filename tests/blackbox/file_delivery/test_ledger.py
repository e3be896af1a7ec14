"""Release and archival through the public interface. tests/unit/files/ledger/test_archival.c cuts the power."""

import json
import os
import pathlib
import random
import shutil
import subprocess
import sys
import tempfile

import pytest
from artifact_world import TUS, blake3
from conftest import ROOT, SCRATCH, tallyman
from file_delivery import running
from live_files import live_paths
from warc_packages import warc_files
from waiting import HANG_SECONDS, wait_for
from webhook_kit import Hook, receiving
from ledger_files import ARCHIVE, Files

PENDING = "pending.jsonl.zst"


@pytest.fixture(scope="module")
def world():
    with tempfile.TemporaryDirectory(dir=SCRATCH) as path:
        assert tallyman("pipeline", "keygen", f"{path}/key").returncode == 0
        flags = ("--pipeline-key-file", f"{path}/key", "--pipeline-allow", "127.0.0.1:*")
        with running(pathlib.Path(path), *flags) as made:
            yield made


def read_part(content):
    text = subprocess.run(["zstd", "-dc"], input=content, capture_output=True, check=True).stdout
    return [json.loads(line) for line in text.splitlines()]


def test_a_part_keeps_its_name_whatever_the_template(world):
    files = Files(world, *ARCHIVE, "--remote-name", "{{OBJECT_ID}}.warc.zst")
    file = files.verified()
    files.release(file)
    files.archived(file)
    (part,) = files.place.glob("*/*.ledger-*-0001.jsonl.zst")
    assert read_part(part.read_bytes())[1]["object_id"] == file.id
    assert [path.name for path in files.place.glob("*/*.warc.zst")] == [f"{file.id}.warc.zst"]


def test_a_release_needs_a_verified_file_of_the_keys_project(world):
    files, other = Files(world), Files(world)
    own, foreign = files.key("artifacts:release"), other.key("artifacts:release", "artifacts:read", "projects:admin")
    file = files.verified()
    shutil.rmtree(files.place)
    waiting = files.upload()
    assert files.release(file, waiting, key=foreign) == ["unknown"] * 2
    assert files.release(file, f"receipt:{file.id}", waiting, "0" * 32, '../"é', "", key=own) == [
        "released", "already_released", "not_verified", "unknown", "unknown", "unknown"]
    first = files.show(file)["release"]["released_at"]
    assert (files.release(file, key=foreign), files.withdraw(file, foreign)) == (["unknown"], 404)
    assert "already_released" in world.cli("release", file.id).stdout
    for other_id in (waiting.id, "0" * 32):
        assert "files not released: 1" in world.server.cli("release", f"{file.id},{other_id}", check=1).stderr
    assert f"released   {first}" in world.cli("artifact", file.id).stdout
    assert files.ledger() == {"released": 1, "parts": 0, "records": 0, "error": None}
    assert [files.withdraw(file, own), files.withdraw(file, own)] == [204, 204]
    assert files.show(file)["release"] is files.show(waiting)["release"] is None
    files.call("release-artifacts", "/api/v1/releases", 400, {"object_ids": [file.id] * 1001})
    files.place.mkdir()


def test_an_archived_record_is_at_the_destination_and_in_the_410(world):
    files = Files(world, *ARCHIVE)
    file = files.verified('Größe "1".bin')
    files.release(file)
    gone = files.archived(file)
    where = gone["archive"]
    content = (files.place / where["identifier"] / where["remote_name"]).read_bytes()
    assert content == (files.chain / where["part"]).read_bytes() and where["checksum"] == "blake3:" + blake3(content)
    header, record = read_part(content)
    assert (header["sequence"], header["previous"], record["filename"]) == (1, None, file.name)
    assert record.pop("storage") == {"directory": str(files.place)} and record == gone["record"]
    assert files.content_of(record) == file.content
    assert files.request("GET", f"/api/v1/receipts/{file.id}").json == gone
    assert world.server.request("HEAD", file.path, headers=TUS).status == 410
    assert files.query(file, files.key("deliveries:read"))["archive"] == where
    assert files.query(file, Files(world).key("deliveries:read")).keys() == {"object_id", "error", "message"}
    assert files.call("list-ledger-parts", "ledger/parts", 200)["parts"] == [where]
    assert (files.release(file), files.withdraw(file)) == (["archived"], 409)
    assert where["remote_name"] in world.cli("artifact", file.id, "--wait", str(HANG_SECONDS)).stdout
    assert world.cli("receipt", file.id).stdout.strip().encode() == file.receipt
    note = world.cli("receipt", file.id, "--signed").stdout
    assert note.splitlines()[1].encode() == file.receipt
    assert tallyman("check", "-", "--vkey", world.cli("head", "--vkey").stdout, input=note).returncode == 0
    assert not live_paths(world.data, f"{file.id}*") + live_paths(world.data, f"{record['package_id']}*")
    assert world.rows("SELECT count(*) FROM artifacts WHERE object_id = ?", file.id) == [(0,)]


@pytest.mark.integration
def test_records_wait_for_every_condition(world):
    waiting = [Files(world, "--release-grace", "1s"), Files(world, "--metadata-retention", "1s"),
               Files(world, "--metadata-retention", "1h", "--release-grace", "1s")]
    uploads = [files.upload() for files in waiting]
    merged = Files(world, *ARCHIVE)
    retained = Files(world, *ARCHIVE)
    retained.set("--retention", "1h")
    unpurged = retained.verified()
    warcs = [content for content, _, _ in warc_files(random.Random(1), world.workdir, 2)]
    size = sum(map(len, warcs))
    merged.set("--retention", "1s", "--packager", "mergewarc", "--package-target", size, "--package-trigger", size,
               "--package-max-wait", "1h")
    members = merged.purged(*map(merged.upload, warcs))
    kept = [*merged.purged(*uploads), unpurged, members[0]]
    assert set(merged.release(*kept)) == {"released"}
    merged.set("--packager", "identity")
    merged.release(later := merged.verified())
    assert merged.archived(later)["archive"]["records"] == 1
    assert all(merged.show(file)["release"] for file in kept)
    merged.release(members[1])
    for file in members:
        assert merged.content_of(merged.archived(file)["record"]) == file.content


@pytest.mark.integration
def test_nothing_is_removed_until_the_part_is_verified_and_a_withdrawal_still_wins(world):
    files = Files(world, *ARCHIVE)
    file, withdrawn = files.purged(files.upload(), files.upload())
    shutil.rmtree(files.place)
    files.release(withdrawn, file, withdrawn)
    assert str(files.place) in wait_for(lambda: files.ledger()["error"])
    world.receipt_is(withdrawn)
    assert withdrawn.id in [line.get("object_id") for line in read_part((files.chain / PENDING).read_bytes())]
    assert files.withdraw(withdrawn) == 204
    files.set("--directory", world.new_directory())
    previous = files.archived(file)["archive"]
    assert files.release(withdrawn) == ["released"]
    header, _ = read_part((files.chain / files.archived(withdrawn)["archive"]["part"]).read_bytes())
    assert header["previous"] == previous["checksum"] and files.ledger()["error"] is None


@pytest.mark.integration
def test_archival_waits_for_webhook_cursors_and_dead_letters(world):
    files = Files(world, *ARCHIVE)
    with receiving() as receiver:
        receiver.respond = lambda items: {"dead": 422, "sent": 204, "unsent": 410}[items[0]["data"]["filename"]]
        hook = Hook(files, receiver.url, source="artifacts")
        dead, sent, unsent = files.purged(*map(files.verified, ("dead", "sent", "unsent")))
        files.release(dead, unsent, sent)
        hook.wait(dead_letters=1, reason="gone")
        files.archived(sent)
        assert files.ledger()["released"] == 2
        receiver.respond = lambda items: 204
        hook.do("resume")
        files.call("retry-dead-letters", f"{hook.path}/dead-letters/retry", 202, {})
        files.archived(dead)
        files.archived(unsent)
        assert {item["data"]["filename"] for item in receiver.items} == {"dead", "sent", "unsent"}


@pytest.mark.integration
def test_a_part_goes_to_the_internet_archive(world):
    file = world.accept(world.archive_project(retention="1s", metadata_retention="1s", release_grace="1s"))
    world.wait_state(file, "verified")
    world.cli("release", file.id)
    where = Files(world).archived(file)["archive"]
    assert read_part(world.archive.stored()[where["identifier"], where["remote_name"]].data)[1]["object_id"] == file.id
    world.archive.no_violations()


@pytest.mark.integration
def test_a_new_project_of_the_same_id_starts_its_own_ledger(world):
    files = Files(world, *ARCHIVE)
    old, unreleased = files.verified(), files.verified()
    files.release(old)
    files.archived(old)
    wait_for(lambda: files.request("DELETE", f"/api/v1/projects/{files.name}").status == 204)
    for path in "receipts", "artifacts":
        record = world.server.get(f"/api/v1/{path}/{old.id}").json["record"]
        assert (record["filename"], record["delivery"], record["receipt"]) == (None, None, json.loads(old.receipt))
    world.cli("project", "create", files.name, "--no-require-key", "--directory", files.place, "--retention", "1s",
              *ARCHIVE)
    key = files.key("artifacts:release", "deliveries:read")
    assert files.ledger()["parts"] == 0 and files.query(old, key)["error"] == "not_found"
    assert files.release(old, unreleased, new := files.verified(), key=key) == ["unknown", "unknown", "released"]
    assert all(files.archived(file)["archive"]["part"].endswith("-0001.jsonl.zst") for file in (new, old))
    assert world.server.get(f"/api/v1/receipts/{new.id}").json["record"]["delivery"]


@pytest.mark.integration
def test_backup_verify_and_rebuilds_know_the_ledger(workdir):
    with running(workdir) as world:
        files, never, server, backup = Files(world, *ARCHIVE), Files(world), world.server, workdir / "backup"
        file, released = files.purged(files.upload(), never.upload())
        world.cli("backup", backup)
        files.release(file, released)
        gone, release = files.archived(file), files.show(released)["release"]
        world.cli("backup", backup)
        shutil.rmtree(files.place / file.id)
        for lost in ("everything", "delivery.sqlite*", "ledger.sqlite*"):
            server.stop()
            if lost == "everything":
                shutil.rmtree(world.data)
                world.cli("restore", backup, "--verify")
            for path in world.data.glob(lost):
                path.unlink()
            server.start().cli("sinks", "resume", check=0)
            assert files.archived(file) == gone
            files.purged(released)
            assert files.show(released)["release"] == (None if lost == "ledger.sqlite*" else release)
            assert world.rows("SELECT object_id FROM artifacts") == [(released.id,)]
        assert not (files.place / file.id).exists() and world.verify()["ledger_records"] == 1
        for path in sorted(files.chain.iterdir()):
            content = path.read_bytes()
            for damaged in (content[:-9], content[:60] + b"\xff\0" + content[62:], b"", None):
                path.unlink() if damaged is None else path.write_bytes(damaged)
                assert f"ledger/{files.name}" in server.cli("verify", check=3).stdout
            path.write_bytes(content)
        server.stop()
        shutil.rmtree(world.data / "ledger")
        assert "is missing" in server.cli("verify", check=3).stdout
        for path in world.data.glob("ledger.sqlite*"):
            path.unlink()
        assert "does not continue backup" in server.cli("backup", str(backup), check=1).stderr
        server.start()


@pytest.mark.integration
def test_the_example_coordinator_keeps_a_release_until_it_is_confirmed(world):
    files = Files(world)
    files.place.rmdir()
    file = files.upload()

    def run(*args, key=files.key("artifacts:release")):
        return subprocess.run([sys.executable, ROOT / "examples/coordinator.py", *args], cwd=world.workdir, text=True,
                              capture_output=True, env={**os.environ, "RELEASE_KEY": key, "no_proxy": "*"})

    assert [run("add", "job", file.id).returncode, run("retire", "job").returncode] == [0, 0]
    assert "401" in run("flush", world.server.url, key="wrong").stderr
    assert run("flush", world.server.url).stdout == f"{file.id} not_verified\n"
    files.place.mkdir()
    world.wait_state(file, "verified")
    assert [run("flush", world.server.url).stdout for _ in range(2)] == [f"{file.id} released\n", ""]

    deleted, foreign, absent = files.verified(), Files(world).verified(), "0" * 32
    world.cli("artifact", "delete", deleted.id, "--yes")
    for id in deleted.id, foreign.id, absent:
        assert [run("add", id, id).returncode, run("retire", id).returncode] == [0, 0]
    staying = {f"{foreign.id} unknown", f"{absent} unknown"}
    assert set(run("flush", world.server.url).stdout.splitlines()) == staying | {f"{deleted.id} deleted"}
    assert set(run("flush", world.server.url).stdout.splitlines()) == staying
