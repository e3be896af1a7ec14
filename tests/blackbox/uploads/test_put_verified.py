"""`put --verified` prints a receipt only for a file that the project's current destination holds now."""
import json
import os
import random
import shutil
import subprocess
import threading
import time
import urllib.parse
from types import SimpleNamespace

import pytest
from fake_archive import Fault
from fake_server import Reply
from fake_tus import FakeTus, Instead
from file_delivery import NAMES, running
from folder_sender import FolderSender
from put_sender import Sender, receipts
from real_minio import S3Relay
from waiting import HANG_SECONDS, wait_for
from warc_packages import warc_files

pytestmark = pytest.mark.no_engine

FILES = {"a": b"first", "empty": b"", "sub/z": b"last"}


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with running(tmp_path_factory.mktemp("verified")) as shared:
        yield shared


def in_directory(world, workdir, *options, files=FILES):
    place = world.directory_project(*options)
    return FolderSender(world, place.name, workdir, files), place


def wait_purged(world, ids):
    for id in ids.values():
        world.wait_purged(SimpleNamespace(id=id))


def contents(place):
    return sorted(file.read_bytes() for file in place.glob("*/*") if file.suffix != ".jsonl")


@pytest.mark.parametrize("has_records", [True, False])
@pytest.mark.parametrize("has_copies", [True, False])
def test_a_new_destination_gets_the_folder(world, workdir, has_copies, has_records):
    sender, old = in_directory(world, workdir, *[] if has_copies else ["--retention=1s"])
    first = sender.send("--verified")
    if not has_copies:
        wait_purged(world, first)
    if not has_records:
        sender.forget()
    new = world.new_directory()
    world.cli("project", "set", old.name, "--directory", new)
    assert sender.send() == first and contents(new) == []
    second = sender.send("--verified")
    assert contents(new) == contents(old) == sorted(FILES.values())
    assert len({*first.values(), *second.values()}) == (3 if has_copies else 6)
    assert sender.send("--verified") == second and "missing" not in sender.message and sender.left() == []


def test_a_destination_that_was_copied_gets_nothing(world, workdir):
    sender, old = in_directory(world, workdir, "--retention=1s")
    wait_purged(world, first := sender.send("--verified"))
    world.cli("project", "set", old.name, "--directory", old.rename(old.with_suffix(".moved")))
    assert sender.send("--verified") == first


@pytest.mark.parametrize("options, returns", [([], True), (["--consumers-remove"], False)])
def test_only_consumers_excuse_a_missing_file(world, workdir, options, returns):
    sender, place = in_directory(world, workdir, *options)
    ids = sender.send("--verified")
    (place / ids["a"] / "a").unlink()
    assert sender.send("--verified") == ids and (place / ids["a"] / "a").exists() == returns
    assert ("1 of the files that were sent before had gone missing" in sender.message) == returns


@pytest.mark.parametrize("has_copies", [True, False])
def test_a_file_needs_its_manifest(world, workdir, has_copies):
    sender, place = in_directory(world, workdir, *[] if has_copies else ["--retention=1s"], files={"a": b"a"})
    ids = sender.send("--verified")
    if not has_copies:
        wait_purged(world, ids)
    (place / ids["a"] / "a.manifest.jsonl").unlink()
    assert (place / sender.send("--verified")["a"] / "a.manifest.jsonl").exists()


def test_resume_finishes_what_a_killed_put_had_not_confirmed(world, workdir):
    sender, place = in_directory(world, workdir)
    sender.send("--verified")
    world.cli("sinks", "pause")
    for folder in place.iterdir():
        shutil.rmtree(folder)
    with sender.start("put", place.name, *sender.server_options, "--verified", sender.folder) as process:
        assert b"; waiting" in process.stderr.readline()
        process.kill()
    world.cli("sinks", "resume")
    result = sender.run("resume")
    assert (result.returncode, len(result.stdout.splitlines()), contents(place)) == (0, 3, sorted(FILES.values()))


JUMPING_CLOCK = b"""
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    now->tv_sec += clock == CLOCK_MONOTONIC && access(MARK, F_OK) == 0 ? 601 : 0;
    return result;
}"""
PATIENT = "--timeout=3600", "--retry=3600"


