"""Saved queries: their limits, and what a backup, a restore and a project's deletion do to them."""
import contextlib
import sqlite3
from urllib.parse import quote

import pytest
from conftest import tallyman
from mutation_client import Client, edit_database
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine
NAME, SQL = "Sales / \"Q1\" & <b>é", "SELECT '\\' AS x\n-- a comment\n"


def save(client, name, sql, status=200, **more):
    return client.call("save-query", "saved-queries", status, {"name": name, "sql": sql, **more})


def get(client, name, status=200):
    return client.call("get-saved-query", f"saved-queries/query?name={quote(name, safe='')}", status)


def names(client):
    return [query["name"] for query in client.call("list-saved-queries", "saved-queries", 200)["queries"]]


def test_a_query_is_kept_for_its_project_only(server):
    client, other = Client(server), Client(server)
    save(client, NAME, "SELECT 1")
    save(client, NAME, "SELECT 1")  # a retry
    assert "replace" in save(client, NAME, SQL, 409)["message"]
    saved = save(client, NAME, SQL, replace=True)
    assert get(client, NAME) == {**saved, "sql": SQL}
    assert server.cli("saved-query", "show", client.name, NAME, check=0).stdout == SQL
    get(other, NAME, 404)
    assert other.request("DELETE", f"saved-queries?name={quote(NAME, safe='')}").status == 404
    assert (names(client), names(other)) == ([NAME], [])
    server.cli("saved-query", "delete", client.name, NAME, "--yes", check=0)
    assert names(client) == []


def test_limits(server):
    client = Client(server)
    for name, sql in [("", "x"), ("a\nb", "x"), ("n" * 101, "x"), ("a", ""), ("a", "x" * 65537)]:
        save(client, name, sql, 400)
    for number in range(200):
        assert client.request("POST", "saved-queries", {"name": f"{number:03}", "sql": "x"}).status == 200
    assert "200 saved queries" in save(client, "one more", "x", 409)["message"]
    save(client, "000", "\n" * 65536, replace=True)
    assert names(client) == [f"{number:03}" for number in range(200)]


def test_a_backup_has_them_and_the_exclusions_and_deleting_the_project_removes_both(server, make_server, workdir):
    client, rules = Client(server), {"persons": {"email": "ann@example.com"}}
    project = f"/api/v1/projects/{client.name}"
    save(client, NAME, SQL)
    client.call("save-report", "saved-reports", 200, {"name": NAME, "kind": "trend", "request": {"days": 7}})
    assert client.request("PATCH", project, {"exclude": rules, "timezone": "Asia/Tokyo"}).status == 200
    server.cli("project", "set", client.name, "--page-groups", '["/orders/:id"]', check=0)
    server.cli("backup", str(workdir / "backup"), check=0)
    server.cli("project", "delete", client.name, "--yes", "--wait", str(HANG_SECONDS), check=0)
    with contextlib.closing(sqlite3.connect(f"file:{server.data}/tallyman.sqlite?mode=ro", uri=True)) as db:
        wait_for(lambda: not db.execute("SELECT 1 FROM saved_queries UNION SELECT 1 FROM report_exclusions").fetchall())
        wait_for(lambda: not db.execute("SELECT 1 FROM project_time_zones UNION SELECT 1 FROM page_groups").fetchall())

    assert tallyman("restore", str(workdir / "backup"), "--data", str(workdir / "restored")).returncode == 0
    client.server = make_server(name="restored")
    assert get(client, NAME)["sql"] == SQL
    assert client.call("list-saved-reports", "saved-reports", 200)["reports"][0]["request"] == {"days": 7}
    assert client.request("GET", project).json["exclude"] == rules
    assert client.request("GET", project).json["timezone"] == "Asia/Tokyo"
    assert client.request("GET", project).json["page_groups"] == ["/orders/:id"]

    assert client.server.stop() == 0
    edit_database(client.server, "UPDATE report_exclusions SET rules = '{\"persons'")
    edit_database(client.server, "UPDATE page_groups SET patterns = '[\"/ord'")
    edit_database(client.server, "UPDATE saved_queries SET text = '{' WHERE kind = 'trend'")
    client.server.start()
    assert client.call("list-saved-reports", "saved-reports", 200)["reports"][0]["request"] is None
    assert "replace or delete" in client.server.cli("saved-report", "run", client.name, NAME, check=1).stderr
    assert client.request("GET", project).json["page_groups"] == ["/*"]
    assert "--exclude" in client.call("get-trend", "trend", 409, {})["message"]
    assert "exclude" not in client.request("PATCH", project, {"exclude": {}}).json
