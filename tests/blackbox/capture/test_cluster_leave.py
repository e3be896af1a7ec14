"""`cluster leave` compares the directory with PostgreSQL."""
import shutil

import capture_cluster
import cluster_kit
import pytest
from conftest import free_port, tallyman

pytestmark = pytest.mark.integration
postgres, proxy, instance = cluster_kit.postgres, cluster_kit.proxy, capture_cluster.instance


def test_a_stale_directory_leaves_only_by_force(instance, workdir):
    a, b = instance.first(), instance.node("b")
    client = instance.client()
    instance.compare(a, b)
    assert b.stop() == 0
    instance.capture(client)
    refused = instance.command("leave", name="b")
    assert refused.returncode == 1 and "queue entries" in refused.stderr and "--force" in refused.stderr
    instance.append()
    a.cli("backup", str(workdir / "backup"), check=0)
    assert a.stop() == 0
    refused = instance.command("leave", name="b")
    assert refused.returncode == 1 and "0 of the instance's 2 history events" in refused.stderr
    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "restored")).returncode == 0
    refused = instance.command("leave", name="restored")
    assert refused.returncode == 1 and "restored from a backup" in refused.stderr

    for name in "forced", "unreachable", "unset":
        shutil.copytree(b.data, workdir / name)
    for result, warning in [(instance.command("leave", "--force", name="forced"), "warning: this directory has 0 of"),
                            (instance.command("leave", name="unreachable", via=[free_port()]), "not compared"),
                            (tallyman("cluster", "leave", "--data", str(workdir / "unset")), "--store and --instance")]:
        assert result.returncode == 0 and warning in result.stderr and "standalone" in result.stdout

    assert "--force belongs to leave" in instance.command("adopt", "--force").stderr
    left = instance.command("leave")
    assert (left.returncode, left.stderr) == (0, "")
    b = instance.node("b")  # the refusals changed nothing, so it catches up
    assert instance.active() is b and b.stop() == 0
    left = instance.command("leave", name="b")
    assert (left.returncode, left.stderr) == (0, "") and "2 events" in left.stdout
