"""Deleting projects where another server's data may be at stake: after a restore, or with a wrong setting."""
import pytest
from both_engines import EAGER
from both_engines import serving
from conftest import tallyman, verify
from mutation_client import Client, edit_database
from session_checks import stored_events
from waiting import wait_for

pytestmark = pytest.mark.integration


def delete(client, query=""):
    return client.request("DELETE", f"/api/v1/projects/{client.name}{query}")


def wait_deleted(client, query=""):
    wait_for(lambda: delete(client, query).status == 204)


def wait_held(client):
    """Returns the reason."""
    def held():
        deletion = client.call("delete-project", f"/api/v1/projects/{client.name}", 202)
        return deletion.get("needs_review") and deletion["last_error"]

    return wait_for(held)


def problems(client):
    return [(p["code"], p["subject"]) for p in client.request("GET", "/api/v1/status").json["problems"]
            if p["code"] != "deliveries_paused"]  # as they are after a restore


def create_again(client):
    assert client.request("POST", "/api/v1/projects", {"id": client.name}).status == 201


def deliver(client, count, event="old"):
    client.capture_all([{"event": event}] * count)
    client.settle()


def restore(workdir, name):
    result = tallyman("restore", workdir / "backup", "--data", workdir / name)
    assert result.returncode == 0, result.stderr
    return result.stdout


@pytest.fixture
def shop(make_server, clickhouse):
    client = Client(make_server("--clickhouse-url", clickhouse.url), clickhouse.sql)
    deliver(client, 3)
    return client


def test_a_restored_copy_leaves_the_originals_events(shop, make_server, workdir, clickhouse):
    shop.server.cli("backup", workdir / "backup", check=0)
    restore(workdir, "copy")
    copy = shop.server = make_server(*shop.server.args, name="copy")
    copy.cli("sinks", "resume", check=0)
    assert f"{clickhouse.url}/tallyman" in copy.cli("project", "delete", shop.name, check=2).stderr
    assert "restored from a backup" in wait_held(shop)
    assert "--abandon-events" in copy.cli("project", "delete", shop.name, "--yes", check=1).stdout
    wait_for(lambda: problems(shop) == [("deletion_needs_review", shop.name)])

    newer = Client(copy, clickhouse.sql)  # it needs no review, and is not held up
    deliver(newer, 1)
    wait_deleted(newer)
    wait_deleted(shop, "?abandon_events=true")
    wait_for(lambda: problems(shop) == [])
    assert (len(shop.rows()), newer.rows()) == (3, [])
    assert verify(copy.data)["ok"]


def test_a_restored_deletion_waits_although_it_was_reviewed_before(shop, make_server, workdir):
    with shop.paused():
        assert delete(shop, "?reviewed=true").status == 202
        shop.server.cli("backup", workdir / "backup", check=0)
    wait_deleted(shop)
    create_again(shop)
    deliver(shop, 100, "new")
    shop.server.stop()

    assert f"tallyman project delete {shop.name} --reviewed" in restore(workdir, "copy")
    shop.server = make_server(*shop.server.args, name="copy")
    wait_for(lambda: problems(shop) == [("deletion_needs_review", shop.name)])
    assert f"delete {shop.name}: needs review: ClickHouse has 100 rows" in shop.server.cli("sinks", "resume").stdout
    assert "100 rows" in wait_held(shop)
    assert len(shop.rows()) == 100
    wait_deleted(shop, "?reviewed=true")
    assert shop.rows() == []


def test_a_directory_restored_by_an_earlier_release_needs_review_too(shop, make_server, workdir):
    shop.server.cli("backup", workdir / "backup", check=0)
    restore(workdir, "copy")
    copy = shop.server = make_server(*shop.server.args, name="copy")
    copy.stop()
    edit_database(copy, "DELETE FROM meta WHERE name = 'restored_project' OR name GLOB 'witness_*'")
    copy.start()
    assert "restored from a backup" in wait_held(shop)


def test_another_servers_database_is_not_cleared(shop, make_server):
    shop.server = make_server(*shop.server.args, name="other")
    create_again(shop)
    assert "3 rows with this ID from another server" in wait_held(shop)
    assert len(shop.rows()) == 3


def test_a_deletion_does_not_finish_without_the_external_clickhouse(shop, make_server):
    args = shop.server.args
    shop.server.stop()
    # Releases up to 0.3.0 did not refuse this start.
    hidden = (shop.server.data / "clickhouse-identity").rename(shop.server.data.parent / "identity")
    shop.server = make_server()
    hidden.rename(shop.server.data / "clickhouse-identity")
    assert "Set clickhouse_url" in wait_held(shop)
    shop.server.stop()
    shop.server = make_server(*args)
    wait_deleted(shop)
    assert shop.rows() == []


def test_a_restored_project_does_not_read_a_later_project_of_its_id(make_server, workdir):
    def query(client, key=None):
        return client.request("POST", "query", {"sql": "SELECT DISTINCT event FROM events ORDER BY 1"}, key)

    with serving("external") as server:
        shop, kept = Client(server), Client(server)
        key = shop.key("query:read")
        server.allow_queries()
        for client in (shop, kept):
            deliver(client, 2)
        server.cli("backup", workdir / "backup", check=0)
        wait_deleted(shop)
        create_again(shop)
        for client in (shop, kept):
            deliver(client, 2, "new")
        server.stop()

        restore(workdir, "copy")
        shop.server = kept.server = make_server(*server.args, name="copy")
        refusal = query(shop, key)
        assert refusal.status == 503 and "later project" in refusal.json["message"]
        assert query(kept).json["data"] == [{"event": "new"}, {"event": "old"}]
        wait_for(lambda: dict(problems(shop)) == {"engine_events_lost": shop.name, "project_id_reused": shop.name})
        shop.server.cli("sinks", "resume", check=0)
        deliver(shop, 1, "restored")
        assert query(shop, key).status == 503
        shop.server.cli("sinks", "adopt", "--yes", check=0)
        wait_for(lambda: problems(shop) == [("engine_events_lost", shop.name)])  # those from before the deletion
        shop.server.cli("engine", "accept-loss", "--yes", check=0)
        assert problems(shop) == []
        assert query(shop, key).json["data"] == [{"event": "new"}, {"event": "restored"}]


def test_a_paused_copy_does_not_empty_the_originals_session_table(make_server, workdir, clickhouse):
    shop = Client(make_server("--clickhouse-url", clickhouse.url, "--query-table", "on", env=EAGER), clickhouse.sql)
    deliver(shop, 3)
    shop.server.settle()
    assert shop.request("GET", "/api/v1/query-table").json["state"] == "ready"
    shop.server.cli("backup", workdir / "backup", check=0)
    shop.server.stop()
    restore(workdir, "copy")
    shop.server = make_server("--clickhouse-url", clickhouse.url, "--query-table", "off", name="copy")
    wait_held(shop)  # by now the workers have run
    assert shop.request("GET", "/api/v1/query-table").json["state"] == "starting"
    assert stored_events(shop) == 3
    shop.server.cli("sinks", "resume", check=0)
    wait_for(lambda: shop.request("GET", "/api/v1/query-table").json["state"] == "off")
    assert stored_events(shop) == 0
