"""A lost or damaged file stops no backup, and the operator can give it up."""
import json
import os
import random
import subprocess

import pytest
from artifact_world import ENV, Artifacts
from backup_kit import problems
from conftest import BINARY, tallyman
from backup_world import flip
from warc_packages import Warcs, warc_files
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine


def accept(files, count):
    made = [files.new(os.urandom(5000)) for _ in range(count)]
    for file in made:
        assert files.create(file, file.content).status == 201
    return made


def backup(server, place, code):
    result = server.cli("backup", str(place), "--keep", "1", check=code)
    return place / json.loads((place / "backup.json").read_text())["tree"], result.stdout + result.stderr


def status(server, file):
    return server.get(f"/api/v1/artifacts/{file.id}").json


def test_bad_files_are_named_left_out_and_given_up(make_server, workdir):
    server = make_server(env=ENV)
    server.cli("sinks", "pause", check=0)
    files, place, uploads = Artifacts(server, workdir), workdir / "backup", server.data / "uploads"
    good, missing, cut, no_receipt, bad_receipt = accept(files, 5)
    wait_for(lambda: all(status(server, file)["delivery"] for file in files.files))
    intact, _ = backup(server, place, 0)
    changed, repaired = accept(files, 2)
    bad = [missing, cut, no_receipt, bad_receipt, changed]
    (uploads / missing.id).unlink()
    os.truncate(uploads / cut.id, 10)
    (server.data / "receipts" / f"{no_receipt.id}.json").unlink()
    (server.data / "receipts" / f"{bad_receipt.id}.json").write_text("damaged")
    flip(uploads / changed.id)
    flip(uploads / repaired.id)

    tree, printed = backup(server, place, 4)
    assert all(file.id in printed for file in [*bad, repaired]) and good.id not in printed
    assert ", incomplete" in printed and not (tree / "uploads" / changed.id).exists()
    assert ("backup_impaired", "local") in problems(server)
    (uploads / repaired.id).write_bytes(repaired.content)
    tree, printed = backup(server, place, 4)
    assert repaired.id not in printed and (tree / "uploads" / repaired.id).read_bytes() == repaired.content
    assert sorted(place.glob("tree-*")) == [intact, tree]
    assert (intact / "uploads" / missing.id).read_bytes() == missing.content
    assert "without files that were damaged" in tallyman("verify", "--backup", str(place)).stdout
    listed = tallyman("restore", str(place), "--list").stdout
    assert ["incomplete" in line for line in listed.splitlines()] == [True, False]
    assert "captured" not in listed
    restored = tallyman("restore", str(place), "--data", str(workdir / "partial"), "--verify")
    assert restored.returncode == 4 and "this backup lacks files" in restored.stderr
    assert ", incomplete: " in restored.stdout and ", verified" not in restored.stdout
    assert missing.id in restored.stderr and "tallyman backup:" not in restored.stderr
    assert (workdir / "partial/uploads" / good.id).read_bytes() == good.content

    assert "neither lost" in server.cli("park", "give-up", good.id, check=1).stderr
    assert "no such artifact" in server.cli("park", "give-up", "0" * 32, check=1).stderr
    for _ in range(2):
        server.cli("park", "give-up", *(file.id for file in bad), check=0)
    wait_for(lambda: files.rows("SELECT count(*) FROM artifacts") == [(2,)])
    assert "given up" in server.cli("park", "retry", cut.id, check=1).stderr
    assert "given up" in server.cli("artifact", cut.id, "--wait", check=1).stdout
    files.receipt_is(cut)
    server.cli("verify", check=0)
    tree, _ = backup(server, place, 0)
    assert list(place.glob("tree-*")) == [tree]

    server.cli("sinks", "resume", check=0)
    for file in good, repaired:
        server.cli("artifact", file.id, "--wait", str(HANG_SECONDS), check=0)
    assert problems(server) == set()
    server.cli("project", "delete", "files", "--yes", "--wait", str(HANG_SECONDS), check=0)

    assert tallyman("restore", str(place), "--data", str(workdir / "copy"), "--verify").returncode == 0
    (workdir / "copy/delivery.sqlite").unlink()
    copy = make_server(name="copy", env=ENV)
    wait_for(lambda: status(copy, good)["delivery"])
    assert status(copy, changed)["given_up"] and status(copy, changed)["delivery"] is None


