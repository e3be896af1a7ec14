"""Past events give the same persons and values in any order, and those that the guide describes."""
import itertools
import json
import os
import random

import pytest
from capture_kit import rfc3339
from conftest import verify
from person_client import Persons, event, identify

pytestmark = pytest.mark.no_engine
PAST = 1_600_000_000
USERS, DEVICES = [f"user{n}" for n in range(6)], [f"device{n}" for n in range(14)]


def history(rng, times):
    def changes():
        values = [None, rng.randrange(99), "é"]
        return {"set": {key: rng.choice(values) for key in rng.sample("abcdefgh", rng.randrange(2))},
                "set_once": {key: rng.choice(values) for key in rng.sample("abcdefghijk", 3)},
                "unset": rng.sample("abcd", rng.random() < 0.1)}

    def call(at):
        kind = rng.choices(["visit", "sign in", "force", "backend"], [12, 6, 1, 1])[0]
        one, other = rng.sample(USERS + DEVICES, 2)
        if kind == "visit":
            return event(one, at=at, **changes())
        if kind == "force":
            return event(one, "$merge_dangerously", at=at, alias=other, **changes())
        if kind == "backend":
            return event(one, "$identify", at=at, **changes())
        user = rng.choice(USERS)
        return identify(user, rng.choice([*DEVICES, *(name for name in USERS if name != user)]), at=at, **changes())

    return [call(PAST + at) for at in times]


def expected(calls):
    """{ids: (properties, is_identified, created_at)}, from the calls in the order of their times."""
    group = {name: {name} for name in USERS + DEVICES}

    def join(one, other):
        joined = group[one] | group[other]
        group.update(dict.fromkeys(joined, joined))

    sign_ins = [(call["distinct_id"], call["properties"].get("$anon_distinct_id"))
                for call in calls if call["event"] == "$identify"]
    users = {user for user, _ in sign_ins}
    for call in calls:
        if "alias" in call["properties"]:
            join(call["distinct_id"], call["properties"]["alias"])
    for user, device in sign_ins:
        if device and not group[device] & users:
            join(user, device)
    persons = {}
    for ids in map(frozenset, group.values()):
        own = [call for call in calls if call["distinct_id"] in ids]
        values, removed = {}, set()
        for change in (call["properties"] for call in own):
            values = {key: value for key, value in change["$set_once"].items() if key not in removed} | values
            values = {key: value for key, value in (values | change["$set"]).items() if key not in change["$unset"]}
            removed.update(change["$unset"])
        if own:
            persons[ids] = (values, bool(ids & users), own[0]["timestamp"])
    return persons


def stored(client):
    found = (client.request("GET", f"persons?distinct_id={name}") for name in USERS + DEVICES)
    return {frozenset(person["distinct_ids"]): (person["properties"], person["is_identified"], person["created_at"])
            for person in (response.json for response in found if response.status == 200)}


def send_shuffled(server, rng, calls):
    client, calls = Persons(server), rng.sample(calls, len(calls))
    size = rng.choice([7, 30, len(calls)])
    for at in range(0, len(calls), size):
        client.send(*calls[at:at + size], old=True)
    return stored(client)


@pytest.mark.parametrize("seeds", [range(8), pytest.param(range(8, 150), marks=pytest.mark.slow)])
def test_shuffled_past_events_give_the_same_persons(server, seeds):
    for seed in [int(os.environ["SEED"])] if "SEED" in os.environ else seeds:
        rng = random.Random(seed)
        calls = history(rng, range(rng.choice([30, 90])))
        for _ in range(2):
            assert send_shuffled(server, rng, calls) == expected(calls), f"SEED={seed}"
        tied = history(rng, [0, 1] * 30)
        assert send_shuffled(server, rng, tied) == send_shuffled(server, rng, tied), f"SEED={seed}"
    server.stop()
    assert verify(server.data)["ok"]


@pytest.mark.parametrize("old", [False, True])
def test_aliases_join_one_user_and_not_two_in_any_order(server, old):
    client = Persons(server)

    def send(calls):
        for n, order in enumerate(itertools.permutations(range(len(calls))) if old else [range(len(calls))]):
            client.send(*(event(f"{calls[at][0]}{n}", calls[at][1], at=PAST + at, alias=f"{calls[at][2]}{n}",
                                anon_distinct_id=f"{calls[at][2]}{n}") for at in order), old=old)
            yield n

    for n in send([("laptop", "$create_alias", "email"), ("cat", "$identify", "laptop"),
                   ("cat", "$create_alias", "crm"), ("cat", "$identify", "phone")]):
        assert len(client.find(f"cat{n}")["distinct_ids"]) == 5, n
    for n in send([("pc", "$create_alias", "ann"), ("ann", "$identify", "pc"),
                   ("pc", "$create_alias", "bob"), ("bob", "$identify", "pc")]):
        assert f"bob{n}" not in client.find(f"ann{n}")["distinct_ids"], n


def test_an_import_after_the_switch_restores_first_touch_values_and_the_first_user_of_a_device(server, workdir):
    client = Persons(server)
    client.send(event("pc", set_once={"referrer": "$direct"}), identify("bob", "pc", set_once={"referrer": "bob's"}),
                event("ann", set={"plan": "pro"}, set_once={"source": "ads"}))
    lines = [identify("ann", "pc", at=PAST + 1, set={"plan": "free"}),
             event("pc", at=PAST, set_once={"referrer": "blog", "source": None})]
    (workdir / "past.jsonl").write_text("".join(json.dumps(line) + "\n" for line in lines))
    server.cli("import", "--project", client.name, str(workdir / "past.jsonl"), check=0)
    ann, bob = client.find("ann"), client.find("bob")
    assert (ann["distinct_ids"], ann["properties"], ann["created_at"]) == (
        ["ann", "pc"], {"referrer": "blog", "source": None, "plan": "pro"}, rfc3339(PAST))
    assert (bob["distinct_ids"], bob["person_id"]) == (["bob"], client.person_id("bob"))
    assert [(row["reason"], row["other_id"]) for row in client.refusals()] == [("device_moved", "pc")]
