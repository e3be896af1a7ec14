"""One project of a running server, with the requests that the person tests make."""
import hashlib
import json
import time
import urllib.parse
import uuid

from capture_kit import rfc3339
from mutation_client import Client
from waiting import wait_for


def event(user, name="e", at=None, **properties):
    """Property names get a dollar sign, except `alias`."""
    return {"event": name, "distinct_id": user, "uuid": str(uuid.uuid4()), **({"timestamp": rfc3339(at)} if at else {}),
            "properties": {key if key == "alias" else "$" + key: value for key, value in properties.items()}}


def identify(user, anonymous, **more):
    return event(user, "$identify", anon_distinct_id=anonymous, **more)


class Persons(Client):
    def send(self, *events, old=False, **options):
        """Uses the public token, unless a merge is forced. An old one is rejected and retried, and stays old."""
        forced = [at for at, each in enumerate(events) if each["event"] == "$merge_dangerously"]
        if forced and old:
            self.send(*events[:forced[0]], old=True)
            self.request("POST", "/batch", {"api_key": self.token, "batch": [events[forced[0]]]})
            rejected, = self.request("GET", "rejected").json["rejected"]
            assert self.request("POST", f"rejected/{rejected['id']}/retry").status == 200
            self.send(*events[forced[0] + 1:], old=True)
        elif forced:
            response = self.request("POST", "events", {"events": [{"type": "capture", **each} for each in events]},
                                    **options)
            assert response.status == 200, response.body
        elif events:
            body = {"api_key": self.token, "batch": events, "historical_migration": old}
            response = self.request("POST", "/batch", body, **options)
            assert response.status == 200 and not response.json.get("rejected"), response.body

    def find(self, user, status=200):
        return self.call("find-person", "persons?distinct_id=" + urllib.parse.quote(user), status)

    def person_id(self, user):
        return str(uuid.UUID(bytes=hashlib.sha256(f"{self.name}\0{user}".encode()).digest()[:16]))

    def remove(self, user):
        self.call("delete-person", "persons/" + self.find(user)["person_id"], 202)
        time.sleep(0.001)  # a rebuild counts events of the same millisecond as earlier than the deletion

    def cli(self, command, *args, check=0):
        return self.server.cli("person", command, self.name, *args, check=check)

    def status(self):
        return self.call("get-person-status", "persons/status", 200)

    def refusals(self):
        return self.call("list-person-refusals", "persons/refusals?limit=1000", 200)["refusals"]

    def settle(self):
        """Also waits for the persons."""
        state = super().settle()
        if state["pending"] + state["pending_mutations"]:  # the server's wait fails on what is set aside
            self.wait_for_persons()
        else:
            self.server.settle(self.name)
        return state

    def wait_for_persons(self):
        wait_for(lambda: self.status() | {"refusals": 0} == {"pending": 0, "refusals": 0})

    def view(self, name):
        if self.sql:
            text = self.sql(f"SELECT * FROM q.{name} WHERE project = '{self.name}' FORMAT JSONEachRow")
            return [json.loads(line) for line in text.split("\n") if line]
        return self.request("POST", "query", {"sql": f"SELECT * FROM {name}"}).json["data"]

    def profiles(self):
        """The views, as {"ID ID ...": properties}. Ids without a profile have None."""
        ids = sorted((row["distinct_id"], row["person_id"]) for row in self.view("person_distinct_ids"))
        persons = {row["person_id"]: json.loads(row["properties"]) for row in self.view("persons")}
        return {" ".join(name for name, owner in ids if owner == person): persons.get(person)
                for person in {*persons, *dict(ids).values()}}
