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
(share = 1 OR actor % share = 0){{and the profile is kept}}

-- The set has those who differ from a person without a profile.
-- name: profile is kept
(actor IN (SELECT cityHash64(person_id) FROM persons WHERE is_kept_profile(properties) != is_kept_profile('{}')))
  != is_kept_profile('{}')

-- name: in the period
{{began late enough}} began < toDateTime64(until, 6) AND {{in the sample}}
-- A report without a beginning leaves these out. ClickHouse cannot send a time before 1973 to a shard.
-- name: began late enough
{{began since}}
-- name: sent late enough
{{sent since}}
-- name: began since
began >= toDateTime64({{earliest}}, 6) AND
-- name: sent since
timestamp >= toDateTime64({{earliest}}, 6) AND
-- name: earliest
since

-- ---- A project's exclusions ----

-- name: parts of kept hosts
SELECT * FROM all_parts WHERE {{host is kept}}

-- A part keeps the events on its other pages.
-- name: parts without paths
SELECT * EXCEPT (began, ended, part_size, names, pathnames, pages, offsets, first_page, last_page, keep, delays, earliest,
    kept_names, kept_pathnames, kept_pages, first_kept, last_kept),
  addMicroseconds(earliest, arrayMin(delays)) AS began,
  addMicroseconds(earliest, arrayMax(delays)) AS ended,
  toUInt32(length(delays)) AS part_size,
  kept_names AS names, kept_pathnames AS pathnames, kept_pages AS pages,
  arrayMap((delay, least) -> delay - least, delays, arrayWithConstant(length(delays), arrayMin(delays))) AS offsets,
  first_kept AS first_page, last_kept AS last_page
FROM (
  SELECT *, arrayMap(page -> {{path is kept}}, pages) AS keep, began AS earliest,
    arrayFilter((element, kept) -> kept, offsets, keep) AS delays,
    arrayFilter((element, kept) -> kept, names, keep) AS kept_names,
    arrayFilter((element, kept) -> kept, pathnames, keep) AS kept_pathnames,
    arrayFilter((element, kept) -> kept, pages, keep) AS kept_pages,
    if(is_excluded_path(first_page), kept_pages[indexOf(delays, arrayMin(delays))], first_page) AS first_kept,
    if(is_excluded_path(last_page), kept_pages[indexOf(delays, arrayMax(delays))], last_page) AS last_kept
  FROM all_parts
  WHERE {{host is kept}} AND notEmpty(delays))
