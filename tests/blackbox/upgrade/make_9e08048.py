"""Write 9e08048.tar.xz and 9e08048.json with the released binary and its engine.

Build commit 9e08048 in CHECKOUT (`make && scripts/engine`), install b3sum and zstd, and run:

    export TALLYMAN=CHECKOUT/build/tallyman PYTHONPATH=tests/blackbox:tests/blackbox/support
    python3 tests/blackbox/upgrade/make_9e08048.py

The archive holds a data directory, its backup and its file destination. The JSON file records how the release
responds on that data. The keys in both were generated for the fixture and protect nothing.
"""
import base64
import contextlib
import json
import lzma
import pathlib
import re
import subprocess
import tempfile
import urllib.parse
import uuid

import upgrade_support as support
from conftest import BINARY, batch, event, tallyman
from upgrade_support import TUS, send
from waiting import wait_for

CHECKOUT = pathlib.Path(BINARY).parents[1]
SHOP = "/api/v1/projects/shop"
SCOPES = "events:write events:read events:edit query:read artifacts:read artifacts:release projects:admin".split()
SUBCOMMANDS = {"project": "create set list show", "key": "create list revoke",
               "park": "list retry identity", "sinks": "show pause resume"}


@contextlib.contextmanager
def running(directory, **options):
    server = support.FixtureServer(directory, **options)
    try:
        yield server.start()
    finally:
        assert server.stop() == 0


def succeed(server, *request):
    response = send(server, *request)
    assert response.status < 300, (request, response.body)
    return response


def bearer(key):
    return {"Authorization": "Bearer " + key["token"]}


def write_projects(server):
    server.cli("project", "create", "shop", "--name", "Café shop", check=0)
    for options in ("kept", "purged --retention 1s",
                    "merged --retention 1s --packager mergewarc --package-target 1MiB --package-trigger 1MiB "
                    "--package-max-wait 1s"):
        server.cli("project", "create", *options.split(), "--directory", "/proc/self/cwd/destination", check=0)
    keys = {"capture": {"kind": "capture"}, "segment": {"kind": "segment"},
            **{scope: {"kind": "service", "scopes": [scope]} for scope in SCOPES},
            **{name: {"kind": "service", "scopes": ["query:read"]} for name in ("revoked", "spare")}}
    keys = {name: succeed(server, "POST", SHOP + "/keys", {**body, "name": name.replace(":", "-")}).json
            for name, body in keys.items()}
    succeed(server, "DELETE", f"{SHOP}/keys/{keys['revoked']['id']}")
    return keys


def write_history(server):
    batches = [batch(name, event(1), event(2, "notes", payload={"text": "Zoë 雪"}), source=name)
               for name in ("sealed", "retired", "open")]
    receipts = [succeed(server, "POST", "/v1/events", body).json for body in batches[:2]]
    server.cli("retire", "retired", "--yes", check=0)
    server.cli("seal", check=0)
    receipts.append(succeed(server, "POST", "/v1/events", batches[2]).json)
    return list(zip(batches, receipts))


def write_events(server, keys, name):
    common = {"timestamp": "2025-01-02T03:04:05.678Z", "properties": {"price": 9.5, "text": "Zoë 雪"}}
    requests = [
        ["POST", "/batch", {"api_key": keys["capture"]["token"], "batch": [
            {"event": f"{name} posthog", "distinct_id": "u1", "uuid": str(uuid.uuid4()), **common},
            {"distinct_id": "rejected: no event name"}]}],
        ["POST", "/v1/track", {"writeKey": keys["segment"]["token"], "event": f"{name} segment", "userId": "u2",
                               "messageId": name, **common}]]
    for request in requests:
        succeed(server, *request)
    return requests


def write_file(server, project, name, content):
    (server.data.parent / name).write_bytes(content)
    result = server.cli("put", name, "--project", project)
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def upload_request():
    digest = subprocess.check_output(["b3sum", "--no-names"], input=support.PARTIAL_CONTENT, text=True).strip()
    metadata = {"project": "kept", "filename": "partial.txt", "checksum": "blake3:" + digest}
    header = ",".join(f"{key} {base64.b64encode(value.encode()).decode()}" for key, value in metadata.items())
    return ["POST", "/files/", "", {**TUS, "Upload-Length": len(support.PARTIAL_CONTENT), "Upload-Metadata": header}]


