"""A stand-in for the Internet Archive behind TLS, and deliveries to it."""
import base64
import contextlib
import json
import socket
import ssl
import subprocess
import threading

from artifact_world import BODY, TUS, blake3

ACCESS, SECRET = "TheAccessKey", "TheSecretOfIt"


def certificate(folder, name):
    cert, key = folder / f"{name}.pem", folder / f"{name}.key"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                    "-days", "2", "-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost",
                    "-keyout", key, "-out", cert], check=True,
                   capture_output=True)
    return cert, key


def pump(source, to):
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            to.sendall(data)
    with contextlib.suppress(OSError):
        to.shutdown(socket.SHUT_WR)


class Tls:
    """A port that takes the TLS away; counts connections whose handshake was done."""

    def __init__(self, url, cert, key):
        host, port = url.removeprefix("http://").rsplit(":", 1)
        self.to, self.done = (host, int(port)), 0
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(cert, key)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"https://localhost:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, raw):
        with contextlib.suppress(OSError), self.context.wrap_socket(raw, server_side=True) as near:
            self.done += 1
            with socket.create_connection(self.to) as far:
                back = threading.Thread(target=pump, args=(far, near), daemon=True)
                back.start()
                pump(near, far)
                back.join(60)

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


def deliver_one(server, workdir, content):
    """The object id of an accepted file of a project that delivers to the Archive."""
    keys = workdir / "keys"
    keys.touch(mode=0o600)
    keys.write_text(f"{ACCESS}\n{SECRET}\n")
    settings = {"sink": "internet_archive", "credentials_file": str(keys), "identifier": "tls-{{OBJECT_ID}}",
                "require_key": False}
    made = server.request("POST", "/api/v1/projects", json.dumps({"id": "films", "artifacts": settings}),
                          {"Content-Type": "application/json"}, unix=True)
    assert made.status == 201, made.body
    fields = {"project": "films", "filename": "a.bin", "checksum": f"blake3:{blake3(content)}"}
    metadata = ",".join(f"{n} {base64.b64encode(v.encode()).decode()}" for n, v in fields.items())
    made = server.request("POST", "/files/",
                          headers={**TUS, "Upload-Length": str(len(content)), "Upload-Metadata": metadata})
    assert made.status == 201, made.body
    path = made.headers["location"].removeprefix("https://films.example.org")
    assert server.request("PATCH", path, content, {**BODY, "Upload-Offset": "0"}).status == 204
    return path.rsplit("/", 1)[1]


def delivery(server, object_id):
    return server.get(f"/api/v1/artifacts/{object_id}", unix=True).json.get("delivery") or {}
