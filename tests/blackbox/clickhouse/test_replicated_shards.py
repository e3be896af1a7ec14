"""Two shards of real replicas. A statement on all shards cannot sync the replicas that it reads."""
import contextlib

from person_client import event
from real_replicas import RealReplicas, cluster_entry, start_keeper
from real_shards import CLUSTER
from replica_kit import NEEDS_REPLICAS
from shard_site import Site, crowd, retry_now
from waiting import wait_for

pytestmark = NEEDS_REPLICAS


def test_no_event_is_read_while_a_replica_without_keeper_could_lack_it(make_server, workdir):
    with contextlib.ExitStack() as stack:
        keeper = start_keeper(workdir)
        stack.callback(keeper.kill)
        shards = [RealReplicas(workdir / f"shard{count}", count, keeper=keeper) for count in (2, 3)]
        for shard in shards:
            for each in shard:
                each.write("config.d", cluster_entry(shards))
            stack.enter_context(shard)
        for number, shard in enumerate(shards, 1):
            shard.create_tables("--shard", str(number), "--clickhouse-cluster", CLUSTER)
        site = Site(make_server("--clickhouse-shards", ",".join(shard.url for shard in shards),
                                "--clickhouse-cluster", CLUSTER))
        [ann] = site.deliver([event("ann")])
        path, blind = f"events/{ann['uuid']}", shards[1][2]
        with shards[1].fault(blind, "has lost ZooKeeper"):
            wait_for(lambda: blind.sql("SELECT min(is_readonly) FROM system.replicas") == "1")
            assert site.request("GET", path).status == 503
            site.send(*crowd())
            wait_for(lambda: site.delivery()["pending"] == 0)
            assert "has lost Keeper" in site.server.cli("engine", "check", check=1).stderr
            blind.kill()
            wait_for(lambda: site.request("GET", path).status == 200)
        shards[1].heal()
        retry_now(site.server)
        site.server.settle()
        assert "engine_events_lost" not in site.server.log
