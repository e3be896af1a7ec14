"""Viewers see :id for a token or an email address in a path, in projects without page groups too."""
import json
import random
import string
import uuid
from collections import Counter

import pytest
from both_engines import EAGER, serving
from mutation_client import Client

DAY = {"from": "2025-03-03", "to": "2025-03-03", "limit": 100}
TOKEN = "Zk3vQ9xT1bLm"
SECRETS = [TOKEN, "9f86d081884c", "9F86D081884C", "123456789012", "abcdefghijK1", "k3vq9xt1blm8rwy2cnd4",
           "abcdefghijklmnopqrstuvwxyz7", "550e8400-e29b-41d4-a716-446655440000", f"ab_{TOKEN}.x-y", f"a%2B{TOKEN}",
           "ann@example.org", "ann%40example.org", "ann%2540example.org", "ann%40example%2Eorg",
           "john_smith@example.org", "mary-ann-lee%40example.org", "V1StGXR8_Z5jdHi6B-myT", "kQxWpLmZrTbNvCyH",
           "deadbeef-abcd-4bcd-a716-446655440000"]
ORDINARY = ["/", "/products/iphone15promax", "/blog/year2024review", "/k3vq9xt1blm8rwy2cnd", "/Zk3vQ9xT1bL",
            "/internationalizations", "/AboutOurCompany", "/abcdefabcdef", "/@ann.smith", "/%40ann.smith",
            "/react@18.2.0", "/My%20Photographs", "/%D0%9Fabcdefghijk", "/café/2024-01-02-a-long-title",
            "MainActivity2", "/wiki/PostgreSQL-vs-MySQL", "/Dell-XPS-13-16GB-512GB-4K", "/i18n-and-a11y-in-k8s",
            "/B2B-vs-B2C-Marketing", "/api/getElementsByTagNameNS", "/api/XMLHttpRequestUpload"]
TITLES = {"how-we-scaled-postgres-": "3f2a1b9c8d7e", "dune-": "9780441013593", "10-tips-for-2025-": "3f2a1b9c8d7e",
          "PostgreSQL-tips-and-tricks-": "3f2a1b9c8d7e", "The_Left_Hand_": "550e8400-e29b-41d4-a716-446655440000",
          "join-our-team-": "V1StGXR8_Z5jdHi6B-myT", "%D0%BC%D0%B8%D1%80-": "3f2a1b9c8d7e",
          "internationalization-guide-": TOKEN}
PAGES = {**{f"/reset/{secret}": "/reset/:id" for secret in SECRETS}, **{path: path for path in ORDINARY},
         f"/#/reset/{TOKEN}": "/#/reset/:id", f"/a/{TOKEN}/{TOKEN}/year2024review": "/a/:id/:id/year2024review",
         **{f"/blog/{title}{key}": f"/blog/{title}:id" for title, key in TITLES.items()}, "/iPhone15ProMax": "/:id"}


def view(path, second):
    return {"type": "page", "name": path, "anonymousId": "ann",
            "timestamp": f"2025-03-03T12:{second // 60:02}:{second % 60:02}Z",
            "context": {"sessionId": path,
                        "page": {"path": path.partition("#")[0], "url": f"https://a.example/{path[1:]}"}}}


@pytest.mark.costly
@pytest.mark.parametrize("engine, table", [("embedded", "on"), *(
    pytest.param(*case, marks=pytest.mark.slow)
    for case in (("embedded", "off"), ("external", "on"), ("shards", "on")))])
def test_viewers_see_id_for_tokens_and_email_addresses(engine, table):
    def report(kind, **request):
        result = site.call(f"get-{kind}", kind, 200, DAY | request, viewer)
        assert not [secret for secret in SECRETS if secret in json.dumps(result)]
        return result

    def counts(rows, field="count"):
        return {row["value"]: row[field] for row in rows}

    with serving(engine, "--query-table", table, env=EAGER) as server:
        site = Client(server)
        server.allow_queries()
        batch = [view(path, second) for second, path in enumerate(PAGES)]
        assert site.request("POST", "/v1/batch", {"writeKey": site.token, "batch": batch}).status == 200
        server.settle()
        viewer, expected = site.key("reports:read"), Counter(PAGES.values())
        traffic, names = report("traffic"), ("page", "entry_page", "exit_page")
        assert [counts(traffic[f"{name}s"]) for name in names] == [expected] * 3
        assert report("traffic", filters=dict.fromkeys(names, "/reset/:id"))["current"]["views"] == len(SECRETS)
        assert report("traffic", filters=dict.fromkeys(names, {"not_contains": TOKEN}))["current"] == traffic["current"]
        for name in ("$page", "$pathname"):
            assert counts(report("trend", breakdown=name)["totals"], "events") == expected
            assert report("trend", filters={name: {"contains": TOKEN}})["totals"][0]["events"] == 0
        report("retention", breakdown="$page")
        report("funnel", steps=["$pageview"] * 2, breakdown="$pathname")

        # The name of a page call confirms no guess, but an ordinary one can be counted.
        for name, events in ((f"/reset/{TOKEN}", 0), ("/blog/year2024review", 1)):
            assert report("trend", event=name)["totals"][0]["events"] == events
        assert report("trend", events=[f"/reset/{TOKEN}", "/blog/year2024review"])["totals"][0]["events"] == 1
        assert set(counts(site.call("get-traffic", "traffic", 200, DAY)["pages"])) == set(PAGES)

        # A group keeps its name, and exclusions leave out the same events for everyone.
        settings = {"page_groups": ["/iPhone15ProMax"], "exclude": {"paths": {"contains": ":id"}}}
        assert site.request("PATCH", f"/api/v1/projects/{site.name}", settings).status == 200
        expected["/iPhone15ProMax"] = expected.pop("/:id")
        assert counts(report("traffic")["pages"]) == expected
        assert "failed on the session table" not in server.log


@pytest.mark.costly
def test_viewers_see_few_random_tokens():
    rng, nanoid = random.Random(1), string.ascii_letters + string.digits + "_-"
    kinds = {"nanoid": (nanoid, 21), "base64": (nanoid, 32), "letters": (string.ascii_letters, 24)}
    paths = [f"/{kind}/{''.join(rng.choices(alphabet, k=size))}" for kind, (alphabet, size) in kinds.items()
             for _ in range(1000)]
    paths += [f"/uuid/{uuid.UUID(int=rng.getrandbits(128), version=4)}" for _ in range(1000)]
    with serving("embedded") as server:
        site = Client(server)
        batch = [{"event": "$pageview", "distinct_id": "ann", "timestamp": "2025-03-03T12:00:00Z",
                  "properties": {"$pathname": path}} for path in paths]
        assert site.request("POST", "/batch", {"api_key": site.token, "batch": batch}).status == 200
        server.settle()
        pages = site.call("get-traffic", "traffic", 200, DAY, site.key("reports:read"))["pages"]
        hidden = {row["value"]: row["count"] for row in pages}
        assert hidden["/uuid/:id"] == 1000
        assert all(hidden[f"/{kind}/:id"] > 970 for kind in kinds), hidden
