"""posthog-node sends events while replicas are killed during inserts. Each stays down until the retry ends."""
import contextlib
import json
import random
import subprocess

import pytest
from conftest import ROOT
from mutation_client import TABLE
from replica_kit import NEEDS_REPLICAS, connect, replicas_fixture  # noqa: F401
from shard_site import run_verify
from waiting import HANG_SECONDS, wait_for

pytestmark = [*NEEDS_REPLICAS, pytest.mark.slow]

KILLS = 10
# Each line of input is the argument of one `capture`. Without input, it sends numbered page views.
SENDER = """
import { createInterface } from 'node:readline';
import { PostHog } from 'posthog-node';
const posthog = new PostHog(process.argv[1], { host: process.argv[2], flushInterval: 200 });
let n = 0;
const view = () => posthog.capture({ distinctId: `user${n % 50}`, event: '$pageview', properties: { n: n++ } });
const timer = setInterval(view, 50);
for await (const line of createInterface(process.stdin)) posthog.capture(JSON.parse(line));
clearInterval(timer);
await posthog.shutdown();
console.log(n);
"""


@contextlib.contextmanager
def posthog_node(site):
    subprocess.run([ROOT / "scripts/npm-install", "build/capture-demo", "examples/capture-demo"], check=True,
                   timeout=HANG_SECONDS)
    command = ["node", "--input-type=module", "-e", SENDER, site.token, site.server.url]
    with subprocess.Popen(command, cwd=ROOT / "build/capture-demo", stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          text=True) as node:
        try:
            yield node
        finally:
            node.kill()


@pytest.mark.parametrize("seed, replicas", [(seed, ("default", "hostile")[seed % 2]) for seed in range(10)],
                         indirect=["replicas"])
def test_kills_aimed_at_inserts_lose_nothing(make_server, replicas, seed):
    def capture(**call):
        print(json.dumps(call), file=node.stdin, flush=True)

    def send_event(mark):
        capture(distinctId="ann", event=mark)
        return TABLE, f"event = '{mark}'"

    def send_person(mark):
        capture(distinctId=mark, event="$set", properties={"$set": {"mark": mark}})
        return "tallyman.persons_v1", f"JSONExtractString(properties, 'mark') = '{mark}'"

    def send_correction(mark):
        site.correct(originals.pop(), {"event": mark})
        return TABLE, f"event = '{mark}'"

    rng, site, counts = random.Random(seed), connect(make_server, replicas), []
    originals = [site.capture() for _ in range(KILLS)]
    site.server.settle()
    with posthog_node(site) as node:
        for number in range(KILLS):
            doomed, *others = rng.sample(replicas, 3)
            send = (send_event, send_person, send_correction)[(seed + number) % 3]
            # Where the others fetch, the kill must beat them. Where they do not, it always hits the only copy.
            holds = rng.random() < 0.7
            with replicas.only(doomed):
                table, condition = send(f"mark{number}")
                for each in others if holds else ():
                    each.stop_fetches(table)
                counts.append(f"SELECT count() FROM {table} FINAL WHERE {condition}")
                wait_for(lambda: doomed.sql(counts[-1]) == "1" or "1" in doomed.sql(
                    "SELECT count() > 0 FROM system.processes WHERE query LIKE 'INSERT%' AND elapsed > 1"))
                doomed.kill()
            for each in others:
                each.start_fetches()
            site.server.settle()
            replicas.heal()
        views = int(node.communicate(timeout=HANG_SECONDS)[0])
    site.server.settle()
    replicas.heal()
    for count in counts:
        assert replicas.each(count) == ["1"] * 3, count
    numbers = "SELECT JSONExtractUInt(properties, 'n') AS n FROM q.events WHERE event = '$pageview' ORDER BY n"
    assert replicas.each(numbers) == ["\n".join(map(str, range(views)))] * 3
    site.server.cli("engine", "check", check=0)
    run_verify(site.server, check=0)
    assert "engine_events_lost" not in site.server.log
    print(f"{views} page views; copies: {replicas[0].sql(f'SELECT count() - uniqExact(uuid, revision) FROM {TABLE}')}")
