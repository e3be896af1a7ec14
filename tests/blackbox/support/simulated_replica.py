"""A ClickHouse whose tables appear to be replicated."""
import pytest
from conftest import free_port, tallyman
from real_clickhouse import RealClickHouse
from real_replicas import KEEPER_TABLE

KEEPER = "<zookeeper><implementation>testkeeper</implementation></zookeeper><macros><replica>a</replica></macros>"


@pytest.fixture(scope="module")
def replica(tmp_path_factory):
    profiles = {"strict": "<insert_quorum>3</insert_quorum>"}
    with RealClickHouse(tmp_path_factory.mktemp("replica"), free_port(), profiles, KEEPER) as started:
        create(started, "tallyman")
        yield started


def create(replica, database):
    printed = tallyman("clickhouse", "ddl", "--cluster", "main", "--database", database).stdout
    check, *statements = printed.splitlines()
    replica.sql(KEEPER_TABLE)
    assert replica.sql(check) == "0"
    for sql in statements:
        assert "ON CLUSTER main" in replica.sql(f"SELECT formatQuery($s${sql}$s$)")
        replica.sql(sql.replace(" ON CLUSTER 'main'", ""))