def write_data(directory):
    (directory / "destination").mkdir()
    (directory / "events.ndjson").write_text(json.dumps(event()) + "\n")
    record = (
        f"WARC/1.1\r\nWARC-Type: warcinfo\r\nWARC-Record-ID: <{uuid.uuid4().urn}>\r\n"
        "WARC-Date: 2025-01-02T03:04:05Z\r\nContent-Length: 2\r\n\r\nhi\r\n\r\n").encode()
    warc = subprocess.check_output(["zstd", f"--stream-size={len(record)}"], input=record)
    with running(directory) as server:
        keys = write_projects(server)
        batches = write_history(server)
        captures = write_events(server, keys, "delivered")
        receipts = [write_file(server, "kept", "delivered.txt", b"delivered\n"),
                    write_file(server, "purged", "purged.txt", b"purged\n"),
                    write_file(server, "merged", "merged.warc.zst", warc)]
        support.wait_for_delivery(server, receipts)
        wait_for(lambda: len(list(server.data.glob("uploads/*.info"))) == 1, "the purge")
        server.cli("sinks", "pause", check=0)
    # After a restart, every process has seen the pause.
    with running(directory) as server:
        captures += write_events(server, keys, "queued")
        receipts.append(write_file(server, "kept", "pending.txt", b"pending\n"))
        upload = succeed(server, *upload_request()).headers["location"]
        succeed(server, "PATCH", upload, support.PARTIAL_CONTENT[:support.PARTIAL_OFFSET], {**TUS, "Upload-Offset": 0})
        (directory / "head.json").write_text(server.cli("head", "--json", check=0).stdout)
        (directory / "head.pem").write_text(server.cli("head", "--public-key", check=0).stdout)
        support.wait_for_engine(server)
        server.cli("backup", "backup", check=0)
    return keys, {"batches": batches, "captures": captures, "receipts": receipts, "upload": upload}


def assert_portable(content, directory):
    for private in (str(directory), str(CHECKOUT)):
        found = re.search(rb"\b" + re.escape(private.lstrip("/").encode()) + rb"\b", content)
        assert not found, f"the fixture names this machine: {content[found.start() - 200:found.end() + 80]}"


def pack(release, directory, *members):
    content = subprocess.check_output(
        ["tar", "-c", "--sort=name", "--exclude=*.sock", "--owner=0", "--group=0", "--numeric-owner",
         "data", "backup", "destination", *members], cwd=directory)
    assert_portable(content, directory)
    (support.FIXTURES / f"{release}.tar.xz").write_bytes(lzma.compress(content))


def capture_requests(keys):
    token, write_key = keys["capture"]["token"], keys["segment"]["token"]
    item = {"event": "probe", "distinct_id": "u", "uuid": str(uuid.uuid4()), "timestamp": "2025-01-02T03:04:05Z"}
    posthog = {"api_key": token, **item}
    segment = {"writeKey": write_key, "event": "probe", "userId": "u", "groupId": "g", "previousId": "p"}
    for path in "/e /i/v0/e /capture /track /engage /batch /flags /decide".split():
        yield ["GET", f"{path}?data={urllib.parse.quote(base64.b64encode(json.dumps(posthog).encode()))}"]
        yield ["POST", path, posthog]
    for path in ("/i/v0/ai", "/i/v0/ai/batch"):
        yield ["POST", path, {"api_key": token, "batch": [item]}]
    yield ["POST", "/i/v1/analytics/events", {"created_at": item["timestamp"], "batch": [item]},
           {**bearer(keys["capture"]), "PostHog-Sdk-Info": "probe/1", "PostHog-Attempt": "1", "User-Agent": "probe/1",
            "PostHog-Request-Id": item["uuid"], "PostHog-Request-Timestamp": item["timestamp"]}]
    for name in "batch import b batch/v1/batch".split():
        yield ["POST", "/v1/" + name, {"writeKey": write_key, "batch": [{"type": "track", **segment}]}]
    for name in "track t identify i page p screen s group g alias a".split():
        yield ["POST", "/v1/" + name, segment]
    for path in (f"/array/{token}/config", f"/array/{token}/config.js", "/static/a.js", "/static/1/a.js",
                 f"/v1/projects/{write_key}/settings"):
        yield ["GET", path]
    yield ["POST", SHOP + "/events", {"events": [item]}, bearer(keys["events:write"])]


def other_requests(keys, recording):
    file_id, upload = recording["receipts"][0]["object_id"], recording["upload"]
    for path in ("/healthz /readyz /metrics /v1/events /v1/streams /v1/head /api/v1/status /api/v1/deliveries "
                 f"/api/v1/seal /api/v1/sinks /api/v1/receipts/{file_id} /api/v1/artifacts/{file_id} "
                 f"/api/v1/projects {SHOP} {SHOP}/keys {SHOP}/status {SHOP}/rejected").split():
        yield ["GET", path]
    for path in (f"artifacts/{file_id}/retry", f"artifacts/{file_id}/identity", "sinks/pause", "sinks/resume", "seal"):
        yield ["POST", "/api/v1/" + path, {}]
    yield ["POST", "/v1/events", batch("probe", source="probe")]
    yield ["POST", "/v1/sources/retire", {"source": "probe"}]
    yield ["POST", "/api/v1/artifacts/query", {"object_ids": [file_id]}]
    yield ["POST", "/api/v1/projects", {"id": "probe"}]
    yield ["PATCH", "/api/v1/projects/kept", {"artifacts": {"require_checksum": False}}]
    yield ["POST", SHOP + "/keys", {"kind": "service", "name": "probe", "scopes": SCOPES}]
    yield ["DELETE", f"{SHOP}/keys/{keys['spare']['id']}"]
    yield ["POST", SHOP + "/query", {"sql": "select 1"}]
    yield upload_request()
    yield ["OPTIONS", "/files/"]
    offset = {**TUS, "Upload-Offset": support.PARTIAL_OFFSET}
    yield ["POST", upload, "", {**offset, "X-HTTP-Method-Override": "PATCH"}]
    for method in ("HEAD", "GET", "PATCH", "DELETE"):
        yield [method, upload, None, offset]


