"""The current `put` continues with the folder records and the unfinished uploads of release 0.12.0."""
import json

import pytest

import released_put as put
import upgrade_support as support
from waiting import HANG_SECONDS

pytestmark = [pytest.mark.privileged, pytest.mark.no_engine]


@pytest.fixture
def upgraded(workdir):
    support.unpack("0.12.0-put", workdir)
    server = support.FixtureServer(workdir, flags=["--engine", "off"])
    yield server.start()
    server.stop()


def succeed(workdir, *words, piped=b""):
    result = put.run(workdir, *words, piped=piped)
    assert result.returncode == 0, result.stderr
    return result


def uploads(workdir):
    """The IDs of all accepted and partial uploads."""
    return {path.name[:32] for path in (workdir / "data/uploads").rglob("*.info")}


def test_the_recorded_folder_is_not_sent_again(upgraded, workdir):
    before = uploads(workdir)
    for options in [], ["--verified"]:
        result = succeed(workdir, *put.COMMANDS["folder"], *options)
        assert len({json.loads(line)["object_id"] for line in result.stdout.splitlines()} & before) == len(put.FOLDER)
        assert uploads(workdir) == before
    (workdir / "scans/a.txt").write_bytes(b"b")
    succeed(workdir, *put.COMMANDS["folder"])
    assert len(uploads(workdir) - before) == 1


@pytest.mark.parametrize("way", ["resume", "repeat"])
def test_unfinished_uploads_continue_and_nothing_is_stored_twice(upgraded, workdir, way):
    before = uploads(workdir)
    if way == "resume":
        succeed(workdir, "resume")
    else:
        for name in "unfinished", "named", "piped":
            succeed(workdir, *put.COMMANDS[name], piped=put.PIPED)
    succeed(workdir, "resume")
    succeed(workdir, *put.COMMANDS["unfinished"])
    assert len(uploads(workdir) - before) == 1, "only the file that had not begun is a new upload"
    for name in uploads(workdir):
        upgraded.cli("artifact", name, "--wait", str(HANG_SECONDS), check=0)
    delivered = [path.read_bytes() for path in (workdir / "destination").glob("*/*") if path.suffix != ".jsonl"]
    assert sorted(delivered) == sorted([*put.FOLDER.values(), *put.UNFINISHED_FOLDER.values(), put.NAMED, put.PIPED])
