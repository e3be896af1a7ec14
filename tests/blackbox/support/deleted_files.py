"""Uploads whose name, metadata and bytes can be searched for, and their deletion."""
import base64
import contextlib
import os

from artifact_world import BODY, TUS
from live_files import live_paths
from mutation_client import Client
from waiting import wait_for

FLAGS = ("--generation-bytes", "1MiB", "--min-free-bytes", "1")


def encoded(text):
    return base64.b64encode(text.encode()).decode()


class Upload:
    def __init__(self, content=None):
        self.name, self.owner, self.id = os.urandom(9).hex() + ".jpg", os.urandom(9).hex(), None
        self.content = content or os.urandom(24) * 200
        self.metadata = {"Upload-Metadata": f"filename {encoded(self.name)},owner {encoded(self.owner)}"}

    def traces(self, folder):
        """The files below the folder that hold any of it."""
        texts = self.name, self.owner, encoded(self.name), encoded(self.owner)
        needles = [self.content[-24:], *(text.encode() for text in texts)]
        found = []
        for path in live_paths(folder):
            with contextlib.suppress(FileNotFoundError):
                content = path.read_bytes() if path.is_file() and path.parent.name != "reserve" else b""
                if any(needle in content for needle in needles):
                    found.append(str(path.relative_to(folder)))
        return found


class Files(Client):
    """A project that delivers to a directory."""

    def __init__(self, server, workdir, *options):
        super().__init__(server)
        self.place = workdir / self.name
        self.place.mkdir()
        self.set("--no-require-key", "--directory", self.place, "--no-require-checksum", *options)

    def cli(self, *args, check=0):
        return self.server.cli(*map(str, args), check=check)

    def set(self, *options):
        self.cli("project", "set", self.name, *options)

    def create(self, body, headers):
        response = self.server.request("POST", f"/files/?project={self.name}", body, headers)
        assert response.status == 201, response.body
        return response.headers["location"][-32:]

    def upload(self, content=None, parts=False):
        file = Upload(content)
        if parts:
            ids = [self.create(half, {**BODY, "Upload-Concat": "partial", "Upload-Length": str(len(half))})
                   for half in (file.content[:1000], file.content[1000:])]
            final = "final;" + " ".join(f"/files/{id}" for id in ids)
            file.id = self.create(b"", {**TUS, **file.metadata, "Upload-Concat": final})
        else:
            file.id = self.create(file.content, {**BODY, **file.metadata, "Upload-Length": str(len(file.content))})
        return file

    def show(self, file):
        return self.call("get-artifact", f"/api/v1/artifacts/{file.id}", 200)

    def wait_state(self, file, state):
        wait_for(lambda: (self.show(file)["delivery"] or {}).get("state") == state, state)
        return file

    def verified(self, **options):
        return self.wait_state(self.upload(**options), "verified")

    def purged(self, file):
        wait_for(lambda: self.show(file)["local"].get("purged_at"))
        return file

    def ask(self, file, query="", key=None):
        response = self.request("DELETE", f"/api/v1/artifacts/{file.id}{query}", key=key)
        return self.contract.check("delete-artifact", response)

    def finish(self, file):
        wait_for(lambda: self.ask(file).status == 204, lambda: self.ask(file).body)
        assert file.traces(self.server.data) == []

    def remove(self, file, query="", key=None):
        """Deletes the file completely, and returns the first response's destination."""
        first = self.ask(file, query, key)
        assert first.status == 202, first.body
        self.finish(file)
        return first.json["destination"]

    def is_intact(self, file):
        kept = (self.server.data / "uploads" / file.id).read_bytes() == file.content
        return kept and self.show(file)["filename"] == file.name

    def problems(self):
        return {each["code"]: each for each in self.request("GET", "/api/v1/status").json["problems"]}
