"""Deletions that earlier releases began delete no files. Their upload metadata still does not outlive both the local
copy and the project."""
import base64
import json

import pytest
from artifact_world import BODY, ENV, TUS
from mutation_client import delete_as_in_earlier_releases, edit_database
from waiting import HANG_SECONDS, wait_for

pytestmark = [pytest.mark.integration, pytest.mark.no_engine]


def holders(folder, email):
    forms = email, base64.b64encode(email)
    return [path for path in folder.rglob("*") if path.is_file() and path.parent.name != "reserve"
            and any(form in path.read_bytes() for form in forms)]


def send(server, project, email):
    return server.request("POST", f"/files/?project={project}", b"x", {
        **TUS, **BODY, "Upload-Length": "1", "Upload-Metadata": "email " + base64.b64encode(email).decode()
    }).headers["location"][-32:]


def test_a_deletion_removes_only_its_own_projects_metadata(make_server, workdir):
    server = make_server("--min-free-bytes", "1", "--generation-bytes", "1MiB", env=ENV)
    (workdir / "out").mkdir()

    def cli(*args):
        server.cli(*map(str, args), check=0)

    def upload(project, email, retention="1s"):
        cli("project", "create", project, "--no-require-key", "--directory", workdir / "out", "--no-require-checksum",
            "--retention", retention)
        id = send(server, project, email)
        cli("artifact", id, "--wait", str(HANG_SECONDS))
        return server.data / f"proofs/{id}.info"

    def wait_purged():
        wait_for(lambda: not any(server.data.glob("packages/*")))

    deleted, other = upload("films", b"first@example.org"), upload("other", b"other@example.org")
    wait_purged()
    content = deleted.read_bytes()
    cli("backup", workdir / "backup")
    delete_as_in_earlier_releases(server, "films")
    assert not deleted.exists()

    upload("late", b"late@example.org", "4s")  # its local copy outlives the project
    delete_as_in_earlier_releases(server, "late")
    namesake = upload("films", b"namesake@example.org")
    wait_purged()
    assert server.stop() == 0
    assert holders(server.data, b"late@example.org") == []

    for leftover in content, content[:-9]:  # as version 0.5.0 left it, and damaged
        deleted.write_bytes(leftover)
        server.start()
        wait_for(lambda: not deleted.exists())
        assert server.stop() == 0
    cli("backup", workdir / "backup", "--keep", 1)
    cli("verify")
    assert holders(server.data, b"first@example.org") == holders(workdir / "backup", b"first@example.org") == []
    assert set(server.data.glob("proofs/*.info")) == {other, namesake}


class Projects:
    """A server whose projects take files without checksums."""

    def __init__(self, make_server, workdir):
        self.server = make_server("--min-free-bytes", "1", "--generation-bytes", "1MiB", env=ENV)
        self.place = workdir / "out"
        self.place.mkdir()

    def cli(self, *args):
        return self.server.cli(*map(str, args), check=0).stdout

    def create(self, project, *options):
        self.cli("project", "create", project, "--directory", self.place, "--no-require-checksum", "--no-require-key",
                 *options)

    def deliver(self, project, email):
        id = send(self.server, project, email)
        self.cli("artifact", id, "--wait", HANG_SECONDS)
        return id

    def give_up(self, project, email):
        """Gives up an undelivered file whose receipt is damaged."""
        self.cli("sinks", "pause")
        id = send(self.server, project, email)
        (self.server.data / f"receipts/{id}.json").write_text("damaged")
        self.cli("park", "give-up", id)
        wait_for(lambda: id not in self.cli("deliveries", "--json"))
        self.cli("sinks", "resume")
        return id

    def delete(self, project):
        self.cli("project", "delete", project, "--yes", "--wait", HANG_SECONDS)


