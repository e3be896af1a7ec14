"""Bytes beyond an upload's length are never acknowledged."""
import pytest
from artifact_world import ENV, Artifacts

pytestmark = pytest.mark.no_engine


@pytest.mark.parametrize("frame", [bytes, lambda body: iter([body])], ids=["content-length", "chunked"])
def test_bytes_beyond_an_accepted_upload_get_413(make_server, workdir, frame):
    files = Artifacts(make_server(env=ENV), workdir)
    for content in b"", b"page":
        assert files.create(files.new(content), frame(content + b"x")).status == 413
        file = files.new(content)
        assert files.create(file, content).status == 201
        assert [files.patch(file, file.size, frame(body)).status for body in (b"x", b"")] == [413, 204]
        assert (files.data / "uploads" / file.id).read_bytes() == content
