"""Builds a site that uses the site script with its defaults, for the step `pages` of the benchmark `age`.

Every event is really captured, under a clock that moves through the site's days. So the daily IDs, their links and
the days of arrival are the server's own. A day's visits depend only on how long ago it is, so that sites of any age
have the same recent days.
"""

import datetime as dt
import json
import os
import pathlib
import random
import struct
import subprocess
import time
from collections.abc import Iterator
from typing import Any, TypeVar

from bench.peers.engine_server import request, serve
from bench.workloads.age_site import DAY_S, today

SIGNED_IN = 0.7  # of the visitors
USERS_FOR_EACH_VISITOR = 2  # who may come on a given day
USER_DAYS = 200  # after which they have all been replaced
EVENTS_FOR_EACH_VISITOR = 4  # on average
VISIT_S_MAX = 400
REQUESTS_A_DAY = 6
HOST = "shop.example"
PATHS = ["/", "/pricing", "/docs", "/about", *(f"/blog/post-{n}" for n in range(60))]
APP_PATHS = ["/app", "/app/orders", "/app/settings", "/app/reports"]
REFERRERS = ["$direct", "www.google.com", "news.ycombinator.com", "t.co", *(f"site{n}.example" for n in range(40))]
DEVICES = [("Windows", "Desktop", "Chrome"), ("iOS", "Mobile", "Mobile Safari"), ("Mac OS X", "Desktop", "Safari"),
           ("Android", "Mobile", "Chrome"), ("Linux", "Desktop", "Firefox")]
ZONES = [("Europe/Berlin", -60), ("Europe/London", 0), ("Europe/Paris", -60), ("Europe/Warsaw", -60)]

Event = dict[str, Any]
Choice = TypeVar("Choice")


def popular(chance: random.Random, choices: list[Choice]) -> Choice:
    return choices[int(len(choices) * chance.random() ** 3)]


def visit(chance: random.Random, start_s: float, days_ago: int, visitors: int) -> Iterator[Event]:
    """The events that the script sends for one visit. `$ip` stands for the address of its requests."""
    (system, kind, browser), (zone, offset) = popular(chance, DEVICES), popular(chance, ZONES)
    device = {"$lib": "tallyman.js", "$cookieless_mode": "device", "$host": HOST, "$os": system, "$device_type": kind,
              "$raw_user_agent": f"Mozilla/5.0 ({system}) {browser}/150.0.{chance.getrandbits(30)}",
              "$browser": browser, "$timezone": zone, "$timezone_offset": offset,
              "$ip": f"198.18.{chance.randrange(256)}.{chance.randrange(256)}"}
    user, path, referrer = "", popular(chance, PATHS), popular(chance, REFERRERS)

    def event(name: str, properties: Event) -> Event:
        nonlocal start_s
        start_s += chance.uniform(1, 60)
        uuid = f"{int(start_s * 1000):012x}7{chance.getrandbits(12):03x}8{chance.getrandbits(60):015x}"
        return {"event": name, "uuid": f"{uuid[:8]}-{uuid[8:12]}-{uuid[12:16]}-{uuid[16:20]}-{uuid[20:]}",
                "timestamp": dt.datetime.fromtimestamp(start_s, dt.UTC).isoformat(timespec="milliseconds"),
                "distinct_id": user or "$posthog_cookieless",
                "properties": device | {"$is_identified": bool(user), "$current_url": f"https://{HOST}{path}",
                                        "$pathname": path} | properties}

    def scrolled() -> Event:
        return {"$prev_pageview_pathname": path, "$prev_pageview_max_scroll_percentage": round(chance.random(), 2)}

    campaign = {"utm_source": "newsletter", "utm_campaign": f"week-{days_ago // 7}"} if chance.random() < 0.1 else {}
    yield event("$pageview", {"$referrer": referrer if referrer == "$direct" else f"https://{referrer}/",
                              "$referring_domain": referrer} | campaign)
    if chance.random() < SIGNED_IN:
        users = USERS_FOR_EACH_VISITOR * visitors
        number = days_ago * users // USER_DAYS + chance.randrange(users)
        user = f"user-{number}"
        yield event("$identify", {"$anon_distinct_id": "$posthog_cookieless",
                                  "$set": {"email": f"{user}@mail.example", "name": f"User {number}"}})
    if user or chance.random() < 0.6:
        previous, path = scrolled(), popular(chance, APP_PATHS if user else PATHS)
        yield event("$pageview", {"$referring_domain": HOST} | previous)
    if user and chance.random() < 0.6:
        yield event(popular(chance, ["order_placed", "signup", "invite_sent"]),
                    {"plan": popular(chance, ["free", "pro", "team"]), "amount": chance.randrange(5, 200)})
    yield event("$pageleave", scrolled())


def new_visit(visitors: int) -> list[Event]:
    """One that has just ended."""
    return list(visit(random.Random(), time.time() - VISIT_S_MAX, 0, visitors))


def create(build: pathlib.Path, data: pathlib.Path, days: int, visitors: int, program: str = "") -> None:
    """The site's last day is yesterday."""
    data.parent.mkdir(parents=True, exist_ok=True)
    shift, library = (data.resolve().with_name(name) for name in ("seconds-ahead", "moving-clock.so"))
    subprocess.run(["cc", "-D_GNU_SOURCE", f'-DAHEAD_FILE="{shift}"', "-include", "tests/clock/moving.h", "-shared",
                    "-fPIC", "-o", library, "tests/clock/ahead.c"], check=True)
    first_day, span_s = today() - days, (DAY_S - 2 * 3600) // REQUESTS_A_DAY

    def set_clock(to_s: int) -> None:
        with shift.open("r+b") as file:
            file.write(struct.pack("l", to_s - int(time.time())))

    shift.touch()
    set_clock(first_day * DAY_S)
    os.environ["LD_PRELOAD"] = str(library)
    with serve(build, data, "--listen", "", program=program) as server:
        del os.environ["LD_PRELOAD"]
        token = server.api("projects", {"id": "bench"})["capture_token"]
        for day in range(first_day, first_day + days):
            days_ago = first_day + days - day
            chance = random.Random(days_ago)
            for start_s in range(day * DAY_S, day * DAY_S + REQUESTS_A_DAY * span_s, span_s):
                starts = sorted(start_s + chance.random() * (span_s - VISIT_S_MAX)
                                for _ in range(visitors // REQUESTS_A_DAY))
                batch = [event for at in starts for event in visit(chance, at, days_ago, visitors)]
                set_clock(start_s + span_s)
                request(data / "tallyman.sock", "POST", "/batch", json.dumps({"api_key": token, "batch": batch}))
            if days_ago % 10 == 1:
                server.wait_until_delivered()
