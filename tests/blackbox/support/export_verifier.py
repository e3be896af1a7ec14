"""An auditor's own verifier of exports. It follows the section "Exports" of docs/reference/proofs.md step by step, and
uses neither Tallyman's code nor its streaming algorithm."""
import base64
import collections
import decimal
import functools
import hashlib
import itertools
import json
import pathlib
import re
import subprocess
import tempfile

REQUIRED = {"batch_id", "content_hash", "event_hash", "event_id", "kind", "observed_at", "record_key", "source",
            "stream"}
PROOF = re.compile(r"c2sp\.org/tlog-proof@v1\nindex (\d+)\n((?:.+\n)*)\n(.+\n(\d+)\n(.+)\n)\n((?:— \S+ \S+\n)+)")
CONSISTENCY = re.compile(r"old (\d+)\n((?:.+\n)*)\n(.+\n(\d+)\n(.+)\n)\n((?:— \S+ \S+\n)+)")
ED25519_DER_PREFIX = bytes.fromhex("302a300506032b6570032100")
Proof = collections.namedtuple("Proof", "index checkpoint size root ranges")


class Refused(Exception):
    pass


def require(condition, reason):
    if not condition:
        raise Refused(reason)


def sha256(data):
    return hashlib.sha256(data).digest()


def jcs_number(value):
    sign, digits, exponent = decimal.Decimal(repr(float(value))).normalize().as_tuple()
    text = "".join(map(str, digits))
    point = len(text) + exponent
    if 0 < point <= 21:
        text = text.ljust(point, "0")[:point] + ("." + text[point:]).rstrip(".")
    elif -6 < point <= 0:
        text = "0." + "0" * -point + text
    else:
        text = text[0] + ("." + text[1:]).rstrip(".") + f"e{point - 1:+}"
    return "-" + text if sign and value != 0 else text


def jcs(value):
    """RFC 8785."""
    if isinstance(value, dict):
        names = sorted(value, key=lambda name: name.encode("utf-16-be"))
        return "{" + ",".join(f"{jcs(name)}:{jcs(value[name])}" for name in names) + "}"
    if isinstance(value, list):
        return "[" + ",".join(map(jcs, value)) + "]"
    return jcs_number(value) if type(value) in (int, float) else json.dumps(value, ensure_ascii=False)


@functools.cache
def is_signature(public_key, message, signature):
    with tempfile.TemporaryDirectory() as directory:
        for name, content in ("key", ED25519_DER_PREFIX + public_key), ("message", message), ("signature", signature):
            pathlib.Path(directory, name).write_bytes(content)
        command = "openssl pkeyutl -verify -pubin -keyform DER -inkey key -rawin -in message -sigfile signature"
        return subprocess.run(command.split(), cwd=directory, capture_output=True).returncode == 0


def check_signatures(vkey, message, lines):
    """Steps 1 and 2."""
    name, key_id, key = vkey.split("+", 2)
    signatures = [base64.b64decode(line.split()[2]) for line in lines.splitlines() if line.split()[1] == name]
    ours = [signature[4:] for signature in signatures if signature[:4].hex() == key_id]
    require(ours and message.startswith(name), "another key")
    require(all(is_signature(base64.b64decode(key)[1:], message.encode(), one) for one in ours), "a wrong signature")


def middle(a, b):
    return a + (1 << ((b - a - 1).bit_length() - 1))


def proof_text(line, field):
    require(set(line) == {field, "type"} and line["type"] == "tallyman/export/v1", f"no {field}")
    return line[field]


def read_proof(text, vkey):
    match = PROOF.fullmatch(text)
    require(match, "a malformed proof")
    index, hashes, checkpoint, size, root, signatures = match.groups()
    check_signatures(vkey, checkpoint, signatures)
    require(int(index) < int(size), "an index outside the checkpoint")
    a, b, noted = 0, int(size), []
    while b - a > 1:  # step 6
        m = middle(a, b)
        noted.append((m, b) if int(index) < m else (a, m))
        a, b = (a, m) if int(index) < m else (m, b)
    require(len(noted) == len(hashes.split()), "a wrong number of hashes")
    return Proof(int(index), checkpoint, int(size), base64.b64decode(root),
                 dict(zip(reversed(noted), map(base64.b64decode, hashes.split()))))