def ten_minutes_for(sender):
    """Returns a function that lets them pass on the sender's monotonic clock."""
    mark, library = sender.path / "later", sender.path / "jump.so"
    subprocess.run(["cc", f'-DMARK="{mark}"', "-shared", "-fPIC", "-o", library, "-xc", "-"], input=JUMPING_CLOCK,
                   check=True, timeout=HANG_SECONDS)
    sender.env |= {"LD_PRELOAD": f"{library} {os.environ.get('LD_PRELOAD', '')}",
                   "ASAN_OPTIONS": f"{os.environ.get('ASAN_OPTIONS', '')}:verify_asan_link_order=0"}
    return mark.touch


@pytest.mark.parametrize("has_copies", [True, False])
def test_an_old_confirmation_is_checked_again(world, workdir, has_copies):
    sender, old = in_directory(world, workdir, *[] if has_copies else ["--retention=1s"], files={"z": b"last"})
    ids = sender.send("--verified")
    if not has_copies:
        wait_purged(world, ids)
    sender.write("a", b"first")
    let_pass = ten_minutes_for(sender)
    world.cli("sinks", "pause")
    with sender.start("put", old.name, *sender.server_options, "--verified", *PATIENT, sender.folder) as process:
        try:
            assert b"; waiting" in process.stderr.readline()
            world.cli("project", "set", old.name, "--directory", new := world.new_directory())
            let_pass()
            world.cli("sinks", "resume")
            process.wait(HANG_SECONDS)
        finally:
            process.kill()
    assert process.returncode == 0 and b"last" in contents(new)


MISSING = {"destination": "pending", "message": "the file is missing there"}


# What the server says about a new file whose status is verified; None is a refusal
@pytest.mark.parametrize("answers, has_receipt", [
    ([{"destination": "pending"}], True), ([MISSING, {"destination": "present"}], True),
    ([MISSING, {"destination": "unknown"}], False), ([None], False)])
def test_the_status_of_an_old_delivery_confirms_nothing(workdir, answers, has_receipt):
    sender, answers = Sender(workdir), list(answers)
    let_pass = ten_minutes_for(sender)
    verified = Instead(200, b'{"delivery":{"state":"verified"}}')
    with FakeTus(None, [("GET", verified)] * 3) as fake:
        def confirm(question):
            answer = answers.pop(0) if len(answers) > 1 else answers[0]
            return Reply(404) if answer is None else Reply(200, {"files": [
                {"state": "accepted", "receipt": fake.uploads[id].receipt, **answer} for id in question["object_ids"]]})

        fake.confirm = confirm
        fake.before_body = lambda request: request.method == "GET" and let_pass()
        result = sender.put(fake, "--verified", "--json", *PATIENT, sender.file("a"), sender.file("b"))
    assert ("receipt" in receipts(result)[1], result.returncode) == (has_receipt, 0 if has_receipt else 1)


# What a slow lookup says, in turn, about a file that was sent before
@pytest.mark.parametrize("answers", [
    [{"destination": "unchecked"}, {"state": "absent"}],
    [MISSING, {"destination": "unchecked"}, MISSING, {"destination": "present"}]])
def test_a_missing_file_is_counted_once_however_long_the_lookup_takes(workdir, answers):
    sender, answers = Sender(workdir), list(answers)
    (folder := workdir / "scans").mkdir()
    (folder / "a").write_bytes(b"a")
    with FakeTus() as fake:
        assert sender.put(fake, folder).returncode == 0
        (old,), usual = fake.uploads, fake.confirm
        fake.faults = [("GET", Instead(200, b'{"delivery":{"state":"verified"}}'))] * 3
        fake.confirm = lambda question: usual(question) if question.get("object_ids") != [old] else Reply(
            200, {"files": [{"state": "accepted", "receipt": fake.uploads[old].receipt, **answers.pop(0)}]})
        result = sender.put(fake, "--verified", folder)
    assert result.returncode == 0 and b": 1 of the files that were sent before had gone missing" in result.stderr


def test_another_file_under_the_name_is_not_taken_for_it(world, workdir):
    sender, place = in_directory(world, workdir)
    ids = sender.send("--verified")
    (other := place / ids["a"] / "a").write_bytes(b"cut")
    assert sender.send("--verified", code=1) == {**ids, "a": "failed"} and other.read_bytes() == b"cut"
    other.unlink()
    world.cli("park", "retry", ids["a"])
    wait_for(other.exists)
    assert sender.send("--verified") == ids


