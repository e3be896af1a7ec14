"""`cluster leave` compares the directory with PostgreSQL."""
import shutil

import capture_cluster
import cluster_kit
import pytest
from conftest import free_port, tallyman

pytestmark = pytest.mark.integration
postgres, proxy, instance = cluster_kit.postgres, cluster_kit.proxy, capture_cluster.instance


def test_a_stale_directory_leaves_with_a_warning(instance, workdir):
    def warning(result):
        assert result.returncode == 0 and "standalone" in result.stdout
        return result.stderr

    a, b = instance.first(), instance.node("b")
    client = instance.client()
    instance.compare(a, b)
    assert b.stop() == 0
    for name in "queue", "history", "unreachable", "unset":
        shutil.copytree(b.data, workdir / name)
    instance.capture(client)
    assert "queue entries" in warning(instance.command("leave", name="queue"))
    instance.append()
    a.cli("backup", str(workdir / "backup"), check=0)
    assert a.stop() == 0
    assert "0 of the instance's 2 history events" in warning(instance.command("leave", name="history"))
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "restored")).returncode == 0
    assert "restored from a backup" in warning(instance.command("leave", name="restored"))
    assert "not compared" in warning(instance.command("leave", name="unreachable", via=[free_port()]))
    assert "--store and --instance" in warning(tallyman("cluster", "leave", "--data", str(workdir / "unset")))
    shutil.copytree(a.data, workdir / "current")
    # A real owner might log an entry first, and the directory would then be behind.
    instance.postgres.sql(f"UPDATE tm_head SET owner = 'another node' WHERE instance = '{instance.name}'")
    assert "a node is still active" in warning(instance.command("leave", name="current"))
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
