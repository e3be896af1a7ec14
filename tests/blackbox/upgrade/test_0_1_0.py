"""The current build opens and restores the data of release 0.1.0."""
import base64
import hmac
import json

import pytest

import checks
import upgrade_support as support
from conftest import free_port
from real_minio import chosen_store
from site_0_1_0 import S3_ADDRESS, Shop
from upgrade_support import assert_contains, send

RELEASED = support.recording("0.1.0")
proxy, both_copies = checks.proxy, checks.both_copies


@pytest.fixture
def upgraded(workdir, proxy, request):
    """A server, not yet started, on the released data directory or on its restored backup."""
    support.unpack("0.1.0", workdir)
    name = getattr(request, "param", "data")
    server = support.FixtureServer(workdir, name, proxy.flags)
    if name == "restored":
        server.cli("restore", "backup", "--verify", check=0)
    yield server
    server.stop()
    print(server.log[-8000:])


def open_shop(server):
    support.wait_for_engine(server.start())
    return Shop(server, RELEASED)


def check_stored_data(shop):
    for path, expected in RELEASED["reads"].items():
        response = shop.request("GET", path)
        assert_contains([response.status, response.json], expected, path)
    for request in RELEASED["rights"]:
        assert send(shop.server, *request).status == 200, request
    assert_contains(shop.views(), RELEASED["views"], "views")


def check_webhook_resumes(shop, receiver):
    if shop.server.data.name == "restored":
        assert (shop.hook.show()["reason"], receiver.requests) == ("restored", [])
        shop.hook.do("resume", reviewed=True)
    shop.drain_webhook(3)
    assert_contains(receiver.items, RELEASED["webhook_items"], "webhook")
    secret = base64.b64decode(RELEASED["webhook_secret"].removeprefix("whsec_"))
    for headers, body, _ in receiver.requests:
        signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
        assert headers["webhook-signature"] == "v1," + base64.b64encode(hmac.digest(secret, signed, "sha256")).decode()


def check_ledger_continues(shop):
    shop.wait_until_archived(RELEASED["files"][1])
    path = "/api/v1/projects/films/ledger/parts"
    parts = shop.request("GET", path).json["parts"]
    assert len(parts) == 2
    assert_contains(parts[:1], RELEASED["reads"][path][1]["parts"], path)


@both_copies
def test_released_data_is_complete_and_unfinished_work_resumes(upgraded, proxy):
    upgraded.cli("verify", "--chain", check=0)
    shop = open_shop(upgraded)
    check_stored_data(shop)
    shop.send(RELEASED["identify"])  # A duplicate, which must not add a row.
    shop.resume_work()
    assert_contains(shop.views(), RELEASED["resumed_views"], "views")
    upgraded.cli("query-table", "verify", check=0)
    check_webhook_resumes(shop, proxy.receiver)
    check_ledger_continues(shop)
    assert upgraded.stop() == 0
    upgraded.cli("verify", "--chain", check=0)
    upgraded.cli("backup", "backup", check=0)


@pytest.mark.integration
@both_copies
def test_the_export_continues_after_its_last_manifest(upgraded, proxy, workdir):
    minio = chosen_store()(workdir / "minio", free_port())
    minio.secret_key = RELEASED["s3_secret"]
    with minio:
        proxy.ports[S3_ADDRESS], bucket = minio.port, minio.bucket("exports")
        objects = support.load_bucket(bucket, workdir)
        shop = open_shop(upgraded)
        shop.bucket = bucket
        shop.resume_work()
        if upgraded.data.name == "restored":
            shop.resume(reviewed=True, adopt=True)
        manifests, rows = shop.published(RELEASED["last_write"])
        assert {key: bucket.get(key) for key in objects} == objects
    assert_contains(rows, RELEASED["exported"], "rows")
    for before, after in zip(manifests, manifests[1:]):
        assert (before["window_end"], before["mark"]) == (after["window_start"], after["previous_mark"])
    released = json.loads(next(content for key, content in objects.items() if key.endswith("/manifest.json")))
    assert set(released) <= set(manifests[-1])
