"""File delivery to a real MinIO, through a relay that injects faults."""

import base64
import concurrent.futures
import json
import os
import pathlib
import signal
import tempfile
import threading
import time

import pytest
from archive_world import ENV, FLAGS, Project
from artifact_world import BODY, TUS, Reply
from conftest import SCRATCH, Server
from file_delivery import NAMES, FileDelivery
from real_minio import S3Relay, credentials_file
from file_steps import hashed, put
from waiting import HANG_SECONDS, wait_for

TWO_PARTS = (64 << 20) + 1


class S3Delivery(FileDelivery):
    def s3_project(self, *options, **changes):
        self.bucket, name = self.minio.bucket(), next(NAMES)
        self.keys = self.workdir / f"{name}.keys"
        self.keys.write_text(f"{self.minio.access_key}\n{self.minio.secret_key}\n")
        self.settings = {"endpoint": self.relay.url, "region": self.minio.region, "bucket": self.bucket.name,
                         "credentials-file": self.keys}
        self.open_project(name, *options, *(f"--{k}={v}" for k, v in (self.settings | changes).items()))
        return Project(self, name, None, self.keys, {})

    def wait_state(self, file, state):
        return wait_for(lambda: (found := self.delivery(file)).get("state") == state and found)

    def check_stored(self, file):
        self.wait_state(file, "verified")
        key = f"{file.id}/{file.name}"
        assert self.bucket.keys(file.id) == [key, key + ".manifest.jsonl"]
        assert self.bucket.get(key) == file.content
        assert self.bucket.open_uploads(key) == 0


@pytest.fixture(scope="module")
def shared(minio):
    with tempfile.TemporaryDirectory(dir=SCRATCH) as path, S3Relay(minio) as relay:
        server = Server(f"{path}/data", *FLAGS, "--delivery-s3-port", str(relay.port), env=ENV).start()
        try:
            world = S3Delivery(server, pathlib.Path(path), None)
            world.minio, world.relay = minio, relay
            yield world
        finally:
            assert server.stop() == 0
        world.verify()
        assert minio.secret_key not in server.log


@pytest.fixture
def world(shared):
    shared.relay.reset()
    return shared


def test_a_ledger_part_goes_to_the_bucket(world):
    project = world.s3_project("--retention=1s", "--metadata-retention=1s", "--release-grace=1s")
    file = world.accept(project)
    world.wait_state(file, "verified")
    world.cli("release", file.id)
    where = wait_for(lambda: world.server.get(f"/api/v1/receipts/{file.id}").json.get("archive"))
    local = world.data / "ledger" / project.name / where["part"]
    assert world.bucket.get(f"{where['identifier']}/{where['remote_name']}") == local.read_bytes()


def test_the_bucket_is_checked_before_a_purge(world):
    project = world.s3_project()
    missing, changed, intact = files = [world.accept(project, b"first", "a.bin") for _ in range(3)]
    for file in files:
        world.wait_state(file, "verified")
    world.bucket.delete(f"{missing.id}/a.bin")
    world.bucket.put(f"{changed.id}/a.bin", b"other")
    moved_keys = world.keys.rename(world.workdir / "moved.keys")
    world.cli("project", "set", project.name, "--retention=1s", "--sink=s3", "--credentials-file", moved_keys)
    world.wait_kept(missing, "is missing")
    world.wait_kept(changed, "has changed")
    world.wait_purged(intact)
    assert world.bucket.keys(missing.id) == [f"{missing.id}/a.bin.manifest.jsonl"]
    world.bucket.delete(f"{changed.id}/a.bin")
    world.cli("park", "retry", "--all", "--kept", "--project", project.name)
    for file in files:
        world.wait_purged(file)
        world.check_stored(file)


def test_a_lost_bucket_does_not_count_as_consumed_files(world):
    project = world.s3_project("--consumers-remove")
    file = world.accept(project, b"first", "a.bin")
    world.wait_state(file, "verified")
    for key in *world.bucket.keys(), "":  # the empty key is the bucket itself
        world.bucket.delete(key)
    world.cli("project", "set", project.name, "--retention=1s")
    world.wait_kept(file, "cannot be checked")
    assert "the bucket does not exist" in world.local(file)["purge_error"]
    world.minio.bucket(world.bucket.name)
    world.cli("project", "set", project.name, "--retention=2s")
    world.wait_purged(file)


