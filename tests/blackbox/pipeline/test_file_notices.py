"""A file notice has the upload's metadata for as long as it can be sent."""
import random

import pytest
import webhook_kit
from artifact_world import BODY, ENV, TUS
from mutation_client import Client
from warc_packages import warc_files
from waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.costly, pytest.mark.no_engine]
receiver, start = webhook_kit.receiver, webhook_kit.start
METADATA = {"user YW5u,raw /w==": {"user": "ann", "raw": {"base64": "/w=="}}, "user Ig==": {"user": '"'},
            "filename YQ==": {}}


@pytest.mark.parametrize("merged", [False, True])
def test_metadata_lasts_until_archival(start, receiver, workdir, merged):
    client = Client(start(env=ENV))

    def cli(*args, check=0):
        return client.server.cli(*map(str, args), check=check)

    def check_notices():
        wait_for(lambda: len(receiver.items) == len(expected))
        assert {item["data"]["object_id"]: item["data"]["metadata"] for item in receiver.items} == expected
        receiver.items.clear()

    contents = [content for content, _, _ in warc_files(random.Random(1), workdir, len(METADATA))]
    size = sum(map(len, contents))
    merging = ["--packager", "mergewarc", "--package-target", size, "--package-trigger", size,
               "--package-max-wait", "1h"]
    (workdir / "out").mkdir()
    cli("project", "set", client.name, "--no-require-key", "--directory", workdir / "out", "--no-require-checksum",
        *merging * merged)
    hook, expected = webhook_kit.Hook(client, receiver.url, source="artifacts"), {}
    other_project = webhook_kit.Hook(Client(client.server), receiver.url, source="artifacts")
    for content, (header, metadata) in zip(contents, METADATA.items()):
        created = client.server.request("POST", f"/files/?project={client.name}", content, {
            **TUS, **BODY, "Upload-Length": str(len(content)), "Upload-Metadata": header})
        expected[created.headers["location"][-32:]] = metadata
    check_notices()
    cli("project", "set", client.name, "--retention", "1s")
    wait_for(lambda: not any(client.server.data.glob("packages/*")))
    assert other_project.show()["delivered"] == 0

    client.server.stop()
    cli("backup", workdir / "backup")
    client.server = start(name="restored", start=False, env=ENV)
    cli("restore", workdir / "backup", "--verify")
    for file in client.server.data.glob("delivery.sqlite*"):
        file.unlink()
    client.server.start().cli("sinks", "resume", check=0)
    hook.do("resume", reviewed=True)
    check_notices()

    hook.wait(delivered=6)
    damaged, _ = client.server.data.glob("proofs/*.info")
    damaged.write_text("{")
    expected[damaged.stem] = None
    hook.do("replay", 202)
    check_notices()
    result = cli("verify", check=None)
    assert result.returncode != 0 and damaged.name in result.stdout + result.stderr

    cli("release", ",".join(expected))
    cli("project", "set", client.name, "--metadata-retention", "1s", "--release-grace", "1s")
    wait_for(lambda: not any(client.server.data.glob("proofs/*")))
