"""The CPU time of this process and of every process that it has started, in seconds."""
import contextlib
import os
import pathlib

TICKS = os.sysconf("SC_CLK_TCK")
orphaned = 0.0


def family(pid):
    """A process and its living descendants, parents first."""
    pids = [pid]
    for parent in pids:
        with contextlib.suppress(OSError):
            for thread in os.listdir(f"/proc/{parent}/task"):
                with contextlib.suppress(OSError), open(f"/proc/{parent}/task/{thread}/children", "rb") as listing:
                    pids += map(int, listing.read().split())
    return pids


def seconds_of(pid):
    """Includes the children that the process has waited for."""
    try:
        fields = pathlib.Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return 0
    return sum(map(int, fields[11:15])) / TICKS


def before_kill(pid):
    """A killed process does not wait for its children, so their time is added here."""
    global orphaned
    orphaned += sum(map(seconds_of, family(pid)[1:]))


def total():
    return orphaned + sum(map(seconds_of, family(os.getpid())))
