"""Two independent upload receivers in front of one MinIO bucket."""

import os

from artifact_raw import MIB, Cases
from artifact_world import ENV
from conftest import Server
from waiting import wait_for


def test_one_receiver_works_while_the_other_is_down_and_uploads_resume(minio, workdir, request):
    bucket, keys = minio.bucket(), workdir / "keys"
    keys.write_text(f"{minio.access_key}\n{minio.secret_key}\n")

    def receiver(name):
        (workdir / name).mkdir()
        server = Server(workdir / name / "data", "--min-free-bytes", "1", "--delivery-s3-port", str(minio.port),
                        "--issuer", f"https://{name}.example", env=ENV)
        server.args += ["--public-url", server.url]
        request.addfinalizer(server.stop)
        world = Cases(server.start(), workdir / name)
        server.cli("project", "set", "files", "--sink", "s3", "--endpoint", minio.url, "--region", minio.region,
                   "--bucket", bucket.name, "--credentials-file", keys, check=0)
        return world

    def create(world, size):
        file = world.new(os.urandom(size), "same-name.bin")
        assert world.create(file, file.content[:100]).headers["location"] == world.server.url + file.path
        return file

    a, b = receiver("a"), receiver("b")
    interrupted, undisturbed = create(a, 3 * MIB), create(b, MIB)
    with a.begin(interrupted, 100, interrupted.size - 100) as connection:
        connection.sendall(interrupted.content[100:2 * MIB])
        wait_for(lambda: len(a.stored(interrupted)) >= MIB)
        accepted = a.finish(create(a, MIB))
        a.server.kill()

    b.say("HEAD", interrupted.path).fits(404)
    b.finish(undisturbed)
    b.finish(create(b, 1000))
    b.wait_verified()

    a.server.start()
    a.receipt_is(accepted)
    assert a.head(interrupted) >= 100
    a.finish(interrupted)
    a.wait_verified()

    assert len(bucket.keys("")) == 2 * len(a.files + b.files)  # each file and its manifest
    for name, world in (("a", a), ("b", b)):
        for file in world.files:
            assert bucket.get(f"{file.id}/{file.name}") == file.content
            assert f'"issuer":"https://{name}.example"'.encode() in file.receipt
        assert world.server.stop() == 0
        world.verify()
