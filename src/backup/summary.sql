-- `main` is the restored database, which may have an older schema. `newer` is the newest backup's, in the current one.

-- ---- What counts as a setting ----
-- Every table whose primary key begins with `project` holds settings, except for the state that is listed here.
-- So a new setting is compared without a change to this file.

-- name: state tables
'delivered_days', 'delivery_ready', 'delivery_state', 'erased_id_links', 'held_totals', 'person_builds', 'person_origins',
'person_rebuilds', 'project_counters', 'project_deletions', 'receipts', 'receipts_pruned'

-- name: state columns
'artifact_projects.retention_retroactive', 'artifact_projects.upgrade_closed', 'chosen_columns.automatic', 'chosen_columns.slot',
'event_retention.below_id', 'event_retention.deleting_ms', 'event_retention.expired_ms',
'event_retention.trusted_ms', 'event_retention.waited_ms', 'project_limits.allowance', 'project_limits.allowance_ms',
'project_limits.measure_request', 'project_limits.stored_bytes', 'saved_queries.updated_ms'

-- ---- The comparison ----

-- name: create tables
CREATE TEMP TABLE live(side, id, name, created_ms);
CREATE TEMP TABLE cells(side, project, place, field, value);
CREATE TEMP TABLE paused(what, command);

-- One statement for each column of settings on the side ?1, which copies it to `cells`. A table that needs no value is
-- also a switch. A column that the older schema lacks has its default.
-- name: copy statements
WITH sources(name, item) AS (
  SELECT t.name, (SELECT name FROM pragma_table_info(t.name, 'newer') WHERE pk = 2)
  FROM newer.sqlite_master t, pragma_table_info(t.name, 'newer') c
  WHERE t.type = 'table' AND c.name = 'project' AND c.pk = 1 AND t.name NOT IN ({{state tables}})
  UNION ALL VALUES('pipelines', 'name')),
fields AS (
  SELECT t.name AS source, c.name, c.dflt_value FROM sources t, pragma_table_info(t.name, 'newer') c
  WHERE c.pk = 0 AND t.name || '.' || c.name NOT IN ({{state columns}})
    AND (t.name <> 'pipelines' OR c.name IN ('kind', 'label', 'settings'))),
switches AS (SELECT name, NULL, NULL FROM sources WHERE name NOT IN (SELECT source FROM fields WHERE dflt_value IS NULL))
SELECT printf('INSERT INTO cells SELECT %Q, project, %s, %Q, %s FROM %s."%w" WHERE %s;',
  ?1,
  iif(item IS NULL, quote(t.name), printf('%Q || "%w" || '']''', t.name || '[', item)),
  c.name,
  CASE WHEN c.name IS NULL THEN quote('on')
    WHEN c.name IN (SELECT name FROM pragma_table_info(t.name, ?1)) THEN printf('"%w"', c.name)
    ELSE ifnull(c.dflt_value, 'NULL') END,
  ?1, t.name,
  iif(t.name = 'chosen_columns', 'NOT automatic', 'true'))
FROM sources t JOIN (SELECT * FROM fields UNION ALL SELECT * FROM switches) c ON c.source = t.name
WHERE EXISTS(SELECT 1 FROM pragma_table_info(t.name, ?1))

-- name: list projects
INSERT INTO live SELECT 'main', id, name, created_ms FROM main.projects;
INSERT INTO live SELECT 'newer', id, name, created_ms FROM newer.projects
  WHERE id NOT IN (SELECT project FROM newer.project_deletions);
INSERT INTO cells SELECT 'main', id, 'projects', 'title', title FROM main.projects
  UNION ALL SELECT 'newer', id, 'projects', 'title', title FROM newer.projects;

-- name: omit deleted projects
DELETE FROM live WHERE side = 'main' AND id IN (SELECT project FROM main.project_deletions)

-- IDs and names can be used again, so a project is known by its name and creation time. Each field of a JSON object is a
-- setting of its own.
-- name: differences
WITH shared AS (SELECT name FROM live GROUP BY name, created_ms HAVING count(*) = 2),
typed AS (SELECT *, iif(json_valid(value), json_type(value) = 'object', false) AS is_object FROM cells),
settings(side, project, setting, value) AS (
  SELECT side, project, place || ifnull('.' || field, ''), iif(typeof(value) = 'blob', hex(value), value)
  FROM typed WHERE NOT is_object
  UNION ALL
  SELECT side, project, place || '.' || j.key, iif(j.type IN ('true', 'false'), j.type, j.value)
  FROM typed, json_each(iif(is_object, typed.value, '{}')) j),
