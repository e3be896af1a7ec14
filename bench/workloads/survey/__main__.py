"""The CPU time of everyday jobs at two sizes, each against a plain baseline (bench/README.md).

    python3 -m bench.workloads.survey BUILD

Settings: SCALES='1 10' STEPS='events imports files history'.
"""

import os
import pathlib
import tempfile

from bench.peers.peers import free_port
from bench.workloads.survey import events, files, history, imports
from bench.workloads.survey.meter import BUILD
from tests.blackbox.support.real_minio import Minio

SCALES = [float(word) for word in os.environ.get("SCALES", "0.2" if os.environ.get("SMOKE") else "1 10").split()]
STEPS = {"events": (events.measure, 10_000), "imports": (imports.measure, 10_000), "files": (files.measure, 1000),
         "history": (history.measure, 50_000)}


def main() -> None:
    parent = pathlib.Path(os.environ.get("DATA", BUILD / "bench-data"))
    parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=parent) as folder, Minio(folder, free_port()) as minio:
        for step in os.environ.get("STEPS", " ".join(STEPS)).split():
            measure, unit = STEPS[step]
            for scale in SCALES:
                measure(minio, int(unit * scale))


main()
