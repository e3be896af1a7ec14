"""Without records, `put` asks the server which files of a folder it has. It never undoes a deletion."""
import os
import shutil
from types import SimpleNamespace

import pytest
from artifact_world import blake3
from file_delivery import running
from folder_sender import FolderSender
from waiting import wait_for

pytestmark = pytest.mark.no_engine

FILES = {"a": b"first", "caf\udce9": b"latin", "empty": b"", "sub/z": b"last"}


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with running(tmp_path_factory.mktemp("names")) as shared:
        yield shared


@pytest.fixture
def sender(world, workdir):
    return FolderSender(world, world.directory_project("--require-key").name, workdir, FILES)


def changed(before, after):
    return [name for name in after if after[name] != before.get(name)]


def test_the_same_files_from_another_path_are_skipped(sender):
    ids = sender.send("--verified", "--meta=a=1", "--meta=b=2")
    sender.folder = sender.folder.rename(sender.path / "moved")
    assert sender.send("--meta=b=2", "--meta=a=1") == ids and "skipped 4 of 4" in sender.message
    assert sender.left() == [] and len(sender.in_records("SELECT 1 FROM files")) == 8
    for other in [], ["--meta=a=1"], ["--meta=a=1", "--meta=b=3"], ["--meta=a=1", "--meta=b=2", "--meta=c="]:
        assert len(changed(ids, sender.send(*other))) == 4


def test_metadata_is_compared_after_a_purge(world, workdir):
    sender = FolderSender(world, world.directory_project("--retention=1s").name, workdir, {"a": b"a"})
    ids = sender.send("--meta=a=1")
    world.wait_purged(SimpleNamespace(id=ids["a"]))
    sender.forget()
    assert sender.send("--meta=a=1") == ids and sender.send() != ids


def test_only_the_newest_file_of_a_name_counts(sender):
    first = sender.send("--verified")
    sender.write("a", b"second")
    second = sender.send("--verified")
    sender.forget()
    assert sender.send() == second
    sender.forget()
    sender.write("a", FILES["a"])
    third = sender.send()
    assert changed(first, third) == changed(second, third) == ["a"]


def test_named_files_and_again_are_always_sent(sender):
    first = sender.send("--verified")
    assert sender.send(operand=sender.folder / "a")["a"] != first["a"]
    second = sender.send("--again")
    assert len(changed(first, second)) == 4 and sender.send() == second and sender.left() == []


def test_a_file_that_was_given_up_or_belongs_to_a_deleted_project_is_no_match(world, sender):
    first = sender.send("--verified")
    (world.data / "uploads" / first["a"]).unlink()
    world.cli("park", "give-up", first["a"])
    sender.forget()
    second = sender.send("--verified")
    assert changed(first, second) == ["a"]
    world.cli("project", "delete", sender.project, "--yes")
    wait_for(lambda: world.server.cli("project", "show", sender.project).returncode != 0)
    world.cli("project", "create", sender.project, "--directory", world.new_directory())
    sender.forget()
    assert len(changed(second, sender.send())) == 4


@pytest.mark.parametrize("has_records", [True, False])
def test_a_deleted_file_is_named_and_stays_deleted(world, sender, has_records):
    ids = sender.send("--verified")
    world.cli("artifact", "delete", ids["sub/z"], "--yes")
    shutil.rmtree(world.workdir / sender.project / ids["sub/z"])
    for options, code in ([], 0), (["--verified"], 1), ([], 0):
        if not has_records and not options:
            sender.forget()
        assert sender.send(*options, code=code) == {**ids, "sub/z": "deleted"}
        assert "sub/z: its content was deleted" in sender.message and "repeat this command" not in sender.message
        assert sender.run("resume").returncode == 0 and sender.left() == []
    assert "sub/z" not in sender.send("--verified", "--exclude=z")
    again = sender.send("--again", "--filename=sub/z", operand=sender.folder / "sub/z")
    assert sender.send("--verified") == {**ids, **again} != ids


