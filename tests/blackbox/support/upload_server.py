"""A server with a project that takes uploads, and the end of its processes."""
import base64
import json
import os
import signal

from conftest import Server, tallyman


class Door:
    """A server, a project "files" that delivers into a folder, and an artifact that is verified there."""

    def __init__(self, path, *args):
        self.path = path
        self.files = path / "files"
        self.files.mkdir()
        self.server = Server(path / "data", *args, env={"TALLYMAN_ENGINE": "off"})

    def cli(self, verb, *args, want=0, **kw):
        result = tallyman(verb, "--data", str(self.server.data), *args, cwd=self.path, **kw)
        assert result.returncode == want, (verb, args, result.returncode, result.stdout, result.stderr)
        return result.stdout if want == 0 else result.stderr

    def put(self, content, name="report.txt", project="files"):
        file = self.path / name
        file.write_bytes(content)
        result = tallyman("put", str(file), "--project", project, "--data", str(self.server.data),
                          env={**os.environ, "XDG_STATE_HOME": str(self.path / "state")})
        assert result.returncode == 0, result.stderr
        return json.loads(result.stdout)

    def create(self, size, metadata=None, **headers):
        """An upload that is only begun: its path."""
        metadata = metadata or {"project": "files", "checksum": "blake3:" + "0" * 64, "filename": "part.bin"}
        words = ",".join(f"{k} {base64.b64encode(v.encode()).decode()}" for k, v in metadata.items())
        answer = self.server.request("POST", "/files/", headers={"Tus-Resumable": "1.0.0", "Upload-Length": str(size),
                                                                 "Upload-Metadata": words, **headers})
        assert answer.status == 201, (answer.status, answer.body)
        return answer.headers["location"]

    def patch(self, location, offset, content):
        return self.server.request("PATCH", location, body=content,
                                   headers={"Tus-Resumable": "1.0.0", "Upload-Offset": str(offset),
                                            "Content-Type": "application/offset+octet-stream"})


def end(pid):
    try:
        os.kill(pid, signal.SIGKILL)
    except ProcessLookupError:
        pass
