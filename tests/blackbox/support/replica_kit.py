"""The fixture and the client of the tests on real replicas."""
import pytest
from real_replicas import SUPPORTED, RealReplicas
from shard_site import Site

ON_X86 = pytest.mark.skipif(not SUPPORTED, reason="the patch of the engine library is for x86-64")
NEEDS_REPLICAS = [pytest.mark.integration, pytest.mark.costly, ON_X86]


@pytest.fixture(name="replicas")
def replicas_fixture(request, workdir):
    """Three replicas with the printed tables. The parameter "default" gives them ClickHouse's own profile."""
    with RealReplicas(workdir / "ch", hostile=getattr(request, "param", "hostile") == "hostile") as started:
        yield started.create_tables()


def connect(make_server, replicas, *flags, url=None, **options):
    """A project of a new server. Its `sql` reads the first replica."""
    site = Site(make_server("--clickhouse-url", url or replicas.url, *flags, **options))
    site.sql = replicas[0].sql
    site.server.settle()
    return site
