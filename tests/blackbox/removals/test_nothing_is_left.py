"""A unique text is planted in every kind of place where users' data can arrive. After a removal, it is neither in the
decoded contents of the data directory nor in a new backup. A feature that stores users' data needs a place here."""
import base64
import json
import secrets

import pytest
from artifact_world import BODY
from capture_world import Far
from deleted_files import FLAGS, Files, Upload
from disk_site import merging, warc
from mutation_client import Client
from person_client import event, identify
from stored_text import holders
from user_erasures import Erasures, places
from waiting import HANG_SECONDS
from webhook_kit import receiver, start  # noqa: F401 (fixtures)

pytestmark = [pytest.mark.integration, pytest.mark.costly]


def content():
    return secrets.token_hex(12).encode() * 200


class Site(Files, Erasures):
    """Remembers its texts by the place in which it has planted them."""

    def __init__(self, server, workdir):
        super().__init__(server, workdir)
        self.sql, self.workdir, self.texts = Far(server).ask, workdir, {}

    def text(self, place):
        return self.texts.setdefault(place, "t" + secrets.token_hex(12))

    def plant_events(self, webhook):
        user, text = self.text("distinct ID"), self.text
        webhook.respond = lambda items: 500
        self.call("create-pipeline", "pipelines", 201, {"url": webhook.url})
        self.send(event(text("anonymous ID"), "$pageview", current_url="https://example.org/" + text("page"),
                        referrer=f"https://{text('referrer')}.example/", session_id=text("session"),
                        note=text("property")),
                  identify(user, text("anonymous ID"), set={"email": text("profile")},
                           set_once={"a": text("first value")}),
                  event(user, text("event name"), set={"replaced": text("replaced value")}),
                  event(user, set={"replaced": "now", "long": text("long value") * 500}),
                  identify("bob", "bob's device", set={"a": 1}))
        self.request("POST", "/batch/", {"api_key": self.token, "batch": [
            {"distinct_id": user, "note": text("rejected event")},
            {"distinct_id": user, "note": text("long rejected") * 900}]})
        corrected = self.capture(distinct_id=user, properties={"note": text("original")})
        self.correct(corrected, {"event": "e", "distinct_id": user, "properties": {"note": text("correction")}})
        Client.settle(self)
        self.wait_for_persons()
        self.request("POST", "query", {"sql": "SELECT * FROM sessions"})

    def plant_file(self, place, file):
        self.texts |= {f"{place}: name": file.name, f"{place}: metadata": file.owner}
        if len(file.content) < 1 << 16:
            self.texts[f"{place}: bytes"] = file.content[:24].decode()
        return file

    def plant_files(self):
        return [self.plant_file("file", self.verified(content=content())),
                self.plant_file("file in parts", self.verified(content=content(), parts=True))]

    def plant_the_rest(self):
        self.set("--name", self.text("project name"))
        self.cli("saved-query", "save", self.name, "q", f"SELECT '{self.text('saved query')}'")
        unfinished = self.plant_file("unfinished upload", Upload(secrets.token_hex(12).encode()))
        self.create(unfinished.content, {**BODY, **unfinished.metadata, "Upload-Length": "1000"})
        self.set("--retention", "1s")
        self.purged(self.plant_file("purged file", self.verified(content=content())))
        del self.texts["purged file: bytes"]
        self.set("--retention=")
        self.plant_files()
        self.set(*merging(max_wait="1s"))
        self.cli("sinks", "pause")
        members = [self.plant_file(f"merged file {n}", self.upload(warc(0.1))) for n in range(3)]
        self.send(event(self.text("queued event")), event(self.text("unfinished erasure")))
        self.cli("sinks", "resume")
        for member in members:
            self.wait_state(member, "verified")
        self.cli("sinks", "pause")
        self.send(event("cat", note=self.text("queued property")))
        self.start(self.text("unfinished erasure"), reason=self.text("reason"))

    def left_in(self, folder):
        """The places whose text is there, with the files."""
        forms = {form: place for place, text in self.texts.items()
                 for form in (text, base64.b64encode(text.encode()).decode())}
        return {(forms[form], path) for path, form in holders(folder, forms)}

    def left_in_new_backup(self):
        self.cli("backup", self.workdir / "backup")
        return self.left_in(self.workdir / "backup")

    def check_planted(self):
        assert {place for place, _ in self.left_in(self.server.data)} == set(self.texts)


@pytest.mark.parametrize("removal", ["erase", "delete files", "delete project"])
def test_nothing_is_left(start, receiver, workdir, removal):  # noqa: F811
    server = start(*FLAGS)
    site, other = Site(server, workdir), Site(server, workdir)
    other.send(event("ann", set={"a": other.text("another project")}))
    if removal == "erase":
        site.plant_events(receiver)
        site.check_planted()
        report = json.loads(site.cli("person", "erase", site.name, site.text("distinct ID"), "--yes", "--json").stdout)
        assert "sqlite_fragments" not in places(report, "kept")
    elif removal == "delete files":
        files = site.plant_files()
        site.check_planted()
        for file in files:
            site.cli("artifact", "delete", file.id, "--yes")
    else:
        site.plant_events(receiver)
        site.plant_the_rest()
        site.check_planted()
        assert site.request("DELETE", f"/api/v1/projects/{site.name}").status == 202
        site.cli("sinks", "resume")
        site.cli("project", "delete", site.name, "--yes", "--wait", HANG_SECONDS)
    assert site.left_in(server.data) == set()
    assert site.left_in_new_backup() == set()
    assert other.left_in(workdir / "backup")
    site.cli("verify")