def test_a_short_partial_upload_and_a_damaged_index_stop_no_backup(make_server, workdir):
    server = make_server(env=ENV)
    files = Artifacts(server, workdir)
    partial = files.new(os.urandom(5000))
    files.create(partial)
    assert files.patch(partial, 0, partial.content[:4000]).status == 204
    wait_for((server.data / "delivery.sqlite").exists)
    server.stop()
    os.truncate(server.data / "uploads" / partial.id, 10)
    (server.data / "delivery.sqlite-wal").unlink(missing_ok=True)
    (server.data / "delivery.sqlite").write_bytes(b"damaged" * 1000)
    _, printed = backup(server, workdir / "backup", 4)
    assert partial.id in printed and "delivery.sqlite" in printed, printed
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "copy"), "--verify").returncode == 4


@pytest.mark.integration
def test_giving_up_a_member_of_a_damaged_package_delivers_the_others(make_server, workdir):
    server = make_server(env=ENV)
    files = Warcs(server, workdir)
    contents = [content for content, *_ in warc_files(random.Random(1), workdir, 3)]
    size = sum(map(len, contents))
    files.fill(size, size, "1h")
    lost, *others = files.accept(contents)
    wait_for(lambda: status(server, lost)["delivery"] and status(server, lost)["delivery"]["state"] == "retry_wait")
    [payload] = server.data.glob("packages/*.warc.zst")
    flip(server.data / "uploads" / lost.id)
    assert "still being delivered" in server.cli("park", "give-up", lost.id, check=1).stderr
    flip(payload)
    tree, printed = backup(server, workdir / "backup", 4)
    assert payload.name[:64] in printed and not list(tree.glob("packages/*.warc.zst"))
    files.place.mkdir()
    server.cli("park", "retry", lost.id, check=0)
    wait_for(lambda: status(server, lost)["delivery"]["state"] == "parked")
    files.fill(size, size, "1s")
    server.cli("park", "give-up", lost.id, check=0)
    wait_for(lambda: all(status(server, file)["delivery"]["state"] == "verified" for file in others))
    assert problems(server) == {("backup_impaired", "local")} and not payload.exists()
    server.cli("verify", check=0)
    backup(server, workdir / "backup", 0)


@pytest.mark.costly
@pytest.mark.parametrize("again", ["put", "put --verified", "resume"])
def test_a_given_up_file_is_sent_again(make_server, workdir, again):
    server = make_server(env=ENV)
    server.cli("sinks", "pause", check=0)
    files, scan = Artifacts(server, workdir), workdir / "scan.tif"
    scan.write_bytes(os.urandom(5000))

    def start(command):
        operands = [] if command == "resume" else ["files", scan]
        return subprocess.Popen(["timeout", str(HANG_SECONDS), BINARY, *command.split(), *operands,
                                 "--data", server.data],
                                env={**os.environ, "XDG_STATE_HOME": str(workdir / "state")}, stdout=subprocess.PIPE)

    with start("put --verified") as put:
        wait_for(lambda: list(server.data.glob("receipts/*.json")))
        [lost] = [path.stem for path in server.data.glob("receipts/*.json")]
        flip(server.data / "uploads" / lost)
        server.cli("sinks", "resume", check=0)
        assert put.wait() == 1
    server.cli("park", "give-up", lost, check=0)
    with start(again) as put:
        sent = json.loads(put.communicate()[0])["object_id"]
    assert put.returncode == 0 and sent != lost
    server.cli("artifact", sent, "--wait", str(HANG_SECONDS), check=0)
    assert (files.place / sent / scan.name).read_bytes() == scan.read_bytes()


@pytest.mark.costly
def test_a_kept_file_that_vanishes_is_named_and_stays_in_a_backup(make_server, workdir):
    server = make_server(env=ENV)
    files, place = Artifacts(server, workdir), workdir / "backup"
    returned, *lost = accept(files, 3)
    files.wait_verified()
    intact, _ = backup(server, place, 0)
    for file in files.files:
        (server.data / "uploads" / file.id).unlink()
    for printed in server.cli("verify", check=3).stdout, backup(server, place, 4)[1]:
        assert all(file.id in printed for file in files.files)
    (server.data / "uploads" / returned.id).write_bytes((intact / "uploads" / returned.id).read_bytes())
    assert server.cli("park", "list", "--given-up", "--json", check=0).stdout == ""
    server.cli("park", "give-up", *(file.id for file in lost), check=0)
    server.cli("verify", check=0)
    backup(server, place, 0)

    after = ""
    for file in sorted(lost, key=lambda file: file.id):
        page = server.get(f"/api/v1/given-up-artifacts?limit=1{after}", unix=True).json
        assert page["files"] == [{"object_id": file.id, "project": "files", "filename": file.name}]
        after = f"&after={page['next_after']}"
    assert page["next_after"] is None
    assert lost[0].name in server.cli("park", "list", "files", "--given-up", check=0).stdout
    assert lost[0].id not in server.cli("park", "list", "other", "--given-up", check=0).stdout
