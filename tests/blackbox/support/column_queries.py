"""Queries that read event properties."""

B, P = "JSONExtractString(properties, '$browser')", "JSONExtractString(properties, 'plan')"
E = B.replace("properties", "e.properties")
FASTER = [
    f"SELECT {B}, count(*) FROM events GROUP BY 1 ORDER BY 1",
    f"SELECT upper({B}), toTypeName({B}), 2 * count() AS events FROM q.events GROUP BY ALL ORDER BY ALL",
    f"SELECT {B} AS b, {P} p FROM `events` WHERE {B} != '' AND timestamp > '2000-01-01T00:00:00Z' ORDER BY b, p",
    f"SELECT {P}, uniqExact(person_id) FROM person_events GROUP BY {P} ORDER BY {P} -- '",
    f"WITH t AS (SELECT {B} AS b FROM events) SELECT b FROM t WHERE b IN (SELECT {P} FROM events) ORDER BY b",
    f"SELECT {E} FROM events AS e ORDER BY uuid",
    f"SELECT {E} AS b FROM events e LEFT JOIN persons p ON toString(p.person_id) = e.distinct_id ORDER BY b",
    f"SELECT {E} AS b, count() FROM events a LEFT JOIN events e ON a.event_id = e.event_id + 1 GROUP BY b ORDER BY b",
    "SELECT sum(JSONHas(properties, '$os')), sum(JSONExtractFloat(properties,'$os') > 1) FROM events",
    "SELECT JSONType(properties, 'plan'), JSONExtractRaw(properties, '$host', 'a') FROM events ORDER BY uuid",
]
OTHERS = [
    f"SELECT * FROM events WHERE {B} = 'a' ORDER BY uuid",
    f"SELECT e.* EXCEPT uuid, {B} FROM person_events e ORDER BY uuid",
    f"SELECT COLUMNS('prop'), {B} FROM events ORDER BY uuid",
    f"SELECT context AS properties, {B} FROM events ORDER BY uuid",
    f"WITH '{{\"$browser\":\"x\"}}' AS properties SELECT {B} FROM events",
    f"SELECT {B} FROM (SELECT * REPLACE context AS properties FROM events)",
    f"SELECT arrayMap(properties -> {B}, ['{{}}']) FROM events",
    f"WITH events AS (SELECT 1) SELECT {B} FROM events",
    f"SELECT {B} AS b FROM persons p CROSS JOIN events e ORDER BY b",
    f"SELECT {E} AS b FROM persons e CROSS JOIN events a ORDER BY b",
    f"SELECT {B} AS b FROM raw_events a JOIN events e USING uuid ORDER BY b",
    f"SELECT {B}, {E} FROM events a JOIN events e ON a.event_id = e.event_id + 1 ORDER BY a.uuid, e.uuid",
    f"SELECT {E} FROM events e JOIN numbers(2) n ON n.number = e.revision ORDER BY uuid",
    f"SELECT {B}, JSONExtractString(properties, 'other') FROM events ORDER BY uuid",
    f"SELECT {B}, JSONExtractString(properties, '$bro' || 'wser'), JSONLength(properties) FROM events ORDER BY uuid",
    f"SELECT {B}, _property_17 FROM events",
    "SELECT JSONExtract(properties, '$browser', 'LowCardinality(String)') FROM events ORDER BY uuid",
    f"SELECT toUInt8({B}) FROM events WHERE {B} = 'a'",
    f"SELECT /* /* */ ' */ {B}, ' FROM events ' FROM events ORDER BY uuid",
    f"SELECT formatRow('JSONEachRow', {B}) FROM events ORDER BY uuid",
]
