"""Loopback ports for programs that a test starts, restarts or expects to be absent.

A process reserves a block of ports by binding an abstract Unix socket with the block's name, which the kernel releases
when the process ends. It returns each port of the block once. `freePort` in tests/clients/server.mjs does the same.
"""
import contextlib
import errno
import pathlib
import random
import socket
import threading
from collections.abc import Iterator

LOWEST = 10100  # browsers and fetch() refuse some ports, of which 10080 is the highest
BLOCK = 50
_reservations: list[socket.socket] = []
_lock = threading.Lock()


def blocks() -> list[int]:
    """The first port of each block. The kernel gives none of their ports to a connection or a listener on port 0."""
    low, high = map(int, pathlib.Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    return [first for first in range(LOWEST, 65536 - BLOCK, BLOCK) if first + BLOCK <= low or first > high]


def _bind(sock: socket.socket, address: str | tuple[str, int]) -> bool:
    try:
        sock.bind(address)
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
        return False
    return True


def reserve(firsts: list[int]) -> Iterator[int]:
    """Yields the unused ports of those blocks that nobody has reserved."""
    for first in firsts:
        with contextlib.ExitStack() as stack:
            reservation = stack.enter_context(socket.socket(socket.AF_UNIX))
            if not _bind(reservation, f"\0tallyman-test-ports-{first}".ljust(108, "\0")):  # Node.js 20 pads the name
                continue
            _reservations.append(reservation)
            stack.pop_all()
        for port in range(first, first + BLOCK):
            with socket.socket() as probe:
                unused = _bind(probe, ("127.0.0.1", port))
            if unused:
                yield port


_ports = reserve(random.SystemRandom().sample(blocks(), len(blocks())))


def free_port() -> int:
    """A port that no other call returns, in any process, for as long as this process lives."""
    with _lock:
        port = next(_ports, None)
    if port is None:
        raise RuntimeError("no port is left outside net.ipv4.ip_local_port_range")
    return port
