-- Outbound links and downloads. traffic_clicks.c chooses the fragments. They continue the statement of traffic.sql.
--
-- The parts have each click's person and time, but not its address. So the addresses come from the events, and a click
-- counts if the parts have it too. That gives it the report's exclusions, sample and filters.

-- `person` is that of `tracked`. A link to a file on another host is only a download.
-- name: clicks
clicks AS (
  SELECT if(linked = 0, sender, linked) + recent AS person, recent, micros, download, outbound_link
  FROM (
    WITH {{event aliases}}, {{outbound host}} AS link_host
    SELECT sender, timestamp >= since AS recent, toUnixTimestamp64Micro(timestamp) AS micros,
      {{download}} AS own_file, {{without the password}} AS download,
      if(own_file = '' AND {{link leaves the site}}, {{outbound link}}, '') AS outbound_link
    FROM events
    WHERE {{arrived in time}} AND timestamp >= toDateTime({{first day}}, zone) AND timestamp < until
      AND event = '$autocapture' AND (own_file != '' OR outbound_link != '')) AS c
  LEFT ANY JOIN links USING (sender)),

-- name: without the password
replaceRegexpOne(own_file, '^([a-zA-Z]*:?//)[^/]*@', '\\1')

-- The rest of an address can be a secret, so viewers get only this.
-- name: shown host
replaceRegexpOne(link_host, '^www[.]', '')

-- name: all lists
(SELECT * FROM {{rows of other lists}}
UNION ALL
SELECT if(download = '', 'outbound_links', 'downloads') AS list, concat(download, outbound_link) AS item, 0, 0, 0, 1, 0,
  groupArray(person), count(), 0, 0, 0, 0, []
FROM clicks
WHERE recent AND (person, micros) IN ({{counted clicks}})
GROUP BY list, item)

-- name: clicks in the parts
SELECT person, toUnixTimestamp64Micro(began) + delay
FROM tracked ARRAY JOIN names AS name, offsets AS delay
WHERE recent AND NOT viewed AND name = '$autocapture' AND device_type != '$crawler' AND {{profile is kept}}

-- name: clicks that pass
SELECT who, sent_at FROM filtered_sessions ARRAY JOIN sent AS name, sent_times AS sent_at
WHERE is_current AND meets_goals AND name = '$autocapture'
