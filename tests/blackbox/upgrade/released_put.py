"""Runs `put` on a release's sender-side state. Shared by record_put.py and the tests.

That state names folders and the server's socket by their absolute paths. So each command runs in a mount namespace
of its own, in which the fixture is /mnt. This needs root.
"""
import os
import subprocess

from upgrade_support import PROGRAM
from waiting import HANG_SECONDS

FOLDER = {"a.txt": b"a", "empty": b"", "sub/Zoë.txt": "Zoë".encode(), os.fsdecode(b"latin-\xeb"): b"not UTF-8"}
LARGE = b"0123456789abcdef" * (3 << 16)
# Each command but the first is killed in the middle of a large file.
UNFINISHED_FOLDER = {"1-sent": b"sent", "2-large": LARGE + b"folder", "3-waiting": LARGE + b"waiting"}
NAMED, PIPED = LARGE + b"named", LARGE + b"piped"
# Since 0.13.0: a folder that was sent once, and whose `--again` is killed. It also has a link and an excluded file.
AGAIN, LINKED = LARGE + b"again", b"linked"
TAKES = ["put", "films", "takes", "--follow-links", "--exclude", "*.tmp"]
COMMANDS = {"folder": ["put", "films", "scans", "--meta", "shelf=7"], "unfinished": ["put", "films", "reels"],
            "named": ["put", "films", "named.bin"], "piped": ["put", "films", "-", "--filename", "piped.bin"]}


def run(directory, *words, wrapper=(), piped=b""):
    script = 'mount --bind "$0" /mnt && cd /mnt && exec "$@" --data /mnt/data'
    return subprocess.run(["unshare", "--mount", "sh", "-c", script, directory, *wrapper, PROGRAM, *words], input=piped,
                          env={**os.environ, "XDG_STATE_HOME": "/mnt/state"}, capture_output=True, timeout=HANG_SECONDS)
