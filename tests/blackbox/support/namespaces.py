"""Hosts in private network namespaces, on a switch that can drop the packets between any of them. Needs root.

The namespaces have no names and no route to anything else. The kernel removes them with their last process.
"""
import contextlib
import ctypes
import os
import select
import socket
import socketserver
import subprocess
import threading

from tests.blackbox.support.waiting import HANG_SECONDS

CLONE_NEWNET = 0x40000000
OWN = "/proc/thread-self/ns/net"
libc = ctypes.CDLL(None, use_errno=True)


def checked(result):
    if result != 0:
        raise OSError(ctypes.get_errno(), f"cannot use a network namespace: {os.strerror(ctypes.get_errno())}")


@contextlib.contextmanager
def returning():
    """Puts the calling thread back into its present namespace."""
    with open(OWN) as own:
        try:
            yield
        finally:
            checked(libc.setns(own.fileno(), CLONE_NEWNET))


class Forwarder(socketserver.ThreadingTCPServer):
    """Listens in the namespace that creates it, and connects to the same address in the one that serves it."""

    daemon_threads = allow_reuse_address = True

    def finish_request(self, client, _):
        with contextlib.suppress(OSError), socket.create_connection(self.server_address) as upstream:
            while data := (source := select.select([client, upstream], [], [])[0][0]).recv(1 << 20):
                (upstream if source is client else client).sendall(data)


class Network(contextlib.ExitStack):
    def __init__(self, hosts):
        super().__init__()
        self.addresses = {host: f"192.0.2.{number}" for number, host in enumerate(hosts, 1)}
        self.namespaces = {}
        for host in "switch", *hosts:
            with returning():
                checked(libc.unshare(CLONE_NEWNET))
                self.namespaces[host] = self.enter_context(open(OWN))
        self.configure("switch", "ip -batch -", "link add name switch type bridge", "link set switch up")
        for host, address in self.addresses.items():
            namespace = f"/proc/{os.getpid()}/fd/{self.namespaces[host].fileno()}"
            self.configure("switch", "ip -batch -",
                           f"link add name to-{host} type veth peer name eth0 netns {namespace}",
                           f"link set to-{host} master switch up")
            self.configure(host, "ip -batch -", f"address add {address}/24 dev eth0",
                           "link set eth0 up", "link set lo up")
        self.configure("switch", "nft -f -", "add table bridge test",
                       "add chain bridge test cuts { type filter hook forward priority 0; }")

    @contextlib.contextmanager
    def inside(self, host):
        """The sockets, processes and threads that the calling thread creates meanwhile stay on that host."""
        with returning():
            checked(libc.setns(self.namespaces[host].fileno(), CLONE_NEWNET))
            yield

    def configure(self, host, command, *lines):
        with self.inside(host):
            subprocess.run(command.split(), input="\n".join(lines) + "\n", text=True, check=True, timeout=HANG_SECONDS,
                           env={"PATH": f"{os.defpath}:/usr/sbin:/sbin"})

    def drop(self, *cuts):
        """Replaces all cuts at once. Each is a pair of senders and receivers, neither of which gets an error."""
        def listed(hosts):
            return "{" + ", ".join(self.addresses[host] for host in hosts) + "}"

        self.configure("switch", "nft -f -", "flush chain bridge test cuts",
                       *(f"add rule bridge test cuts ip saddr {listed(senders)} ip daddr {listed(receivers)} drop"
                         for senders, receivers in cuts))

    def heal(self):
        self.drop()

    @contextlib.contextmanager
    def sharing(self, port, host):
        """Makes a port of the test's loopback interface appear on the host's, whatever is cut."""
        with self.inside(host):
            forwarder = Forwarder(("127.0.0.1", port), None)
        with forwarder:
            threading.Thread(target=forwarder.serve_forever, args=[0.1]).start()
            try:
                yield
            finally:
                forwarder.shutdown()
