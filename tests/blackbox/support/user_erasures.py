"""Erases users, and searches for what is left of them."""
import json

from person_client import Persons
from waiting import wait_for


class Erasures(Persons):
    """A physical pass takes seconds, so these erasures have none unless they ask for it."""

    def erase_user(self, user, *flags, physical=False):
        flags = flags if physical else (*flags, "--no-physical")
        return json.loads(self.cli("erase", user, "--yes", "--json", *flags).stdout)

    def start(self, user, status=202, key=None, physical=False, **more):
        return self.call("erase-user", "user-erasures", status, {"user": user, "physical": physical, **more}, key)

    def show(self, erasure, status=200):
        return self.call("get-user-erasure", f"user-erasures/{erasure['erasure_id']}", status)

    def wait(self, erasure, state="done"):
        return wait_for(lambda: (found := self.show(erasure))["state"] == state and found)

    def view(self, name):
        return self.request("POST", "query", {"sql": f"SELECT * FROM {name}"}).json["data"]

    def users(self):
        return sorted(row["distinct_id"] for row in self.rows("distinct_id"))


def places(report, state):
    return {row["place"]: row.get("count") for row in report["places"] if row["state"] == state}
