-- Finding and listing persons. Other names come from analysis.sql and derived.sql.

-- Scores the rows of {{ids}} and all profiles: 2 if one is the text, and 1 if one contains it.
-- name: matches
{{text}} AS needle,
t -> if(lowerUTF8(t) = lowerUTF8(needle), 2, positionCaseInsensitiveUTF8(t, needle) > 0) AS score_of,
ids AS ({{ids}}),
matches AS (
  SELECT person_id, max(score) AS best
  FROM (
    SELECT person_id, if(toString(person_id) = lower(needle), 2, score_of(distinct_id)) AS score FROM ids
    UNION ALL
    SELECT person_id, greatest(score_of(details.1), score_of(details.2), score_of(details.3),
      score_of(details.4), score_of(details.5), score_of(details.6))
    FROM (SELECT person_id, {{details}} AS details FROM persons))
  WHERE score > 0
  GROUP BY person_id)

-- name: details
JSONExtract(properties, 'Tuple(email String, `$email` String, Email String, name String, `$name` String, Name String)')

-- name: stored IDs
SELECT person_id, distinct_id FROM person_distinct_ids

-- A user who has only sent events has no stored person, and is found only by the whole ID.
-- name: stored IDs and the text
{{stored IDs}} UNION ALL (SELECT person_id, distinct_id FROM person_events WHERE distinct_id = needle LIMIT 1)

-- name: first IDs
arraySlice(arraySort(id -> (startsWith(id, {{daily prefix}}), match(id, {{device pattern}}), id), groupUniqArray(distinct_id)), 1, 10)
  AS distinct_ids

-- name: person columns
person_id, multiIf(({{details}} AS shown).1 != '', shown.1, shown.2 != '', shown.2, shown.3) AS email,
  multiIf(shown.4 != '', shown.4, shown.5 != '', shown.5, shown.6) AS name,
  is_identified, distinct_ids, if(properties = '', '{}', properties) AS profile_json

-- name: search
WITH {{matches}},
chosen AS (SELECT person_id, best FROM matches ORDER BY best DESC, person_id LIMIT {{limit}}),
named AS (SELECT person_id, any(best) AS place, {{first IDs}} FROM ids JOIN chosen USING person_id GROUP BY person_id)
SELECT {{person columns}}
FROM persons RIGHT JOIN named USING person_id
ORDER BY place DESC, email, person_id

-- name: ID contains the text
positionCaseInsensitiveUTF8(distinct_id, needle) > 0
-- name: contains the text
(has_text OR actor = cityHash64(needle) OR actor IN (SELECT cityHash64(person_id) FROM matches))
-- name: equals the text
(actor = cityHash64(needle) OR actor IN (SELECT cityHash64(person_id) FROM matches WHERE best = 2))

-- Persons are ranked as 64-bit hashes, as in the reports, because all their IDs and profiles may not fit in memory.
-- Only the page's are read afterwards, and `received` finds an anonymous ID through the table's key.
-- `place` orders by exact match, latest event and hash, and is the cursor.
-- name: list
{{person links}}
{{matches}},
text -> text AS label,
profile -> {{profile condition}} AS is_kept_profile,
senders AS (
  SELECT cityHash64(distinct_id) AS sender, max(timestamp) AS latest, max(received_at) AS last_received,
    max({{ID is found}}) AS has_text
  FROM events
  WHERE distinct_id != '' AND (distinct_id = needle OR NOT (event = '$groupidentify' OR ({{may have a random ID}})))
  GROUP BY sender),
actors AS (
  SELECT if(linked = 0, sender, linked) AS actor, max(latest) AS seen, max(last_received) AS received
  FROM senders FULL JOIN links USING sender
  WHERE {{is found}} AND {{profile is kept}} AND (sender NOT IN ({{detached daily IDs}}) OR sender = cityHash64(needle))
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
    SELECT cityHash64(person_id) AS actor, person_id, distinct_id FROM person_distinct_ids
    WHERE actor IN (SELECT actor FROM page)
    UNION ALL
    SELECT cityHash64(distinct_id) AS actor, toUUID(UUIDNumToString(toFixedString({{ID hash}}, 16))), distinct_id
    FROM events
    WHERE (received_at, actor) IN (SELECT received, actor FROM page))
  GROUP BY actor, person_id)
SELECT {{person columns}},
  if(toUnixTimestamp64Micro(seen) = 0, NULL, concat(replaceOne(toString(seen), ' ', 'T'), 'Z')) AS last_seen,
  toString(place) AS cursor
FROM (SELECT person_id, distinct_ids, seen, place FROM page JOIN named USING actor) AS listed
LEFT JOIN (
  SELECT person_id, is_identified, properties FROM persons
  WHERE cityHash64(person_id) IN (SELECT actor FROM page)) AS known USING person_id
ORDER BY place DESC
