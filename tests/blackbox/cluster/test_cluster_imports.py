"""The record of an import, and its undo, in a cluster."""
import pytest
from capture_cluster import instance  # noqa: F401
from cluster_kit import postgres  # noqa: F401
from import_kit import line, run
from waiting import wait_for

pytestmark = pytest.mark.integration


def test_a_standby_finishes_an_undo_after_a_takeover(instance):  # noqa: F811
    a, b = instance.first(), instance.node("b")
    client = instance.client()
    rows = "".join(map(line, range(5)))
    run(a, client, "-", "--yes", input=rows)
    client.capture("live")
    client.settle()
    a.cli("sinks", "pause", check=0)
    a.cli("import", "undo", client.name, "1", "--yes", check=1)
    tables = instance.compare(a, b)
    assert len(tables["imports"]) == len(tables["import_ranges"]) == 1
    instance.lose(a)
    client.server = instance.active()
    b.cli("sinks", "resume", check=0)
    wait_for(lambda: client.call("get-import", "imports/1", 200)["state"] == "undone")
    b.settle()
    assert [row["event"] for row in client.rows()] == ["live"]
    assert run(b, client, "-", "--yes", input=rows)[0] == (5, 0, 0)
    assert [row["import_id"] for row in client.call("list-imports", "imports", 200)["imports"]] == ["2", "1"]
