"""A backup and a restore sync many small files together, before their commit."""
import os
import subprocess

import pytest
from backup_world import backup
from conftest import BINARY
from put_sender import Sender
from tracer import parse, wrapper
from waiting import HANG_SECONDS

pytestmark = pytest.mark.no_engine
FILES = 100
CALLS = "pwrite64,fsync,syncfs,rename,unlink"


def check_syncs(calls, commit):
    """Returns the number of single syncs. Whatever was written before the last syncfs is durable by the commit."""
    together = [call for call in calls if call.name == "syncfs" and call.result == 0 and call.end < commit.begin]
    later = [call.name for call in calls if together and together[-1].end < call.begin < commit.begin]
    assert len(together) == 1 and later.count("pwrite64") < FILES / 2
    return sum(call.name == "fsync" for call in calls)


def test_they_share_one_sync_whose_failure_is_not_lost(make_server, workdir):
    kind = subprocess.run(["stat", "-fc%T", workdir], capture_output=True, text=True, check=True).stdout.strip()
    if kind not in ("ext2/ext3", "xfs", "btrfs") or [int(n) for n in os.uname().release.split(".")[:2]] < [5, 8]:
        pytest.skip(f"files are synced singly on this kernel's {kind}")
    server, sender = make_server("--no-deliver"), Sender(workdir)
    (workdir / "destination").mkdir()
    server.cli("project", "create", "demo", "--directory", str(workdir / "destination"), check=0)
    server.cli("put", "demo", "--session", sender.sessions, *(sender.file(f"f{n}") for n in range(FILES)), check=0)
    place, trace, failing = workdir / "backup", workdir / "trace", "syncfs:error=EIO"

    assert "Input/output error" in backup(server, place, code=1, under=wrapper(trace, failing, calls=CALLS))
    assert not (place / "backup.json").exists()
    backup(server, place, under=wrapper(trace, calls=CALLS, text=300))
    calls = parse(trace)
    commit, = (call for call in calls if call.name == "rename" and call.args.endswith('/backup.json"'))
    assert check_syncs(calls, commit) < 1.5 * FILES

    def restore(*injects):
        command = [*wrapper(trace, *injects, calls=CALLS, text=300), BINARY, "restore", place, "--data",
                   workdir / "new"]
        return subprocess.run(command, capture_output=True, timeout=HANG_SECONDS).returncode

    assert restore(failing) == 1 and (workdir / "new/restoring").exists()
    assert restore() == 0
    calls = parse(trace)
    commit, = (call for call in calls if call.name == "unlink" and call.args.endswith('/restoring"'))
    assert check_syncs(calls, commit) < 1.5 * FILES