def test_an_absent_directory_is_not_an_empty_one(world, workdir):
    sender, place = in_directory(world, workdir, "--retention=1s")
    wait_purged(world, ids := sender.send("--verified"))
    away = place.rename(place.with_suffix(".away"))
    assert sender.send("--verified", code=1) == dict.fromkeys(ids, "failed")
    assert sender.message.count("cannot check the destination") == 1 and str(place) not in sender.message
    assert "2 more files failed" in sender.message and sender.run("resume").returncode == 1
    away.rename(place)
    assert sender.send("--verified") == ids


def test_resume_looks_for_a_named_file_too(world, workdir):
    sender, place = in_directory(world, workdir)
    world.cli("sinks", "pause")
    with sender.start("put", place.name, *sender.server_options, "--verified", sender.folder / "a") as process:
        assert b"; waiting" in process.stderr.readline()
        process.terminate()
    world.cli("sinks", "resume")
    (id,) = sender.partial()
    world.wait_state(SimpleNamespace(id=id), "verified")
    shutil.rmtree(place / id)
    result = sender.run("resume")
    assert (result.returncode, json.loads(result.stdout)["object_id"], contents(place)) == (0, id, [b"first"])


@pytest.mark.parametrize("options", [[], ["--verified"]])
@pytest.mark.parametrize("damage", [b"", b"FIRST", None])
def test_a_file_that_the_server_has_lost_is_sent_again(world, workdir, damage, options):
    sender, place = in_directory(world, workdir, files={"a": b"first"})
    world.cli("sinks", "pause")
    lost = sender.send()["a"]
    copy = world.data / "uploads" / lost
    copy.unlink() if damage is None else copy.write_bytes(damage)
    world.cli("sinks", "resume")
    world.wait_state(SimpleNamespace(id=lost), "parked")
    try:
        assert sender.send(*options)["a"] != lost
        sender.send("--verified")
        assert contents(place) == [b"first"]
    finally:
        world.cli("park", "give-up", lost)


@pytest.mark.parametrize("has_copies", [True, False])
def test_a_merged_file_is_looked_for_by_its_package(world, workdir, has_copies):
    files = {f"{n}.warc.zst": warc[0] for n, warc in enumerate(warc_files(random.Random(1), workdir, 3))}
    sender, place = in_directory(world, workdir, "--packager=mergewarc", "--package-target=1MB",
                                 "--package-trigger=1MB", "--package-max-wait=2s",
                                 *[] if has_copies else ["--retention=1s"], files=files)
    ids = sender.send("--verified")
    assert sender.send("--verified") == ids and "missing" not in sender.message
    if not has_copies:
        wait_purged(world, ids)
    for package in place.iterdir():
        shutil.rmtree(package)
    assert (sender.send("--verified") == ids) == has_copies
    assert all(content in b"".join(contents(place)) for content in files.values())


def test_an_archived_record_is_looked_for(world, workdir):
    sender, place = in_directory(world, workdir, "--retention=1s", "--metadata-retention=1s", "--release-grace=1s")
    ids = sender.send("--verified")
    world.cli("release", ",".join(ids.values()))
    wait_for(lambda: all(world.server.get(f"/api/v1/receipts/{id}").status == 410 for id in ids.values()))
    shutil.rmtree(place / ids["a"])
    again = sender.send("--verified")
    assert [name for name in ids if again[name] != ids[name]] == ["a"] and (place / again["a"] / "a").exists()


def test_the_archive_lists_an_item_once(world, workdir):
    project = world.archive_project(identifier=f"item-{next(NAMES)}", remote_name="{{OBJECT_ID}}-{{FILENAME}}")
    sender = FolderSender(world, project.name, workdir, {name: name.encode() for name in "abcde"})
    ids = sender.send("--verified")
    looks = len(world.archive.of_kind("METADATA"))
    assert sender.send("--verified") == ids and len(world.archive.of_kind("METADATA")) == looks + 1
    world.archive.faults.append(Fault("METADATA", status=503))
    assert sender.send("--verified", code=1) == dict.fromkeys(ids, "failed") and "returned 503" in sender.message
    item = world.archive.items[project.settings["identifier"]]
    del item.files[f"{ids['c']}-c"]
    assert sender.send("--verified") == ids and f"{ids['c']}-c" in item.files


