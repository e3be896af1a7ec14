"""Clients and destinations for the data of release 0.1.0."""
import contextlib
import socket
import socketserver
import threading

import upgrade_support as support
from contract import Contract
from export_client import Export
from person_client import Persons
from tls_archive import pump
from waiting import wait_for
from webhook_kit import Hook, receiving

# The fixture stores these addresses, but nothing connects to them: the proxy maps each to a port of the current run.
WEBHOOK_ADDRESS, S3_ADDRESS = "127.0.0.1:1", "127.0.0.1:2"
QUERIES = {"events": "order by event_id", "raw_events": "order by event_id", "person_events": "order by event_id",
           "persons": "order by person_id", "person_distinct_ids": "order by distinct_id"}


class Tunnel(socketserver.StreamRequestHandler):
    def handle(self):
        port = self.server.ports.get(self.rfile.readline().decode().split()[1])
        while self.rfile.readline().strip():
            pass
        if port is None:
            self.wfile.write(b"HTTP/1.1 502 Bad Gateway\r\n\r\n")
            return
        with socket.create_connection(("127.0.0.1", port)) as upstream:
            self.wfile.write(b"HTTP/1.1 200 Connection established\r\n\r\n")
            back = threading.Thread(target=pump, args=(upstream, self.request), daemon=True)
            back.start()
            pump(self.request, upstream)
            back.join(30)


@contextlib.contextmanager
def destinations():
    """Yield a proxy with a webhook `receiver` behind it, and the `flags` for a server that uses it."""
    with receiving() as receiver, socketserver.ThreadingTCPServer(("127.0.0.1", 0), Tunnel) as proxy:
        proxy.daemon_threads, proxy.receiver, proxy.ports = True, receiver, {WEBHOOK_ADDRESS: receiver.server_port}
        proxy.flags = ["--pipeline-key-file", "pipeline.key", "--pipeline-allow", f"{WEBHOOK_ADDRESS},{S3_ADDRESS}",
                       "--outbound-proxy", f"http://127.0.0.1:{proxy.server_address[1]}", "--outbound-proxy-bypass="]
        threading.Thread(target=proxy.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()


class StoredHook(Hook):
    def __init__(self, client, path):
        self.client, self.path = client, path


class Shop(Persons, Export):
    """The fixture's project, with its webhook and its export."""

    def __init__(self, server, stored):
        self.server, self.sql, self.contract, self.name = server, None, Contract(server), "shop"
        self.token, self.path = stored["token"], stored.get("export")
        self.settings = {}  # the stored export has the default file names
        self.hook = StoredHook(self, stored.get("webhook"))

    def views(self):
        return {name: self.call("query-events", "query", 200, {"sql": f"select * from {name} {order}"})["data"]
                for name, order in QUERIES.items()}

    def status_fields(self):
        """The OpenAPI document does not list the nested fields of these responses."""
        return {path: sorted(support.response_shape(self.request("GET", path)))
                for path in ("/api/v1/status", "/api/v1/projects/shop/status", "/api/v1/projects/films/status")}

    def settle(self):
        """Polls, because the released binaries that write the fixtures cannot wait."""
        self.wait_for_persons()
        return Export.settle(self)

    def resume_work(self):
        """Resume deliveries, retry the quarantined event, and wait until the engine has everything."""
        self.server.cli("sinks", "resume", check=0)
        self.server.cli("quarantine", "retry", "shop", "--all", check=0)
        assert self.settle()["pending"] == 0
        wait_for(lambda: self.request("GET", "/api/v1/query-table").json["state"] == "ready")

    def drain_webhook(self, backlog):
        """Wait for the backlog, then have the dead letter sent."""
        self.hook.wait(delivered=backlog)
        self.call("retry-dead-letters", f"{self.hook.path}/dead-letters/retry", 202, {})
        self.hook.wait(delivered=backlog + 1, dead_letters=0)

    def wait_until_archived(self, file_id):
        wait_for(lambda: support.send(self.server, "GET", f"/api/v1/receipts/{file_id}").status == 410)

    def published(self, until):
        """Wait for the export to pass this time, pause it, and return its manifests and their rows."""
        self.wait_status(lambda status: (status["cursor"] or "") > until)
        self.call("pause-pipeline", f"{self.path}/pause", 200, {})
        manifests = list(self.manifests().values())
        rows = [row for manifest in manifests for file in manifest["files"] for row in self.read_file(manifest, file)]
        return manifests, sorted(rows, key=lambda row: int(row["event_id"]))
