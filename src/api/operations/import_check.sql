-- {{since}} and {{until}} bound the events' times. The conditions on received_at keep other days' parts closed.

-- name: is of another source
source != 'import' AND source != {{source}}

-- An event that is dated over a day before its arrival is late. Late events count only if the project has no others,
-- because one wrong clock would move a period back by years. A late Segment call never counts: it was imported under
-- the name of its write key.
-- name: is late
timestamp < received_at - INTERVAL 1 DAY

-- name: captures now
SELECT count() > 0 FROM (
  SELECT 1 FROM events WHERE received_at >= now() - INTERVAL 7 DAY AND {{is of another source}} AND NOT {{is late}} LIMIT 1)

-- Of the import's own events, each day's first and last time is kept.
-- name: days
SELECT multiIf(type = 'page', '$pageview', type = 'screen', '$screen', event) AS counted_as,
  multiIf(source = {{source}}, 'own', {{is late}}, 'late', 'live') AS kind,
  min(timestamp) AS earliest, max(timestamp) AS latest, count() AS event_count
FROM events
WHERE timestamp BETWEEN {{since}} AND {{until}}
  AND received_at BETWEEN {{since}} - INTERVAL 1 DAY AND if(captures_now, {{until}} + INTERVAL 1 DAY, {{end of time}})
  AND if(kind = 'own', timestamp <= received_at, source != 'import' AND (kind = 'live' OR type IN ('capture', 'native')))
GROUP BY counted_as, kind, toDate(timestamp)

-- name: end of time
toDateTime64('2299-01-01', 6, 'UTC')

-- A live period lasts a day beyond its last event, because later events may still be on their way.
-- name: periods
SELECT counted_as, max(countIf(kind = 'live')) OVER () = 0 AND NOT captures_now AS all_are_late,
  if(all_are_late, minIf(earliest, kind = 'late'), minIf(earliest, kind = 'live')) AS period_start,
  if(all_are_late, maxIf(latest, kind = 'late'), addDays(maxIf(latest, kind = 'live'), 1)) AS period_end,
  if(all_are_late, sumIf(event_count, kind = 'late'), sumIf(event_count, kind = 'live')) AS period_events,
  arrayConcat(groupArrayIf(earliest, kind = 'own'), groupArrayIf(latest, kind = 'own')) AS own_times
FROM ({{days}})
GROUP BY counted_as

-- The hash is that of events/ingest/name_hash.h.
-- name: live events
WITH t -> concat(replaceOne(toString(t, 'UTC'), ' ', 'T'), 'Z') AS rfc3339, ({{captures now}}) AS captures_now
SELECT lower(hex(substring(SHA256(counted_as), 1, 8))) AS name_hash, rfc3339(period_start) AS starts_at,
  rfc3339(period_end) AS ends_at,
  toBool(arrayExists(t -> t BETWEEN toStartOfSecond(period_start) AND period_end, own_times)) AS accepted
FROM ({{periods}})
WHERE period_events > 0
ORDER BY period_events DESC, name_hash
LIMIT {{limit}}
