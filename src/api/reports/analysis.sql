-- What the reports share. It continues a WITH clause that defines `zone`, `share` and `links` (derived.sql).

-- name: period
{{last day}} AS last_day, {{first day}} AS first_day,
toDateTime(first_day, zone) AS since, toDateTime(last_day + 1, zone) AS until, {{limit}} AS wanted,
-- A shortened value ends with a hash of the whole, so that it names one value.
text -> if(lengthUTF8(text) <= 200, text, concat(leftUTF8(text, 200), '…', left(hex(SHA256(text)), 8))) AS label,
-- Intervals count from 0. `filled` turns a map of counts into an array of length n.
(t, d) -> toUInt32({{interval number}}) AS interval_of,
(n, d) -> {{interval start}} AS start_of,
(counts, n) -> arrayMap(k -> counts[k], range(toUInt32(n))) AS filled,
(start_text, lowest_day, highest_day) -> {{partial days}} AS partial_days_of,

-- The days from `lowest_day` to `highest_day` in the week or month that starts on `start_text`, or NULL if that is all of them.
-- name: days of a cut interval
nullIf(least({{next start}}, highest_day + 1) - greatest({{own start}}, lowest_day), {{next start}} - {{own start}})
-- name: own start
toDateOrZero(start_text)
-- name: next start
toDate(start_of(1, {{own start}}))

-- These belong to no user, and cannot be claimed again.
-- name: detached daily IDs
SELECT cityHash64(distinct_id) FROM dated_links
WHERE {{has not expired}} AND {{is a daily ID}} AND person_id IN (SELECT person_id FROM persons WHERE NOT is_identified)

-- The set has the persons for whom the test differs from that of an empty profile.
-- name: profile test
(actor IN (SELECT cityHash64(person_id) FROM persons WHERE is_kept_profile(properties) != is_kept_profile('{}')))
  != is_kept_profile('{}')

-- For parts of one event each, or if only hosts are excluded.
-- name: whole parts
parts AS (WITH first_page AS address SELECT * FROM all_parts WHERE {{host is kept}} AND {{path is kept}}),

-- A part keeps the events on its pages that are not excluded. Events without a page have their address in `first_page`.
-- name: parts without paths
parts AS (
  SELECT * EXCEPT (began, ended, part_size, names, pathnames, pages, offsets, first_page, last_page, keep, delays, earliest,
      kept_names, kept_pathnames, kept_pages, first_kept, last_kept),
    addMicroseconds(earliest, arrayMin(delays)) AS began,
    addMicroseconds(earliest, arrayMax(delays)) AS ended,
    toUInt32(length(delays)) AS part_size,
    kept_names AS names, kept_pathnames AS pathnames, kept_pages AS pages,
    arrayMap((delay, least) -> delay - least, delays, arrayWithConstant(length(delays), arrayMin(delays))) AS offsets,
    if(has(kept_pages, first_kept), first_kept, kept_pages[indexOf(delays, arrayMin(delays))]) AS first_page,
    if(has(kept_pages, last_kept), last_kept, kept_pages[indexOf(delays, arrayMax(delays))]) AS last_page
  FROM (
    SELECT *, began AS earliest, first_page AS first_kept, last_page AS last_kept,
      arrayFilter((element, kept) -> kept, offsets, keep) AS delays,
      arrayFilter((element, kept) -> kept, names, keep) AS kept_names,
      arrayFilter((element, kept) -> kept, pathnames, keep) AS kept_pathnames,
      arrayFilter((element, kept) -> kept, pages, keep) AS kept_pages
    FROM (
      SELECT *, arrayMap(address -> {{path is kept}}, pages) AS keep
      FROM all_parts WHERE {{host is kept}} AND (pages[1] != '' OR NOT is_excluded_path(first_page)))
    WHERE has(keep, 1))),
