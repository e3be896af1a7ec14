"""Deleting a file: who may, what goes, and what other features make of it."""
import concurrent.futures
import json
import os
import shutil
import subprocess
import threading

import pytest
from artifact_world import BODY, ENV, TUS
from backup_kit import Remote
from conftest import BINARY
from deleted_files import FLAGS, Files, Upload
from disk_site import merging, warc
from canner_directory import Canner, adopt
from mutation_client import delete_as_in_earlier_releases
from waiting import HANG_SECONDS, wait_for
from webhook_kit import Hook, receiver, start  # noqa: F401 (fixtures)

pytestmark = pytest.mark.no_engine
UNVERIFIED = "?unverified=true"


@pytest.fixture
def files(start, workdir):  # noqa: F811
    made = Files(start(*FLAGS, env=ENV), workdir)
    yield made
    made.cli("verify")


@pytest.mark.parametrize("purged", [False, True])
def test_only_the_receipt_and_the_delivered_copy_stay(files, purged):
    file, other = files.verified(parts=True), files.verified()
    if purged:
        files.set("--retention", "1s")
        files.purged(file)
    receipt = files.cli("receipt", file.id).stdout
    assert any(path.startswith("delivery.sqlite") for path in file.traces(files.server.data))
    assert files.server.request("DELETE", f"/files/{file.id}", headers=TUS).status == 403

    names = [file.name, file.name + ".manifest.jsonl"]
    assert files.remove(file, key=files.key("artifacts:delete")) == {
        "sink": "directory", "identifier": file.id, "files": [{"name": name} for name in names]}
    assert sorted(file.traces(files.place)) == [f"{file.id}/{name}" for name in names]
    assert files.cli("receipt", file.id).stdout == receipt
    status = files.show(file)
    assert status["deleted_at"] and not status["local"]["present"]
    assert (status["project"], status["filename"], status["delivery"]) == (files.name, None, None)
    assert files.server.request("HEAD", f"/files/{file.id}", headers=TUS).status == 410
    assert [row["object_id"] for row in files.request("GET", "/api/v1/deliveries").json["deliveries"]] == [other.id]
    for action in "retry", "give-up":
        assert "was deleted" in files.cli("park", action, file.id, check=1).stderr
    assert files.cli("park", "list", "--given-up", "--json").stdout == ""
    assert files.problems() == {} and files.show(file) == status


def test_it_needs_the_scope(files):
    file = files.verified()
    assert files.server.request("DELETE", f"/api/v1/artifacts/{file.id}").status == 401
    others = files.key("artifacts:write", "artifacts:read", "artifacts:release", "project:manage", "projects:admin")
    assert files.ask(file, key=others).status == 403
    assert files.is_intact(file)


def test_a_key_keeps_to_its_project(files, workdir):
    file, deleted, unfinished = files.verified(), files.verified(), Upload()
    unfinished.id = files.create(b"", {**TUS, "Upload-Length": "9"})
    files.remove(deleted, f"?project={files.name}")
    foreign = Files(files.server, workdir).key("artifacts:delete", "artifacts:read", "projects:admin")
    unknown = files.request("DELETE", "/api/v1/artifacts/" + "1" * 32, key=foreign)
    for each in file, deleted, unfinished:
        for query in "", f"?project={files.name}":
            response = files.ask(each, query, foreign)
            assert (response.status, response.json) == (404, unknown.json)
    assert files.ask(file, "?project=other").status == 404
    assert files.ask(unfinished, UNVERIFIED).json["error"] == "not_accepted"

    delete_as_in_earlier_releases(files.server, files.name)
    files.cli("project", "create", files.name, "--no-require-key", "--directory", files.place)
    namesake = files.key("artifacts:delete")
    assert [files.ask(each, key=namesake).status for each in (file, deleted)] == [404, 404]
    assert files.is_intact(file)
    files.remove(file)


def test_an_unverified_file_needs_the_option_and_is_never_sent(files):
    files.place.rmdir()
    failing = files.wait_state(files.upload(), "retry_wait")
    files.cli("sinks", "pause")
    waiting = files.wait_state(files.upload(), "pending")
    for file in failing, waiting:
        assert [files.ask(file, query).status for query in ("", "?unverified=false")] == [409, 409]
        assert files.is_intact(file)
    assert files.remove(failing, UNVERIFIED)["identifier"] == failing.id
    assert files.remove(waiting, UNVERIFIED) is None
    files.place.mkdir()
    files.cli("sinks", "resume")
    assert [files.verified().id] == os.listdir(files.place)
    wait_for(lambda: files.problems() == {})


def test_the_first_response_names_whatever_arrives(files):
    def upload_and_delete(_):
        file = files.upload()
        first = wait_for(lambda: (response := files.ask(file, UNVERIFIED)).status != 503 and response)
        wait_for(lambda: files.ask(file).status == 204)
        return (first.json["destination"] or {}).get("identifier")

    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        named = set(pool.map(upload_and_delete, range(24)))
    assert set(os.listdir(files.place)) <= named
    assert os.listdir(files.server.data / "packages") == []