def test_files_without_a_readable_receipt_lose_their_metadata_too(make_server, workdir):
    projects = Projects(make_server, workdir)
    server = projects.server
    projects.create("films", "--retention", "1s")
    projects.create("other")
    purged = projects.deliver("films", b"purged@example.org")
    wait_for(lambda: not any(server.data.glob("packages/*")))
    given_up = projects.give_up("films", b"lost@example.org")
    other = projects.give_up("other", b"other@example.org")
    assert server.stop() == 0
    for lost in f"receipts/{purged}.json", "proofs/*.json", "delivery.sqlite*":
        for path in server.data.glob(lost):
            path.unlink()
    assert holders(server.data, b"purged@example.org") and holders(server.data, b"lost@example.org")
    server.start()
    projects.delete("films")
    assert not any(server.data.glob(f"uploads/{given_up}*"))

    projects.create("films")
    namesake = projects.give_up("films", b"namesake@example.org")
    projects.create("empty")
    projects.delete("empty")  # every deletion looks at all files again
    assert server.stop() == 0
    assert holders(server.data, b"purged@example.org") == holders(server.data, b"lost@example.org") == []
    assert holders(server.data, b"other@example.org") == [server.data / f"uploads/{other}.info"]
    assert holders(server.data, b"namesake@example.org") == [server.data / f"uploads/{namesake}.info"]


@pytest.mark.parametrize("retries", [1, 22_000])  # until the record passed 1 MiB
def test_a_deletion_that_an_earlier_release_left_stuck_finishes_and_spares_a_new_project(make_server, workdir, retries):
    stuck, projects = 2**63 - 1, Projects(make_server, workdir)
    server, folder = projects.server, projects.server.data / "deleted-projects"
    projects.create("films", "--retention", "1h")
    old = projects.deliver("films", b"old@example.org")
    projects.give_up("films", b"lost@example.org")
    assert server.stop() == 0
    edit_database(server, "INSERT INTO project_deletions(project, name, step, error, requested_ms)"
                          " SELECT id, name, 'files', 'the clock is behind', 1 FROM projects; DELETE FROM keys")
    folder.mkdir()
    (folder / "films").write_text(f"{stuck}\n")
    (folder / "films.retention").write_text(f"[0,{stuck},3600000,0,0]\n" + f"[{stuck},{stuck},3600000,0,0]\n" * retries)
    server.start()
    projects.delete("films")
    cutoff = int((folder / "films").read_text())
    assert json.loads((folder / "films.retention").read_text()) == [0, cutoff, 3600000, 0, 0]

    projects.create("films")
    new = projects.deliver("films", b"new@example.org")
    local = {id: server.get(f"/api/v1/artifacts/{id}", unix=True).json["local"] for id in (old, new)}
    assert "purge_after" in local[old] and "purge_after" not in local[new]
    assert holders(server.data / "uploads", b"lost@example.org") == []
    projects.cli("verify")


@pytest.mark.default_access
def test_a_deleted_projects_names_and_metadata_are_not_served(make_server, workdir):
    projects = Projects(make_server, workdir)
    server, name = projects.server, base64.b64encode(b"ann.pdf").decode()

    def deliver():
        projects.create("films")
        id = server.request("POST", "/files/?project=films", b"x", {
            **TUS, **BODY, "Upload-Length": "1", "Upload-Metadata": f"filename {name},user YW5u"
        }).headers["location"][-32:]
        projects.cli("artifact", id, "--wait", HANG_SECONDS)
        return id

    def served(id):
        head, state = server.request("HEAD", f"/files/{id}", None, TUS), server.get(f"/api/v1/artifacts/{id}")
        assert head.status == 200 and state.json["delivery"]["state"] == "verified"
        return "upload-metadata" in head.headers, b"ann.pdf" in state.body

    old = deliver()
    assert served(old) == (True, True)
    delete_as_in_earlier_releases(server, "films")
    assert served(old) == (False, False)
    assert server.get(f"/api/v1/receipts/{old}").status == 200 and "ann.pdf" in projects.cli("artifact", old)
    namesake = deliver()
    assert (served(old), served(namesake)) == ((False, False), (True, True))
    assert (server.data / "uploads" / old).exists() and old in projects.cli("deliveries", "--json")
    (server.data / f"receipts/{old}.json").write_text("damaged")
    assert "upload-metadata" not in server.request("HEAD", f"/files/{old}", None, TUS).headers
