"""Files as people have them: any name, no content, long metadata, and key files from any editor."""

import json

import pytest
from archive_world import ArchiveFile
from artifact_world import BODY, TUS
from file_delivery import running
from waiting import wait_for


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with running(tmp_path_factory.mktemp("files")) as started:
        yield started


@pytest.mark.parametrize(
    ("declared", "in_directory", "at_archive"),
    [
        ("отчёт.pdf", "отчёт.pdf", "otchet.pdf"),
        ("Größe résumé.pdf", "Größe_résumé.pdf", "Grosse_resume.pdf"),
        ("E\u0301té Łódź ž.mp4", "E\u0301té_Łódź_ž.mp4", "Ete_Lodz_z.mp4"),
        ("_DSC0001.jpg", "_DSC0001.jpg", "DSC0001.jpg"),
        ("日本.tar.gz", "日本.tar.gz", "{id}.tar.gz"),
        ("scan_meta.xml", "scan_meta.xml", "scan_meta_.xml"),
        (".env.txt", "env.txt", "env.txt"),
        ("../../x.txt", "_.._x.txt", "x.txt"),
        ("a\u202efdp.exe", "a_fdp.exe", "a_fdp.exe"),
        ("x" * 115 + ".warc.zst", "x" * 111 + ".warc.zst", "x" * 111 + ".warc.zst"),
        ("é" * 70 + ".jpeg", "é" * 57 + ".jpeg", "e" * 70 + ".jpeg"),
        ("a" * 70 + "/" + "b" * 70 + "/box/page-1.tif", "b" * 70 + "_box_page-1.tif", "b" * 70 + "_box_page-1.tif"),
        ("folder/" + "x" * 130 + ".tif", "x" * 116 + ".tif", "x" * 116 + ".tif"),
    ],
    ids=range(13),
)
def test_names_stay_recognizable(world, declared, in_directory, at_archive):
    directory = world.directory_project()
    local = world.accept(directory, name=declared)
    remote = world.accept(world.archive_project(metadata={"title": "{{FILENAME}}"}), name=declared)
    world.wait_state(local, "verified")
    world.wait_state(remote, "verified")
    assert (directory / local.id / in_directory).read_bytes() == local.content
    assert world.archive.stored()[remote.item, at_archive.format(id=remote.id)].data == remote.content
    assert world.archive.items[remote.item].sent_metadata["title"] == declared


@pytest.mark.parametrize("body", [None, b"", []], ids=["no body", "empty body", "chunked"])
def test_an_empty_upload_is_accepted_when_it_is_created(world, body):
    file = ArchiveFile(b"", "empty.txt", world.directory_project())
    assert world.create(file, body).status == 201
    assert file.receipt is not None
    assert world.head(file) == 0
    assert world.patch(file, 0, b"").status == 204
    world.check_delivered(file, file.project)


def test_an_empty_upload_is_still_checked(world):
    file = ArchiveFile(b"x", "a", world.directory_project())
    headers = {**BODY, **file.creation(), "Upload-Length": "0"}
    wait_for((world.data / "uploads/.purge").exists)
    before = set((world.data / "uploads").iterdir())
    assert world.server.request("POST", "/files/", b"", headers).status == 422
    assert world.server.request("POST", "/files/", b"x", headers).status == 413
    assert set((world.data / "uploads").iterdir()) == before


def test_an_empty_upload_interrupted_before_its_receipt_is_recovered(workdir):
    with running(workdir, "--deliver", "off") as own:
        file = own.accept(own.directory_project(), b"")
        own.server.kill()
        (own.data / "receipts" / f"{file.id}.json").unlink()
        own.verify()
        own.server.start()
        assert own.server.get(f"/api/v1/receipts/{file.id}").json["size_bytes"] == 0


def test_put_sends_an_empty_file(world):
    path = world.workdir / "empty.txt"
    path.touch()
    file = ArchiveFile(b"", path.name, world.archive_project())
    file.id = json.loads(world.cli("put", path, "--project", file.project.name).stdout)["object_id"]
    world.wait_state(file, "verified")
    world.is_there(file)


@pytest.mark.parametrize("content", [b"", b"content"])
def test_a_purge_keeps_the_receipt_and_drops_the_metadata(world, content):
    file = world.accept(world.directory_project("--retention", "1s"), content)
    wait_for(lambda: not (world.data / "uploads" / f"{file.id}.info").exists())
    headers = world.ask(file, "HEAD", headers=TUS).headers
    assert headers["upload-length"] == headers["upload-offset"] == str(len(content))
    assert "artifact-receipt" in headers
    assert "upload-metadata" not in headers


@pytest.mark.parametrize("origin_first", [True, False])
@pytest.mark.parametrize(("size", "status"), [(9000, 400), (40000, 431), (400000, 431)])
def test_a_page_can_read_the_refusal_of_large_metadata(world, size, status, origin_first):
    origin = {"Origin": "https://page.example"}
    upload = {**TUS, "Upload-Length": "1", "Upload-Metadata": "caption " + "A" * size}
    response = world.server.request("POST", "/files/", None, origin | upload if origin_first else upload | origin)
    assert (response.status, response.headers["tus-resumable"]) == (status, "1.0.0")
    allowed = response.headers["access-control-allow-origin"]
    assert allowed == origin["Origin"] or (allowed == "*" and not origin_first)


def test_the_ietf_draft_is_refused_by_name(world):
    response = world.server.request("POST", "/files/", None, {"Upload-Draft-Interop-Version": "6"})
    assert response.status == 412
    assert b"IETF" in response.body


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    "template",
    ["{0}\r\n{1}\r\n", "# ia\n[s3]\naccess = {0}\nsecret: {1}\n\n[cookies]\nsecret = " + "x" * 2000],
    ids=["two lines", "ia.ini"],
)
def test_key_file_formats(world, template, encoding):
    project = world.archive_project()
    project.keys.write_bytes(template.format(project.account.access, project.account.secret).encode(encoding))
    file = world.accept(project)
    world.wait_state(file, "verified")
    world.is_there(file)
