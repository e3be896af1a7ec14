"""The server that tests of corrections and deletions share."""
import pytest
from both_engines import engines, serving
from conftest import verify


@pytest.fixture(scope="module", params=engines(pytest.mark.slow))
def shared_server(request):
    with serving(request.param) as server:
        yield server
        assert server.stop() == 0, server.log
        assert verify(server.data)["ok"]
