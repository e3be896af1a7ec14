"""Makes the columns of events_v2 disagree with each other, which an UPDATE cannot."""
from mutation_client import TABLE


def overwrite(sql, project, **expressions):
    """Replaces the project's events by rows that differ only in these columns, and in `inserted_at`."""
    names = [line.split()[0] for line in sql(f"DESCRIBE {TABLE}").splitlines() if not line.startswith("inserted_at")]
    assert expressions.keys() <= set(names)
    sql(f"INSERT INTO {TABLE} ({', '.join(names)}) SETTINGS insert_allow_materialized_columns = 1 "
        f"SELECT {', '.join(expressions.get(name, name) for name in names)} FROM {TABLE} FINAL "
        f"WHERE project = '{project}'")
    sql(f"OPTIMIZE TABLE {TABLE} FINAL")