@pytest.mark.parametrize("content", [b"", b"some bytes"])
def test_delivers_below_a_prefix_with_an_aws_credentials_file(world, content):
    project = world.s3_project("--identifier", "in/{{PROJECT}}/{{OBJECT_ID}}")
    world.keys.write_text(f"[other]\r\naws_access_key_id=no\r\n[default]\r\naws_access_key_id={world.minio.access_key}"
                          f"\r\naws_secret_access_key = {world.minio.secret_key}\r\n", "utf-16")
    file = world.accept(project, content, "Größe.bin")
    world.wait_state(file, "verified")
    assert world.bucket.get(f"in/{project.name}/{file.id}/Größe.bin") == content


def test_multipart_survives_a_kill_a_failed_part_and_bad_completions(world):
    def kill(_):
        os.kill(world.deliver_pid(), signal.SIGKILL)

    faults = [("PUT", "partNumber=2", kill),
              ("PUT", "partNumber=2", lambda _: (503, {}, b"")),
              ("POST", "uploadId", lambda _: (200, {}, b"<Error><Code>InternalError</Code></Error>")),
              ("POST", "uploadId", lambda request: request.forward() and None)]
    downloads = []

    def intercept(request):
        if request.command == "GET" and "?" not in request.path:
            downloads.append(request.path)
        if faults and request.command == faults[0][0] and faults[0][1] in request.path:
            return faults.pop(0)[2](request)
        return request.forward()

    world.relay.intercept = intercept
    world.check_stored(world.accept(world.s3_project(), os.urandom(TWO_PARTS), "large.bin"))
    assert faults == [] and downloads == []


def not_implemented(request):
    return (501, {}, b"") if "If-None-Match" in request.headers else request.forward()


def hide_missing(request):
    return (403, {}, b"") if (found := request.forward())[0] == 404 else found


def deny_listing(request):
    return (403, {}, b"") if "list-type" in request.path else hide_missing(request)


@pytest.mark.parametrize("size", [5, pytest.param(TWO_PARTS, marks=pytest.mark.slow)])
@pytest.mark.parametrize("store", [not_implemented, hide_missing, deny_listing])
def test_delivers_to_a_limited_store(world, store, size):
    world.relay.intercept = store
    world.check_stored(world.accept(world.s3_project(), bytes(size), "a.bin"))


def test_an_endpoint_below_a_path_with_temporary_keys(world):
    """The relay passes the path on, so MinIO checks the signature and takes the base for a bucket."""
    base = world.minio.bucket()
    project = world.s3_project("--identifier=dt={{DATE}}/{{OBJECT_ID}}",
                               endpoint=f"{world.relay.url}/{base.name}/v1/s3/")
    world.keys.write_text(credentials_file(world.minio.temporary_keys()))
    file = world.accept(project, name="a.bin")
    world.wait_state(file, "verified")
    assert base.get(base.keys(f"v1/s3/{world.bucket.name}/dt=20")[0]) == file.content


@pytest.mark.parametrize("size", [5, pytest.param(TWO_PARTS, marks=pytest.mark.slow)])
def test_the_content_type_and_chosen_metadata_are_passed_on(world, size):
    chosen = "customer", "note", "long", "absent"
    project = world.s3_project("--metadata=content-type={{UPLOAD.filetype}}", "--metadata=source={{PROJECT}}",
                               *(f"--metadata={key}={{{{UPLOAD.{key}}}}}" for key in chosen))
    world.cli("project", "set", project.name, "--region", world.minio.region)
    file = world.made(project, bytes(size), "photo.png")
    headers = file.creation()
    for key, value in {"filetype": "image/png", "customer": "42", "note": "é\r\nx: y", "long": "x" * 3000,
                       "private": "1"}.items():
        headers["Upload-Metadata"] += f",{key} {base64.b64encode(value.encode()).decode()}"
    file.creation, file.id = lambda: headers, None
    assert world.create(file).status == 201
    world.check_stored(world.finish(file))
    found = world.minio.request("HEAD", f"/{world.bucket.name}/{file.id}/photo.png")[1]
    assert found["Content-Type"] == "image/png"
    assert {name[11:].lower(): value for name, value in found.items() if name.lower().startswith("x-amz-meta-")} == {
        "customer": "42", "note": "=?UTF-8?B?w6kNCng6IHk=?=", "source": project.name}
    for bad in ["content-type=png"], ["a=1", "a=2"], ["a=x{{UPLOAD.a}}"], ["x-amz-meta-a=1"], ["x-amz-acl=private"]:
        flags = [f"--metadata={text}" for text in bad]
        assert "artifacts.metadata." in world.server.cli("project", "set", project.name, *flags, check=1).stderr


