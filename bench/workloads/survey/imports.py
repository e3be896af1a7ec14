"""Each format's import, a rebuild of its persons, and undoing it."""

import functools
import gzip
import pathlib
import random
import urllib.parse

from bench.peers.engine_server import request
from bench.workloads.cost import BULK_INSERT, BULK_ROWS, BULK_TABLE
from bench.workloads.import_events import exported_event, write_export
from bench.workloads.survey.meter import Site, site
from tests.blackbox.support.real_minio import Minio

# In `persons`, every event also states its person, as in PostHog's export with persons.
FORMATS = "persons", "lines", "gzip", "posthog_csv", "any_csv", "umami", "mixpanel", "amplitude"


def load_in_bulk(s: Site, lines: list[bytes]) -> None:
    for first in range(0, len(lines), BULK_ROWS):
        request(s.server.data / "engine/engine.sock", "POST", "/?query=" + urllib.parse.quote(BULK_INSERT),
                b"\n".join(lines[first:first + BULK_ROWS]).decode())


def import_file(s: Site, project: str, path: pathlib.Path) -> None:
    s.cli("import", project, path, "--yes")
    s.cli("wait", "--timeout", "3600")


def measure_rebuild(s: Site, import_seconds: float) -> None:
    engine = pathlib.Path(f"/proc/{~(s.server.engine_clock() >> 3)}")
    (engine / "clear_refs").write_text("5")  # resets the peak
    s.row("person_rebuild", s.seconds(lambda: s.cli("person", "rebuild", "persons", "--yes")), "import", import_seconds)
    peak_kib = int((engine / "status").read_text().split("VmHWM:")[1].split()[0])
    print(f"survey person_rebuild size={s.size} engine_peak_mib={peak_kib // 1024}", flush=True)


def measure(minio: Minio, size: int) -> None:
    chance = random.Random(1)
    lines = [exported_event(chance) for _ in range(size)]
    with site(minio, size) as s:
        s.server.sql("CREATE DATABASE bench ENGINE = Atomic")
        s.server.sql(BULK_TABLE)
        bulk, path = s.engine_seconds(lambda: load_in_bulk(s, lines)), s.folder / "export"
        for name in FORMATS:
            write_export(path, name, lines, 1)
            if name == "gzip":
                path.write_bytes(gzip.compress(path.read_bytes(), 1))
            project = name.replace("_", "-")
            s.cli("project", "create", project)
            s.rest()
            seconds = s.seconds(functools.partial(import_file, s, project, path))
            s.row(f"import_{name}", seconds, "bulk_load", bulk)
            if name == "persons":
                measure_rebuild(s, seconds)
        delete = "ALTER TABLE tallyman.events_v2 DELETE WHERE project = 'lines' SETTINGS mutations_sync = 2"
        statement = s.engine_seconds(lambda: s.server.sql(delete))
        s.row("undo_import", statement + s.seconds(lambda: s.cli("wait")), "its_delete", statement)
