#!/usr/bin/env python3
"""Restores delivered files with their original names, as they were at a given time.

It needs rclone, but no Tallyman server: the manifests beside the files have their names, times and checksums.
It exits with 0 only if every file was restored and has its checksum.
"""

import argparse
import hashlib
import json
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

MANIFEST_SUFFIX = ".manifest.jsonl"
MANIFEST_START = b'{"type":"tallyman-package"'
# Manifests, partial copies, parts of the ledger, and what a check of the disk has found.
IS_NO_UPLOAD = re.compile(r"\.manifest\.jsonl$|/\.tallyman-|ledger-\d{4}-\d\d-\d+\.jsonl\.zst|^lost\+found/")
CHUNK_BYTES = 1 << 20


@dataclass(frozen=True)
class Version:
    """One upload. `package` is its path at the destination, where a merged file begins at `offset`."""

    name: str
    object_id: str
    accepted_at: int
    metadata: dict[str, object]
    package: str
    offset: int
    size: int
    sha1: str


class Restore:
    def __init__(self, source: str, target: Path, scratch: Path) -> None:
        self.source, self.target, self.scratch = source, target, scratch
        self.restored = self.failed = 0

    def fail(self, name: str, reason: object) -> None:
        self.failed += 1
        print(f"{name!r}: {reason}", file=sys.stderr)

    def fetch(self, folder: str, *options: str) -> Path:
        if subprocess.run(["rclone", "copy", *options, "--", self.source, self.scratch / folder]).returncode != 0:
            self.fail(self.source, "rclone could not copy everything")
        return self.scratch / folder

    def find_files_without_manifest(self) -> None:
        """Each delivered file lies in a folder, beside its manifest."""
        listing = subprocess.run(["rclone", "lsf", "--recursive", "--files-only", "--fast-list", "--", self.source],
                                 stdout=subprocess.PIPE, text=True, errors="replace")
        if listing.returncode != 0:
            self.fail(self.source, "rclone could not list everything")
        paths = set(listing.stdout.split("\n"))
        for path in sorted(paths):
            if "/" in path and not IS_NO_UPLOAD.search(path) and path + MANIFEST_SUFFIX not in paths:
                self.fail(path, "it has no manifest, so a file may be missing or outdated")

    def versions(self) -> Iterator[Version]:
        self.find_files_without_manifest()
        folder = self.fetch("manifests", "--fast-list", "--include", f"*{MANIFEST_SUFFIX}")
        for path in sorted(folder.rglob(f"*{MANIFEST_SUFFIX}")):
            # An upload can itself be named like a manifest, and then has a manifest of its own.
            if not path.is_file() or Path(f"{path}{MANIFEST_SUFFIX}").exists():
                continue
            manifest = str(path.relative_to(folder))
            try:
                yield from read_manifest(path.read_bytes(), manifest.removesuffix(MANIFEST_SUFFIX))
            except (ValueError, LookupError, TypeError, AttributeError) as error:
                self.fail(manifest, f"this manifest is damaged, so a file may be missing or outdated ({error})")

    def restore(self, versions: list[Version]) -> None:
        listing = self.scratch / "packages.txt"
        listing.write_text("".join(f"{package}\n" for package in {version.package for version in versions}))
        packages = self.fetch("packages", "--files-from-raw", str(listing))
        for version in versions:
            try:
                self.place(version, packages / version.package)
                self.restored += 1
            except (OSError, ValueError) as error:
                self.fail(version.name, f"{version.package!r} was not restored: {error}")

    def place(self, version: Version, package: Path) -> None:
        name = Path(version.name)
        if name.is_absolute() or ".." in name.parts:  # whoever uploads chooses the name
            raise ValueError("its name leads out of the folder")
        if not package.is_file():
            raise ValueError("it is missing")
        copy = package if package.stat().st_size == version.size else cut_out(version, package, self.scratch / "part")
        with copy.open("rb") as content:
            if hashlib.file_digest(content, "sha1").hexdigest() != version.sha1:
                raise ValueError("its checksum is wrong")
        path = self.target / name
        if path.exists():
            raise ValueError("another file or folder has its name")
        path.parent.mkdir(parents=True, exist_ok=True)
        copy.rename(path)


def read_manifest(text: bytes, package: str) -> list[Version]:
    lines = [json.loads(line) for line in text.splitlines()]
    if not text.startswith(MANIFEST_START) or lines[-1]["type"] != "output":
        raise ValueError("its first or last line is missing")
    return [Version(line["name"].split("/", 1)[1], line["object_id"], int(line["accepted_at"]),
                    line.get("metadata", {}), package, line["offset"], line["size"],
                    dict(checksum.split(":") for checksum in line["checksums"])["sha1"])
            for line in lines if line["type"] == "input"]


def cut_out(version: Version, package: Path, part: Path) -> Path:
    with package.open("rb") as source, part.open("wb") as copy:
        source.seek(version.offset)
        while chunk := source.read(min(CHUNK_BYTES, version.size - copy.tell())):
            copy.write(chunk)
    return part


def newest(restore: Restore, versions: list[Version]) -> list[Version]:
    """Acceptance times are in seconds, so two versions of a name can be equally new."""
    latest: dict[str, list[Version]] = {}
    for version in sorted(versions, key=lambda each: -each.accepted_at):
        rivals = latest.setdefault(version.name, [])
        if all(rival.accepted_at == version.accepted_at and rival.sha1 != version.sha1 for rival in rivals):
            rivals.append(version)
    for name, rivals in latest.items():
        if len(rivals) > 1:
            restore.fail(name, f"choose one of the versions of the same second: {[each.package for each in rivals]}")
    return [rivals[0] for rivals in latest.values() if len(rivals) == 1]


def time(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("source", help="the destination: a directory, or a bucket as rclone names it, REMOTE:BUCKET")
    parser.add_argument("target", type=Path, help="a new or empty folder")
    parser.add_argument("--before", type=time, default=float("inf"), metavar="TIME",
                        help="only what was accepted before this local time, such as '2027-01-09 06:00'")
    parser.add_argument("--meta", action="append", default=[], metavar="KEY=VALUE", help="only uploads with this")
    options = parser.parse_args()
    wanted = dict(pair.partition("=")[::2] for pair in options.meta)
    options.target.mkdir(parents=True, exist_ok=True)
    if any(options.target.iterdir()):
        parser.error(f"{options.target} is not empty")
    with tempfile.TemporaryDirectory(prefix=".restore-", dir=options.target.absolute()) as scratch:
        restore = Restore(options.source, options.target, Path(scratch))
        versions = [version for version in restore.versions()
                    if version.accepted_at < options.before and wanted.items() <= version.metadata.items()]
        if versions:
            restore.restore(newest(restore, versions))
        else:
            restore.fail(options.source, "no delivered file matches")
    print(f"files restored and checked: {restore.restored}; failures: {restore.failed}")
    return 1 if restore.failed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except OSError as error:
        sys.exit(str(error))
