"""Runs a server and its children with a wrong real-time clock. The test and its commands keep the true one."""
import os
import subprocess

from conftest import ROOT
from waiting import HANG_SECONDS


def clock_environment(folder, seconds):
    """The variables that shift a program's clock by `seconds` from the test's. The library is built in `folder`."""
    preload, asan = (os.environ.get(name, "") for name in ("LD_PRELOAD", "ASAN_OPTIONS"))
    if seconds:
        library = folder / f"clock{seconds:+d}.so"
        if not library.exists():
            subprocess.run(["cc", "-D_GNU_SOURCE", f"-DAHEAD=({seconds}L)", "-shared", "-fPIC", "-o", library,
                            ROOT / "tests/clock/ahead.c"], check=True, timeout=HANG_SECONDS)
        # ASan otherwise refuses to start behind a preloaded library.
        preload, asan = f"{library} {preload}", f"{asan}:verify_asan_link_order=0"
    return {"LD_PRELOAD": preload, "ASAN_OPTIONS": asan}


def restart_with_clock(server, seconds):
    """Stops the server if it runs, and starts it `seconds` ahead, or behind if negative. Later starts keep that
    clock, until a call with 0."""
    assert server.stop() in (0, None), server.log
    server.env |= clock_environment(server.data.parent, int(seconds))
    return server.start()