def test_the_command_asks_first_and_names_the_delivered_files(files):
    file, second = files.verified(), files.verified()
    assert "--yes" in files.server.cli("artifact", "delete", file.id, check=2, stdin=subprocess.DEVNULL).stderr
    assert files.is_intact(file)
    printed = files.cli("artifact", "delete", f"receipt:{file.id}", "--yes", "--wait").stdout
    assert str(files.place) in printed and f"{file.id}/{file.name}.manifest.jsonl\n" in printed
    assert file.traces(files.server.data) == []
    assert files.cli("artifact", "delete", file.id, "--yes").stdout == f"file {file.id} deleted\n"
    waited = files.cli("artifact", file.id, "--wait", check=1)
    assert "\ndeleted " in waited.stdout and f"{file.id} was deleted" in waited.stderr
    printed = files.cli("artifact", "delete", files.name, second.id, "--yes", "--wait", "--json").stdout
    assert json.loads(printed)["destination"]["identifier"] == second.id


def accepted_id(files):
    return wait_for(lambda: list(files.server.data.glob("receipts/*.json")))[0].stem


def test_a_waiting_put_does_not_upload_the_file_again(files, workdir):
    files.cli("sinks", "pause")
    file = Upload()
    (workdir / file.name).write_bytes(file.content)
    command = ["timeout", str(HANG_SECONDS), BINARY, "put", "--verified", files.name, workdir / file.name,
               "--data", files.server.data]
    environment = {**os.environ, "XDG_STATE_HOME": str(workdir / "state")}
    with subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, text=True) as put:
        file.id = accepted_id(files)
        files.remove(files.wait_state(file, "pending"), UNVERIFIED)
        assert "was deleted" in put.communicate()[1] and put.returncode == 1
    assert file.traces(files.server.data) == []


@pytest.mark.parametrize("wanted", [False, True])
def test_an_unfinished_put_sends_a_deleted_file_only_on_request(files, workdir, wanted):
    file, late, session = Upload(), workdir / "late", ("--session", workdir / "session")
    (path := workdir / file.name).write_bytes(file.content)
    put = "put", files.name, *session, "--json"
    files.cli(*put, path, late, check=1)
    file.id = accepted_id(files)
    files.remove(files.wait_state(file, "verified"))
    late.write_text("late")
    repeated = files.cli(*put, path, late, check=1)
    error = json.loads(repeated.stdout.splitlines()[0])["error"]
    assert error["code"] == "deleted" and file.id in error["message"] and "put it with --again" in repeated.stderr
    assert "was deleted" in files.cli("resume", *session, check=1).stderr
    assert file.traces(files.server.data) == []

    if wanted:
        files.cli(*put, "--again", path)
    else:
        path.unlink()
        files.cli(*put, late)
    files.cli("resume", *session)
    assert len(list(files.server.data.glob("receipts/*.json"))) == 2 + wanted


def first_message_of_deletion(files, file, wait_option):
    command = [BINARY, "artifact", "delete", file.id, "--yes", wait_option, str(HANG_SECONDS)]
    with subprocess.Popen([*command, "--data", files.server.data], stderr=subprocess.PIPE, text=True) as waiting:
        message = waiting.stderr.readline()
        waiting.kill()
    return message


def test_a_deletion_says_that_it_waits_for_the_delivery_process(files, make_server):
    indexed = files.verified()
    files.server.stop()
    files.server = make_server(*FLAGS, "--deliver", "off", env=ENV)
    assert "`deliver` is off" in files.cli("artifact", "delete", indexed.id, "--yes", "--wait", 1, check=1).stderr
    new = files.upload()
    refused = files.ask(new, UNVERIFIED)
    assert refused.status == 503 and "`deliver` is off" in refused.json["message"]
    assert refused.json["message"].endswith("--unverified or ?unverified=true, and run `tallyman sinks resume`")
    assert f"{refused.json['message']}. Retrying for up to" in first_message_of_deletion(files, new, "--retry")
    assert "`deliver` is off. Still waiting" in first_message_of_deletion(files, indexed, "--wait")
    assert files.is_intact(new)
    files.cli("sinks", "pause")
    files.server.stop()
    files.server = make_server(*FLAGS, env=ENV)
    assert files.remove(files.wait_state(new, "pending"), UNVERIFIED) is None
    assert new.id not in os.listdir(files.place)


