-- Finds the remaining users of one shard who resemble the given IDs. A user who has only sent events has no stored
-- person, so the events are searched too.

-- Only the few given IDs go through the slower pattern, which also takes typographic quotes and other spaces.
-- An ID that was copied from a list or a mail header is also tried without the punctuation around it. A row of a
-- table, or a name with an address, is also tried field by field. An ID can have thousands of fields, so their
-- rows carry its position instead of its text.
-- name: missed users
WITH
  [{{IDs}}] AS given_ids,
  text -> lowerUTF8(replaceAll(replaceAll(replaceAll(text, ' ', ''), '"', ''), '\'', '')) AS plain,
  text -> arrayDistinct([text, replaceRegexpAll(text, '^(?:[<,;]|mailto:)+|[>,;]+$', '')]) AS spellings,
  wanted AS (
    SELECT position, arrayJoin(spellings(plain(replaceRegexpAll(field, '[\\s\\p{Z}\\x{FEFF}`“”„‘’]', '')))) AS key
    FROM (
      SELECT position, arrayJoin(arrayDistinct(arrayPushFront(splitByRegexp('[,;<>\\t]', whole), whole))) AS field
      FROM (SELECT arrayJoin(arrayEnumerate(given_ids)) AS position, given_ids[position] AS whole))
    WHERE key != ''),
  remaining AS ({{remaining users}})
SELECT DISTINCT {{columns}} FROM (
  SELECT DISTINCT given_ids[position] AS given, id
  FROM (SELECT DISTINCT position, id FROM wanted JOIN remaining USING key ORDER BY position, id LIMIT 11 BY position)
  WHERE id != given ORDER BY given, id LIMIT 10 BY given)
SETTINGS final = 0, {{no JIT}}

-- name: in events
SELECT DISTINCT plain(distinct_id) AS key, distinct_id AS id FROM {{events}} {{current}} AND {{is wanted}}

-- name: in events and persons
{{in events}}
UNION DISTINCT
SELECT plain(distinct_id) AS key, distinct_id AS id FROM {{person IDs}} {{current}} AND {{is wanted}}
UNION DISTINCT
SELECT key, argMin(distinct_id, ({{is a daily ID}}, match(distinct_id, {{device pattern}}), distinct_id)) AS id
FROM (SELECT person_id, distinct_id FROM {{person IDs}} {{current}}) AS ids
JOIN (
  WITH {{details of a profile}}
  SELECT person_id, plain(arrayJoin({{email addresses}})) AS key FROM {{persons}} {{current}} AND {{is wanted}}) AS by_email
USING person_id GROUP BY key, person_id

-- name: current
FINAL WHERE project = {{project}} AND is_deleted = 0

-- name: is wanted
key IN (SELECT key FROM wanted)
