"""People with a known story browse with the served site script. The reports must tell that story.

support/simulated_visitors.mjs has offices, households, carriers, shared computers, changes of network, midnights,
sign-outs and a payment provider. Run with -s to see the figures."""
import datetime as dt
import json
import subprocess
import time
from collections import Counter

import pytest
from both_engines import EAGER, serving
from conftest import ROOT
from person_client import Persons
from waiting import HANG_SECONDS

DAYS, FIRST = 21, dt.datetime(2025, 3, 1, tzinfo=dt.UTC)
PERIOD = {"from": "2025-03-01", "to": "2025-03-23"}
# For each mode: the most visitors for a person, and the least share of purchases with the right source.
TARGETS = {"identify": (1.55, 0.92), "remember": (1.35, 0.95)}


@pytest.fixture(scope="module")
def server():
    with serving("embedded", env=EAGER) as running:
        yield running


class Simulation(Persons):
    def __init__(self, server, mode, seed, people):
        super().__init__(server)
        settings = {"script": server.get("/static/site.js").body.decode(), "seed": seed, "people": people,
                    "days": DAYS, "start": FIRST.timestamp() * 1000, "mode": mode}
        result = json.loads(subprocess.run(["node", ROOT / "tests/blackbox/support/simulated_visitors.mjs"],
                                           input=json.dumps(settings), stdout=subprocess.PIPE, text=True,
                                           timeout=HANG_SECONDS, check=True).stdout)
        self.events, self.truth = result["events"], result["truth"]
        offset = (time.gmtime().tm_hour - 12) * 60  # the real midnight is far away
        for event in self.events:
            event["properties"]["$timezone_offset"] = offset
        for at in range(0, len(self.events), 1000):
            self.send(*self.events[at:at + 1000])
        self.settle()

    def report(self, kind, **request):
        return self.call(f"get-{kind}", kind, 200, PERIOD | request)

    def check_visits(self):
        """Returns the visitors for each person."""
        totals, truth = self.report("traffic", lists=[])["current"], self.truth
        print(f"visits {totals['sessions']} for {truth['visits']}, "
              f"bounce rate {totals['bounce_rate']} for {truth['bounces'] / truth['visits']:.4f}")
        assert totals["sessions"] == pytest.approx(truth["visits"], rel=0.025)
        assert totals["bounce_rate"] == pytest.approx(truth["bounces"] / truth["visits"], abs=0.015)
        sql = "SELECT count() AS n, round(avg(is_bounce), 4) AS rate FROM sessions WHERE pageview_count > 0"
        (view,) = self.call("query-events", "query", 200, {"sql": sql})["data"]
        assert (int(view["n"]), view["rate"]) == (totals["sessions"], totals["bounce_rate"])
        return totals["visitors"] / truth["people"]

    def sources(self):
        """The shares of purchases with the right source, and with a false one. The rest are direct or unknown."""
        found = Counter()
        for source in {event["properties"]["true_source"] for event in self.events if event["event"] == "purchase"}:
            report = self.report("trend", event="purchase", breakdown="$session_referrer",
                                 filters={"true_source": source})
            for row in report["totals"]:
                kind = "right" if row["value"] == source else "lost" if row["value"] in ("", "$direct") else "false"
                found[kind] += row["events"]
        assert found.total() == self.truth["buyers"]
        return found["right"] / found.total(), found["false"] / found.total()

    def check_names(self, pages):
        """Only the cookie of a shared computer can show an event under another's name."""
        owners = {row["distinct_id"]: row["person_id"] for row in self.view("person_distinct_ids")}

        def shown_for(user, events):
            own = [event for event in events if owners.get(event["distinct_id"]) == owners[user]]
            assert all(event["properties"]["true_person"] == user or event["properties"]["on_shared_device"]
                       for event in own)
            return len(own)

        applications = [event for event in self.events if event["event"] == "apply"]
        listed = self.report("trend", event="apply", list_persons=True, persons_limit=10000)["persons"]
        ids = [person["distinct_id"] for person in listed]
        assert [user for user in ids if user.startswith("user-") and not shown_for(user, applications)] == []
        assert any(each.startswith("cookieless_") and each in owners for each in ids), "a claimed daily ID applied"
        for user in self.truth["neighbours"][:pages]:
            activity = self.call("get-person-activity", f"persons/activity?distinct_id={user}", 200)
            assert activity["event_count"] == shown_for(user, self.events)


@pytest.mark.parametrize("mode", TARGETS)
@pytest.mark.parametrize("seed, people", [pytest.param(1, 500, marks=[pytest.mark.integration, pytest.mark.essential]),
                                          *(pytest.param(seed, 2000, marks=pytest.mark.slow) for seed in (2, 3))])
def test_the_reports_tell_the_true_story(server, mode, seed, people):
    site = Simulation(server, mode, seed, people)
    visitors, (right, false) = site.check_visits(), site.sources()
    print(f"visitors for each person {visitors:.3f}, right source {right:.3f}, false source {false:.3f}")
    assert visitors <= TARGETS[mode][0] and right >= TARGETS[mode][1] and false <= 0.02
    assert site.report("funnel", steps=["$pageview", "purchase"])["steps"][1]["persons"] == site.truth["buyers"]
    site.check_names(people // 100)
    assert not any("cookieless_" in json.dumps(refusal) for refusal in site.refusals())


@pytest.mark.slow
def test_visits_are_right_without_any_call(server):
    assert Simulation(server, "nothing", 2, 2000).check_visits() > TARGETS["identify"][0]
