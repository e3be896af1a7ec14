"""Steps on the data of release 0.12.0, shared by its tests and record.py."""
import json
import uuid

import site_0_11_0

DAILY = "$posthog_cookieless"


class Site(site_0_11_0.Site):
    """`shop` has imported orders, and the site script's daily IDs: one that Lena has claimed, and a detached one."""

    def import_order(self, number):
        """Returns the command's totals. `team_id` has no column, so the event gets a `raw`."""
        row = {"uuid": str(uuid.UUID(int=number, version=4)), "event": "order", "distinct_id": "lena", "team_id": 7,
               "timestamp": f"2026-01-07T1{number}:00:00Z", "properties": {"note": "Zoë 雪"}}
        (self.server.data.parent / "orders.jsonl").write_text(json.dumps(row) + "\n")
        return json.loads(self.server.cli("import", "shop", "orders.jsonl", "--json", check=0).stdout)

    def send_from_script(self, browser, minute, name="$pageview", user=DAILY, **more):
        properties = {"$lib": "tallyman.js", "$cookieless_mode": "device", "$host": "shop.example", "$pathname": "/",
                      "$raw_user_agent": browser, "$is_identified": user != DAILY, **more}
        event = {"event": name, "distinct_id": user, "timestamp": f"2026-01-07T08:0{minute}:00Z",
                 "properties": properties}
        response = self.server.request("POST", "/e/", json.dumps({"api_key": self.token, "batch": [event]}))
        assert response.json == {"status": "Ok"}

    def sign_in(self, browser, minute, user):
        self.send_from_script(browser, minute, "$identify", user, **{"$anon_distinct_id": DAILY})
