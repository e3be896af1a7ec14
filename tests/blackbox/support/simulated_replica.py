"""A ClickHouse whose tables appear to be replicated."""
import pytest
from conftest import free_port, tallyman
from real_clickhouse import RealClickHouse

KEEPER = "<zookeeper><implementation>testkeeper</implementation></zookeeper><macros><replica>a</replica></macros>"


@pytest.fixture(scope="module")
def replica(tmp_path_factory):
    profiles = {"strict": "<insert_quorum>3</insert_quorum>"}
    with RealClickHouse(tmp_path_factory.mktemp("replica"), free_port(), profiles, KEEPER) as started:
        create(started, "tallyman")
        yield started


def create(replica, database):
    """The first statement reads system.zookeeper, which this server lacks."""
    for sql in tallyman("clickhouse", "ddl", "--cluster", "main", "--database", database).stdout.splitlines()[1:]:
        assert "ON CLUSTER main" in replica.sql(f"SELECT formatQuery($s${sql}$s$)")
        replica.sql(sql.replace(" ON CLUSTER 'main'", ""))
