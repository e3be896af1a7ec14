"""examples/restore-folder.py gets a folder back from the destination alone."""
import json
import os
import random
import subprocess
import sys
import time

import pytest
from artifact_world import ENV
from conftest import ROOT
from waiting import HANG_SECONDS, wait_for
from warc_packages import Warcs, warc_files

pytestmark = [pytest.mark.integration, pytest.mark.no_engine]

FIRST_NIGHT = {"a.txt": b"first", "deep/er/Zoë 雪 #1?.txt": b"snow", "deep_er/a.txt": b"other", ".hidden": b"",
               "-rf\nline": b"odd", "notes.manifest.jsonl": b"an upload with the name of a manifest"}
CHANGES = {"a.txt": b"second", "new": b"new"}


def contents(folder):
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def restore(source, target, *options, env=None):
    result = subprocess.run([sys.executable, ROOT / "examples/restore-folder.py", source, target, *options], text=True,
                            capture_output=True, timeout=HANG_SECONDS,
                            env={**os.environ, "RCLONE_CONFIG": os.devnull, **(env or {})})
    return result.returncode, contents(target), result.stderr


def put(server, folder, files, *options):
    """Returns a time after the last acceptance, once that time has come."""
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)
    sent = server.cli("put", "letters", folder, "--verified", "--session", folder.parent / "state", *options, check=0)
    after = max(json.loads(line)["accepted_at"] for line in sent.stdout.splitlines()) + 1
    wait_for(lambda: time.time() >= after)
    return time.strftime("%FT%TZ", time.gmtime(after))


def check_both_nights(server, workdir, source, env=None):
    morning = put(server, workdir / "letters", FIRST_NIGHT, "--meta=folder=letters")
    put(server, workdir / "letters", CHANGES, "--meta=folder=letters")
    put(server, workdir / "bills", {"a.txt": b"a bill"}, "--meta=folder=bills")
    server.stop()
    assert restore(source, workdir / "then", "--before", morning, env=env) == (0, FIRST_NIGHT, "")
    assert restore(source, workdir / "now", "--meta=folder=letters", env=env) == (0, FIRST_NIGHT | CHANGES, "")


@pytest.fixture
def vault(server, workdir):
    (workdir / "vault").mkdir()
    server.cli("project", "create", "letters", "--directory", workdir / "vault", check=0)
    return workdir / "vault"


def test_a_folder_comes_back_from_a_directory(server, workdir, vault):
    check_both_nights(server, workdir, vault)
    assert restore(vault, workdir / "now")[:2] == (2, FIRST_NIGHT | CHANGES)
    assert restore(vault, workdir / "nothing", "--before", "2001-01-01")[:2] == (1, {})
    assert restore(workdir / "mistyped", workdir / "nothing")[:2] == (1, {})


def test_a_folder_comes_back_from_a_bucket(make_server, workdir, minio):
    server, bucket = make_server(f"--delivery-s3-port={minio.port}"), minio.bucket()
    (workdir / "keys").write_text(f"{minio.access_key}\n{minio.secret_key}\n")
    server.cli("project", "create", "letters", "--endpoint", minio.url, "--region", minio.region, "--bucket",
               bucket.name, "--credentials-file", workdir / "keys", "--identifier", "letters/{{OBJECT_ID}}", check=0)
    remote = {"TYPE": "s3", "PROVIDER": "Other", "ENV_AUTH": "true", "ENDPOINT": minio.url, "REGION": minio.region}
    env = {f"RCLONE_CONFIG_STORE_{name}": value for name, value in remote.items()}
    env |= {"AWS_ACCESS_KEY_ID": minio.access_key, "AWS_SECRET_ACCESS_KEY": minio.secret_key, "AWS_CA_BUNDLE": ""}
    check_both_nights(server, workdir, f"store:{bucket.name}/letters", env)


def test_each_failure_is_named_and_the_other_files_come_back(server, workdir, vault):
    put(server, workdir / "letters", {name: name.encode() for name in ("damaged", "missing", "cut", "bare", "whole")})
    for name in "../outside", str(workdir / "absolute"):
        server.cli("put", "letters", workdir / "letters/whole", "--filename", name, "--verified",
                   "--session", workdir / "state", check=0)
    next(vault.glob("*/damaged")).write_bytes(b"DAMAGED")
    next(vault.glob("*/missing")).unlink()
    next(vault.glob("*/bare.manifest.jsonl")).unlink()
    os.truncate(next(vault.glob("*/cut.manifest.jsonl")), 120)
    code, files, errors = restore(vault, workdir / "restored")
    assert (code, files) == (1, {"whole": b"whole"})
    assert not (workdir / "outside").exists() and not (workdir / "absolute").exists()
    for reason in "checksum is wrong", "it is missing", "manifest is damaged", "no manifest", "leads out of the":
        assert reason in errors


def test_merged_files_are_cut_out_of_their_package(make_server, workdir):
    world = Warcs(make_server(env=ENV), workdir)
    world.place.mkdir()
    world.fill(1 << 20, 1 << 20, "1s")
    sent = [content for content, _, _ in warc_files(random.Random(1), workdir, 3)]
    files = world.accept(sent)
    world.wait_all_verified(files)
    assert restore(world.place, workdir / "restored") == (0, {file.name: sent[n] for n, file in enumerate(files)}, "")
