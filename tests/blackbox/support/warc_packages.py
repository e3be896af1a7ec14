"""WARC files, and checks of the packages that merge them."""
import hashlib
import json
import subprocess

from artifact_world import Artifacts
from waiting import HANG_SECONDS, wait_for


def record(rng):
    block = rng.randbytes(rng.randint(0, 4000)).hex().encode()
    return b"WARC/1.1\r\nWARC-Type: resource\r\nContent-Length: %d\r\n\r\n%s\r\n\r\n" % (len(block), block)


def warc_files(rng, workdir, count):
    """Contents of so many files: one to three records each, each a frame that the command zstd made of it."""
    folder = workdir / f"records-{rng.getrandbits(32):x}"
    folder.mkdir()
    plain = [[record(rng) for _ in range(rng.randint(1, 3))] for _ in range(count)]
    for i, records in enumerate(plain):
        for j, text in enumerate(records):
            (folder / f"{i}-{j}").write_bytes(text)
    subprocess.run(["zstd", "-q", "--rm", *(str(p) for p in folder.iterdir())], check=True)
    return [(b"".join((folder / f"{i}-{j}.zst").read_bytes() for j in range(len(records))),
             b"".join(records), len(records))
            for i, records in enumerate(plain)]


class Warcs(Artifacts):
    """A project whose files go many at a time, to a place that is not there yet."""

    def __init__(self, server, workdir):
        super().__init__(server, workdir)
        self.place.rmdir()

    def fill(self, target, trigger, max_wait, retention=None):
        self.server.cli("project", "set", "files", "--packager", "mergewarc", "--package-target", str(target),
                        "--package-trigger", str(trigger), "--package-max-wait", max_wait,
                        *(["--retention", retention] if retention else []), check=0)

    def accept(self, contents):
        line, made = self.line(), []
        for content in contents:
            file = self.new(content, f"a {len(self.files)}.warc.zst")
            self.create(file, content, line)
            assert file.receipt is not None
            made.append(file)
        return made

    def members(self):
        """package -> its members in order: object id, offset, size."""
        found = {}
        for package, *member in self.rows("SELECT package_id, object_id, offset_bytes, size_bytes FROM package_members"
                                          " ORDER BY package_id, ordinal"):
            found.setdefault(package, []).append(tuple(member))
        return found

    def payloads(self):
        """What lies at the destination under a name of a merged package: name -> bytes."""
        return {p.name: p.read_bytes() for p in self.place.rglob("files-*.warc.zst") if not p.name.startswith(".")}

    def states(self):
        return dict(self.rows("SELECT state, count(*) FROM packages GROUP BY state"))

    def wait_all_verified(self, files, timeout=HANG_SECONDS):
        want = {f.id for f in files}

        def there():
            return {row[0] for row in self.rows("SELECT m.object_id FROM package_members m JOIN deliveries d"
                                                " ON d.package_id = m.package_id WHERE d.state = 'verified'")}

        wait_for(lambda: want <= there(), f"the verification of {len(want)} artifacts", timeout)


def check_payload(world, payload, manifest, files):
    """zstd reads it, and every member of the manifest is there as it came."""
    lines = [json.loads(line) for line in manifest.splitlines()]
    head, inputs, output = lines[0], lines[1:-1], lines[-1]
    assert (head["type"], head["packager"], output["type"], output["inputs"]) == \
        ("tallyman-package", "mergewarc", "output", len(inputs))
    assert output["size"] == len(payload) and f"sha256:{hashlib.sha256(payload).hexdigest()}" in output["checksums"]
    plain = subprocess.run(["zstd", "-dcq"], input=payload, capture_output=True, check=True).stdout
    by_id = {file.id: file for file in files}
    text, at = b"", 0
    for line in inputs:
        file = by_id[line["object_id"]]
        assert (line["type"], line["offset"], line["size"]) == ("input", at, file.size)
        assert payload[at:at + file.size] == file.content
        assert line["records"] == file.records and f"sha1:{hashlib.sha1(file.content).hexdigest()}" in line["checksums"]
        at += file.size
        text += file.plain
    assert plain == text
    return [line["object_id"] for line in inputs]
