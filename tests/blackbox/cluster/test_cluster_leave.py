"""`cluster leave` compares the directory with PostgreSQL."""
import shutil

import capture_cluster
import cluster_kit
import pytest
from conftest import free_port, tallyman

pytestmark = pytest.mark.integration
postgres, proxy, instance = cluster_kit.postgres, cluster_kit.proxy, capture_cluster.instance


def test_a_stale_directory_leaves_only_when_confirmed(instance, workdir):
    def warning(result):
        assert result.returncode == 0 and "standalone" in result.stdout
        return result.stderr

    def doubt(name, command=instance.command, **options):
        before = (workdir / name / "instance").read_bytes()
        refused = command("leave", name=name, **options)
        assert refused.returncode == 1 and "--yes" in refused.stderr and refused.stdout == ""
        assert (workdir / name / "instance").read_bytes() == before
        cause = warning(command("leave", "--yes", name=name, **options))
        assert cause.split(":")[:3] == refused.stderr.splitlines(keepends=True)[0].split(":")[:3]
        return cause

    def without_store(*args, name):
        return tallyman("cluster", *args, "--data", str(workdir / name))

    a, b = instance.first(), instance.node("b")
    client = instance.client()
    instance.compare(a, b)
    assert b.stop() == 0
    for name in "queue", "history", "unreachable", "unset":
        shutil.copytree(b.data, workdir / name)
    instance.capture(client)
    assert "queue entries" in doubt("queue")
    instance.append()
    a.cli("backup", str(workdir / "backup"), check=0)
    assert a.stop() == 0
    assert "0 of the instance's 2 history events" in doubt("history")
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "restored")).returncode == 0
    assert "restored from a backup" in doubt("restored")
    assert "not compared" in doubt("unreachable", via=[free_port()])
    assert "--store and --instance" in doubt("unset", without_store)
    shutil.copytree(a.data, workdir / "current")
    # A real owner might log an entry first, and the directory would then be behind.
    instance.postgres.sql(f"UPDATE tm_head SET owner = 'another node' WHERE instance = '{instance.name}'")
    assert "a node is still active" in doubt("current")
    instance.vacate()

    assert warning(instance.command("leave")) == ""
    b = instance.node("b")
    assert instance.active() is b and b.stop() == 0
    left = instance.command("leave", name="b")
    assert warning(left) == "" and "2 events" in left.stdout and "store_password_file" in left.stdout
    b.start(wait=False).fails_with("To serve them alone, remove the store settings")
    for name, cause in ("b", "belongs to no instance"), ("misspelt", "does not exist"):
        refused = instance.command("leave", name=name)
        assert refused.returncode == 1 and cause in refused.stderr
