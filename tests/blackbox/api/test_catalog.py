"""The catalog's sample of properties."""
import pytest

from both_engines import engines, serving
from mutation_client import Client


@pytest.mark.parametrize("engine", [*engines(pytest.mark.slow), pytest.param("shards", marks=pytest.mark.slow)])
def test_the_sample_has_the_newest_events_of_each_name(engine):
    with serving(engine) as server:
        shop, empty = Client(server), Client(server)
        server.allow_queries()
        for name, count, properties in (("signup", 400, {}), ("signup", 200, {"plan": "pro"}),
                                        ("signup", 1, {"revenue": 9}), ("view", 1500, {}), ("view", 1, {"tab": "a"})):
            batch = [{"event": name, "distinct_id": f"user-{n}", "properties": properties} for n in range(count)]
            assert shop.request("POST", "/batch", {"api_key": shop.token, "batch": batch}).status == 200
        server.settle()
        events = shop.call("get-catalog", "catalog", 200)["events"]
        assert [(each["name"], each["count"], [p["name"] for p in each["properties"]]) for each in events] == [
            ("view", 1501, ["tab"]), ("signup", 601, ["plan", "revenue"])]
        assert empty.call("get-catalog", "catalog", 200)["events"] == []
