"""A real MinIO or SeaweedFS on loopback, a small independent S3 client, and a relay that injects faults."""

import contextlib
import hashlib
import hmac
import http.client
import http.server
import json
import os
import pathlib
import secrets
import shutil
import subprocess
import threading
import time
import unittest
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from waiting import HANG_SECONDS

ROOT = pathlib.Path(__file__).resolve().parents[3]


def find_binary():
    install = [ROOT / "scripts" / "conda-install", "minio", "minio-server"]
    return shutil.which("minio") or subprocess.check_output(install, text=True).strip() + "/minio"


def exchange(port, method, target, body=b"", headers=()):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=HANG_SECONDS)) as connection:
        connection.request(method, target, body, dict(headers))
        response = connection.getresponse()
        return response.status, dict(response.getheaders()), response.read()


def credentials_file(keys):
    return "[default]\n" + "".join(f"aws_{name} = {value}\n" for name, value in keys.items())


class Minio:
    region = "eu-test-1"
    access_key = "tallyman-test"
    lenient = ()  # the settings for which any value works

    def __init__(self, path, port):
        self.path, self.port = pathlib.Path(path), port
        self.url = f"http://127.0.0.1:{port}"
        self.secret_key = secrets.token_hex(16) + "+/"

    def command(self):
        return [find_binary(), "server", "--address", f"127.0.0.1:{self.port}", self.path / "objects"]

    def ready(self):
        return self.request("GET", "/")[0] == 200

    def start(self, seconds=HANG_SECONDS):
        self.path.mkdir(exist_ok=True)
        environment = {"HOME": str(self.path), "MINIO_UPDATE": "off", "MINIO_BROWSER": "off",
                       "MINIO_ROOT_USER": self.access_key, "MINIO_ROOT_PASSWORD": self.secret_key,
                       "MINIO_SITE_REGION": self.region, "AWS_EC2_METADATA_DISABLED": "true",
                       "LD_PRELOAD": os.environ.get("LD_PRELOAD", "")}
        command = self.command()
        with open(self.path / "log", "ab") as log:
            self.process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline and self.process.poll() is None:
            with contextlib.suppress(OSError):
                if self.ready():
                    return self
            time.sleep(0.05)
        self.kill()
        raise AssertionError("The S3 server did not start:\n" + (self.path / "log").read_text())

    def kill(self, *_):
        self.process.kill()
        self.process.wait(HANG_SECONDS)

    __enter__, __exit__ = start, kill

    def request(self, method, path, body=b"", query=(), service="s3"):
        """Returns the status, headers and body of a signed request."""
        now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        headers = {"host": f"127.0.0.1:{self.port}", "x-amz-content-sha256": digest, "x-amz-date": now}
        if service == "sts":
            headers = {"content-type": "application/x-www-form-urlencoded", **headers}
        path, query, names = quote(path), urlencode(sorted(dict(query).items()), quote_via=quote), ";".join(headers)
        canonical = "\n".join([method, path, query, *map(":".join, headers.items()), "", names, digest])
        scope = f"{now[:8]}/{self.region}/{service}/aws4_request"
        text = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"
        key = f"AWS4{self.secret_key}".encode()
        for part in [*scope.split("/"), text]:
            key = hmac.digest(key, part.encode(), "sha256")
        headers["authorization"] = (f"AWS4-HMAC-SHA256 Credential={self.access_key}/{scope},"
                                    f"SignedHeaders={names},Signature={key.hex()}")
        return exchange(self.port, method, f"{path}?{query}", body, headers)

    def temporary_keys(self):
        status, _, xml = self.request("POST", "/", b"Action=AssumeRole&Version=2011-06-15", service="sts")
        assert status == 200, xml
        names = {"access_key_id": "AccessKeyId", "secret_access_key": "SecretAccessKey",
                 "session_token": "SessionToken"}
        return {name: ElementTree.fromstring(xml).findtext(".//{*}" + tag) for name, tag in names.items()}

    def bucket(self, name=None):
        """Creates an empty bucket."""
        bucket = Bucket(self, name or "test-" + secrets.token_hex(6))
        bucket.put("", b"")
        return bucket


class SeaweedFS(Minio):
    lenient = ("bucket", "region")  # It creates a missing bucket for an administrator.

    def command(self):
        from ports import free_port  # The package tests copy this module without it.
        install = [ROOT / "scripts" / "conda-install", "seaweedfs", "seaweedfs"]
        binary = subprocess.check_output(install, text=True).strip() + "/weed"
        identity = {"name": "test", "actions": ["Admin", "Read", "Write", "List"],
                    "credentials": [{"accessKey": self.access_key, "secretKey": self.secret_key}]}
        (self.path / "s3.json").write_text(json.dumps({"identities": [identity]}))
        ports = [f"-s3.port={self.port}", "-s3.port.iceberg=0"]
        for name in ("master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port",
                     "filer.port.grpc", "s3.port.grpc"):
            ports.append(f"-{name}={free_port()}")
        return [binary, "server", f"-dir={self.path}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3.ip.bind=127.0.0.1",
                "-master.telemetry=false", "-master.volumeSizeLimitMB=256", "-volume.max=2000",
                "-volume.minFreeSpace=0", "-s3", f"-s3.config={self.path}/s3.json", *ports,
                f"-s3.localSocket={self.path}/s3.sock", f"-filer.localSocket={self.path}/filer.sock"]

    def temporary_keys(self):
        raise unittest.SkipTest("SeaweedFS issues temporary keys only with further IAM setup")

    def ready(self):
        """Objects can be written a moment after buckets can be listed."""
        return self.request("PUT", "/ready/")[0] in (200, 409) and self.request("PUT", "/ready/x", b"x")[0] == 200


def chosen_store():
    return {"minio": Minio, "seaweedfs": SeaweedFS}[os.environ.get("S3_STORE", "minio")]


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