@pytest.mark.costly  # the server waits 20 seconds for an answer
def test_without_a_delivery_process_nothing_is_confirmed(make_server, workdir):
    server = make_server()
    (place := workdir / "place").mkdir()
    server.cli("project", "create", "p", "--directory", place, check=0)
    sender = FolderSender(server, "p", workdir, FILES)
    ids = sender.send("--verified")
    server.stop()
    make_server("--no-deliver")
    assert sender.send("--verified", "--retry=0", code=1) == dict.fromkeys(ids, "failed")
    assert "the delivery process has not answered" in sender.message and list(server.data.glob("lookups/*")) == []


@pytest.fixture
def bucket(make_server, minio, workdir):
    with S3Relay(minio) as relay:
        server = make_server("--min-free-bytes=1", f"--delivery-s3-port={relay.port}")
        store, keys = minio.bucket(), workdir / "keys"
        keys.write_text(f"{minio.access_key}\n{minio.secret_key}\n")
        for name in "p", "other":
            server.cli("project", "create", name, "--endpoint", relay.url, "--region", minio.region,
                       "--bucket", store.name, "--credentials-file", keys, check=0)
        sender = FolderSender(SimpleNamespace(server=server, data=server.data), "p", workdir,
                              {f"größe {n}": b"x" * n for n in range(20)})
        ids, requests = sender.send("--verified"), []

        def intercept(answer=lambda request: None):
            requests.clear()
            relay.intercept = lambda request: requests.append(request.command) or answer(request) or request.forward()

        intercept()
        yield SimpleNamespace(store=store, sender=sender, ids=ids, requests=requests, intercept=intercept)


def listing_is(status, body):
    return lambda request: "list-type=2" in request.path and (status, {}, body)


def test_a_bucket_is_listed(bucket):
    sender, ids = bucket.sender, bucket.ids
    assert sender.send("--verified") == ids and bucket.requests == ["GET"]
    bucket.store.delete(key := f"{ids['größe 7']}/größe_7")
    assert sender.send("--verified") == ids and bucket.store.get(key) == b"x" * 7 and bucket.requests.count("PUT") == 1

    page = b"<ListBucketResult><IsTruncated>%s</IsTruncated>%s</ListBucketResult>"
    unordered = b"".join(b"<Contents><Key>%s</Key><Size>1</Size></Contents>" % key for key in (b"z", b"y"))
    for answer in (listing_is(403, b"<Error><Code>AccessDenied</Code></Error>"),
                   listing_is(200, page % (b"false", unordered)), listing_is(200, page % (b"true", b""))):
        bucket.intercept(answer)
        assert sender.send("--verified") == ids and bucket.requests == ["GET"] + ["HEAD"] * 40

    for answer in (lambda request: (403, {}, b""), listing_is(404, b"<Error><Code>NoSuchBucket</Code></Error>"),
                   listing_is(200, b"<html>")):
        bucket.intercept(answer)
        assert sender.send("--verified", code=1) == dict.fromkeys(ids, "failed") and "PUT" not in bucket.requests


def test_a_receipt_that_is_withheld_again_is_waited_for(bucket):
    sender, server = bucket.sender, bucket.sender.world.server
    server.cli("project", "set", "p", "--receipt-after=verified", check=0)
    sender.write("new", b"new")
    ids = sender.send("--verified")
    bucket.store.delete(key := f"{ids['new']}/new")
    go = threading.Event()
    bucket.intercept(lambda request: request.command == "PUT" and not go.wait(HANG_SECONDS))
    server.cli("park", "retry", ids["new"], check=0)
    wait_for(lambda: server.get(f"/api/v1/receipts/{ids['new']}").status == 503)
    assert server.request("HEAD", f"/files/{ids['new']}").headers["artifact-withheld"] == "1"
    [entry] = sender.ask(object_ids=[ids["new"]], destination_max_age_ms=0).json["files"]
    assert (entry["state"], entry["withheld"], "destination" in entry) == ("unavailable", True, False)
    with sender.start("put", "p", *sender.server_options, "--verified", sender.folder) as process:
        try:
            assert b"; waiting" in process.stderr.readline()
            go.set()
            process.wait(HANG_SECONDS)
        finally:
            go.set()
            process.kill()
    assert process.returncode == 0 and bucket.store.get(key) == b"new"


