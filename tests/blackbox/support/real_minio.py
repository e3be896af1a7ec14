"""A real MinIO on loopback, a small independent S3 client, and a relay that injects faults."""

import contextlib
import hashlib
import hmac
import http.client
import http.server
import pathlib
import secrets
import shutil
import subprocess
import threading
import time
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

ROOT = pathlib.Path(__file__).resolve().parents[3]


def find_binary():
    install = [ROOT / "scripts" / "conda-install", "minio", "minio-server"]
    return shutil.which("minio") or subprocess.check_output(install, text=True).strip() + "/minio"


def exchange(port, method, target, body=b"", headers=()):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(method, target, body, dict(headers))
        response = connection.getresponse()
        return response.status, dict(response.getheaders()), response.read()


class Minio:
    region = "eu-test-1"
    access_key = "tallyman-test"

    def __init__(self, path, port):
        self.path, self.port = pathlib.Path(path), port
        self.url = f"http://127.0.0.1:{port}"
        self.secret_key = secrets.token_hex(16) + "+/"

    def start(self):
        self.path.mkdir(exist_ok=True)
        environment = {"HOME": str(self.path), "MINIO_UPDATE": "off", "MINIO_BROWSER": "off",
                       "MINIO_ROOT_USER": self.access_key, "MINIO_ROOT_PASSWORD": self.secret_key,
                       "MINIO_SITE_REGION": self.region, "AWS_EC2_METADATA_DISABLED": "true"}
        command = [find_binary(), "server", "--address", f"127.0.0.1:{self.port}", self.path / "objects"]
        with open(self.path / "log", "ab") as log:
            self.process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline and self.process.poll() is None:
            with contextlib.suppress(OSError):
                if self.request("GET", "/")[0] == 200:
                    return self
            time.sleep(0.05)
        self.kill()
        raise AssertionError("MinIO did not start:\n" + (self.path / "log").read_text())

    def kill(self, *_):
        self.process.kill()
        self.process.wait(30)

    __enter__, __exit__ = start, kill

    def request(self, method, path, body=b"", query=()):
        """Returns the status, headers and body of a signed request."""
        now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        headers = {"host": f"127.0.0.1:{self.port}", "x-amz-content-sha256": digest, "x-amz-date": now}
        path, query, names = quote(path), urlencode(sorted(dict(query).items()), quote_via=quote), ";".join(headers)
        canonical = "\n".join([method, path, query, *map(":".join, headers.items()), "", names, digest])
        scope = f"{now[:8]}/{self.region}/s3/aws4_request"
        text = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"
        key = f"AWS4{self.secret_key}".encode()
        for part in [*scope.split("/"), text]:
            key = hmac.digest(key, part.encode(), "sha256")
        headers["authorization"] = (f"AWS4-HMAC-SHA256 Credential={self.access_key}/{scope},"
                                    f"SignedHeaders={names},Signature={key.hex()}")
        return exchange(self.port, method, f"{path}?{query}", body, headers)

    def bucket(self, name=None):
        """Creates an empty bucket."""
        bucket = Bucket(self, name or "test-" + secrets.token_hex(6))
        bucket.put("", b"")
        return bucket


class Bucket:
    def __init__(self, minio, name):
        self.minio, self.name = minio, name

    def call(self, method, key, body=b"", query=()):
        status, _, content = self.minio.request(method, f"/{self.name}/{key}", body, query)
        assert status in (200, 204), content
        return content

    def get(self, key):
        return self.call("GET", key)

    def put(self, key, body):
        self.call("PUT", key, body)

    def delete(self, key):
        self.call("DELETE", key)

    def _listing(self, query):
        return [key.text for key in ElementTree.fromstring(self.call("GET", "", query=query)).iterfind(".//{*}Key")]

    def keys(self, prefix=""):
        found = []
        while page := self._listing({"prefix": prefix, "marker": found[-1] if found else ""}):
            found += page
        return found

    def open_uploads(self, key):
        return len(self._listing({"prefix": key, "uploads": ""}))


class RelayHandler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def forward(self):
        return exchange(self.server.upstream, self.command, self.path, self.body, self.headers)

    def relay(self):
        length = int(self.headers.get("Content-Length", 0))
        self.body = self.rfile.read(length)
        del self.headers["Expect"]
        response = self.server.intercept(self) if len(self.body) == length else None
        self.close_connection = True
        if response is not None:
            status, headers, body = response
            self.send_response_only(status)
            for name, value in {"Content-Length": len(body), **headers, "Connection": "close"}.items():
                if name != "Transfer-Encoding":
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

    def handle(self):
        with contextlib.suppress(OSError):  # Tests kill either side.
            super().handle()

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = relay


class S3Relay(http.server.ThreadingHTTPServer):
    """Set `intercept` to a function of the request that returns (status, headers, body), or None to hang up."""

    def __init__(self, minio):
        super().__init__(("127.0.0.1", 0), RelayHandler)
        self.upstream, self.port = minio.port, self.server_address[1]
        self.url = f"http://127.0.0.1:{self.port}"
        self.reset()
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def reset(self):
        self.intercept = RelayHandler.forward

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()
