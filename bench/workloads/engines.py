"""The eight everyday questions on an external ClickHouse against the embedded engine, each first after a restart.

    python3 -m bench.workloads.engines BUILD

It takes the settings and the data of `queries`, and bench/README.md describes the method.
"""

import contextlib
import functools
import os
import pathlib
import statistics
import sys
import time
from collections.abc import Callable, Iterator

from bench.peers.engine_server import Server, data_directory, serve
from bench.peers.external_server import ExternalCopy
from bench.workloads import queries, questions

KEPT_AS = f"{queries.KEPT_AS}x1"
LONG_LIMIT = "--query-time-ms", "2min"  # a report that reaches its limit is repeated on a sample
Start = Callable[[], contextlib.AbstractContextManager[Server]]


def prepare(build: pathlib.Path, data: pathlib.Path, program: str = "") -> None:
    with serve(build, data, "--listen", "", program=program) as server:
        queries.load(build, server, 1)
        queries.age(server)
        queries.warm_up(server)
        server.api("wait", {"timeout": 3600})


def ask_twice(start: Start, sql: str) -> tuple[list[float], queries.Rows]:
    seconds = []
    with start() as server:
        server.api("wait", {})
        for _ in range(2):
            began = time.monotonic()
            rows = server.query(sql)
            seconds.append(time.monotonic() - began)
    return seconds, rows


def compare(name: str, external: Start, embedded: Start) -> list[float]:
    """Prints medians, and returns the ratios of the first and of the second request."""
    sql = questions.on_view(questions.EVERYDAY[name])
    rounds = []
    for _ in range(queries.ROUNDS):
        (ours, rows), (theirs, expected) = ask_twice(external, sql), ask_twice(embedded, sql)
        if not rows or rows != expected:
            sys.exit(f"{name}: the answers are empty or differ:\n{rows}\n{expected}")
        rounds.append([value for a, b in zip(ours, theirs) for value in (a, b, a / b)])
    medians = [statistics.median(column) for column in zip(*rounds)]
    print(f"{name:24}" + "".join(f"{value:10.3f}" for value in medians), flush=True)
    return medians[2::3]


@contextlib.contextmanager
def both(build: pathlib.Path, data: pathlib.Path, *flags: str) -> Iterator[tuple[Start, Start]]:
    """Yields what starts a server on an external ClickHouse, and what starts one on the embedded engine."""
    with data_directory(build) as copy:
        yield (ExternalCopy(build, data, copy, *flags).serve,
               functools.partial(serve, build, data, "--listen", "", *flags))


def main(build: pathlib.Path) -> None:
    with contextlib.ExitStack() as stack:
        data = stack.enter_context(data_directory(build, KEPT_AS))
        prepare(build, data)
        external, embedded = stack.enter_context(both(build, data, *LONG_LIMIT))
        print(f"{queries.EVENTS} events{'first request after a restart':>40}{'second request':>30}")
        print(f"{'seconds':24}" + f"{'external':>10}{'embedded':>10}{'ratio':>10}" * 2)
        ratios = [compare(name, external, embedded) for name in questions.EVERYDAY]
    for request, column in zip(("first", "second"), zip(*ratios)):
        print(f"{request} request: geometric mean {statistics.geometric_mean(column):.2f}, worst {max(column):.2f}")
    print(f"load average {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))