def test_a_lost_file_is_sent_again_while_its_receipt_is_withheld(bucket):
    sender, server = bucket.sender, bucket.sender.world.server
    server.cli("project", "set", "p", "--receipt-after=verified", check=0)
    sender.write("new", b"new")
    lost = sender.send()["new"]
    bucket.store.delete(f"{lost}/new")
    server.cli("sinks", "pause", check=0)
    server.cli("park", "retry", lost, check=0)
    (copy := server.data / "uploads" / lost).write_bytes(b"NEW")
    server.cli("sinks", "resume", check=0)
    wait_for(lambda: server.get(f"/api/v1/artifacts/{lost}").json["delivery"]["state"] == "parked")
    assert sender.ask(object_ids=[lost]).json["files"] == [{"state": "absent"}] and copy.exists()
    sent = sender.send("--verified")["new"]
    assert sent != lost and bucket.store.get(f"{sent}/new") == b"new"


@pytest.mark.parametrize("command", ["put", "resume"])
def test_an_upload_that_waits_for_the_receipt_of_a_lost_file_begins_again(bucket, command):
    sender, server = bucket.sender, bucket.sender.world.server
    server.cli("project", "set", "p", "--receipt-after=verified", check=0)
    server.cli("sinks", "pause", check=0)
    sender.write("new", b"new")
    earlier = set(server.data.glob("receipts/*.json"))
    with sender.start("put", "p", *sender.server_options, sender.folder) as process:
        try:
            [receipt] = wait_for(lambda: set(server.data.glob("receipts/*.json")) - earlier)
        finally:
            process.kill()
    (server.data / "uploads" / receipt.stem).unlink()
    server.cli("sinks", "resume", check=0)
    wait_for(lambda: server.request("HEAD", f"/files/{receipt.stem}").status == 410)
    result = sender.run(command, *["p", *sender.server_options, sender.folder] * (command == "put"))
    assert result.returncode == 0, result.stderr
    assert [bucket.store.get(key) for key in bucket.store.keys() if key.endswith("/new")] == [b"new"]


def test_a_large_bucket_is_listed_in_pages(bucket):
    sender, ids, chance = bucket.sender, bucket.ids, random.Random(1)
    objects = {f"{chance.getrandbits(128):032x}/other": 1 for _ in range(3000)}
    objects |= {key: len(bucket.store.get(key)) for key in bucket.store.keys()}

    def list_page(request):
        query = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(request.path).query))
        if "start-after" not in query:
            return None
        keys = [key for key in sorted(objects) if key > query["start-after"]]
        page = "".join(f"<Contents><Key>{key}</Key><Size>{objects[key]}</Size></Contents>" for key in keys[:1000])
        more = json.dumps(len(keys) > 1000)
        return 200, {}, f"<ListBucketResult><IsTruncated>{more}</IsTruncated>{page}</ListBucketResult>".encode()

    bucket.intercept(list_page)
    assert sender.send("--verified") == ids and "missing" not in sender.message
    assert set(bucket.requests) == {"GET"} and 2 <= len(bucket.requests) <= 4 + 2 * 8  # its pages, two for each thread
    del objects[f"{max(ids.values())}/größe_{max(ids, key=ids.get).split()[1]}"]
    objects[f"{ids['größe 3']}/größe_3"] = 4
    answer = sender.ask(object_ids=list(ids.values()), destination_max_age_ms=0).json["files"]
    missing = {name for name, file in zip(ids, answer, strict=True) if file["destination"] != "present"}
    assert missing == {max(ids, key=ids.get), "größe 3"}


def test_senders_cause_a_bounded_number_of_lookups(bucket):
    sender, ids = bucket.sender, list(bucket.ids.values())
    other = sender.ask(project="other", object_ids=ids, destination_max_age_ms=0)
    assert other.json == {"files": [{"state": "absent"}] * 20} and bucket.requests == []

    bucket.intercept(listing_is(403, b""))
    began = time.monotonic()
    answer = wait_for(lambda: (files := sender.ask(object_ids=ids * 50, destination_max_age_ms=0).json["files"])
                      and all(file["destination"] == "unchecked" for file in files[100:]) and files)
    assert {file["state"] for file in answer} == {"accepted"}
    assert len(bucket.requests) <= 1001 + 5 * (time.monotonic() - began)
