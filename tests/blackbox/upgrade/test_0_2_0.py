"""The current build opens and restores the data of release 0.2.0, and keeps what its commands print.

make_bbfbfa79.py recorded the expected values from the released binary. Additions pass; removals and changes fail.
"""
import json

import pytest

import interface
import piped_output
import upgrade_support as support
from stored_text import holders
from upgrade_support import assert_contains
from waiting import wait_for
from site_0_1_0 import destinations
from site_0_2_0 import GROWING, Site, bucket_options

RELEASED = support.recording("0.2.0")


@pytest.fixture
def upgraded(workdir, request):
    """A server that is not yet started."""
    support.unpack("0.2.0", workdir)
    with destinations() as proxy:
        server = support.FixtureServer(workdir, getattr(request, "param", "data"), proxy.flags)
        yield server
        server.stop()
    print(server.log[-8000:])


def open_whole(server, site_class, released, verify_code=0):
    server.cli("verify", "--chain", check=verify_code)
    site = site_class(server.start(), released).open()
    for path, expected in released["reads"].items():
        assert_contains(site.request("GET", path).json, expected, path)
    assert_contains(site.contents(), released["contents"], "contents")
    assert site.erasures()[released["unfinished"]] != "done"
    return site


def check_work_finishes(site, released):
    assert holders(site.server.data, ["device-2"])
    site.finish_work()
    assert_contains(site.contents(), released["final_contents"], "contents")
    site.find("bob", 404)
    site.server.cli("query-table", "verify", check=0)
    assert not holders(site.server.data, ["device-2"])


def check_interface(server, released, later_scopes=("reports:write", "artifacts:delete")):
    assert_contains(support.metric_types(server), released["metrics"], "metrics")
    assert interface.breaking_changes(released["operations"], interface.operations(server), later_scopes) == []
    changes = {command: piped_output.difference(piped_output.run(server, command.format(**released)), output,
                                                may_grow=command.startswith(GROWING))
               for command, output in released["output"].items()}
    assert not any(changes.values()), "\n".join(f"{command}: {text}" for command, text in changes.items() if text)


def check_status_fields(site, released):
    for path, fields in site.status_fields().items():
        assert set(released["status"][path]) - set(fields) == set(), path


def check_history_continues(server):
    proof = server.cli("head", "--checkpoint", "--since", "checkpoint.txt", check=0).stdout
    (server.data.parent / "later.txt").write_text(proof)
    server.offline("check", "later.txt", "--vkey", "vkey.txt", "--since", "checkpoint.txt", check=0)


def check_summaries_are_rewritten(server):
    """Without a rebuild, during which appends would be refused."""
    summaries = list((server.data / "index").glob("*.sum"))
    wait_for(lambda: {path.read_bytes()[8] for path in summaries} == {3})
    assert "rebuilding the index" not in server.log


def test_released_data_and_interface_are_whole_and_unfinished_work_resumes(upgraded):
    site = open_whole(upgraded, Site, RELEASED)
    check_summaries_are_rewritten(upgraded)
    check_interface(upgraded, RELEASED, {"reports:read", "reports:write", "artifacts:delete"})
    check_work_finishes(site, RELEASED)
    check_history_continues(upgraded)
    check_status_fields(site, RELEASED)
    upgraded.cli("backup", "backup", check=0)


@pytest.mark.parametrize("upgraded", ["restored"], indirect=True)
def test_the_off_site_backup_restores_whole_and_continues(upgraded, minio, workdir):
    bucket = minio.bucket()
    support.load_bucket(bucket, workdir)
    options = bucket_options(minio, bucket, workdir)
    upgraded.cli("restore", *options, "--verify", check=0)
    check_work_finishes(open_whole(upgraded, Site, RELEASED), RELEASED)
    check_history_continues(upgraded)
    assert json.loads(upgraded.cli("backup", *options, "--json", check=0).stdout)["number"] == 2
    for number in "12":
        upgraded.offline("verify", "--backup", *options, "--number", number, check=0)


@pytest.mark.parametrize("actual, may_grow, breaks", [
    ([0, "ID  KIND  NAME", "1   s3    a", "", "age 9", '{"a":1,"b":2}'], False, False),
    ([0, "ID KIND", "1 s3", "", "new 1", "age 9", '{"a":1}'], True, False),
    ([0, "ID KIND", "1 s3", "", "new 1", "age 9", '{"a":1}'], False, True),
    ([0, "ID NAME KIND", "1 a s3", "", "age 9", '{"a":1}'], True, True),
    ([0, "ID KIND", "1 s3", "", "age 9", '{"a":"1"}'], True, True),
    ([0, "ID KIND", "1 s3", "", '{"a":1}'], True, True),
    ([1, "ID KIND", "1 s3", "", "age 9", '{"a":1}'], True, True),
])
def test_the_output_comparison_allows_only_additions(actual, may_grow, breaks):
    released = [0, "ID KIND", "1 s3", "", "age …", '{"a":1}']
    assert bool(piped_output.difference(actual, released, may_grow)) == breaks
