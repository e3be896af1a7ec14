"""Multiplies a shard's session parts and person links, so that reports read a site too large to load in minutes."""

from collections.abc import Callable

PARTS, LINKS = "tallyman.sessions_v1", "tallyman.person_ids_v1"
ROWS_PER_INSERT = 1_000_000
# One thread needs more than the default time limit, but a longer limit also enlarges the sample. So the limit and
# each copy's count of events, from which a report chooses its sample, are both multiplied by this.
WEIGHT = 6
COPY_OF_ID = "concat(distinct_id, '-', toString(copy))"
# Each copy has visitors and sessions of its own, up to a day earlier. No report reads the texts that are left empty.
NEW_PARTS = f"""INSERT INTO {PARTS}
    SELECT * EXCEPT (copy, id, shift) REPLACE (id AS distinct_id, cityHash64(id) AS sender,
        cityHash64(session_key, copy) AS session_key, subtractSeconds(began, shift) AS began,
        subtractSeconds(ended, shift) AS ended, part_size * {{weight}} AS part_size,
        '' AS anonymous_id, '' AS session_id, '' AS referrer, '' AS first_url, '' AS last_url)
    FROM (SELECT *, copy, {COPY_OF_ID} AS id, copy % 96 * 900 AS shift
        FROM default.original_parts ARRAY JOIN range({{first}}, {{end}}) AS copy)
    SETTINGS min_insert_block_size_bytes = 0"""
NEW_LINKS = f"""INSERT INTO {LINKS} (project, id_hash, distinct_id, person_id, version)
    SELECT project, reinterpretAsUUID(sipHash128(id)), id, reinterpretAsUUID(sipHash128(person_id, copy)), version
    FROM (SELECT *, copy, {COPY_OF_ID} AS id FROM {LINKS} FINAL ARRAY JOIN range(1, {{end}}) AS copy
        WHERE is_deleted = 0)"""
NEW_STATE = f"""INSERT INTO {PARTS} SELECT * REPLACE (version + 1 AS version, part_count * {{copies}} AS part_count)
    FROM (SELECT * FROM {PARTS} WHERE project = 'bench' AND is_state = 1 ORDER BY version DESC LIMIT 1)"""


def multiply(sql: Callable[[str], str], copies: int, weight: int = WEIGHT) -> None:
    """Deliveries must stay paused, or the server notices that the events are missing, and rebuilds the table."""
    sql(f"CREATE TABLE default.original_parts ENGINE = Memory AS SELECT * FROM {PARTS} WHERE is_state = 0")
    step = max(ROWS_PER_INSERT // int(sql("SELECT count() FROM default.original_parts")), 1)
    for first in range(1, copies, step):
        sql(NEW_PARTS.format(first=first, end=min(first + step, copies), weight=weight))
    sql("DROP TABLE default.original_parts")
    sql(NEW_STATE.format(copies=copies))
    sql(NEW_LINKS.format(end=copies))
    sql(f"OPTIMIZE TABLE {LINKS} FINAL")
