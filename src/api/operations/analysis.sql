-- What the reports share. The period's parts continue a WITH clause, in which `share` and `links` are
-- already defined (derived.sql).

-- name: period
{{zone}} AS zone, {{last day}} AS last_day, {{first day}} AS first_day,
toDateTime(first_day, zone) AS since, toDateTime(last_day + 1, zone) AS until, {{limit}} AS wanted,
-- A shortened value ends with a hash of the whole, so that it names one value.
text -> if(lengthUTF8(text) <= {{label characters}}, text,
  concat(leftUTF8(text, {{label characters}}), '…', left(hex(SHA256(text)), 8))) AS label,

-- Intervals count from 0. `filled` turns a map of counts into an array of length n.
-- name: intervals
(t, d) -> toUInt32({{interval number}}) AS interval_of,
(n, d) -> {{interval start}} AS start_of,
(counts, n) -> arrayMap(k -> counts[k], range(toUInt32(n))) AS filled,

-- Hours count from local midnight, so a day has 23 or 25 when the clocks change.
-- name: hour number
intDiv(toUInt32(t) - toUInt32(toDateTime(d, zone)), 3600)
-- name: hour start
replaceRegexpOne(formatDateTime(addHours(toDateTime(d, zone), n), '%FT%T%z'), '(..)$', ':\\1')
-- name: day number
toDate(t, zone) - d
-- name: day start
toString(addDays(d, n))
-- name: week number
intDiv(toDate(t, zone) - toMonday(d), 7)
-- name: week start
toString(addWeeks(toMonday(d), n))
-- name: month number
toRelativeMonthNum(t, zone) - toRelativeMonthNum(d)
-- name: month start
toString(addMonths(toStartOfMonth(d), n))

-- Persons are 64-bit hashes, and are joined when reading, so a merge of two changes nothing stored.
-- name: actor
if(linked = 0, sender, linked)
-- name: join persons
LEFT ANY JOIN links USING (sender)
-- name: in the sample
(share = 1 OR actor % share = 0)

-- name: in the period
began >= toDateTime64({{earliest}}, 6) AND began < toDateTime64(until, 6) AND {{in the sample}}
-- name: earliest
since
