"""Checks on the sender-side state of `put` that the tests of several releases share."""
import json

import released_put as put
import upgrade_support as support
from waiting import HANG_SECONDS


def released_server(release, workdir):
    support.unpack(f"{release}-put", workdir)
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


def check_the_folder_is_not_sent_again(workdir):
    before = uploads(workdir)
    for options in [], ["--verified"]:
        result = succeed(workdir, *put.COMMANDS["folder"], *options)
        assert len({json.loads(line)["object_id"] for line in result.stdout.splitlines()} & before) == len(put.FOLDER)
        assert uploads(workdir) == before
    (workdir / "scans/a.txt").write_bytes(b"b")
    succeed(workdir, *put.COMMANDS["folder"])
    assert len(uploads(workdir) - before) == 1


def check_unfinished_uploads_continue(upgraded, way, not_begun=1, more_files=()):
    workdir = upgraded.data.parent
    before = uploads(workdir)
    if way == "resume":
        succeed(workdir, "resume")
    else:
        for name in "unfinished", "named", "piped":
            succeed(workdir, *put.COMMANDS[name], piped=put.PIPED)
    succeed(workdir, "resume")
    succeed(workdir, *put.COMMANDS["unfinished"])
    assert len(uploads(workdir) - before) == not_begun, "only the files that had not begun are new uploads"
    for name in uploads(workdir):
        upgraded.cli("artifact", name, "--wait", str(HANG_SECONDS), check=0)
    delivered = [path.read_bytes() for path in (workdir / "destination").glob("*/*") if path.suffix != ".jsonl"]
    expected = [*put.FOLDER.values(), *put.UNFINISHED_FOLDER.values(), put.NAMED, put.PIPED, *more_files]
    assert sorted(delivered) == sorted(expected)
