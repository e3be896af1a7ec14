"""A project on the embedded engine with a part for each visit, and ways to damage a part."""
import os

from capture_world import Far
from person_client import Persons, event
from waiting import HANG_SECONDS, wait_for

LOST = "engine_events_lost"


class Site(Persons):
    def __init__(self, make_server, workdir, *flags):
        self.make_server, self.place = make_server, workdir / "backup"
        self.start(*flags)
        super().__init__(self.server, lambda sql: Far(self.server).ask(sql).strip())
        self.ready()
        self.sql("SYSTEM STOP MERGES")

    def start(self, *flags):
        self.server, self.by_uuid = self.make_server(*flags), "off" in flags

    def stop(self):
        assert self.server.stop() == 0

    def wait(self):
        """Waits for everything but lost events."""
        response = self.server.cli("wait", "--timeout", str(HANG_SECONDS))
        if response.returncode != 0:
            assert "cannot wait for lost events" in response.stderr and LOST in self.problems()

    def ready(self):
        self.wait()
        assert self.server.get("/api/v1/query-table", unix=True).json == {"state": "off" if self.by_uuid else "ready"}

    def visit(self, user):
        self.send(*(event(user, "$pageview", set={"name": user}) for _ in range(10)))
        self.wait()

    def query(self, sql):
        return self.request("POST", "query", {"sql": sql})

    def users(self, view="events"):
        response = self.query(f"SELECT distinct_id, count() AS n FROM {view} GROUP BY 1")
        assert response.status == 200, response.body
        return {row["distinct_id"]: int(row["n"]) for row in response.json["data"]}

    def expect(self, **users):
        self.ready()
        assert self.users() == self.users("raw_events") == users

    def problems(self):
        return [p["code"] for p in self.server.get("/api/v1/status", unix=True).json["problems"]]

    def table(self, name="events_v2"):
        definition = next(self.server.data.glob(f"engine/data/store/*/*/{name}.sql")).read_text()
        uuid = definition.split("'")[1]
        return self.server.data / "engine/data/store" / uuid[:3] / uuid

    def parts(self, name="events_v2"):
        """Oldest first, without the query table's progress."""
        found = [p for p in self.table(name).iterdir()
                 if (p / "primary.cidx").exists() and not p.name.startswith(("21", "tmp", "delete_tmp"))]
        return sorted(found, key=lambda p: [int(n) for n in p.name.split("_")[1:]])

    def run(self, *args, code=0):
        result = self.server.cli(*map(str, args), check=code)
        return result.stdout + result.stderr

    def backup(self, *flags, code=0):
        return self.run("backup", self.place, *flags, code=code)

    def recover(self, code=0):
        return self.run("engine", "recover", self.place, code=code)

    def expect_healthy(self):
        wait_for(lambda: set(self.problems()) <= {"backup_failing"})  # a refusal stays until the next backup
        self.run("verify")
        self.server.settle()
        assert "events_lost" not in self.delivery()


def cut(part):
    os.truncate(part / "data.bin", (part / "data.bin").stat().st_size // 2)


def flip(part, name="data.bin", at=0.5):
    with open(part / name, "r+b") as file:
        file.seek(int((part / name).stat().st_size * at))
        byte = file.read(1)
        file.seek(-1, os.SEEK_CUR)
        file.write(bytes([byte[0] ^ 1]))
