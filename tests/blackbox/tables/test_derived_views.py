"""The views `sessions` and `groups`, from PostHog and Segment events."""
import json

import pytest
from both_engines import engines, serving
from mutation_client import Client

SHOP = "https://shop.example"
LAPTOP = {"$browser": "Firefox", "$os": "Linux", "$device_type": "Desktop", "$geoip_country_code": "NZ"}


def posthog(time, event, user, **properties):
    return {"event": event, "distinct_id": user, "timestamp": f"2026-01-{time}Z", "properties": properties}


def browse(time, event, user, session, path, referrer="$direct", **more):
    domain = referrer.split("/")[2] if "/" in referrer else referrer
    return posthog(time, event, user, **{"$session_id": session, "$current_url": SHOP + path, "$pathname": path,
                                         "$referrer": referrer, "$referring_domain": domain, "utm_source": None,
                                         **LAPTOP, **more})


def segment(time, kind, path, referrer="", campaign=None, **more):
    context = {"page": {"url": SHOP + path, "path": path, "referrer": referrer}, "campaign": campaign or {}}
    return {"type": kind, "anonymousId": "phone", "timestamp": f"2026-01-{time}Z", "context": context, **more}


def company(time, key, **values):
    return posthog(time, "$groupidentify", "server", **{"$group_type": "company", "$group_key": key}, **values)


POSTHOG = [  # not in the order of their times
    browse("06T00:01:30.900", "$pageview", "ann", "s1", "/pay", SHOP + "/"),
    browse("05T23:59:00", "$pageview", "device", "s1", "/", "https://news.example/a", utm_source="news \"é\""),
    browse("06T00:00:00", "$identify", "ann", "s1", "/", **{"$anon_distinct_id": "device"}),
    browse("07T10:00:00", "$pageview", "device", "s2", "/a"), browse("07T10:00:09", "$pageleave", "device", "s2", "/a"),
    browse("08T10:00:00", "$pageview", "bob", "s3", "/b"), browse("08T10:00:00", "$autocapture", "bob", "s3", "/c"),
    posthog("09T10:00:00", "paid", "bob", **{"$session_id": "s4"}), posthog("09T10:00:00", "no session", "bob"),
    company("06T00:00:00", "acme", **{"$group_set": {"plan": "pro", "a\"b": {"x": [1]}}}),
    company("05T00:00:00", "acme", **{"$group_set": {"plan": "free", "seats": 3}}),
    company("05T00:00:00", 42), company("05T00:00:00", None),
]
SEGMENT = [
    segment("10T10:00:00", "page", "/x", "https://www.search.example/?q=1", {"source": "ads", "name": "winter"}),
    segment("10T10:30:00", "track", "/y", SHOP + "/x", event="Added"),
    segment("10T11:00:01", "page", "/z"),
    {"type": "group", "userId": "cy", "groupId": "g1", "timestamp": "2026-01-11T00:00:00Z",
     "traits": {"name": "Initech"}},
]
COLUMNS = ("session_id, distinct_id, duration, event_count, pageview_count, is_bounce, entry_path, exit_path, "
           "referring_domain, utm_source, utm_campaign, country")
SESSIONS = [
    ["s1", "ann", 150, 3, 2, False, "/", "/pay", "news.example", "news \"é\"", "", "NZ"],
    ["s2", "device", 9, 2, 1, True, "/a", "/a", "$direct", "", "", "NZ"],
    ["s3", "bob", 0, 2, 1, False, "/b", "/b", "$direct", "", "", "NZ"],
    ["s4", "bob", 0, 1, 0, None, "", "", "", "", "", ""],
    ["phone-1768039200000", "phone", 1800, 2, 1, False, "/x", "/x", "www.search.example", "ads", "winter", ""],
    ["phone-1768042801000", "phone", 0, 1, 1, True, "/z", "/z", "$direct", "", "", ""],
]


def rows(client, sql):
    response = client.request("POST", "query", {"sql": sql})
    assert response.status == 200, response.body
    return [list(row.values()) for row in response.json["data"]]


def send(client, posthog_events, segment_events):
    assert client.request("POST", "/batch", {"api_key": client.token, "batch": posthog_events}).status == 200
    assert client.request("POST", "/v1/batch", {"writeKey": client.token, "batch": segment_events}).status == 200


@pytest.mark.parametrize("engine", engines(pytest.mark.integration))
def test_sessions_and_groups(engine):
    with serving(engine, "--query-table", "on") as server:
        client, other = Client(server), Client(server)
        server.allow_queries()
        send(other, [browse("01T00:00:00", "$pageview", "eve", "s1", "/secret"),
                     company("20T00:00:00", "acme", **{"$group_set": {"plan": "secret"}})],
             [segment("10T10:45:00", "page", "/secret")])
        send(client, POSTHOG, SEGMENT)
        server.settle()

        assert rows(client, f"SELECT {COLUMNS} FROM sessions ORDER BY started_at") == SESSIONS
        everything = rows(client, "SELECT * FROM sessions ORDER BY started_at")
        (ann,), = rows(client, "SELECT DISTINCT person_id FROM person_events WHERE distinct_id = 'ann'")
        assert everything[0] == [
            client.name, "s1", "ann", ann, "2026-01-05 23:59:00.000000", "2026-01-06 00:01:30.900000", 150, 3, 2, False,
            SHOP + "/", "/", SHOP + "/pay", "/pay", "https://news.example/a", "news.example", "news \"é\"", "", "",
            "Firefox", "Linux", "Desktop", "NZ"]
        assert everything[1][3] == ann
        groups = rows(client, "SELECT group_type, group_key, toDayOfMonth(created_at), toDayOfMonth(updated_at), "
                              "properties FROM groups ORDER BY group_key")
        assert [[*row[:4], json.loads(row[4])] for row in groups] == [
            ["company", "42", 5, 5, {}], ["company", "acme", 5, 6, {"plan": "pro", "seats": 3, "a\"b": {"x": [1]}}],
            ["segment_group", "g1", 11, 11, {"name": "Initech"}]]
