"""Cookieless mode: daily visitor IDs, and personal inputs that are stored nowhere."""
import contextlib
import hmac
import json
import sqlite3
import time
import uuid

import pytest

from capture_kit import seconds_of, serving
from mutation_client import edit_database
from waiting import wait_for

ADDRESS, AGENT, EXTRA, HOST = "203.0.113.77", "PrivateBrowser/9", "private-extra", "shop.example"
INPUTS = {"$ip": ADDRESS, "$host": HOST, "$raw_user_agent": AGENT, "$cookieless_extra": EXTRA}
DAY = 86400


@pytest.fixture(scope="module")
def shared():
    with serving("--trusted-proxies", "127.0.0.1") as running:
        yield running


def cookieless(running):
    project = running.project()
    assert "cookieless on" in running.server.cli("project", "set", project.name, "--cookieless", check=0).stdout
    return project


def visit(changes=(), event="$pageview"):
    properties = {"$cookieless_mode": True, **INPUTS, **dict(changes)}
    return {"event": event, "distinct_id": "$posthog_cookieless", "properties": properties}


def keys(server):
    with contextlib.closing(sqlite3.connect(f"file:{server.data}/tallyman.sqlite?mode=ro", uri=True)) as db:
        return dict(db.execute("SELECT day, secret FROM cookieless_keys"))


