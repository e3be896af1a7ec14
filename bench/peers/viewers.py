"""Viewers who open a shared link. They send the API requests of the console's page, and retry a 429 as it does."""

import asyncio
import dataclasses
import json
import random
import time
from typing import Any

# As in src/console/web: api.js, reports.js and traffic.js.
RETRIES_MAX, JITTER_SECONDS_MAX = 30, 8
PAGE: dict[str, Any] = {"days": 30, "interval": "day", "limit": 100}
LIVE_COUNT: dict[str, Any] = {"days": 1, "limit": 1}
SHARING = {"max_age_seconds": 30}


@dataclasses.dataclass
class Visit:
    seconds: float
    retries: int
    status: int
    body: bytes


@dataclasses.dataclass
class Link:
    port: int
    key: str
    reports: set[bytes] = dataclasses.field(default_factory=set)  # each run has its own made_at

    async def fetch(self, method: str, path: str, body: str = "") -> tuple[int, dict[str, str], bytes]:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        try:
            writer.write(f"{method} /api/v1/{path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {self.key}\r\n"
                         f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
            first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
            headers = dict(line.lower().split(": ", 1) for line in lines)
            return int(first.split()[1]), headers, await reader.readexactly(int(headers["content-length"]))
        finally:
            writer.close()

    async def visit(self, request: dict[str, Any], began: float) -> Visit:
        """A page asks who its caller is, and then for the report."""
        if (await self.fetch("GET", "session"))[0] != 200:
            raise RuntimeError("the link does not work")
        retries = 0
        while True:
            status, headers, body = await self.fetch("POST", "projects/bench/traffic", json.dumps(request))
            if status != 429 or retries == RETRIES_MAX:
                return Visit(time.monotonic() - began, retries, status, body)
            jitter = random.random() * min(2 ** retries, JITTER_SECONDS_MAX)
            await asyncio.sleep(float(headers.get("retry-after", 1)) + jitter)
            retries += 1

    def open(self, requests: list[dict[str, Any]]) -> list[Visit]:
        """Each request is one viewer's, and all begin at once."""
        async def crowd() -> list[Visit]:
            began = time.monotonic()
            return await asyncio.gather(*(self.visit(request, began) for request in requests))

        visits = asyncio.run(crowd())
        self.reports.update(visit.body for visit in visits if visit.status == 200)
        return visits
