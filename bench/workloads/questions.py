"""The questions of the query benchmark, and the hand-tuned table that it compares with."""

END_SECONDS = 1_764_547_200  # the generated events end at midnight before 1 December 2025
LAST_WEEK = f"timestamp >= toDateTime({END_SECONDS}, 'UTC') - INTERVAL 7 DAY"
TUNED = "bench.tuned"

# A column of the tuned table, with the property that fills it and its type.
COLUMNS = {
    "page": ("$pathname", "String"),
    "browser": ("$browser", "String"),
    "referrer": ("$referring_domain", "String"),
    "campaign": ("utm_campaign", "String"),
    "plan": ("plan", "String"),
    "revenue": ("revenue", "Float64"),
    "signed_in_from": ("$anon_distinct_id", "String"),
}

FUNNEL = """SELECT countIf(step >= 1) AS viewed, countIf(step >= 2) AS signed_up, countIf(step >= 3) AS purchased
    FROM (SELECT windowFunnel(3600)(toDateTime(timestamp), event = '$pageview', event = 'signup', event = 'purchase')
          AS step FROM {table} GROUP BY {who})"""
RETENTION = """SELECT cohort, count() AS users, countIf(has(days, cohort + 1)) AS day_1,
        countIf(has(days, cohort + 7)) AS day_7
    FROM (SELECT min(toDate(timestamp)) AS cohort, groupUniqArray(toDate(timestamp)) AS days
          FROM {table} GROUP BY {who})
    GROUP BY cohort ORDER BY cohort"""

EVERYDAY = {
    "top pages": """SELECT {page} AS path, count() AS n FROM {table} WHERE event = '$pageview'
        GROUP BY path ORDER BY n DESC, path LIMIT 10""",
    "browsers, last week": """SELECT {browser} AS name, uniqExact(distinct_id) AS users FROM {table}
        WHERE """ + LAST_WEEK + " GROUP BY name ORDER BY users DESC, name",
    "referrers and campaigns": """SELECT {referrer} AS site, {campaign} AS name, count() AS n FROM {table}
        WHERE event = '$pageview' GROUP BY site, name ORDER BY n DESC, site, name LIMIT 20""",
    "revenue by plan": """SELECT {plan} AS name, sum({revenue}) AS total FROM {table} WHERE event = 'purchase'
        GROUP BY name ORDER BY name""",
    "daily users": """SELECT toDate(timestamp) AS day, uniqExact(distinct_id) AS users FROM {table}
        GROUP BY day ORDER BY day""",
    "funnel": FUNNEL,
    "session length": """SELECT count() AS sessions, intDiv(sum(seconds), count()) AS mean_seconds
        FROM (SELECT dateDiff('second', min(timestamp), max(timestamp)) AS seconds FROM {table} GROUP BY session_id)""",
    "latest 50 events": """SELECT uuid, timestamp, event, distinct_id FROM {table}
        ORDER BY timestamp DESC, uuid LIMIT 50""",
}
BY_PERSON = {"funnel": FUNNEL, "retention": RETENTION}


def on_view(question: str, table: str = "events", who: str = "distinct_id") -> str:
    """The SQL that a user writes."""
    extracts = {column: f"JSONExtract{kind.removesuffix('64')}(properties, '{key}')"
                for column, (key, kind) in COLUMNS.items()}
    return question.format(table=table, who=who, **extracts)


def on_tuned(question: str, by_person: bool = False) -> str:
    """Persons are derived from the $identify events here, independently of the server's own tables."""
    columns = {column: column for column in COLUMNS}
    if not by_person:
        return question.format(table=TUNED, who="distinct_id", **columns)
    joined = f"""{TUNED} ANY LEFT JOIN (SELECT signed_in_from AS device, distinct_id AS user FROM {TUNED}
        WHERE event = '$identify') AS sign_ins ON distinct_id = device"""
    return question.format(table=joined, who="if(user = '', distinct_id, user)", **columns)


def tuned_table_statements() -> list[str]:
    """Creates the table, fills it and merges it into one part."""
    types = {column: "LowCardinality(String)" if kind == "String" and column != "signed_in_from" else kind
             for column, (_, kind) in COLUMNS.items()}
    fields = ", ".join(f"`{key}` {kind}" for key, kind in COLUMNS.values())
    return [
        "CREATE DATABASE IF NOT EXISTS bench ENGINE = Atomic",
        f"""CREATE OR REPLACE TABLE {TUNED} (uuid UUID, timestamp DateTime64(6, 'UTC'), event LowCardinality(String),
            distinct_id String, session_id String, {", ".join(f"{name} {kind}" for name, kind in types.items())})
            ENGINE = MergeTree ORDER BY (toDate(timestamp), event)""",
        f"""INSERT INTO {TUNED} SELECT uuid, timestamp, event, distinct_id, session_id,
            untuple(JSONExtract(properties, 'Tuple({fields})')) FROM tallyman.events_v2 FINAL
            SETTINGS max_threads = 1, max_block_size = 4096, min_insert_block_size_bytes = 100000000""",
        f"OPTIMIZE TABLE {TUNED} FINAL",
    ]
