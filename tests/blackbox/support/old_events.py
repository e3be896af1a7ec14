"""Rows for a table in UUID order that a migration must keep, and a summary that is the same in both orders."""
from mutation_client import TABLE


def fill(sql, count, project="old"):
    """`count` events on six days of two months, of which some are corrected, deleted or stored twice."""
    def insert(condition, revision=0, deleted=0, days=0):
        sql(f"""INSERT INTO {TABLE} (project, uuid, revision, is_deleted, event_id, received_at, timestamp, sent_at,
                    event, distinct_id, properties, raw, original)
                SELECT '{project}', reinterpretAsUUID(sipHash128(number)), {revision}, {deleted}, number,
                    toDateTime('2025-01-29', 'UTC') + (number % 6 + {days}) * 86400 AS time, time,
                    if(number % 2, time, NULL), 'v{revision}', toString(number % 7),
                    concat('{{"$os":"os', toString(number % 3), '"}}'), unhex('FF00'), repeat('{{}}', {revision})
                FROM numbers({count}) WHERE {condition}""")

    insert("1")
    insert("number % 10 = 1", revision=1)
    insert("number % 10 = 2", revision=2, deleted=1)
    insert("number = 3", days=1)
    insert("number = 6", days=4)
    insert("number = 12", days=4)  # a deletion hides this copy too


def summary(sql):
    return sql(f"SELECT count(), sum(cityHash64(formatRow('RowBinary', *))), (SELECT uniqExact(uuid) FROM {TABLE} "
               f"WHERE is_deleted = 1) FROM {TABLE} FINAL").strip()
