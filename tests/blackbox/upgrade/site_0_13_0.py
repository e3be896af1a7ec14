"""Steps on the data of release 0.13.0, shared by its tests and record.py."""
import json
import uuid

import site_0_12_0
from site_0_3_0 import PERIOD

# The status knows a backup directory by its absolute path, and this one is the same wherever the fixture is.
BACKUP = "/proc/self/cwd/backup"
GOAL = PERIOD | {"filters": {"goal_page": "/cart"}, "conversion": True}
# One import in each state that the orders, which are complete, do not cover.
REFUNDS = {"undone": 11, "undoing": 12, "unfinished": 13}


class Site(site_0_12_0.Site):
    """`shop` has records of imports, and Milo keeps the daily ID that Nora also used. `closed` is being deleted."""

    def import_refund(self, name, number=None):
        """Adds an event to the import `name`, or begins that import, and leaves it unfinished."""
        row = {"uuid": str(uuid.UUID(int=number or REFUNDS[name], version=4)), "event": "refund", "distinct_id": "lena",
               "timestamp": "2026-01-07T15:00:00Z", "properties": {"import": name}}
        response = self.request("POST", f"import?source=till&import={name}&name={name}", json.dumps(row).encode())
        assert response.status == 200, response.body
        return response.json

    def imports(self):
        return self.call("list-imports", "imports", 200)["imports"]

    def undo(self, name, check=0):
        """Undoes the latest import of that name."""
        number = next(row["import_id"] for row in self.imports() if row["name"] == name)
        self.server.cli("import", "undo", "shop", number, "--yes", check=check)

    def finish_work(self):
        """Also waits for the undo."""
        super().finish_work()
        self.server.settle()

    def contents(self):
        """The links' expiry follows from the day of the recording, and must not change afterwards."""
        links = self.table("SELECT distinct_id, person_id, expires FROM tallyman.person_ids_v1 FINAL "
                           "WHERE project = 'shop' ORDER BY distinct_id")
        goal = self.call("get-traffic", "traffic", 200, GOAL)
        return {**super().contents(), "links": links, "goal": {name: goal[name] for name in ("current", "referrers")},
                "imports": [[row[name] for name in ("import_id", "name", "state", "events")] for row in self.imports()]}
