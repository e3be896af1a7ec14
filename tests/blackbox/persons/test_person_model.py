"""Random identity calls with duplicates, kill -9, lost responses and reordered inserts end in the model's profiles."""
import contextlib
import dataclasses
import http.client
import os
import random
import threading

import pytest
from clickhouse_relay import Relay
from conftest import verify
from fake_clickhouse import DROP, DROP_AFTER_COMMIT
from person_client import Persons, event

USERS, DEVICES = [f"u{i}" for i in range(40)], [f"d{i}" for i in range(80)]


@dataclasses.dataclass(eq=False)
class Person:
    first_id: str
    properties: dict = dataclasses.field(default_factory=dict)
    identified: bool = False


def apply(model, call):
    user, properties = call["distinct_id"], call["properties"]
    other_id = properties.get("alias") or properties.get("$anon_distinct_id")
    forced, other = call["event"] == "$merge_dangerously", model.get(other_id)
    person = model.setdefault(user, other if other and (forced or not other.identified) else Person(user))
    if other_id:
        other = model.setdefault(other_id, person)
        if other is not person and (forced or not other.identified):
            person.properties = other.properties | person.properties
            model.update({name: person for name, owner in model.items() if owner is other})
    person.identified |= bool(other_id) or call["event"] == "$identify"
    person.properties = properties["$set_once"] | person.properties
    person.properties.update(properties["$set"])
    for key in properties["$unset"]:
        person.properties.pop(key, None)


def random_call(rng):
    def values(count):
        return {key: rng.choice([None, rng.randrange(99), {"a": ["é"]}]) for key in rng.sample('abcdé"', count)}

    (user, other), device = rng.sample(USERS, 2), rng.choice(DEVICES)
    name, link = rng.choices([("e", {}), ("$identify", {"anon_distinct_id": device}),
                              ("$create_alias", {"alias": device}), ("$merge_dangerously", {"alias": other}),
                              ("$identify", {})], [20, 4, 2, 1, 2])[0]
    # The model has no times, so a $set_once has the same value everywhere (see test_person_order.py).
    return event(user if name != "e" else rng.choice([user, device]), name, set=values(1),
                 set_once={key: key for key in values(2)}, unset=list(values(rng.randrange(2))), **link)


def send_while_killing(client, calls, delay):
    killer = threading.Timer(delay, client.server.kill)
    killer.start()
    with contextlib.suppress(OSError, http.client.HTTPException):
        for call in calls:
            client.send(call)
    killer.join()
    client.server.start()


@pytest.mark.integration
def test_profiles_match_the_model(make_server, clickhouse):
    seed = int(os.environ.get("SEED", random.randrange(2**32)))
    print(f"SEED={seed}")
    rng, model, sent = random.Random(seed), {}, []
    faults = [DROP, DROP_AFTER_COMMIT, *[None] * 4]
    rng.shuffle(faults)
    with Relay(clickhouse) as relay:
        relay.faults.append(lambda insert: faults.pop() if faults and "person_id" in insert.rows[0] else None)
        client = Persons(make_server("--clickhouse-url", relay.url), clickhouse.sql)
        for step in range(6 if os.environ.get("QUICK") else 60):
            calls = [random_call(rng) for _ in range(50)]
            send_while_killing(client, calls, rng.random() / 20)
            sent += calls
            client.send(*calls, *rng.sample(sent, 20))
            for call in calls:
                apply(model, call)
            deleted = rng.choice(sorted(model))
            client.remove(deleted)
            model = {name: person for name, person in model.items() if person is not model[deleted]}
            if step % 2:
                client.settle()
        before = {name: client.find(name) for name in model}
        client.cli("build")
        assert {name: client.find(name) for name in model} == before
        client.settle()
        client.server.stop()
    for name, person in model.items():
        assert [before[name][key] for key in ("person_id", "is_identified", "properties")] == [
            client.person_id(person.first_id), person.identified, person.properties]
    expected = {" ".join(sorted(name for name in model if model[name] is person)): person.properties
                for person in model.values()}
    assert client.profiles() == expected
    inserts = [insert for insert in relay.inserts if "person_id" in insert.rows[0]]
    for insert in rng.sample(inserts, len(inserts)):
        table = "person_ids_v1" if "id_hash" in insert.rows[0] else "persons_v1"
        clickhouse.sql(f"INSERT INTO tallyman.{table} FORMAT JSONEachRow\n{insert.body.decode()}")
    assert client.profiles() == expected
    assert verify(client.server.data)["ok"]
