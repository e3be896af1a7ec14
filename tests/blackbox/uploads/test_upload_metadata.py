"""A folder's structure and the uploader's metadata reach the destination."""
import base64
import json

import pytest
from artifact_world import BODY, ENV, TUS, Artifacts
from waiting import HANG_SECONDS

pytestmark = pytest.mark.no_engine


@pytest.mark.costly
def test_the_manifest_keeps_the_path_and_metadata(make_server, workdir):
    server = make_server(env=ENV)
    files = Artifacts(server, workdir)
    for path, name in (("letters/box-1/p.tif", "letters/box-1/p.tif"), ("/letters/box-2/p.tif", "letters/box-2/p.tif"),
                       ("null", "p.tif"), ("box/renamed.tif", "p.tif"), ("../../p.tif", "p.tif"),
                       ("a/../../p.tif", "p.tif")):
        meta = {"relativePath": path, "creator": 'Zoë }\n{"type":"output"', 'a"b': "", "long": "\0" * 5800}
        file = files.new(b"page", "p.tif")
        headers = {**TUS, **BODY, **file.creation()}
        headers["Upload-Metadata"] += ",raw /w==" + "".join(
            f",{key} {base64.b64encode(value.encode()).decode()}" for key, value in meta.items())
        assert files.ask(file, "POST", file.content, headers).status == 201
        server.cli("artifact", file.id, "--wait", str(HANG_SECONDS), check=0)
        [manifest] = (files.place / file.id).glob("*.manifest.jsonl")
        line = json.loads(manifest.read_text().splitlines()[1])
        if path == "null":
            del meta["relativePath"]
        assert line["name"] == f"{file.id}/{name}" and line["metadata"] == {**meta, "raw": {"base64": "/w=="}}
    server.cli("verify", check=0)
