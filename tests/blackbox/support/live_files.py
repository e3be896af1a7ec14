"""Walks a directory that a running server changes.

Path.rglob and Path.glob raise an error when a subdirectory disappears, and os.walk skips one that is renamed.
"""
import os
import pathlib
import time

from waiting import HANG_SECONDS


def scan(folder):
    with os.scandir(folder) as entries:
        for entry in entries:
            yield pathlib.Path(entry.path), entry.inode()
            if entry.is_dir(follow_symlinks=False):
                yield from scan(entry.path)


def snapshot(folder, deadline):
    """Returns the pairs of path and inode on which two consecutive scans agree."""
    previous = None
    while os.path.isdir(folder):
        assert time.monotonic() < deadline, f"{folder} keeps changing"
        try:
            current = set(scan(folder))
        except FileNotFoundError:
            current = None
        if current is not None and current == previous:
            return current
        previous = current
    return set()


def live_paths(folder, pattern="*"):
    """Like sorted(folder.rglob(pattern))."""
    return sorted(path for path, _ in snapshot(folder, time.monotonic() + HANG_SECONDS) if path.match(pattern))


def live_contents(folder):
    """Yields the path and content of every file. One that is renamed or replaced meanwhile is read again."""
    deadline, seen = time.monotonic() + HANG_SECONDS, set()
    while unread := snapshot(folder, deadline) - seen:
        for path, inode in sorted(unread):
            try:
                content = path.read_bytes() if path.is_file() else None
                path.lstat()  # is_file is also false for a file that is gone
            except FileNotFoundError:
                continue
            seen.add((path, inode))
            if content is not None:
                yield path, content


def live_copy(folder, target):
    """Copies the directories and regular files, such as the evidence of a failed test."""
    for path in filter(pathlib.Path.is_dir, live_paths(folder)):
        (target / path.relative_to(folder)).mkdir(parents=True, exist_ok=True)
    for path, content in live_contents(folder):
        copy = target / path.relative_to(folder)
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_bytes(content)
