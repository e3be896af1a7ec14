"""The current build opens the data of release 0.1.0 and keeps that release's interface.

make_20aeac3.py recorded the expected values from the released binary. Additions pass; removals and changes fail.
"""
import base64
import hmac
import json

import pytest

import interface
import upgrade_support as support
from conftest import free_port
from real_minio import chosen_store
from upgrade_support import assert_contains, send
from site_0_1_0 import S3_ADDRESS, Shop, destinations

RELEASED = support.recording("0.1.0")
both_copies = pytest.mark.parametrize("upgraded", ["data", "restored"], indirect=True)


@pytest.fixture
def proxy():
    with destinations() as started:
        yield started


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
    for path, fields in shop.status_fields().items():
        assert set(RELEASED["status"][path]) - set(fields) == set(), path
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


def test_released_operations_fields_and_metrics_exist(upgraded):
    support.wait_for_engine(upgraded.start())
    assert_contains(support.metric_types(upgraded), RELEASED["metrics"], "metrics")
    later_scopes = {"metrics:read", "reports:read", "reports:write", "artifacts:delete"}
    assert interface.breaking_changes(RELEASED["operations"], interface.operations(upgraded), later_scopes) == []


@pytest.mark.parametrize("change, breaks", [
    (lambda operation: operation["request"].update({"body.new": ["string", "optional"]}), False),
    (lambda operation: operation["request"].update({"body.new": ["object", "optional"], "body.new.id": []}), False),
    (lambda operation: operation["request"]["body.kind"].append("=new"), False),
    (lambda operation: operation["response"].update({"201.new": ["string", "always"]}), False),
    (lambda operation: operation["request"].update({"body.new": ["string"]}), True),
    (lambda operation: operation["request"]["body.kind"].remove("=s3"), True),
    (lambda operation: operation["request"]["body.kind"].remove("optional"), True),
    (lambda operation: operation["response"].pop("201.id"), True),
    (lambda operation: operation["x-scopes"].append("instance:admin"), True),
    (lambda operation: operation.update(method="PUT"), True),
])
def test_the_comparison_allows_only_additions(change, breaks):
    changed = json.loads(json.dumps(RELEASED["operations"]))
    change(changed["create-pipeline"])
    assert bool(interface.breaking_changes(RELEASED["operations"], changed)) == breaks
