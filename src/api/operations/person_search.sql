-- Finding and listing persons. Other names come from analysis.sql and derived.sql.

-- Scores the rows of {{ids}} and all profiles: 2 if one is the text, and 1 if one contains it.
-- name: matches
{{text}} AS needle,
t -> if(lowerUTF8(t) = lowerUTF8(needle), 2, positionCaseInsensitiveUTF8(t, needle) > 0) AS score_of,
ids AS ({{ids}}),
matches AS (
  SELECT person_id, max(score) AS best
  FROM (
    SELECT person_id, if(length(needle) = 36 AND toString(person_id) = lower(needle), 2, score_of(distinct_id)) AS score FROM ids
    UNION ALL
    SELECT person_id, {{score of a profile}} FROM (SELECT person_id, {{details of a profile}} FROM persons))
  WHERE score > 0
  GROUP BY person_id)

-- name: stored IDs
SELECT person_id, distinct_id FROM person_distinct_ids

-- A user who has only sent events has no stored person, and is found only by the whole ID.
-- name: stored IDs and the text
{{stored IDs}} UNION ALL (SELECT person_id, distinct_id FROM person_events WHERE distinct_id = needle LIMIT 1)

-- name: first IDs
arraySlice(arraySort(id -> (startsWith(id, {{daily prefix}}), match(id, {{device pattern}}), id), groupUniqArray(distinct_id)), 1, 10)
  AS distinct_ids

-- name: person columns
person_id, arrayFirst(shown -> shown != '', {{email addresses}}) AS email, arrayFirst(shown -> shown != '', {{names}}) AS name,
  is_identified, distinct_ids, if(properties = '', '{}', properties) AS profile_json

-- name: search
WITH {{matches}},
chosen AS (SELECT person_id, best FROM matches ORDER BY best DESC, person_id LIMIT {{limit}}),
named AS (SELECT person_id, any(best) AS place, {{first IDs}} FROM ids JOIN chosen USING person_id GROUP BY person_id)
SELECT {{person columns}}
FROM (
  SELECT person_id, place, distinct_ids, is_identified, properties, {{details of a profile}}
  FROM persons RIGHT JOIN named USING person_id)
ORDER BY place DESC, email, person_id

-- A search groups only the senders that it has found. `found` is a scalar, so that all IDs and profiles are scored once.
-- name: with found links
(SELECT groupArray((sender, linked, best))
  FROM links INNER JOIN (SELECT cityHash64(person_id) AS linked, best FROM matches) AS scored USING linked) AS found,
found_links AS (SELECT link.1 AS sender, link.2 AS linked, link.3 AS best FROM (SELECT arrayJoin(found) AS link)),
-- name: contains the text
(positionCaseInsensitiveUTF8(distinct_id, needle) > 0 OR sender IN (SELECT sender FROM found_links))
-- name: equals the text
(actor = cityHash64(needle) OR actor IN (SELECT linked FROM found_links WHERE best = 2))

-- name: happened since
{{arrived in time}} AND timestamp >= toDateTime64({{since}}, 6)

-- Persons are ranked as 64-bit hashes, as in the reports, because all their IDs and profiles may not fit in memory.
-- Only the page's are read afterwards, and `received` finds an anonymous ID through the table's key.
-- `place` orders by exact match, latest event and hash, and is the cursor.
-- name: list
{{beginning}}
{{matches}},
{{and found links}}
text -> text AS label,
profile -> {{profile condition}} AS is_kept_profile,
senders AS (
  SELECT cityHash64(distinct_id) AS sender, max(timestamp) AS latest, max(received_at) AS last_received
  FROM events
  WHERE {{is recent}} AND {{is found}} AND distinct_id != ''
    AND (distinct_id = needle OR NOT (event = '$groupidentify' OR ({{may have a random ID}})))
  GROUP BY sender),
actors AS (
  SELECT if(linked = 0, sender, linked) AS actor, max(latest) AS seen, max(last_received) AS received
  FROM senders {{join}} JOIN {{listed links}} USING sender
  WHERE {{profile is kept}} AND (sender NOT IN ({{detached daily IDs}}) OR sender = cityHash64(needle))
  GROUP BY actor),
ranked AS (
  SELECT actor, seen, received,
    {{is exact}} AS is_exact,
    bitShiftLeft(toInt128(is_exact), 126) + bitShiftLeft(toInt128(greatest(toUnixTimestamp64Micro(seen), 0)), 64) + actor
      AS place
  FROM actors
  WHERE {{after}} = '' OR place < toInt128OrZero({{after}})
  ORDER BY place DESC
  LIMIT {{limit}} + 1),
(SELECT groupArray((actor, seen, place, received)) FROM ranked) AS page_array,
page AS (
  SELECT one.1 AS actor, one.2 AS seen, one.3 AS place, one.4 AS received
  FROM (SELECT arrayJoin(page_array) AS one)),
named AS (
  SELECT actor, person_id, {{first IDs}}
  FROM (
    SELECT cityHash64(person_id) AS actor, person_id, distinct_id FROM dated_links
    WHERE {{has not expired}} AND actor IN (SELECT actor FROM page)
    UNION ALL
    SELECT cityHash64(distinct_id) AS actor, toUUID(UUIDNumToString(toFixedString({{ID hash}}, 16))), distinct_id
    FROM events
    WHERE {{arrived in time}} AND (received_at, actor) IN (SELECT received, actor FROM page))
  GROUP BY actor, person_id)
SELECT {{person columns}},
  if(toUnixTimestamp64Micro(seen) = 0, NULL, concat(replaceOne(toString(seen), ' ', 'T'), 'Z')) AS last_seen,
  toString(place) AS cursor
FROM (SELECT person_id, distinct_ids, seen, place FROM page JOIN named USING actor) AS listed
LEFT JOIN (
  SELECT person_id, is_identified, properties, {{details of a profile}} FROM persons
  WHERE cityHash64(person_id) IN (SELECT actor FROM page)) AS known USING person_id
ORDER BY place DESC
