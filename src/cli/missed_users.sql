-- Runs as a project's query. A user who has only sent events has no stored person, so the events are searched too.

-- Only the few given IDs go through the slower pattern, which also takes typographic quotes and other spaces.
-- An ID that was copied from a list or a mail header is also tried without the punctuation around it.
-- name: missed users
WITH
  text -> lowerUTF8(replaceAll(replaceAll(replaceAll(text, ' ', ''), '"', ''), '\'', '')) AS plain,
  text -> arrayDistinct([text, replaceRegexpAll(text, '^(?:[<,;]|mailto:)+|[>,;]+$', '')]) AS spellings,
  wanted AS (
    SELECT given, arrayJoin(spellings(plain(replaceRegexpAll(given, '[\\s\\p{Z}\\x{FEFF}`“”„‘’]', '')))) AS key
    FROM (SELECT arrayJoin([{{IDs}}]) AS given) WHERE key != ''),
  by_email AS (
    SELECT person_id, plain(arrayJoin({{email addresses}})) AS key FROM persons WHERE key IN (SELECT key FROM wanted)),
  remaining AS (
    SELECT DISTINCT plain(distinct_id) AS key, distinct_id AS id FROM events WHERE key IN (SELECT key FROM wanted)
    UNION DISTINCT
    SELECT plain(distinct_id) AS key, distinct_id AS id FROM person_distinct_ids WHERE key IN (SELECT key FROM wanted)
    UNION DISTINCT
    SELECT key, argMin(distinct_id, (length(distinct_id) >= 32, distinct_id)) AS id
    FROM person_distinct_ids JOIN by_email USING person_id GROUP BY key, person_id)
SELECT DISTINCT given, id FROM wanted JOIN remaining USING key WHERE id != given ORDER BY given, id LIMIT 10 BY given

-- name: email addresses
[JSONExtractString(properties, 'email'), JSONExtractString(properties, '$email'), JSONExtractString(properties, 'Email')]
