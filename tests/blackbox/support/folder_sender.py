"""Sends a folder to a project of a real server."""
import json

from put_sender import Sender, receipts


class FolderSender(Sender):
    def __init__(self, world, project, path, files):
        super().__init__(path)
        del self.env["TALLYMAN_TOKEN"]
        self.world, self.project, self.folder = world, project, path / "scans"
        self.server_options = ["--data", world.data]
        for name, content in files.items():
            self.write(name, content)

    def write(self, name, content):
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_bytes(content)

    def send(self, *options, code=0, operand=None):
        """The object ID or the error code of each file, by its name."""
        result = self.run("put", self.project, *self.server_options, "--json", *options, operand or self.folder)
        self.message = result.stderr.decode(errors="replace")
        assert result.returncode == code, self.message
        return {line["file"].removeprefix(f"{self.folder}/"):
                line["receipt"]["object_id"] if "receipt" in line else line["error"]["code"]
                for line in receipts(result)}

    def forget(self):
        """As a new container does."""
        (self.sessions / "folders.sqlite").unlink()

    def ask(self, headers=None, **question):
        return self.world.server.request("POST", "/files/receipts", json.dumps({"project": self.project, **question}),
                                         headers, unix=headers is None)

    def key(self, project=None, scopes="artifacts:write"):
        made = self.world.cli("key", "create", project or self.project, "--name", "k", "--scopes", scopes, "--json")
        return json.loads(made.stdout)["token"]