def test_a_deleted_file_stays_deleted_after_it_was_unreadable(world, sender):
    ids = sender.send("--verified")
    world.cli("artifact", "delete", ids["sub/z"], "--yes")
    command = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] if os.geteuid() == 0 else []
    plain = sender.command
    sender.command = lambda *args: (command + plain(*args)[0], plain(*args)[1])
    (sender.folder / "sub/z").chmod(0)
    assert sender.send(code=1) == {**ids, "sub/z": "file"} and "Permission denied" in sender.message
    (sender.folder / "sub/z").chmod(0o600)
    assert sender.send() == {**ids, "sub/z": "deleted"} and sender.left() == []


def test_a_deleted_file_that_another_sender_has_stored_again_is_skipped(world, sender):
    ids = sender.send("--verified")
    world.cli("artifact", "delete", ids["a"], "--yes")
    again = sender.send("--verified", "--session", sender.path / "other", operand=sender.folder / "a")
    assert sender.send("--verified") == sender.send() == {**ids, **again} and sender.left() == []


# What is deleted, the file that is then added, whether the sender has lost its records, and whether that file is sent
@pytest.mark.parametrize("deleted, name, content, forgets, is_sent", [
    ("a", "copy", b"first", False, True), ("a", "copy", b"first", True, False), ("a", "a", b"other", True, True),
    ("empty", "blank", b"", True, True)])
def test_which_new_files_a_deletion_holds_back(world, sender, deleted, name, content, forgets, is_sent):
    world.cli("artifact", "delete", sender.send("--verified")[deleted], "--yes")
    sender.write(name, content)
    if forgets:
        sender.forget()
    assert (sender.send()[name] != "deleted") == is_sent


def test_a_deletion_holds_nothing_back_in_another_project_or_under_a_stored_name(world, sender):
    sender.write("twin", FILES["a"])
    ids = sender.send("--verified")
    world.cli("artifact", "delete", ids["a"], "--yes")
    sender.forget()
    assert sender.send() == {**ids, "a": "deleted"}
    sender.project = world.directory_project().name
    assert "deleted" not in sender.send().values()


@pytest.mark.parametrize("anonymous", [False, True])
def test_only_a_key_that_may_upload_can_ask_by_name(world, sender, anonymous):
    ids, key = sender.send("--verified"), sender.key()
    if anonymous:
        world.cli("project", "set", sender.project, "--no-require-key")
    question = {"files": [{"name": "a", "checksum": f"blake3:{blake3(FILES['a'])}"}]}
    for token, status in ((None, 403 if anonymous else 401), ("tms_wrong", 401),
                          (sender.key(scopes="artifacts:delete"), 403),
                          (sender.key(world.directory_project().name), 403), (key, 200)):
        answer = sender.ask({"Authorization": f"Bearer {token}"} if token else {}, **question)
        assert (answer.status, ids["a"].encode() in answer.body) == (status, status == 200)

    sender.server_options = ["--url", world.server.url]
    assert sender.send("--token-file", sender.file("key", key.encode())) == ids
    sender.forget()
    sender.env["TALLYMAN_TOKEN"] = key
    assert len(changed(ids, sender.send())) == (4 if anonymous else 0)


def test_bad_questions_are_refused(sender):
    file = {"name": "a", "checksum": "blake3:" + "0" * 64}
    assert sender.ask(files=[file] * 1000).json == {"files": [{"state": "absent"}] * 1000}
    bad_files = [{"name": ""}, {"name": "a\0"}, {"name": "a" * 1025}, {"name": 1}, {"checksum": "blake3:" + "g" * 64},
                 {"checksum": "0" * 71}]
    bad_options = [{"object_ids": []}, {"metadata": 1}, {"metadata": "a !"}, {"destination_max_age_ms": -1}]
    for question in ({"files": [file] * 1001}, {"files": 1}, {"files": ["a"]},
                     *({"files": [file | bad]} for bad in bad_files), *({"files": []} | bad for bad in bad_options)):
        assert sender.ask(**question).status == 400, question


def test_long_names_are_asked_about_in_several_requests(sender):
    for n in range(60):
        sender.write("/".join(["\1" * 250] * 4) + str(n), b"%d" % n)
    ids = sender.send("--verified")
    sender.forget()
    assert sender.send() == ids
