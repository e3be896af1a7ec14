"""A server is ready before its engine has started, which takes a whole core for a while. Loads wait for that."""

import os
import pathlib
import sys
import time

LIMIT_S = float(os.environ.get("IDLE_WAIT", 20 if os.environ.get("SMOKE", "0") == "0" else 0))
STEP_S = 0.25
BUSY_CORES_MAX = 0.2


def busy_seconds() -> float:
    """The CPU time of all processes and interrupts since the machine started."""
    user, nice, system, _, _, irq, softirq = map(int, pathlib.Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


def wait_for_idle_machine() -> None:
    for _ in range(int(LIMIT_S / STEP_S)):
        before = busy_seconds()
        time.sleep(STEP_S)
        if busy_seconds() - before < BUSY_CORES_MAX * STEP_S:
            return
    if LIMIT_S:
        print(f"# the machine is not idle after {LIMIT_S:g} s, so the next figure may be wrong", file=sys.stderr)
