"""The current build opens and restores the data of release 0.10.0."""
import shutil

import pytest

import checks
import upgrade_support as support
from checks import check_history_continues, check_the_deleted_file_stays_deleted, check_work_finishes, open_whole
from site_0_8_0 import PROXIES
from site_0_10_0 import Site
from visit_checks import EAGER

RELEASED = support.recording("0.10.0")
proxy, bucket, both_copies = checks.proxy, checks.bucket, checks.both_copies


@pytest.fixture
def upgraded(workdir, proxy, request):
    yield from support.released_server("0.10.0", workdir, request.param, proxy.flags)


def check_uploads_without_a_key_can_continue(site):
    receipt = RELEASED["anonymous_file"]
    assert site.server.get(f"/api/v1/receipts/{receipt['object_id']}").json == receipt
    assert support.delivered_files(site.server.data.parent)[f"{receipt['object_id']}/letter.txt"] == "letter"
    assert site.upload_without_key("inbox", "reply").status == 401
    site.server.cli("project", "set", "inbox", "--no-require-key", check=0)
    assert site.upload_without_key("inbox", "reply").status == 201


@pytest.mark.costly
@both_copies
def test_released_data_is_whole_and_unfinished_work_resumes(upgraded):
    upgraded.env |= EAGER
    site = open_whole(upgraded, Site, RELEASED)
    if not upgraded.is_restored:
        shutil.rmtree(upgraded.data / "offsite/copy")  # it keeps erased data until the next backup to the bucket
    check_work_finishes(site, RELEASED)
    checks.check_the_visits_lack_the_erased_user(site, RELEASED)
    check_the_deleted_file_stays_deleted(upgraded, RELEASED)
    check_uploads_without_a_key_can_continue(site)
    check_history_continues(upgraded)
    upgraded.cli("backup", "backup", check=0)
    upgraded.cli("verify", "--chain", check=0)


@pytest.mark.costly
@pytest.mark.parametrize("upgraded", ["data"], indirect=True)
def test_the_backups_in_the_bucket_restore_whole_and_continue(upgraded, minio, bucket):
    checks.check_bucket_backups(upgraded, Site, RELEASED, minio, bucket)


@pytest.mark.parametrize("upgraded", ["data"], indirect=True)
def test_a_released_export_of_the_history_verifies(upgraded, workdir):
    assert "export" in upgraded.offline("check", "export.ndjson", "--vkey", "vkey.txt", check=0).stdout
    lines = (workdir / "export.ndjson").read_bytes().splitlines(keepends=True)
    del lines[len(lines) // 2]
    (workdir / "export.ndjson").write_bytes(b"".join(lines))
    assert upgraded.offline("check", "export.ndjson", "--vkey", "vkey.txt").returncode != 0


def refused_projects(site):
    """Tries an anonymous upload to both projects that were open, and returns those that the status lists."""
    for project in "inbox", "unused":
        refused = site.upload_without_key(project, "reply")
        assert refused.status == 401 and b"--no-require-key" in refused.body
    problems = site.server.get("/api/v1/status", unix=True).json["problems"]
    return [problem["subject"] for problem in problems if problem["code"] == "anonymous_uploads_refused"]


@both_copies
def test_the_upgrade_closes_uploads_and_reports_the_project_that_had_files(upgraded):
    upgraded.env["TALLYMAN_ENGINE"] = "off"
    site = Site(upgraded.start(), RELEASED)
    assert refused_projects(site) == ["inbox"]
    remedy = upgraded.cli("status").stderr
    assert remedy.index("key create") < remedy.index("--no-require-key")

    upgraded.cli("project", "set", "inbox", "--retention", "30d", check=0)
    (upgraded.data.parent / "later.txt").write_text("later")
    upgraded.cli("sinks", "resume", check=0)
    upgraded.cli("put", "later.txt", "--project", "unused", "--verified", check=0)
    assert upgraded.stop() == 0
    upgraded.start()
    assert refused_projects(site) == ["inbox"]

    upgraded.cli("project", "set", "inbox", "--require-key", check=0)
    assert refused_projects(site) == []


@pytest.mark.parametrize("upgraded", ["data"], indirect=True)
def test_a_directory_adopted_from_canner_keeps_anonymous_uploads(upgraded):
    upgraded.env["TALLYMAN_ENGINE"] = "off"
    (upgraded.data / "canner.sqlite").touch()
    site = Site(upgraded.start(), RELEASED)
    assert site.upload_without_key("inbox", "reply").status == 201
    upgraded.cli("project", "set", "unused", "--require-key", check=0)
    assert upgraded.stop() == 0
    upgraded.start()
    assert site.upload_without_key("unused", "reply").status == 401
    assert upgraded.stop() == 0
    (upgraded.data / "canner.sqlite").unlink()
    upgraded.start()
    assert site.upload_without_key("inbox", "another").status == 201


@pytest.mark.parametrize("name", PROXIES)
def test_setup_replaces_the_released_site(workdir, name):
    checks.check_setup_replaces(workdir, name, RELEASED["setup"][name])
