"""One S3 bucket in memory, for benchmarks that measure only the client. It checks no signatures."""

import contextlib
import http.server
import threading
import urllib.parse
from collections.abc import Iterator
from typing import Any

PAGE_KEYS = 1000


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    objects: dict[str, bytes] = {}

    def log_message(self, format: str, *args: Any) -> None:
        pass

    def respond(self, status: int, body: bytes = b"") -> None:
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def key(self) -> str:
        return self.path[1:].partition("/")[2]

    def do_PUT(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if "If-None-Match" in self.headers and self.key() in self.objects:
            self.respond(412, b"<Error><Code>PreconditionFailed</Code></Error>")
        else:
            self.objects[self.key()] = body
            self.respond(200)

    def do_DELETE(self) -> None:
        self.objects.pop(self.key(), None)
        self.respond(204)

    def do_GET(self) -> None:
        query = dict(urllib.parse.parse_qsl(self.path.partition("?")[2]))
        if "prefix" in query:
            self.list_keys(query["prefix"], query.get("continuation-token", ""))
        elif self.key() in self.objects:
            self.respond(200, self.objects[self.key()])
        else:
            self.respond(404, b"<Error><Code>NoSuchKey</Code></Error>")

    def list_keys(self, prefix: str, after: str) -> None:
        keys = sorted(key for key in list(self.objects) if key > after and key.startswith(prefix))
        page, more = keys[:PAGE_KEYS], len(keys) > PAGE_KEYS
        text = "".join(f"<Contents><Key>{key}</Key></Contents>" for key in page)
        text += f"<IsTruncated>{str(more).lower()}</IsTruncated>"
        if more:
            text += f"<NextContinuationToken>{page[-1]}</NextContinuationToken>"
        self.respond(200, f"<ListBucketResult>{text}</ListBucketResult>".encode())


@contextlib.contextmanager
def memory_bucket() -> Iterator[str]:
    """Yields the endpoint."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            Handler.objects.clear()
