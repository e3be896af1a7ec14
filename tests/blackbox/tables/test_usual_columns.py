"""The sink fills the built-in property columns with exactly what their own expressions give."""
import json
import os
import random

import pytest
from both_engines import engines, serving
from mutation_client import TABLE, Client

pytestmark = pytest.mark.integration

KEYS = ["$current_url", "$pathname", "$host", "$referrer", "$referring_domain", "$browser", "$os", "$device_type",
        "$geoip_country_code", "utm_source", "utm_medium", "utm_campaign"]
COLUMNS = [f"_property_{number}" for number in range(12, 24)]
CHARACTERS = [*map(chr, range(0x21)), *'"\\/&<\'az\x7f\x80é€\u2027\u2028\u2029\u202a\ufeff\uffff😀']
REPAIRED = [rb'"\ud800"', rb'"\udc00\ud800x"', b'"\xff"', b'"\xe2\x80"', b'"\x01\x1f\n"', b"NaN", b"-Infinity",
            b"1e999", b"18446744073709551616", b"-9223372036854775809"]
SIMPLE = [b"null", b"true", b"false", b"0", b"-1", b"18446744073709551615", b"-9223372036854775808", b'""', *REPAIRED]
OTHER = [b"-0", b"1.0", b"-1.50", b"1e3", b"1E-999", b"0e99999999999999999999", b"0." + b"1" * 900, b"{ }",
         b'{"$os": [1, "\\/"]}', b"[" * 500 + b"]" * 500]


def spelled(rng, text):
    """A JSON string in which each character has one of its possible spellings."""
    def spellings(c):
        units = c.encode("utf-16-be").hex(" ", 2).split()
        return [json.dumps(c)[1:-1].replace("/", "\\/"), "".join("\\u" + rng.choice([u, u.upper()]) for u in units),
                *[json.dumps(c, ensure_ascii=False)[1:-1]] * 6]
    return b'"%s"' % "".join(rng.choice(spellings(c)) for c in text).encode()


def some_properties(rng):
    def value():
        text = "".join(rng.choices(rng.choice([CHARACTERS, "ab"]), k=rng.choice([1, 1, 5, 200])))
        return rng.choice(SIMPLE) if rng.random() < 0.3 else spelled(rng, text)

    members = [(key, value()) for key in rng.choices(KEYS + ["$OS", "$os\0", "utm_", ""], k=rng.randrange(14))]
    members.insert(rng.randrange(len(members) + 1), ("other", rng.choice(OTHER + REPAIRED)))
    return b"{%s}" % b",".join(b"%s :\n%s " % (spelled(rng, key), text) for key, text in members)


def deliver(client, properties):
    events = b",".join(b'{"event":"e","distinct_id":"ann","properties":%s}' % text for text in properties)
    body = b'{"api_key":"%s","batch":[%s]}' % (client.token.encode(), events)
    assert client.request("POST", "/batch", body).status == 200
    assert client.settle()["pending"] == 0


@pytest.mark.parametrize("engine", engines(pytest.mark.integration))
def test_the_sink_supplies_what_the_expressions_give(engine):
    seed = int(os.environ.get("SEED", 1))
    print("SEED", seed)
    rng = random.Random(seed)
    with serving(engine) as server:
        supplied, computed, dropped = (Client(server, server.sql) for _ in range(3))
        server.settle()
        expressions = [server.sql("SELECT default_expression FROM system.columns WHERE table = 'events_v2' "
                                  f"AND name = '{column}' FORMAT TSVRaw").strip() for column in COLUMNS]
        stored, expected = (f"arrayMap(x -> hex(x), [{', '.join(sql)}]) AS v" for sql in (COLUMNS, expressions))

        for value in OTHER:
            deliver(computed, [some_properties(rng), b'{"$os":%s}' % value, some_properties(rng)])
        rows = computed.rows(stored)
        assert len(rows) == 3 * len(OTHER) and rows == computed.rows(expected)

        server.sql(f"ALTER TABLE {TABLE} " + ", ".join(
            f"MODIFY COLUMN {column} LowCardinality(String) MATERIALIZED 'computed'" for column in COLUMNS))
        deliver(supplied, [some_properties(rng) for _ in range(500)])
        rows = supplied.rows(stored)
        assert len(rows) == 500 and rows == supplied.rows(expected)

        server.sql(f"ALTER TABLE {TABLE} RENAME COLUMN {COLUMNS[0]} TO renamed")
        deliver(dropped, [b'{"$os":"Linux"}'])
        assert dropped.rows("properties") == [{"properties": '{"$os":"Linux"}'}]