def check_id(server, row, inputs=tuple(INPUTS.values()), minutes_behind=0, column="distinct_id"):
    message = b"".join(len(text.encode()).to_bytes(4, "big") + text.encode() for text in (row["project"], *inputs))
    key = keys(server)[(seconds_of(row["received_at"]) - 60 * minutes_behind) // DAY]
    assert row[column] == "cookieless_" + hmac.digest(key, message, "sha256").hex()[:32]


def test_the_id_is_a_keyed_hash_of_every_input(shared):
    project = cookieless(shared)
    changes = [{}, *({name: "öther"} for name in INPUTS)]
    project.batch([visit(change) for change in changes] + [{"event": "normal", "distinct_id": "member"}])
    *rows, normal = project.rows()
    for row, change in zip(rows, changes, strict=True):
        check_id(shared.server, row, (INPUTS | change).values())
    assert normal["distinct_id"] == "member"


def test_without_the_mode_cookieless_events_get_their_ids_too(shared):
    project = shared.project()
    other = {"$ip": "203.0.113.78", "$timezone_offset": -840}
    project.batch([visit(), visit(other), visit(event="$identify"), visit({"$ip": None, "$raw_user_agent": None})],
                  {"X-Forwarded-For": ADDRESS, "User-Agent": AGENT})
    assert project.batch([visit(event="")]).json["rejected"] == 1
    assert shared.post("/e", json.dumps({"api_key": project.token, **visit()}).encode()[:-1]).status == 400
    wait_for(lambda: len(project.rejected()) == 2, "the refusal")
    first, second, *others = rows = project.rows()
    for row in (first, *others):
        check_id(shared.server, row)
    check_id(shared.server, second, (other["$ip"], HOST, AGENT, EXTRA), minutes_behind=-840)
    assert [text for text in (ADDRESS, AGENT, EXTRA) if text in json.dumps([rows, project.rejected()])] == []
    assert shared.call("GET", f"{project.api}/status").json["problems"] == []


def test_without_the_mode_an_event_that_lacks_an_input_is_kept_and_reported(shared):
    project = shared.project()
    project.batch([visit({"$host": None})])
    [problem] = shared.call("GET", f"{project.api}/status").json["problems"]
    assert (problem["code"], problem["detail"]) == ("project_not_cookieless", "a cookieless event needs $host")
    assert project.row()["distinct_id"] == "$posthog_cookieless" and AGENT not in json.dumps(project.row())


def test_hosts_of_one_registrable_domain_share_an_id(shared):
    project = cookieless(shared)
    domains = {"example.com": "example.com", "WWW.Example.com": "example.com", "a.b.example.co.uk": "example.co.uk",
               "www.example.com:8443": "example.com:8443", "www.one.github.io": "one.github.io"}
    domains |= {host: host for host in ("192.0.2.7:80", "[::1]:80", "localhost", "co.uk", ":", "a." * 200 + "com")}
    project.batch([visit({"$host": host}) for host in domains])
    for row, domain in zip(project.rows(), domains.values(), strict=True):
        check_id(shared.server, row, (ADDRESS, domain, AGENT, EXTRA))


def test_the_id_changes_at_the_visitors_midnight_unless_the_project_uses_utc(shared):
    offsets = [-840, -330, 0, 720]  # at any time, one of them is on another date than UTC
    unusable = [-841, 721, "60", None, 1e30, []]
    local, utc = cookieless(shared), cookieless(shared)
    shared.server.cli("project", "set", utc.name, "--cookieless-day", "utc", check=0)
    assert "UTC day" in shared.server.cli("project", "set", utc.name, "--cookieless", check=0).stdout
    for project in (local, utc):
        project.batch([visit({"$timezone_offset": offset}) for offset in offsets + unusable])
        for row, offset in zip(project.rows(), offsets + [0] * len(unusable), strict=True):
            check_id(shared.server, row, minutes_behind=offset if project is local else 0)
    assert shared.call("PATCH", shared.project().api, {"cookieless_day": "utc"}).status == 400


def test_the_request_supplies_a_missing_address_and_agent(shared):
    project = cookieless(shared)
    event = visit({"$ip": None, "$raw_user_agent": None})
    project.batch([event], {"X-Forwarded-For": f"{ADDRESS}, 198.51.100.1", "User-Agent": AGENT})
    assert project.batch([event], {"X-Forwarded-For": "unknown", "User-Agent": AGENT}).json["rejected"] == 1
    check_id(shared.server, project.row())


EDGE = "198.51.100.9"


@pytest.mark.parametrize("strict", [True, False])
def test_a_devices_id_is_its_anonymous_id_and_depends_on_the_source_of_the_address(shared, strict):
    project = cookieless(shared) if strict else shared.project()
    sources = {"connection": (None, {"X-Forwarded-For": ADDRESS}), "$ip": (ADDRESS, {"X-Forwarded-For": EDGE}),
               "cf-connecting-ip": (None, {"CF-Connecting-IP": ADDRESS, "X-Forwarded-For": EDGE})}
    for address, headers in sources.values():
        changes = {"$cookieless_mode": "device", "$ip": address}
        project.batch([visit(changes), visit(changes, "$identify") | {"distinct_id": "ann"}], headers)
    rows = project.rows()
    for source, anonymous, signed_in in zip(sources, rows[::2], rows[1::2], strict=True):
        for row, column in (anonymous, "distinct_id"), (anonymous, "anonymous_id"), (signed_in, "anonymous_id"):
            check_id(shared.server, row, (*INPUTS.values(), source), column=column)
        assert signed_in["distinct_id"] == "ann"
    assert [text for text in (ADDRESS, AGENT, EXTRA) if text in json.dumps(rows)] == []


def test_a_devices_event_without_an_input_has_no_anonymous_id(shared):
    project = shared.project()
    project.batch([visit({"$cookieless_mode": "device", "$host": None}) | {"distinct_id": "ann"}])
    row = project.row()
    assert (row["distinct_id"], row["anonymous_id"], AGENT in json.dumps(row)) == ("ann", "", False)


@pytest.mark.parametrize("mode, identify", [(True, "drop"), (False, "ok")])
def test_the_v1_option(shared, mode, identify):
    project, when = cookieless(shared) if mode else shared.project(), "2025-01-01T00:00:00Z"
    common = {"timestamp": when, "properties": INPUTS, "options": {"cookieless_mode": True}}
    batch = [{"event": name, "uuid": str(uuid.uuid4()), **common} for name in ("seen", "$identify")]
    response = shared.post("/i/v1/analytics/events", {"created_at": when, "batch": batch}, {
        "Authorization": f"Bearer {project.token}", "PostHog-Sdk-Info": "test/1", "PostHog-Attempt": "1",
        "PostHog-Request-Id": str(uuid.uuid4()), "PostHog-Request-Timestamp": when})
    assert [result["result"] for result in response.json["results"].values()] == ["ok", identify]
    check_id(shared.server, project.rows()[0])


def test_personal_inputs_are_stored_nowhere(shared):
    project = cookieless(shared)
    invalid = [*(visit(event=name) for name in ("$identify", "$create_alias", "$merge_dangerously", "")),
               visit({"$host": ""}), visit({"$raw_user_agent": None}), visit({"$cookieless_mode": "yes"}), [visit()],
               visit({"padding": "x" * 2**20}), {**visit(), "properties": json.dumps(INPUTS)}, json.dumps(visit())]
    nested = visit({"$set": {"$ip": ADDRESS}, "list": [{"a": "$ip", "$initial_ip": [{"b": ADDRESS}, "},"]}]})
    body = json.dumps({"api_key": project.token, "batch": [nested, *invalid]}, indent=1)
    body = body.replace('"$host"', f'"\\u0024ip" : "{ADDRESS}", "$host"').encode()
    assert shared.post("/batch", body).json["rejected"] == len(invalid)
    assert shared.post("/batch", body[:-9]).status == 400
    assert shared.post("/e", {**visit(event=""), "api_key": project.token}).status == 400
    exported = {**visit(), "distinct_id": "cookieless_old", "timestamp": "2024-01-01T00:00:00Z"}
    shared.server.cli("import", "--project", project.name, "-", input=json.dumps(exported), check=0)
    wait_for(lambda: len(project.rejected()) == len(invalid) + 2, "the refusals")

    live, imported = project.rows()
    assert json.loads(live["raw"])["properties"] == {
        "$cookieless_mode": True, "$host": HOST, "$set": {}, "list": [{"a": "$ip"}]}
    assert imported["distinct_id"] == "cookieless_old"
    assert HOST in json.dumps(project.rejected()[0])
    files = [shared.server.log_path, *shared.server.data.glob("tallyman.sqlite*")]
    stored = json.dumps([live, imported, project.rejected()]).encode() + b"".join(path.read_bytes() for path in files)
    assert [text for text in (ADDRESS, AGENT, EXTRA) if text.encode() in stored] == []


def test_keys_and_the_setting_survive_a_kill_and_old_keys_expire():
    with serving() as running:
        server, project, today = running.server, cookieless(running), int(time.time() // DAY)
        project.batch([visit()])
        server.kill()
        edit_database(server, f"INSERT INTO cookieless_keys VALUES({today - 1}, randomblob(32)),"
                              f" ({today - 2}, randomblob(32))")
        server.start()
        project.batch([visit()])
        wait_for(lambda: today - 2 not in keys(server), "expiry")
        assert today - 1 in keys(server) or time.time() // DAY > today
        untrusted = project.batch([visit({"$ip": None})], {"X-Forwarded-For": "192.168.0.7"})
        assert "trusted_proxies" in untrusted.json["errors"][0]["reason"]
        server.cli("project", "set", project.name, "--no-cookieless", check=0)
        project.batch([visit()])
        before, after, off = project.rows()
        check_id(server, before)
        check_id(server, after)
        check_id(server, off)
