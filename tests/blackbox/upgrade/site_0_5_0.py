"""Steps on the data of release 0.5.0."""
import copy
import json

import site_0_3_0
from session_checks import ask
from site_0_1_0 import StoredHook
from waiting import wait_for
from world import SANITIZED


class Site(site_0_3_0.Site):
    """`blog` has the export, and `scans` the uploads with metadata. Each file in `imports` has a project."""

    def open(self):
        """The server reads the columns' states from ClickHouse in the background, a moment after queries work."""
        super().open()
        wait_for(lambda: b'"building"' not in self.request("GET", "/api/v1/projects/shop/columns").body, "the columns")
        return self

    def project(self, name):
        other = copy.copy(self)
        other.name = name
        return other

    def import_files(self):
        """Returns the totals of each file."""
        names = sorted(path.name for path in (self.server.data.parent / "imports").iterdir())
        if SANITIZED:
            names.remove("parquet")  # the command loads libchdb, which crashes under a sanitizer
        return {name: json.loads(self.server.cli("import", name, f"imports/{name}", "--timezone", "UTC", "--json",
                                                 check=0).stdout)
                for name in names}

    def imported(self):
        """The stored rows of the imports, and the number of persons that they have built."""
        projects = tuple(self.stored["imports"])
        rows = self.table("SELECT project, uuid, event, distinct_id, timestamp, properties "
                          f"FROM tallyman.events_v2 FINAL WHERE project IN {projects} ORDER BY event_id")
        persons = {name: ask(self.project(name), "query", {"sql": "select count() from persons"})["data"]
                   for name in projects}
        return {"rows": rows, "persons": persons}

    def file_notices(self, receiver, **review):
        """Resumes the webhook of `scans`, and returns the metadata that it sends, by file."""
        hook = StoredHook(self.project("scans"), self.stored["notices"])
        hook.do("resume", **review)
        hook.wait(delivered=len(self.stored["metadata"]))
        return {item["data"]["object_id"]: item["data"]["metadata"] for item in receiver.items}

    def contents(self):
        return {**super().contents(), "saved_reports": self.request("GET", "saved-reports").json,
                "page_groups": self.request("GET", "/api/v1/projects/shop").json["page_groups"]}