def test_a_withheld_receipt_is_never_issued(make_server, minio, workdir):
    files = Files(make_server(*FLAGS, "--delivery-s3-port", minio.url.rsplit(":", 1)[1], env=ENV), workdir)
    remote = Remote(minio, workdir)
    files.set("--sink", "s3", "--bucket", remote.bucket.name, *remote.args()[1:], "--path-style",
              "--receipt-after", "verified")
    files.cli("sinks", "pause")
    file = Upload()
    file.id = files.create(b"", {**TUS, **file.metadata, "Upload-Length": str(len(file.content))})
    with concurrent.futures.ThreadPoolExecutor() as pool:
        patch = pool.submit(files.server.request, "PATCH", f"/files/{file.id}", file.content,
                            {**BODY, "Upload-Offset": "0"})
        files.remove(files.wait_state(file, "pending"), UNVERIFIED)
        assert "artifact-receipt" not in patch.result().headers
    assert files.server.get(f"/api/v1/receipts/{file.id}").status == 410
    files.cli("sinks", "resume")
    at = files.remove(delivered := files.verified())
    assert sorted(remote.bucket.keys("")) == [f"{at['identifier']}/{each['name']}" for each in at["files"]]
    assert files.server.get(f"/api/v1/receipts/{delivered.id}").status == 200


def test_a_file_can_be_deleted_only_until_it_is_merged(files):
    files.set(*merging())
    deleted, first, second = (files.wait_state(files.upload(warc(mib)), "pending") for mib in (0.01, 0.02, 0.03))
    assert files.remove(deleted, UNVERIFIED) is None
    files.set("--package-max-wait", "1s")
    files.wait_state(second, "verified")
    refused = files.ask(first, UNVERIFIED)
    assert refused.status == 409 and "merged package" in refused.json["message"]
    assert first.traces(files.place) and not deleted.traces(files.place)

    files.cli("sinks", "pause")  # so that the rebuilt index lists the package as unbuilt
    files.server.stop()
    (files.server.data / "delivery.sqlite").unlink()
    files.server.start()
    assert files.ask(files.wait_state(first, "pending"), UNVERIFIED).status == 409


@pytest.mark.parametrize("schema", ["files", "packages"])
def test_a_file_that_canner_delivered_is_deleted_unless_it_is_in_a_package(make_server, workdir, schema):
    canner = Canner(workdir / "data", schema).stop()
    adopt(canner.data)
    files = Files(make_server(*FLAGS, env=ENV), workdir)
    response = files.ask(canner.purged)
    assert response.status == (202 if schema == "files" else 409)
    if schema == "files":
        assert response.json["destination"] == {
            "sink": "internet_archive", "identifier": f"item-{canner.purged.id}", "files": [{"name": "remote.warc"}]}
        wait_for(lambda: files.ask(canner.purged).status == 204)
    assert ("adopted" in files.show(canner.purged)) == (schema == "packages")
    files.cli("verify")


def test_a_large_file_is_freed_and_another_link_to_it_stays_whole(files, workdir):
    large, linked = (files.verified(content=os.urandom(1024) * 9000) for _ in range(2))
    os.link(files.server.data / "uploads" / linked.id, workdir / "snapshot")
    files.remove(large)
    files.remove(linked)
    assert (workdir / "snapshot").read_bytes() == linked.content


def test_webhooks_skip_the_file(files, receiver):  # noqa: F811
    receiver.respond = lambda items: 422
    hook = Hook(files, receiver.url, source="artifacts")
    dead = files.verified()
    hook.wait(dead_letters=1)
    hook.do("pause")
    unsent, first, read_ahead, last = (files.verified() for _ in range(4))
    files.remove(dead)
    files.remove(unsent)
    sending, deleted = threading.Event(), threading.Event()

    def respond(_):
        sending.set()
        deleted.wait(HANG_SECONDS)
        return 204

    receiver.respond = respond
    hook.do("resume")
    wait_for(sending.is_set)
    assert files.ask(read_ahead).status == 202
    deleted.set()
    files.call("retry-dead-letters", f"{hook.path}/dead-letters/retry", 202, {})
    hook.wait(delivered=2, dead_letters=0, lag_seconds=0)
    assert {item["data"]["object_id"] for item in receiver.items} == {first.id, last.id}


def test_the_ledger_skips_the_file_and_an_archived_one_is_refused(files, workdir):
    files.set("--retention", "1s")
    early, late, archived = map(files.purged, [files.upload() for _ in range(3)])
    files.cli("release", f"{early.id},{late.id},{archived.id}")
    files.remove(early)
    assert "unknown" in files.cli("release", early.id, check=1).stdout
    shutil.rmtree(files.place)
    files.set("--metadata-retention", "1s", "--release-grace", "1s")
    wait_for(lambda: files.call("get-ledger", "ledger", 200)["error"])  # a part is written, and cannot be sent
    wait_for(lambda: files.ask(late).status == 204)
    files.place.mkdir()
    wait_for(lambda: not (files.server.data / f"receipts/{archived.id}.json").exists())
    assert "archived" in files.ask(archived).json["message"] and files.ask(archived).status == 409
    assert files.ask(archived, key=Files(files.server, workdir).key("artifacts:delete")).status == 404
    assert files.call("get-ledger", "ledger", 200)["released"] == 0
    assert files.show(early)["accepted"] and files.show(late)["accepted"]
    parts = subprocess.check_output(["zstd", "-dc", *files.place.glob("*/*ledger-*.zst")], text=True)
    assert archived.name in parts and early.name not in parts
