-- An event that is dated over a day before its arrival is late. Late events count only if the project has no others,
-- because one wrong clock would move a period back by years. A late Segment call never counts: it was imported under
-- the name of its write key.
-- name: periods
SELECT multiIf(type = 'page', '$pageview', type = 'screen', '$screen', event) AS counted_as,
  timestamp < received_at - INTERVAL 1 DAY AS late, min(late) OVER () AS all_are_late,
  min(timestamp) AS earliest, max(timestamp) AS latest, count() AS event_count
FROM events
WHERE source != 'import' AND source != {{source}} AND (NOT late OR type IN ('capture', 'native'))
GROUP BY counted_as, late

-- The hash is that of events/ingest/name_hash.h. A live period lasts a day beyond its last event, because later
-- events may still be on their way.
-- name: live events
WITH t -> concat(replaceOne(toString(t, 'UTC'), ' ', 'T'), 'Z') AS rfc3339
SELECT lower(hex(substring(SHA256(counted_as), 1, 8))) AS name_hash, rfc3339(earliest) AS starts_at,
  rfc3339(if(late, latest, addDays(latest, 1))) AS ends_at
FROM ({{periods}})
WHERE late = all_are_late
ORDER BY event_count DESC, name_hash
LIMIT {{limit}}
