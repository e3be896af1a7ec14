"""Record what a release's `put` keeps on the sender's side. Run it as root, in the same way as record.py.

fixtures/VERSION-put.tar.xz gets the session directory, the sender's files, the server's data and its delivered files.
"""
import lzma
import pathlib
import re
import subprocess
import tempfile

import released_put as put
import upgrade_support as support
from conftest import tallyman
from record import DESTINATION, assert_portable, running
from waiting import wait_for


def write(folder, files):
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)


def partial_uploads(directory):
    return [path for path in (directory / "data/uploads").rglob("*")
            if path.is_file() and 1 << 16 <= path.stat().st_size < len(put.LARGE)]


def interrupt(directory, words):
    """Kills the command at its 12th write to the socket, which is within its first large file."""
    before = len(partial_uploads(directory))
    killer = ["strace", "-o", "/dev/null", "-e", "inject=sendto:signal=KILL:when=12"]
    assert put.run(directory, *words, wrapper=killer, piped=put.PIPED).returncode != 0
    wait_for(lambda: len(partial_uploads(directory)) == before + 1, "a partial upload")


def main():
    release = re.search(r"[\d.]+", tallyman("version").stdout)[0]
    archive = support.FIXTURES / f"{release}-put.tar.xz"
    assert not archive.exists(), f"{release} is recorded, and must not change"
    with tempfile.TemporaryDirectory() as name:
        directory = pathlib.Path(name)
        (directory / "destination").mkdir()
        write(directory / "scans", put.FOLDER)
        write(directory / "reels", put.UNFINISHED_FOLDER)
        write(directory, {"named.bin": put.NAMED, "linked.txt": put.LINKED})
        write(directory / "takes", {"1-large": put.AGAIN, "3-excluded.tmp": b"excluded"})
        (directory / "takes/2-link").symlink_to("../linked.txt")
        with running(directory, flags=["--engine", "off"]) as server:
            server.cli("project", "create", "films", *DESTINATION, check=0)
            assert put.run(directory, *put.COMMANDS["folder"], "--verified").returncode == 0
            assert put.run(directory, *put.TAKES, "--verified").returncode == 0
            for command in "unfinished", "named", "piped":
                interrupt(directory, put.COMMANDS[command])
            interrupt(directory, [*put.TAKES, "--again"])
        content = subprocess.check_output(
            ["tar", "-c", "--sort=name", "--exclude=*.sock", "--owner=0", "--group=0", "--numeric-owner",
             "data", "destination", "state", "scans", "reels", "takes", "named.bin", "linked.txt"], cwd=directory)
        assert_portable(content, directory)
    archive.write_bytes(lzma.compress(content))


if __name__ == "__main__":
    main()
