"""Plays systemd's part for one service: readiness and the file descriptor store."""
import os
import socket
import subprocess
import uuid
from typing import Any

from waiting import HANG_SECONDS


class ServiceManager:
    def __init__(self) -> None:
        self.name = uuid.uuid4().hex
        self.notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.notifications.bind("\0" + self.name)
        self.notifications.settimeout(HANG_SECONDS)
        self.stored: dict[str, socket.socket] = {}

    def launch(self, command: list[str], env: dict[str, str], **options: Any) -> subprocess.Popen[bytes]:
        fds = [stored.fileno() for stored in self.stored.values()]
        for fd in fds:
            os.set_blocking(fd, True)
        # By way of high numbers, so that no descriptor overwrites another.
        moves = [f"{200 + n}<&{fd}-" for n, fd in enumerate(fds)] + [f"{3 + n}<&{200 + n}-" for n in range(len(fds))]
        env = {**env, "NOTIFY_SOCKET": "@" + self.name, "LISTEN_FDS": str(len(fds)),
               "LISTEN_FDNAMES": ":".join(self.stored)}
        return subprocess.Popen(["bash", "-c", f'exec {" ".join(moves)}; LISTEN_PID=$$ exec "$@"', "bash", *command],
                                env=env, pass_fds=fds, stdin=subprocess.DEVNULL, **options)

    def wait_until_ready(self) -> None:
        """Removed sockets are closed only at the end, as by a systemd that is busy."""
        removed: list[socket.socket] = []
        state: dict[str, str] = {}
        while "READY" not in state:
            message, fds, _, _ = socket.recv_fds(self.notifications, 4096, 1)
            state = dict(line.split("=", 1) for line in message.decode().splitlines())
            if "FDSTORE" in state:
                self.stored[state["FDNAME"]] = socket.socket(fileno=fds[0])
            if "FDSTOREREMOVE" in state:
                removed.append(self.stored.pop(state["FDNAME"]))
        for stale in removed:
            stale.close()

    def close(self) -> None:
        for held in self.notifications, *self.stored.values():
            held.close()
