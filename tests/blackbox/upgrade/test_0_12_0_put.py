"""The current `put` continues with the folder records and the unfinished uploads of release 0.12.0."""
import pytest

import put_checks

pytestmark = [pytest.mark.privileged, pytest.mark.no_engine]


@pytest.fixture
def upgraded(workdir):
    yield from put_checks.released_server("0.12.0", workdir)


def test_the_recorded_folder_is_not_sent_again(upgraded, workdir):
    put_checks.check_the_folder_is_not_sent_again(workdir)


@pytest.mark.parametrize("way", ["resume", "repeat"])
def test_unfinished_uploads_continue_and_nothing_is_stored_twice(upgraded, way):
    put_checks.check_unfinished_uploads_continue(upgraded, way)
