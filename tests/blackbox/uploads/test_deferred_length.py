"""The tus extension creation-defer-length."""

import hashlib
import os
import shutil

import pytest
from artifact_raw import ALONE, MIB, b64, chunked, door, own  # noqa: F401
from artifact_world import BODY, TUS
from conftest import tallyman
from test_full_disk import small_disk  # noqa: F401


def send(world, method, path, headers, body, stream):
    if stream:
        headers, body = {**headers, "Transfer-Encoding": "chunked"}, chunked(*([body] if body else []))
    return world.say(method, path, {**BODY, **headers}, body, sized=not stream)


class Upload:
    def __init__(self, world, size, first=0, stream=False):
        self.world, self.file = world, world.new(os.urandom(size))
        headers = {"Upload-Defer-Length": 1, "Upload-Metadata": self.file.creation()["Upload-Metadata"]}
        self.created = send(world, "POST", "/files/", headers, self.file.content[:first], stream)
        self.file.id = self.created.headers.get("location", "").rpartition("/")[2] or None

    def patch(self, start, end, length=None, stream=False, sha1_of=None):
        headers = {"Upload-Offset": start}
        if length is not None:
            headers["Upload-Length"] = length
        if sha1_of is not None:
            headers["Upload-Checksum"] = "sha1 " + b64(hashlib.sha1(sha1_of).digest())
        return send(self.world, "PATCH", self.file.path, headers, self.file.content[start:end], stream)

    def state(self):
        head = self.world.say("HEAD", self.file.path, TUS).fits(200)
        length = head.headers.get("upload-length")
        assert head.headers.get("upload-defer-length") == (None if length else "1")
        return head.offset, length and int(length)

    def finish(self, start, stream=False):
        self.file.hears(self.patch(start, self.file.size, self.file.size, stream).fits(204))
        assert self.file.receipt and self.world.stored(self.file) == self.file.content
        assert self.state() == (self.file.size, self.file.size)


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("size, first, second",
                         [(10, 0, 0), (10, 3, 7), (10, 3, 10), (10, 10, 10), (3 * MIB, 5, 3 * MIB)])
def test_the_length_arrives_with_the_last_bytes_or_after_them(door, size, first, second, stream):  # noqa: F811
    upload = Upload(door, size, first, stream)
    upload.created.fits(201)
    assert upload.patch(first, second, stream=stream).fits(204).offset == second
    assert upload.state() == (second, None)
    door.no_receipt(upload.file)
    upload.finish(second, stream)


def test_the_length_can_be_zero(door):  # noqa: F811
    Upload(door, 0).finish(0)


def test_a_bad_length_changes_nothing_and_a_good_one_is_final(door):  # noqa: F811
    upload = Upload(door, 10, 4)
    upload.patch(4, 4, 3).fits(400, "invalid_size")
    upload.patch(4, 6, "-1").fits(400, "invalid_upload_length")
    upload.patch(4, 6, 2 ** 62).fits(413, "max_size_exceeded")
    upload.patch(4, 6, 5).fits(413, "upload_size_exceeded")
    upload.patch(3, 6, 10).fits(409, "mismatched_offset")
    upload.patch(4, 6, sha1_of=b"other").fits(460)
    assert upload.state() == (4, None)
    assert door.server.get(f"/api/v1/artifacts/{upload.file.id}").json["upload"]["length"] is None
    assert "4 bytes, length not declared yet" in door.server.cli("artifact", upload.file.id).stdout
    upload.patch(4, 4, 10).fits(204)
    upload.patch(4, 6, 6).fits(204)
    assert upload.state() == (6, 10)
    upload.finish(6)


def test_the_size_limit_and_the_checksum_hold(own):  # noqa: F811
    world = own(*ALONE, "--upload-bytes-max", str(MIB))
    Upload(world, MIB + 1, MIB + 1).created.fits(413, "max_size_exceeded")
    upload = Upload(world, MIB + 1, 4)
    assert upload.patch(4, MIB + 1).fits(413, "max_size_exceeded").offset == 4
    assert upload.patch(4, MIB + 1, stream=True, sha1_of=upload.file.content[4:]).fits(413).offset == 4
    for start in (4, MIB):
        assert upload.patch(start, MIB + 1, stream=True).fits(413, "max_size_exceeded").offset == MIB
    assert upload.state() == (MIB, None)
    upload.patch(MIB, MIB, MIB).fits(422, "checksum_mismatch")
    Upload(world, MIB, MIB, stream=True).finish(MIB)


def test_uploads_survive_a_kill_and_a_restore(own, workdir):  # noqa: F811
    world = own()
    deferred, declared = Upload(world, 10, 10), Upload(world, 10, 4)
    declared.patch(4, 4, 10).fits(204)
    world.server.kill()
    world.server.start()
    assert (deferred.state(), declared.state()) == ((10, None), (4, 10))
    assert world.server.stop() == 0
    world.server.cli("backup", workdir / "backup", check=0)
    shutil.rmtree(world.data)
    restored = tallyman("restore", workdir / "backup", "--data", world.data)
    assert restored.returncode == 0, restored.stderr
    world.server.start()
    deferred.finish(10)
    declared.finish(4)
    assert world.server.stop() == 0
    world.verify()


@pytest.mark.parametrize("small_disk", ["tmpfs"], indirect=True)
def test_a_deferred_upload_keeps_to_the_free_space_and_its_share(small_disk, own):  # noqa: F811
    """Of 24 MiB, 8 must stay free, and a project may reserve half of what its largest upload leaves."""
    world = own("--no-deliver", "--min-free-bytes", str(8 * MIB), "--upload-share-project", "50",
                "--generation-bytes", "64KiB", name="disk/data")
    competitor = world.make(bytes(4 * MIB))
    Upload(world, 11 * MIB, 11 * MIB).created.fits(429, "low_space")
    upload = Upload(world, 11 * MIB)
    upload.patch(0, 11 * MIB).fits(429, "low_space")
    upload.patch(0, 0, 11 * MIB).fits(429, "low_space")
    upload.patch(0, 11 * MIB, stream=True, sha1_of=upload.file.content).fits(429, "low_space")
    assert upload.state() == (0, None)
    kept = upload.patch(0, 11 * MIB, stream=True).fits(429, "low_space").offset
    assert 4 * MIB <= kept < 8 * MIB and upload.state() == (kept, None)
    assert b"share" in upload.patch(kept, kept + 2 * MIB).fits(429).body
    world.say("DELETE", competitor.path, TUS).fits(204)
    assert world.server.metric("tallyman_artifact_reserved_bytes") < MIB

    assert world.server.stop() == 0
    world.server.args[world.server.args.index("50")] = "100"
    world.server.start()
    other = world.make(bytes(5 * MIB))
    refused = upload.patch(kept, 11 * MIB, stream=True).fits(429, "low_space")
    world.say("DELETE", other.path, TUS).fits(204)
    upload.finish(refused.offset)
    assert world.server.stop() == 0
