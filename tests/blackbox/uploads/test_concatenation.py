"""The tus extension concatenation."""

import concurrent.futures
import contextlib
import json
import os

import pytest
from artifact_raw import ALONE, MIB, UNKNOWN, attached, door, own, words  # noqa: F401
from artifact_world import BODY, TUS
from waiting import wait_for

pytestmark = pytest.mark.no_engine
PARTIAL = {**BODY, "Upload-Concat": "partial"}


def make_part(world, content, sent=None, **headers):
    response = world.post({**PARTIAL, "Upload-Length": len(content), **headers}, content[:sent]).fits(201)
    assert "artifact-receipt" not in response.headers
    return response.headers["location"]


def split(world, size=3000):
    file = world.new(os.urandom(size))
    return file, [make_part(world, file.content[:size // 3]), make_part(world, file.content[size // 3:])]


def join(world, file, parts, **headers):
    return world.post({**TUS, "Upload-Concat": "final;" + " ".join(parts),
                       "Upload-Metadata": file.creation()["Upload-Metadata"], **headers})


def check_joined(world, file, parts, **headers):
    file.hears(join(world, file, parts, **headers).fits(201))
    assert file.receipt and world.stored(file) == file.content


def test_parts_are_joined_in_the_order_given(door):  # noqa: F811
    first, second = os.urandom(MIB + 1), os.urandom(70)
    a, b, empty = make_part(door, first, 5), make_part(door, second), make_part(door, b"")
    file = door.new(second + first + second)
    join(door, file, [b, a, b]).fits(400, "concatenation_unsupported")
    for offset, body in (5, first[5:]), (len(first), b""):
        response = door.say("PATCH", a, {**PARTIAL, "Upload-Offset": offset}, body).fits(204)
        assert response.offset == len(first) and "artifact-receipt" not in response.headers
    door.say("PATCH", a, {**PARTIAL, "Upload-Offset": len(first)}, b"x").fits(413)
    check_joined(door, file, [b, f"https://proxy.example/prefix{a}", empty, b])
    head = door.say("HEAD", file.path, TUS).fits(200)
    assert (head.offset, head.headers["upload-concat"]) == (file.size, f"final;{b} {a} {empty} {b}")
    door.append(file, file.size, b"").fits(403)
    head = door.say("HEAD", a, TUS).fits(200)
    assert (head.offset, head.headers["upload-concat"]) == (len(first), "partial")
    assert door.server.get(a.replace("/files", "/api/v1/receipts")).status == 409


def test_a_part_may_defer_its_length(door):  # noqa: F811
    file = door.new(os.urandom(50))
    part = door.post({**PARTIAL, "Upload-Defer-Length": 1}, file.content).fits(201).headers["location"]
    join(door, file, [part]).fits(400, "concatenation_unsupported")
    assert door.say("PATCH", part, {**BODY, "Upload-Offset": 50, "Upload-Length": 50}).fits(204).offset == 50
    check_joined(door, file, [part])


def test_repeated_final_requests_create_one_file(door):  # noqa: F811
    file, parts = split(door)
    before = len(door.receipts())
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        responses = list(pool.map(lambda _: join(door, file, parts), range(4)))
    for response in responses:
        if response.status != 503:
            file.hears(response.fits(201))
    for part in parts:
        door.say("DELETE", part, TUS).fits(204)
    check_joined(door, file, parts)
    assert len(door.receipts()) == before + 1


def test_invalid_final_requests_are_refused(door):  # noqa: F811
    file, parts = split(door)
    door.server.cli("project", "create", "other", "--no-require-key", "--directory", str(door.place), check=0)
    foreign = make_part(door, b"x", **{"Upload-Metadata": words({"project": "other"})})
    for listed, reason in [([], b"no parts"), ([f"/files/{UNKNOWN}"], b"does not exist"),
                           ([foreign], b"another project"),
                           ([door.make(b"whole", sent=5).path], b"partial"), (parts[:1] * 101, b"more than 100"),
                           ([parts[0] + "0"], b"not the URL")]:
        assert reason in join(door, file, listed).fits(400, "invalid_request").body
    join(door, file, parts, **{"Upload-Length": file.size}).fits(400, "invalid_upload_length")
    join(door, file, parts, **{"Upload-Metadata": words({"project": "files"})}).fits(400, "invalid_checksum")
    join(door, file, parts[::-1]).fits(422, "checksum_mismatch")
    join(door, file, parts[::-1]).fits(410)
    check_joined(door, file, parts)


def test_a_part_that_changed_on_the_disk_is_removed(door):  # noqa: F811
    file, parts = split(door)
    (door.data / "uploads" / parts[1][-32:]).write_bytes(bytes(2000))
    join(door, file, parts).fits(500)
    door.say("HEAD", parts[1], TUS).fits(404)
    check_joined(door, file, [parts[0], make_part(door, file.content[1000:])])


def test_parts_need_a_key_obey_the_limits_and_survive_a_restart(own):  # noqa: F811
    world = own(*ALONE, "--upload-bytes-max", "5000")
    file, parts = split(world)
    world.post({**PARTIAL, "Upload-Length": 5001}).fits(413)
    join(world, file, parts * 2).fits(413, "max_size_exceeded")
    reserved = world.server.metric("tallyman_artifact_reserved_bytes")
    make_part(world, bytes(4000), 0)
    assert world.server.metric("tallyman_artifact_reserved_bytes") >= reserved + 4000
    world.server.cli("project", "set", "files", "--require-key", check=0)
    world.server.kill()
    world.server.start()

    def key(scope):
        made = world.server.cli("key", "create", "files", "--name", scope[:5], "--scopes", scope, "--json", check=0)
        return {"Authorization": "Bearer " + json.loads(made.stdout)["token"]}

    writer = key("artifacts:write")
    world.post({**PARTIAL, "Upload-Length": 1}).fits(401)
    world.post({**PARTIAL, "Upload-Length": 1, **key("events:read")}).fits(403)
    make_part(world, b"x", **writer)
    join(world, file, parts).fits(401)
    check_joined(world, file, parts, **writer)


def test_the_url_names_the_project_unless_the_metadata_does(own, workdir):  # noqa: F811
    world = own(*ALONE)
    for name, *options in ["open", "--no-require-key"], ["other", "--no-require-key"], ["locked"]:
        (workdir / name).mkdir()
        world.server.cli("project", "create", name, "--directory", workdir / name, "--no-require-checksum", *options,
                         check=0)

    def part(query):
        return world.say("POST", f"/files/?{query}", {**PARTIAL, "Upload-Length": 3}, b"abc")

    def project_of(query, headers, body=b""):
        location = world.say("POST", f"/files/?{query}", headers, body).fits(201).headers["location"]
        return json.loads(world.server.get(location.replace("/files", "/api/v1/artifacts")).body)["project"]

    part("project=missing").fits(400, "invalid_project")
    part("x=1&project=%6cocked").fits(401)
    assert not list((world.data / "uploads").iterdir())
    final = {**TUS, "Upload-Concat": "final;" + part("project=open").fits(201).headers["location"]}
    assert [project_of(f"project={name}", final) for name in ("open", "other")] == ["open", "other"]
    assert project_of("project=open", {**final, "Upload-Metadata": words({"project": "other"})}) == "other"

    whole = {**BODY, "Upload-Length": 3}
    assert project_of("project=open", whole, b"abc") == "open"
    unusable = ["x=%zz", "project", "project=a+b", "project=locked%00", "project=" + "a" * 200]
    for query in ["project=missing", "project=locked", *unusable]:
        assert project_of(query, {**whole, "Upload-Metadata": words({"project": "other"})}, b"abc") == "other"
    for query in unusable:
        part(query).fits(201)
        world.say("POST", f"/files/?{query}", whole, b"abc").fits(400, "invalid_project")


def test_complete_parts_expire(own):  # noqa: F811
    world = own(*ALONE, "--partial-upload-retention-ms", "1000")
    make_part(world, b"complete")
    wait_for(lambda: not list((world.data / "uploads").iterdir()))
    assert world.receipts() == []


def test_a_complete_part_waits_for_a_slower_one(own):  # noqa: F811
    world = own(*ALONE, "--partial-upload-retention-ms", "1000")
    uploads = world.data / "uploads"
    used, used_parts = split(world)
    check_joined(world, used, used_parts)
    file = world.new(os.urandom(30))
    slow = make_part(world, file.content[10:], 0)
    connection = world.server.connection()
    connection.request("PATCH", slow, file.content[10:20], {**BODY, "Upload-Offset": "0", "Content-Length": "20"})
    fast = make_part(world, file.content[:10])
    abandoned = make_part(world, b"younger, and incomplete", 5)
    wait_for(lambda: not any((uploads / part.split("/")[-1]).exists() for part in [abandoned, *used_parts]))
    connection.send(file.content[20:])
    assert connection.getresponse().status == 204
    check_joined(world, file, [fast, slow])


@pytest.mark.slow
@pytest.mark.parametrize("call", ["pwrite64", "fdatasync", "fsync", "rename"])
def test_a_kill_during_the_final_request_leaves_one_file(own, call):  # noqa: F811
    world = own()
    for count in range(1, 30):
        file, parts = split(world)
        with attached(world, f"{call}:signal=KILL:when={count}", calls=call):
            with contextlib.suppress(AssertionError, ConnectionError):  # no response
                file.hears(join(world, file, parts))
            world.server.kill()  # strace can hang if it detaches from a dying process
        survived = file.receipt is not None
        world.server.start()
        check_joined(world, file, parts)
        assert len(world.receipts()) == count
        if survived:
            break
    assert survived and count > 1
    assert world.server.stop() == 0
    world.verify()