def test_folders_are_named_from_the_upload(world):
    project = world.s3_project("--require-key", "--identifier=team={{UPLOAD.team}}/{{UPLOAD.user}}",
                               "--remote-name={{OBJECT_ID}}")
    file = put(world, project, "team=red", "user=../blue")
    world.wait_state(file, "verified")
    key = f"team=red/{hashed('../blue')}/{file.id}"
    assert world.bucket.keys("") == [key, key + ".manifest.jsonl"]


def test_https_to_a_plain_port_is_named(world):
    project = world.s3_project(endpoint=world.relay.url.replace("http:", "https:"))
    assert "serves HTTPS" in world.wait_state(world.accept(project, name="a.bin"), "retry_wait")["error"]


def test_wait_covers_the_check_of_a_verified_file(world):
    file = world.accept(world.s3_project(), name="a.bin")
    world.check_stored(file)
    world.bucket.delete(f"{file.id}/a.bin")
    checking, release = threading.Event(), threading.Event()
    world.relay.intercept = lambda request: checking.set() or release.wait(HANG_SECONDS) and request.forward()
    try:
        world.cli("park", "retry", file.id)
        assert world.delivery(file)["retry_pending"]
        assert checking.wait(HANG_SECONDS)
        assert "requested" in world.server.cli("artifact", file.id, "--wait", "1", check=1).stdout
    finally:
        release.set()
    world.cli("artifact", file.id, "--wait", str(HANG_SECONDS))
    assert world.bucket.get(f"{file.id}/a.bin") == file.content
    world.cli("park", "retry", file.id)
    assert "requested" not in world.cli("artifact", file.id, "--wait", str(HANG_SECONDS)).stdout


def test_throttling_holds_the_project_for_retry_after(world):
    requests = []
    world.relay.intercept = lambda request: requests.append(request.path) or (503, {"Retry-After": "3600"}, b"")
    project = world.s3_project()
    first = world.accept(project, name="a.bin")
    assert "503" in world.wait_state(first, "retry_wait")["error"]
    second = world.accept(project, name="b.bin")
    time.sleep(1.5)  # Many times the backoff of these tests.
    assert len(requests) == 1
    world.relay.reset()
    world.retry(first)
    world.check_stored(first)
    world.check_stored(second)


@pytest.mark.slow
def test_a_throttled_part_waits_and_keeps_the_other_parts(world):
    parts, times = [], []

    def intercept(request):
        if "partNumber" in request.path:
            parts.append(request.path)
        if "partNumber=2" in request.path:
            times.append(time.monotonic())
            if len(times) <= 4:
                return 503, {}, b"<Error><Code>SlowDown</Code></Error>"
        return request.forward()

    world.relay.intercept = intercept
    world.check_stored(world.accept(world.s3_project(), bytes(TWO_PARTS), "large.bin"))
    assert len(parts) == 6 and len(set(parts)) == 2 and times[-1] - times[0] >= 4


def test_an_opaque_etag_is_verified_by_download(world):
    methods = []

    def intercept(request):
        status, headers, body = request.forward()
        methods.append(request.command)
        return status, {name: '"encrypted"' if name.lower() == "etag" else headers[name] for name in headers}, body

    world.relay.intercept = intercept
    world.check_stored(world.accept(world.s3_project(), name="a.bin"))
    assert methods == ["HEAD", "PUT", "HEAD", "GET"] * 2