changed AS (
  SELECT name, setting, value, min(s.side) AS side
  FROM settings s JOIN live p ON p.side = s.side AND p.id = s.project
  WHERE name IN shared AND value NOT IN (0, '', '[]') AND setting NOT IN ({{state columns}})
    AND (setting, value) <> ('artifact_projects.require_key', 'true')
  GROUP BY name, setting, value HAVING min(s.side) = max(s.side))
SELECT json_group_array(json_object('project', name, 'setting', setting, 'restored', restored, 'newest', newest)) FROM (
  SELECT name, setting, group_concat(value) FILTER (WHERE side = 'main') AS restored,
    group_concat(value) FILTER (WHERE side = 'newer') AS newest
  FROM changed GROUP BY name, setting
  UNION ALL
  SELECT name, NULL, iif(side = 'main', 'exists', NULL), iif(side = 'newer', 'exists', NULL) FROM live WHERE name NOT IN shared
  ORDER BY 1, 2, 4)

-- ---- What is paused ----

-- name: live projects
(SELECT * FROM main.projects WHERE id NOT IN (SELECT project FROM main.project_deletions))

-- The name that a user gave to the pipeline `x`. If the schema has no label, the word refers to `defaults`. Some shells
-- run a pasted comment, so a name with their special characters is left out.
-- name: label
(SELECT (SELECT ' named "' || label || '"' FROM main.pipelines WHERE id = x.id AND label <> '' AND label NOT GLOB '*["$`\!]*')
 FROM (SELECT '' AS label) defaults)

-- Only a pipeline that was running is resumed; see store/restore/fence.sql.
-- A pipeline that was deleted later must not start sending again. No time is kept of its deletion, so a restore that
-- undoes deletions cannot tell whether this is one of them, and leaves the choice to the operator.
-- name: paused pipelines
INSERT INTO paused
SELECT printf('%s of %s%s%s%s', iif(kind = 's3', 'an export', 'a webhook'), project, named,
    ', which stays paused (' || earlier_pause || ')',
    CASE WHEN NOT deleted THEN ''
      WHEN :undoes_deletions THEN ', which was deleted later: resume or delete it yourself'
      ELSE ', which was deleted later' END),
  CASE WHEN deleted AND NOT :undoes_deletions THEN printf('pipeline delete %s %s', project, name)
    WHEN deleted OR earlier_pause IS NOT NULL THEN printf('pipeline show %s %s', project, name)
    ELSE printf('pipeline resume %s %s --reviewed%s', project, name, iif(kind = 's3', ' --adopt', '')) END
FROM (
  SELECT x.id, x.kind, x.name, p.name AS project, {{label}} AS named, {{earlier pause}} AS earlier_pause,
    (p.name, p.created_ms) IN (SELECT name, created_ms FROM live WHERE side = 'newer')
      AND 'pipelines[' || x.name || ']' NOT IN (SELECT place FROM cells WHERE side = 'newer') AS deleted
  FROM main.pipelines x JOIN {{live projects}} p ON p.id = x.project)
ORDER BY project, id

-- Either backup's retention may be the mistake, so the command deletes only what both would.
-- name: paused retentions
INSERT INTO paused
SELECT printf('the event retention of %s%s', p.name, CASE
    WHEN n.id IS NULL OR c.value = r.days THEN ''
    WHEN c.value IS NULL THEN ', which the newest backup has cleared'
    ELSE ', with the longer of its two values' END),
  iif(n.id IS NOT NULL AND c.value IS NULL, 'event-retention clear ' || p.name,
    printf('event-retention set %s --days %d', p.name, max(r.days, ifnull(c.value, 0))))
FROM main.event_retention r JOIN {{live projects}} p ON p.id = r.project
LEFT JOIN live n ON n.side = 'newer' AND n.name = p.name AND n.created_ms = p.created_ms
LEFT JOIN cells c ON c.side = 'newer' AND c.project = n.id AND c.place = 'event_retention' AND c.field = 'days' AND c.value > 0
WHERE r.days > 0 ORDER BY p.name

-- name: paused deletions
INSERT INTO paused SELECT printf('the unfinished deletion of %s, if the status asks for a review', name),
  printf('project delete %s --reviewed', name)
FROM main.project_deletions WHERE finished_ms IS NULL ORDER BY name

-- A prompt would take the next pasted line for its answer.
-- name: paused
SELECT json_group_array(json_object('what', what || iif(prompts, '. Run this alone: it asks for confirmation', ''), 'command', command))
FROM (
  SELECT *, command GLOB 'event-retention set *' OR command GLOB 'pipeline delete *' OR command GLOB 'project delete *' AS prompts
  FROM paused)