def record_rights(server, keys):
    """Record what each key may read, and that the revoked key is refused."""
    requests = [["GET", path, None] for path in ("/api/v1/status", "/api/v1/projects", "/api/v1/deliveries", SHOP,
                                                 SHOP + "/keys", SHOP + "/status", SHOP + "/rejected")]
    for name in (*SCOPES, "revoked"):
        for request in (*requests, ["POST", SHOP + "/query", {"sql": "select 1"}]):
            status = send(server, *request, bearer(keys[name])).status
            if status == 200 or name == "revoked":
                yield [[*request, bearer(keys[name])], status]


def record_commands(server, keys, file_id):
    for line in ("append events.ndjson --source cli --prefix p", "replay", "follow --until-caught-up", "streams",
                 "retire cli --yes", "project create cli", "project set kept --require-checksum", "project list",
                 "project show shop", "key create shop --name cli --scopes query:read", "key list shop",
                 f"key revoke shop {keys['events:edit']['id']}", "query select(1) --project shop",
                 "rejected --project shop", "put events.ndjson --project kept", "resume", f"artifact {file_id}",
                 f"receipt {file_id}", "deliveries", "packages", "park list", "park retry --all",
                 f"park identity {file_id}", "head", "sinks show", "sinks pause", "sinks resume", "status"):
        result = server.cli(*line.split())
        assert result.returncode in (0, 1), (line, result.stderr)
        yield line, result.returncode


def record_responses(directory, keys, recording):
    paths = ["/v1/events", "/v1/streams", "/api/v1/projects", SHOP + "/keys", SHOP + "/rejected",
             "/api/v1/projects/kept", "/api/v1/projects/purged", "/api/v1/projects/merged",
             *("/api/v1/receipts/" + receipt["object_id"] for receipt in recording["receipts"]),
             *("/api/v1/artifacts/" + receipt["object_id"] for receipt in recording["receipts"][:-1])]
    with running(directory) as server:
        support.wait_for_engine(server)
        recording["reads"] = {path: succeed(server, "GET", path).json for path in paths}
        recording["rights"] = list(record_rights(server, keys))
        server.cli("sinks", "resume", check=0)
        support.wait_for_delivery(server, recording["receipts"])
        recording.update(events=support.delivered_events(server), files=support.delivered_files(directory),
                         metrics=support.metric_types(server), routes=[])
        for request in (*other_requests(keys, recording), *capture_requests(keys)):
            response = send(server, *request)
            recording["routes"].append([request, response.status, sorted(support.response_shape(response))])
            if response.status >= 300:
                print("recorded an error response:", *request[:2], response.status, response.body.decode())
        recording["commands"] = dict(record_commands(server, keys, recording["receipts"][0]["object_id"]))


def record_flags():
    for command in re.findall(r"^  ([a-z]+) ", tallyman("help").stdout, re.M):
        flags = []
        for flag, takes_value in re.findall(r"^  (--[\w-]+)( \S)?", tallyman(command, "--help").stdout, re.M):
            if flag != "--help":
                candidates = [f"{flag} {value}" for value in (10, 1000)] if takes_value else [flag]
                flags.append(next(text for text in candidates if support.accepts(command, text)))
        yield [[f"{command} {word}".strip() for word in SUBCOMMANDS.get(command, "").split(" ")], flags]


def format_section(value):
    """Put one entry on each line."""
    if isinstance(value, dict):
        return "{\n" + ",\n".join("  " + json.dumps({key: item})[1:-1] for key, item in value.items()) + "\n}"
    if isinstance(value, list):
        return "[\n" + ",\n".join("  " + json.dumps(item) for item in value) + "\n]"
    return json.dumps(value)


def save(release, recording):
    """Write the recording, with the release's settings and error codes."""
    settings = {name: setting["value"] for name, setting in support.print_config().items()}
    recording = {**recording, "settings": settings, "errors": support.error_codes(CHECKOUT)}
    sections = (f'"{name}": {format_section(value)}' for name, value in recording.items())
    (support.FIXTURES / f"{release}.json").write_text("{\n" + ",\n".join(sections) + "\n}\n")


def main():
    assert "9e08048" in tallyman("version").stdout, "set TALLYMAN to a build of commit 9e08048"
    with tempfile.TemporaryDirectory() as name:
        keys, recording = write_data(pathlib.Path(name))
        pack("9e08048", pathlib.Path(name), "head.json", "head.pem", "events.ndjson")
    with tempfile.TemporaryDirectory() as name:
        support.unpack("9e08048", name)
        record_responses(pathlib.Path(name), keys, recording)
    save("9e08048", {**recording, "flags": list(record_flags())})


if __name__ == "__main__":
    main()