@pytest.mark.parametrize("size", [5, TWO_PARTS])
def test_an_object_that_appears_during_the_upload_is_not_overwritten(world, size):
    file = world.made(world.s3_project(), bytes(size), "a.bin")
    key = f"{file.id}/a.bin"

    def intercept(request):
        if request.command == "PUT":
            world.bucket.put(key, b"other")
        return request.forward()

    world.relay.intercept = intercept
    assert "a different object" in world.wait_state(world.finish(file), "parked")["error"]
    assert world.bucket.get(key) == b"other" and world.bucket.open_uploads(key) == 0
    world.relay.reset()
    world.bucket.put(key, file.content)
    world.retry(file)
    world.check_stored(file)


def test_damaged_local_bytes_are_not_uploaded(world):
    file = world.made(world.s3_project(), b"right", "a.bin")
    local = world.data / "uploads" / file.id

    def intercept(request):
        local.chmod(0o600)
        local.write_bytes(b"wrong")
        return request.forward()

    world.relay.intercept = intercept
    assert "differs from the receipt" in world.wait_state(world.finish(file), "parked")["error"]
    assert world.bucket.keys() == []
    local.write_bytes(b"right")


@pytest.mark.parametrize("setting, message", [("bucket", "bucket does not exist"), ("region", "check the region"),
                                              ("credentials-file", "check the secret key")])
def test_a_wrong_setting_is_named_and_can_be_corrected(world, setting, message):
    if setting in world.minio.lenient:
        pytest.skip("this store accepts any value")
    wrong_keys = world.workdir / "wrong.keys"
    wrong_keys.write_text(f"{world.minio.access_key}\nwrong\n")
    project = world.s3_project(**{setting: wrong_keys if setting == "credentials-file" else "wrong"})
    file = world.accept(project, name="a.bin")
    assert message in world.wait_state(file, "retry_wait")["error"]
    world.cli("project", "set", project.name, "--sink", "s3", f"--{setting}", world.settings[setting])
    world.retry(file)
    world.check_stored(file)


def test_only_the_instance_administrator_changes_the_destination(world):
    project = world.s3_project()
    key = json.loads(world.cli("key", "create", project.name, "--scopes", "projects:admin", "--json").stdout)["token"]

    def change(name=project.name, **settings):
        headers = {"Content-Type": "application/json", "Authorization": f"Bearer {key}"}
        return world.server.request("PATCH", f"/api/v1/projects/{name}", json.dumps({"artifacts": settings}), headers)

    for settings in ({"endpoint": world.minio.url}, {"bucket": "other"}, {"credentials_file": str(world.keys)}):
        assert change(**settings).status == 403
    assert change(world.directory_project().name, sink="s3").status == 403
    assert change(retention="1d").status == 200


def test_a_new_key_file_does_not_switch_the_project_to_the_archive(world):
    project = world.s3_project("--identifier", "x-{{OBJECT_ID}}")
    before = project.show()
    world.cli("project", "set", project.name, "--credentials-file", f"{world.keys}.new")
    assert project.show() == {**before, "credentials_file": f"{world.keys}.new"}
    world.cli("project", "set", project.name, "--directory", world.new_directory())
    assert "bucket" not in project.show()


def request(world, method, path, body=None, headers=None):
    return Reply(world.line(60), method, path, body, headers or TUS)


def upload_while_the_bucket_is_down(world):
    project = world.s3_project("--receipt-after=verified", "--no-require-checksum")
    world.relay.intercept = lambda _: (503, {}, b"")
    headers = {**BODY, "Upload-Metadata": "project " + base64.b64encode(project.name.encode()).decode()}
    created = request(world, "POST", "/files/", b"content", {**headers, "Upload-Length": "7"})
    assert (created.status, created.headers["upload-offset"]) == (201, "6")
    assert "artifact-receipt" not in created.headers
    return project, created.headers["location"], headers


def final_request(world, headers):
    part = request(world, "POST", "/files/", b"joined", {**BODY, "Upload-Concat": "partial", "Upload-Length": "6"})
    return "POST", "/files/", None, {**headers, "Upload-Concat": "final;" + part.headers["location"]}


