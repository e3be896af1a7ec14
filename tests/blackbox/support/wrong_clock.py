"""Runs a server and its children with a wrong real-time clock. The test and its commands keep the true one."""
import os
import struct
import subprocess
import time

from conftest import ROOT
from waiting import HANG_SECONDS


def preloading(library, *flags):
    if not library.exists():
        subprocess.run(["cc", "-D_GNU_SOURCE", *flags, "-shared", "-fPIC", "-o", library, ROOT / "tests/clock/ahead.c"],
                       check=True, timeout=HANG_SECONDS)
    # ASan otherwise refuses to start behind a preloaded library.
    return {"LD_PRELOAD": f"{library} {os.environ.get('LD_PRELOAD', '')}",
            "ASAN_OPTIONS": f"{os.environ.get('ASAN_OPTIONS', '')}:verify_asan_link_order=0"}


def clock_environment(folder, seconds):
    """The variables that shift a program's clock by `seconds` from the test's. The library is built in `folder`."""
    if seconds:
        return preloading(folder / f"clock{seconds:+d}.so", f"-DAHEAD=({seconds}L)")
    return {name: os.environ.get(name, "") for name in ("LD_PRELOAD", "ASAN_OPTIONS")}


class MovingClock:
    """The clock of the programs that get `env`, also while they run. It starts at the next UTC midnight."""

    def __init__(self, folder):
        self.file, self.start = folder / "seconds-ahead", (int(time.time()) // 86400 + 1) * 86400
        self.file.touch()
        self.set(0)
        self.env = preloading(folder / "moving-clock.so", f'-DAHEAD_FILE="{self.file}"',
                              "-include", ROOT / "tests/clock/moving.h")

    def set(self, days):
        """Sets it to this long after its start."""
        with self.file.open("r+b") as file:
            file.write(struct.pack("l", self.start + round(days * 86400) - int(time.time())))


def restart_with_clock(server, seconds):
    """Stops the server if it runs, and starts it `seconds` ahead, or behind if negative. Later starts keep that
    clock, until a call with 0."""
    assert server.stop() in (0, None), server.log
    server.env |= clock_environment(server.data.parent, int(seconds))
    return server.start()
