"""A new exclusion cannot be blank, while one that an earlier release stored keeps working."""
import json

from mutation_client import Client
from mutation_client import edit_database

BLANK = [{"hosts": ""}, {"hosts": ["a", " "]}, {"paths": {"contains": "\t"}}, {"paths": {"is_not": [""]}},
         {"persons": {"email": {"contains": " "}}}, {"persons": {" ": "x"}}, {"persons": {"": {"gt": 1}}}]


def change(client, **settings):
    return client.request("PATCH", f"/api/v1/projects/{client.name}", settings)


def test_a_new_blank_rule_is_refused(server):
    client = Client(server)
    for rules in BLANK:
        for dry_run in (False, True):
            response = change(client, exclude=rules, dry_run=dry_run)
            assert (response.status, response.json["message"]) == (400, "an exclusion cannot have a blank text or name")
    rules = {"persons": {"name": " Ann ", "seats": {"gt": 1}}}
    assert change(client, exclude=rules).json["exclude"] == rules
    assert client.request("POST", "trend", {"filters": {"plan": ""}, "person_filters": {"plan": ""}}).status == 200


def test_a_stored_blank_rule_loads_and_can_stay(server):
    client, stored = Client(server), {"hosts": " ", "persons": {"größe": {"is": [""]}, "": "x"}}
    assert change(client, exclude={"hosts": "a"}).status == 200
    assert server.stop() == 0
    edit_database(server, f"UPDATE report_exclusions SET rules = '{json.dumps(stored)}'")
    server.start()
    assert client.call("get-trend", "trend", 200, {})["exclusions"] == ["hosts", "persons"]
    assert change(client, name="Shop", page_groups=["/a/*"], timezone="Asia/Tokyo").json["exclude"] == stored
    edited = {"hosts": {"is": [" ", "localhost"]}, "persons": {"größe": "", "": {"is": ["x"]}}}
    assert change(client, exclude=edited | {"paths": " "}).status == 400
    assert change(client, exclude=edited | {"hosts": {"contains": " "}}).status == 400
    assert change(client, exclude=edited).json["exclude"] == edited


def test_a_stored_rule_without_its_page_group_blocks_no_change(server):
    client, stored = Client(server), {"paths": ["/admin/*", "/staff/*"]}
    assert change(client, exclude={"hosts": "a"}).status == 200
    assert server.stop() == 0
    edit_database(server, f"UPDATE report_exclusions SET rules = '{json.dumps(stored)}'")
    server.start()
    assert change(client, page_groups=["/docs/*", "/new"]).status == 200
    assert change(client, exclude={"paths": ["/admin/*", "/other/*"]}).status == 400
    assert change(client, exclude={"paths": {"is": ["/admin/*", "/docs/*", "/new"]}}).status == 200
    assert change(client, page_groups=["/new"], dry_run=True).status == 409
    assert change(client, page_groups=["/docs/*"]).status == 200
