"""The current `put` continues with the folder records and the unfinished uploads of release 0.13.0."""
import shutil

import pytest

import put_checks
import released_put as put
from put_checks import succeed, uploads

pytestmark = [pytest.mark.privileged, pytest.mark.no_engine]


@pytest.fixture
def upgraded(workdir):
    yield from put_checks.released_server("0.13.0", workdir)


def test_the_recorded_folder_is_not_sent_again(upgraded, workdir):
    put_checks.check_the_folder_is_not_sent_again(workdir)


@pytest.mark.parametrize("way", ["resume", "repeat"])
def test_unfinished_uploads_continue_and_nothing_is_stored_twice(upgraded, way):
    """The killed `--again` keeps its options, so it sends the link's target once more, and not the excluded file."""
    put_checks.check_unfinished_uploads_continue(upgraded, way, not_begun=2, more_files=[put.AGAIN, put.LINKED] * 2)


@pytest.mark.parametrize("has_record", [True, False])
def test_only_the_record_knows_a_file_whose_name_was_used_again(upgraded, workdir, has_record):
    """Without a record, `put` skips a file only if it is the project's newest of that name."""
    succeed(workdir, "put", "films", "-", "--filename", "a.txt", "--meta", "shelf=7", piped=b"from elsewhere")
    before = uploads(workdir)
    if not has_record:
        shutil.rmtree(workdir / "state")
    succeed(workdir, *put.COMMANDS["folder"])
    assert len(uploads(workdir) - before) == (0 if has_record else 1)