def test_receipt_after_verified_withholds_the_receipt_until_the_bucket_has_the_file(world):
    project, path, headers = upload_while_the_bucket_is_down(world)
    receipt = path.replace("/files", "/api/v1/receipts")
    final = final_request(world, headers)
    assert world.server.stop() == 0
    world.server.start()
    source = world.workdir / "withheld.bin"
    source.write_bytes(b"from put")
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        accepted = len(world.receipts())
        waiting = [pool.submit(request, world, *args) for args in
                   [("PATCH", path, b"?", {**BODY, "Upload-Offset": "6"}), final,
                    ("POST", "/files/", None, {**headers, "Upload-Length": "0"})]]
        put = pool.submit(world.cli, "put", source, "--project", project.name)
        wait_for(lambda: len(world.receipts()) == accepted + 3)
        world.cli("project", "set", project.name, "--receipt-after=accepted")  # only for new uploads
        for status, args in (200, ("HEAD", path)), (409, ("PATCH", path, b"c", {**BODY, "Upload-Offset": "0"})):
            response = request(world, *args)
            assert (response.status, response.headers["upload-offset"]) == (status, "6")
            assert "artifact-receipt" not in response.headers
        for route in receipt, receipt + "/note":
            response = request(world, "GET", route)
            assert (response.status, json.loads(response.body)["error"]) == (503, "not_ready")
            assert response.headers["retry-after"] == "5"
        assert not any(future.done() for future in [*waiting, put])
        world.relay.reset()
        responses = [future.result() for future in waiting]
        assert json.loads(put.result().stdout)["size_bytes"] == 8
    assert [response.status for response in responses] == [204, 201, 201]
    for response, content in zip(responses, [b"content", b"joined", b""]):
        id = json.loads(base64.urlsafe_b64decode(response.headers["artifact-receipt"] + "=="))["object_id"]
        assert world.bucket.get(f"{id}/{id}") == content
    assert request(world, "GET", receipt).status == 200
    late = request(world, "PATCH", path, b"?", {**BODY, "Upload-Offset": "6"})
    assert (late.status, late.headers["upload-offset"]) == (204, "7")
    assert request(world, "PATCH", path, b"??", {**BODY, "Upload-Offset": "6"}).status == 413


@pytest.mark.slow
def test_a_request_for_a_withheld_receipt_times_out(world):
    _, path, headers = upload_while_the_bucket_is_down(world)
    calls = [("PATCH", path, b"?", {**BODY, "Upload-Offset": "6"}), final_request(world, headers)]
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        for response in pool.map(lambda args: request(world, *args), calls):
            assert (response.status, response.headers["retry-after"]) == (503, "5")
            assert not {"artifact-receipt", "location"} & set(response.headers)


@pytest.mark.slow
def test_put_sends_an_empty_file_once_while_its_receipt_is_withheld(world):
    project, _, _ = upload_while_the_bucket_is_down(world)
    empty, full = world.workdir / "empty", world.workdir / "full"
    empty.write_bytes(b"")
    full.write_bytes(b"full")
    accepted = len(world.receipts())

    def put(path, code):
        return world.server.cli("put", str(path), "--project", project.name, "--retry", "1" if code else "60",
                                "--session", f"{path}.d", check=code)

    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        for result in pool.map(put, [empty, full], [1, 1]):
            assert "receipt is withheld" in result.stderr and "partial upload" not in result.stderr
    world.relay.reset()
    world.cli("park", "retry", "--all", "--waiting", "--project", project.name)
    assert [json.loads(put(path, 0).stdout)["size_bytes"] for path in (empty, full)] == [0, 4]
    assert len(world.receipts()) == accepted + 2


def test_receipt_after_is_validated(world):
    project = world.s3_project("--receipt-after=verified")
    shown = json.loads(world.cli("project", "show", project.name, "--json").stdout)
    assert shown["artifacts"]["receipt_after"] == "verified"
    for change in (["--receipt-after=sent"], ["--directory", str(world.workdir)],
                   ["--packager=mergewarc", "--package-target=1MB", "--package-trigger=1MB", "--package-max-wait=1h"]):
        assert "artifacts.receipt_after" in world.server.cli("project", "set", project.name, *change, check=1).stderr
