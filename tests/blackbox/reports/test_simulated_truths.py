"""Simulated businesses whose truth is known, and the conclusion that the console draws from their funnels.

The server counts one seed of each. The other seeds use `count`, which must give the same rows for that one."""
import datetime as dt
import json
import random
import subprocess
from collections import Counter, defaultdict

import pytest
from both_engines import serving
from conftest import ROOT
from mutation_client import Client
from waiting import HANG_SECONDS

pytestmark = pytest.mark.costly
FIRST, WINDOW_DAYS = dt.datetime(2025, 3, 1, tzinfo=dt.UTC), 14
REQUEST = {"from": "2025-03-01", "to": "2025-04-30", "steps": ["trial", "paid"], "breakdown": "variant"}
FIGURES = ("persons", "late", "dropped", "moved_in", "moved_out")
VERDICTS = """
const { compareFunnels } = await import(process.argv[1]);
const reports = JSON.parse(require('node:fs').readFileSync(0, 'utf8'));
console.log(JSON.stringify(reports.map((funnels) => compareFunnels(funnels, 1).others[0].verdict)));
"""


# Each business gives one person's starts as (day, variant), and the day of their payment or None.
def ab_test(rng, lift=1.0, reassigned=0.0, saw_control=0.0):
    day, variant = rng.uniform(20, 40), rng.choice(("control", "new"))
    starts = [(day - 18, "control")] * (rng.random() < saw_control) + [(day, variant)]
    paid = day + 1 if rng.random() < 0.1 * (lift if variant == "new" else 1) else None
    if paid is None and rng.random() < reassigned:
        starts.append((day + 16, rng.choice(("control", "new"))))
        paid = day + 17 if rng.random() < 0.1 * (lift if starts[-1][1] == "new" else 1) else None
    return starts, paid


def release(rng):
    """Everyone pays at the same rate. Those who do not often try again, by then perhaps with the next release."""
    day, starts = rng.uniform(0, 59), []
    while day < 60:
        starts.append((day, "control" if day < 30 else "new"))
        if rng.random() < 0.1:
            return starts, day + 0.5
        day += rng.uniform(1, 20) if rng.random() < 0.6 else 60
    return starts, None


def charged_late(rng):
    day = rng.uniform(0, 59)
    return [(day, rng.choice(("control", "new")))], day + WINDOW_DAYS + 1 / 24 if rng.random() < 0.25 else None


EQUAL = {"returning visitors": lambda rng: ab_test(rng, reassigned=0.05),
         "many saw control earlier": lambda rng: ab_test(rng, saw_control=0.5),
         "some saw control earlier": lambda rng: ab_test(rng, saw_control=0.08),
         "a release that changes nothing": release}
LIFTED = {"a lift of 20%": lambda rng: ab_test(rng, lift=1.2, reassigned=0.05),
          "a lift of 20%, often reassigned": lambda rng: ab_test(rng, lift=1.2, reassigned=0.18)}


def simulate(business, seed, persons):
    rng = random.Random(seed)
    return [business(rng) for _ in range(persons)]


def count(people):
    rows = defaultdict(lambda: (Counter(), Counter()))
    for starts, paid in people:
        variants = list(dict.fromkeys(variant for _, variant in starts))
        for variant in variants:
            first, second = rows[variant]
            waits = [paid - day for day, own in starts if own == variant and paid is not None and paid > day]
            first["persons"] += 1
            first["moved_out" if variant == variants[0] else "moved_in"] += len(variants) > 1
            second["dropped" if not waits else "persons" if min(waits) <= WINDOW_DAYS else "late"] += 1
    return [[variant, [{name: step[name] for name in FIGURES} for step in steps]]
            for variant, steps in sorted(rows.items())]


def verdicts(reports):
    script = f"(async () => {{{VERDICTS}}})()"
    result = subprocess.run(["node", "--no-warnings", "-e", script, ROOT / "src/console/web/rates.js"], text=True,
                            input=json.dumps(reports), stdout=subprocess.PIPE, timeout=HANG_SECONDS, check=True)
    return json.loads(result.stdout)


def funnels_of(server, people):
    def event(name, person, day, **properties):
        return {"event": name, "distinct_id": f"u{person}", "timestamp": (FIRST + dt.timedelta(day)).isoformat(),
                "properties": properties}

    site = Client(server)
    events = [event("trial", n, day, variant=variant)
              for n, (starts, _) in enumerate(people) for day, variant in starts]
    events += [event("paid", n, paid) for n, (_, paid) in enumerate(people) if paid is not None]
    for at in range(0, len(events), 2000):
        assert site.request("POST", "/batch", {"api_key": site.token, "batch": events[at:at + 2000]}).status == 200
    server.settle()
    funnels = defaultdict(list)
    for row in site.call("get-funnel", "funnel", 200, REQUEST)["steps"]:
        funnels[row["value"]].append({name: row.get(name, 0) for name in FIGURES})
    return [list(funnel) for funnel in sorted(funnels.items())]


def test_the_servers_figures_lead_to_the_true_conclusion():
    businesses = [(EQUAL["many saw control earlier"], 3000), (release, 3000), (LIFTED["a lift of 20%"], 10000),
                  (charged_late, 400)]
    simulated = [simulate(business, 1, persons) for business, persons in businesses]
    with serving("embedded") as server:
        reports = [funnels_of(server, people) for people in simulated]
    assert reports == [count(people) for people in simulated]
    earlier, released, lifted = verdicts(reports[:3])
    assert earlier == "moved" and released in ("moved", "unclear") and lifted == "better"
    payers = sum(paid is not None for _, paid in simulated[3])
    assert [sum(steps[1][name] for _, steps in reports[3]) for name in ("late", "dropped")] == [payers, 400 - payers]


@pytest.mark.slow
@pytest.mark.parametrize("name", [*EQUAL, *LIFTED])
def test_wins_among_400_seeds(name):
    found = Counter(verdicts([count(simulate((EQUAL | LIFTED)[name], seed, 10000)) for seed in range(400)]))
    print(name, found)
    if name in EQUAL:
        assert found["better"] + found["worse"] <= 0.08 * 400
    else:
        assert found["better"] >= 0.8 * 400 and found["worse"] == 0
