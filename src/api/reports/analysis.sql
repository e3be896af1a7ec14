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

-- A trend on the previous page replaces this with a test of `properties`, which parts do not have.
-- name: path is kept
{{address is kept}}

-- For parts of one event each, or if no paths are excluded.
-- name: whole parts
parts AS (WITH first_page AS address SELECT * FROM all_parts WHERE {{host is kept}} AND {{address is kept}}{{and country is kept}}),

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
      SELECT *, arrayMap(address -> {{address is kept}}, pages) AS keep
      FROM all_parts WHERE {{host is kept}} AND (pages[1] != '' OR NOT is_excluded_path(first_page)){{and country is kept}})
    WHERE has(keep, 1))),

-- A visit that begins on an excluded page or host keeps its source. So the parts that follow such an entry take its origin.
-- name: parts with entries
(SELECT {{origin of the entry}} FROM parts {{join entries}})
-- name: tracked with entries
(SELECT {{origin of the entry}} FROM tracked {{join entries}})
-- name: origin of the entry
* REPLACE (
    toLowCardinality(if(began <= entry_until, entry_origins, origins)) AS origins,
    toLowCardinality(if(began <= entry_until, entry_origin, origin)) AS origin,
    toLowCardinality(if(began <= entry_until, entry_source, utm_source)) AS utm_source,
    toLowCardinality(if(began <= entry_until, entry_medium, utm_medium)) AS utm_medium,
    toLowCardinality(if(began <= entry_until, entry_campaign, utm_campaign)) AS utm_campaign,
    toLowCardinality(if(began <= entry_until, entry_country, country)) AS country,
    toLowCardinality(if(began <= entry_until, entry_device, device_type)) AS device_type,
    toLowCardinality(if(began <= entry_until, entry_browser, browser)) AS browser,
    toLowCardinality(if(began <= entry_until, entry_os, os)) AS os)

-- An entry is the first of a run of excluded views, if it has a source. Without a session ID, a pause ends the run.
-- A page has a lambda, so a negated AND would lose rows on shards (docs/internals/shards.md).
-- name: join entries
ASOF LEFT JOIN (
  WITH CAST(entry_origins, 'Array(String)') AS entry_fields
  SELECT entry_key, run[1].1 AS entry_began, addMinutes(run[-1].1, if(has_pauses, 30, 5000000)) AS entry_until,
    run[1].2 AS entry_origins, entry_fields[1] AS entry_origin, entry_fields[2] AS entry_source,
    entry_fields[3] AS entry_medium, entry_fields[4] AS entry_campaign, entry_fields[5] AS entry_country,
    entry_fields[6] AS entry_device, entry_fields[7] AS entry_browser, entry_fields[8] AS entry_os
  FROM (
    SELECT {{key of an entry}} AS entry_key, any(timed) AS has_pauses,
      arraySort(groupArray((addMicroseconds(began, delay), toString(origins)))) AS excluded_views
    FROM (SELECT * FROM all_parts WHERE viewed AND {{entry is in time}}) ARRAY JOIN pages AS address, offsets AS delay
    WHERE NOT {{host is kept}} OR NOT {{address is kept}}
    GROUP BY entry_key)
  ARRAY JOIN arraySplit((own, prior) -> has_pauses AND own.1 > addMinutes(prior, 30),
    excluded_views, arrayShiftRight(excluded_views.1, 1)) AS run
  WHERE NOT match(entry_origins, '^.''(?:[$]direct)?''(?:,''''){3},.*,''''.$')) AS entries
  ON {{key of an entry}} = entry_key AND began >= entry_began
-- A visitor who signs in keeps their daily ID as anonymous_id.
-- name: key of an entry
session_key + if({{has a daily ID}}, cityHash64(anonymous_id), 0)
-- name: entry is in time
1
