"""The steps of docs/operations/clickhouse-replicas.md, with the statements that it prints."""
import re
import shutil

from real_clickhouse import ROOT
from waiting import wait_for

MANUAL = (ROOT / "docs/operations/clickhouse-replicas.md").read_text()


def statements(beginning):
    found = re.findall(rf"^ +({beginning}.*?);?$", MANUAL, re.MULTILINE)
    assert found, beginning
    return found


def lose_disk(replicas, replica):
    """The server returns empty at its address, and the balancer uses it."""
    replica.kill()
    shutil.rmtree(replica.path / "data")
    replica.start()
    replicas.wait_for_balancer()


def drop_from_keeper(replicas, replica):
    other = next(each for each in replicas if each is not replica)
    wait_for(lambda: other.sql(f"SELECT max(replica_is_active['{replica.name}']) FROM system.replicas") == "0")
    other.sql(statements("SYSTEM DROP REPLICA")[0].replace("NAME", replica.name))


def copy_definition(replicas, replica, table):
    """For a table that the operator has changed."""
    other = next(each for each in replicas if each is not replica)
    replica.sql(f"CREATE DATABASE IF NOT EXISTS {table.split('.')[0]}")
    replica.sql(other.sql(f"SHOW CREATE TABLE {table} FORMAT TSVRaw"))


def fill(replicas, replica):
    replicas.create_tables(*replicas.ddl_options)
    replica.wait_until_writable()
    for statement in statements("SYSTEM SYNC REPLICA"):
        replica.sql(statement)


def replace(replicas, replica):
    """All steps but the balancer's, which a test may leave out."""
    lose_disk(replicas, replica)
    drop_from_keeper(replicas, replica)
    fill(replicas, replica)


def unreplicated(replica):
    return replica.sql(statements("SELECT name")[0]).split()


def repair(replicas, replica):
    for table in unreplicated(replica):
        replica.sql(statements("DROP TABLE")[0].replace(".TABLE", f".{table}"))
    fill(replicas, replica)
