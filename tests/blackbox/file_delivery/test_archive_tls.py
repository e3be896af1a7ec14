"""The Internet Archive over TLS, from inside the delivery process's sandbox: names are resolved, the authority of CURL_CA_BUNDLE is
read, the keys go to nobody whose certificate does not hold. Behind the TLS is the fake Archive (fake_archive.py)."""
import os

import pytest
from fake_archive import FakeArchive
from waiting import wait_for
from tls_archive import ACCESS, SECRET, Tls, certificate, deliver_one, delivery

pytestmark = [pytest.mark.integration, pytest.mark.no_engine]


@pytest.fixture
def archive():
    with FakeArchive() as fake:
        fake.account(ACCESS, SECRET, name="us@example.org")
        yield fake


def start(make_server, s3, front, bundle):
    return make_server("--min-free-bytes", "1", env={"TALLYMAN_ENGINE": "off", "TALLYMAN_DELIVERY_BACKOFF_MS": "100", "TALLYMAN_ARCHIVE_S3_URL": s3,
                            "TALLYMAN_ARCHIVE_METADATA_URL": front, "TALLYMAN_ARCHIVE_ANSWER_MS": "20000",
                            "TALLYMAN_PUBLIC_URL": "https://films.example.org", "CURL_CA_BUNDLE": str(bundle)})


def test_delivered_over_tls(make_server, workdir, archive):
    cert, key = certificate(workdir, "right")
    s3, front = Tls(archive.s3, cert, key), Tls(archive.front, cert, key)
    server = start(make_server, s3.url, front.url, cert)
    content = os.urandom(3 * 2**20 + 1)
    object_id = deliver_one(server, workdir, content)
    wait_for(lambda: delivery(server, object_id).get("state") == "verified", "its verification")
    assert archive.stored()[f"tls-{object_id}", "a.bin"].data == content
    assert "info deliver: sandbox: " in server.log
    agents = {r.get("user-agent") for r in archive.requests}
    assert len(agents) == 1 and agents.pop().endswith(" (+https://films.example.org)")
    assert SECRET not in server.log and ACCESS not in server.log
    assert server.stop() == 0
    s3.close()
    front.close()


def test_a_certificate_that_does_not_hold_gets_nothing(make_server, workdir, archive):
    """Proves: no request, and so no key, reaches a far side that somebody else signed for."""
    cert, key = certificate(workdir, "wrong")
    bundle, _ = certificate(workdir, "right")
    s3 = Tls(archive.s3, cert, key)
    server = start(make_server, s3.url, archive.front, bundle)
    object_id = deliver_one(server, workdir, b"content")
    wait_for(lambda: delivery(server, object_id).get("state") == "retry_wait", "its failure")
    assert "certificate" in delivery(server, object_id)["error"]
    assert archive.requests == []
    assert server.stop() == 0
    s3.close()