def has_payload(event):
    """Steps 4 and 5."""
    require(set(event) - {"occurred_at", "payload"} == REQUIRED, "wrong fields")
    present = "payload" in event and sha256(jcs(event["payload"]).encode()).hex() == event["content_hash"]
    require(present or event.get("payload") is None, "a changed payload")
    covered = {name: value for name, value in event.items() if name not in ("event_hash", "payload")}
    require(sha256(jcs(covered).encode()).hex() == event["event_hash"], "a changed event")
    return present


def check_root(first, last, events):
    """Step 7."""
    def node(a, b):
        if b <= first.index:
            return first.ranges[a, b]
        if a > last.index:
            return last.ranges[a, b]
        if b - a == 1:
            return sha256(b"\0" + bytes.fromhex(events[a - first.index]["event_hash"]))
        return sha256(b"\1" + node(a, middle(a, b)) + node(middle(a, b), b))

    require(node(0, first.size) == first.root, "another root")


def later_checkpoint(text, first, vkey):
    """Step 9."""
    match = CONSISTENCY.fullmatch(text)
    require(match, "a malformed proof")
    old_size, hashes, checkpoint, size, root, signatures = match.groups()
    check_signatures(vkey, checkpoint, signatures)
    require(checkpoint.split()[0] == first.checkpoint.split()[0] and int(old_size) == first.size < int(size),
            "not a later checkpoint")
    a, b, lefts, hashes = 0, int(size), [], list(map(base64.b64decode, hashes.split()))
    while b != first.size:
        m = middle(a, b)
        lefts.append(first.size > m)
        a, b = (m, b) if lefts[-1] else (a, m)
    require(len(hashes) == len(lefts) + (a != 0), "a wrong number of hashes")
    old = new = first.root if a == 0 else hashes.pop(0)
    for left, h in zip(reversed(lefts), hashes):
        old, new = (sha256(b"\1" + h + old), sha256(b"\1" + h + new)) if left else (old, sha256(b"\1" + new + h))
    require((old, new) == (first.root, base64.b64decode(root)), "an inconsistent checkpoint")
    return checkpoint


def is_erasure(event):
    return (event["source"], event["stream"]) == ("system", "tallyman.erasures") and has_payload(event)


def carried_erasures(lines, first, vkey):
    """Step 10."""
    checkpoint = first.checkpoint
    for line in lines:
        if "consistency_proof" in line and checkpoint == first.checkpoint:
            checkpoint = later_checkpoint(proof_text(line, "consistency_proof"), first, vkey)
            continue
        require(set(line) == {"event", "proof"}, "a line out of place")
        proof = read_proof(line["proof"], vkey)
        require(has_payload(line["event"]) and is_erasure(line["event"]), "not an erasure")
        require(proof.checkpoint == checkpoint, "another checkpoint")
        check_root(proof, proof, [line["event"]])
        yield line["event"]


def account_for_payloads(events, erasures):
    """Step 11, without a period."""
    named = {name for erasure in erasures for name in erasure["payload"]["event_ids"] if name < erasure["event_id"]}
    for event in events:
        is_neighbour = "payload" not in event and event in (events[0], events[-1])
        require(has_payload(event) or event["event_id"] in named or is_neighbour
                or event["content_hash"] == sha256(b"null").hex(), "a withheld payload")


def unique_fields(pairs):
    require(len(dict(pairs)) == len(pairs), "a repeated field")
    return dict(pairs)


def exact_integer(text):
    require(len(text.lstrip("-")) < 16 or jcs_number(text) == text, "an integer that a double changes")
    return int(text)


def verify_export(text, vkey, allow_absent=False):
    """Returns the first and last indexes and the number of absent payloads, or raises Refused."""
    try:
        lines = [json.loads(line, object_pairs_hook=unique_fields, parse_int=exact_integer)
                 for line in text.split("\n") if line.strip()]
    except ValueError as error:
        raise Refused("invalid JSON") from error
    require(len(lines) >= 3, "no events")
    first = read_proof(proof_text(lines[0], "first_proof"), vkey)
    last = read_proof(proof_text(lines[-1], "last_proof"), vkey)
    events = list(itertools.takewhile(lambda line: "event_id" in line, lines[1:-1]))
    require(first.checkpoint == last.checkpoint, "two checkpoints")
    require(0 < len(events) == last.index - first.index + 1, "a wrong count")
    absent = [has_payload(event) for event in events].count(False)
    check_root(first, last, events)
    check_root(first, first, events[:1])
    check_root(last, last, events[-1:])
    erasures = [*filter(is_erasure, events), *carried_erasures(lines[1 + len(events):-1], first, vkey)]
    if not allow_absent:
        account_for_payloads(events, erasures)
    return first.index, last.index, absent
