"""Files whose records are archived in the ledger."""
import json

from archive_world import Project
from mutation_client import Client
from waiting import wait_for

ARCHIVE = ("--metadata-retention", "1s", "--release-grace", "1s")


class Files(Client):
    """A project with a directory sink and a retention of one second."""

    def __init__(self, world, *options):
        super().__init__(world.server)
        self.world, self.place, self.chain = world, world.new_directory(), world.data / "ledger" / self.name
        self.set("--no-require-key", "--directory", self.place, "--retention", "1s", *options)

    def set(self, *options):
        self.world.cli("project", "set", self.name, *options)

    def upload(self, content=None, name=None):
        return self.world.accept(Project(self.world, self.name, None, None, {}), content, name)

    def verified(self, name=None):
        file = self.upload(name=name)
        wait_for(lambda: self.world.delivery(file).get("state") == "verified")
        return file

    def purged(self, *files):
        wait_for(lambda: all(self.show(file)["local"].get("purged_at") for file in files))
        return files

    def show(self, file, status=200):
        response = self.request("GET", f"/api/v1/artifacts/{file.id}")
        assert response.status == status, response.body
        return response.json

    def release(self, *files, key=None):
        body = {"object_ids": [getattr(file, "id", file) for file in files]}
        return [row["status"] for row in self.call("release-artifacts", "/api/v1/releases", 200, body, key)["results"]]

    def withdraw(self, file, key=None):
        return self.request("DELETE", f"/api/v1/releases/{file.id}", key=key).status

    def ledger(self):
        return self.call("get-ledger", "ledger", 200)

    def archived(self, file):
        wait_for(lambda: self.request("GET", f"/api/v1/receipts/{file.id}").status == 410)
        gone = self.show(file, 410)
        assert gone["record"]["receipt"] == json.loads(file.receipt)
        return gone

    def content_of(self, record):
        at = record["delivery"]
        payload = (self.place / at["identifier"] / at["files"][0]["name"]).read_bytes()
        return payload[at["offset"]:][:record["receipt"]["size_bytes"]]

    def query(self, file, key):
        body = {"object_ids": [file.id]}
        return self.call("query-artifacts", "/api/v1/artifacts/query", 200, body, key)["artifacts"][0]
