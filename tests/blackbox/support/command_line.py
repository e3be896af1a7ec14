"""Runs commands in a clean environment, also on a terminal."""
import contextlib
import functools
import os
import pathlib
import pty
import re
import select
import subprocess

from waiting import HANG_SECONDS

TOP = pathlib.Path(__file__).resolve().parents[3]
TALLYMAN = os.environ.get("TALLYMAN", str(TOP / "build" / "tallyman"))


def clean_environment(extra=None):
    kept = {k: v for k, v in os.environ.items() if not k.startswith("TALLYMAN") and not k.lower().endswith("_proxy")}
    return {**kept, **(extra or {})}


def run(*args, input=b"", env=None, cwd=None, timeout=HANG_SECONDS, **more):
    return subprocess.run([TALLYMAN, *map(str, args)], input=input, env=clean_environment(env), cwd=cwd,
                          capture_output=True, timeout=timeout, **more)


def on_terminal(command, stdout_too=True, stdout=None):
    """Runs it with standard error (and output) on a terminal; returns its exit code and what the terminal showed."""
    master, slave = pty.openpty()
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=slave if stdout_too else stdout, stderr=slave,
                               env=clean_environment())
    os.close(slave)
    shown = b""
    with contextlib.suppress(OSError):  # EIO once the command has ended
        while select.select([master], [], [], HANG_SECONDS)[0] and (got := os.read(master, 65536)):
            shown += got
    os.close(master)
    return process.wait(HANG_SECONDS), shown


@functools.cache
def help_of(command):
    done = run(*command.split(), "--help")
    assert (done.returncode, done.stderr) == (0, b""), command
    return done.stdout.decode()


def commands_in(text):
    return re.findall(r"^  ([a-z].*?)  ", text, re.M)
