"""Steps that tests of uploaded files share. Each takes a world of artifact_world.py."""
import hashlib
import json
import shutil
from types import SimpleNamespace


def put(world, project, *metadata):
    source = world.workdir / "a.txt"
    source.write_text("content")
    receipt = json.loads(world.cli("put", project.name, source, *(f"--meta={pair}" for pair in metadata)).stdout)
    return SimpleNamespace(id=receipt["object_id"])


def hashed(value):
    return "_" + hashlib.sha256(value.encode()).hexdigest()


def delivered(world, place, content=None):
    file = world.accept(place, content, "a.bin")
    world.wait_state(file, "verified")
    return file


def change(world, place, *options):
    return world.cli("project", "set", place.name, *options).stdout


def problems(world, place):
    listed = world.server.get("/api/v1/status", unix=True).json["problems"]
    return {problem["code"]: problem["detail"] for problem in listed if problem["subject"] == place.name}


def stranded_file(world, *options, content=None):
    """A file whose directory is gone, in a project that now has another. Returns the file and the new directory.
    Deliveries are paused, so the file has not followed yet."""
    old, new = world.directory_project(*options), world.new_directory()
    old.rmdir()
    file = world.accept(old, content, "a.bin")
    world.wait_state(file, "retry_wait")
    world.cli("sinks", "pause")
    world.cli("project", "set", old.name, "--directory", new)
    return file, new


def restore(world):
    assert world.server.stop() == 0
    world.cli("backup", world.workdir / "backup")
    shutil.rmtree(world.data)
    return world.cli("restore", world.workdir / "backup", "--verify").stdout
