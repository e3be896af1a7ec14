"""Which files of a folder `put` sends: links, --exclude, and files that only look unchanged."""
import os
import threading

import pytest
from fake_tus import FakeTus
from put_sender import Sender, receipts
from waiting import HANG_SECONDS, wait_for

pytestmark = pytest.mark.no_engine


@pytest.fixture
def sender(workdir):
    (workdir / "drop").mkdir()
    (workdir / "private").mkdir()
    sender = Sender(workdir)
    sender.file("drop/a", b"a")
    sender.file("private/notes", b"secret")
    return sender


@pytest.fixture
def drop(sender):
    return sender.path / "drop"


def stored(fake):
    return {upload.metadata["filename"].decode(): bytes(upload.data) for upload in fake.accepted}


def test_links_inside_a_folder_are_skipped_and_counted(sender, drop):
    for name, target in ("file", "../private/notes"), ("folder", "../private"), ("dangling", "nowhere"):
        (drop / name).symlink_to(target)
    (sender.path / "current").symlink_to("drop")
    with FakeTus() as fake:
        result = sender.put(fake, sender.path / "current")
        assert (result.returncode, stored(fake)) == (0, {"a": b"a"}) and b"skipped 3 links" in result.stderr
        assert sender.put(fake, "--follow-links", "--exclude=dangling", drop).returncode == 0
        assert stored(fake) == {"a": b"a", "file": b"secret"}
    with FakeTus() as fake:
        assert sender.put(fake, drop / "file").returncode == 0 and stored(fake) == {"file": b"secret"}
        (drop / "a").unlink()
        result = sender.put(fake, drop)
        assert result.returncode == 1 and b"only links; --follow-links" in result.stderr


def test_a_link_that_was_followed_needs_a_decision(sender, drop):
    (drop / "link").symlink_to("../private/notes")
    with FakeTus() as fake:
        assert sender.put(fake, "--follow-links", drop).returncode == 0
        sender.file("drop/new")
        for has_target in True, False, False:
            if not has_target:
                (sender.path / "private/notes").unlink(missing_ok=True)
            result = sender.put(fake, "--json", drop)
            assert result.returncode == 1 and b"link: is a link that an earlier put followed" in result.stderr
            assert [line.get("error", {}).get("code") for line in receipts(result)] == [None, None, "file"]
        assert sender.put(fake, "--exclude=link", drop).returncode == 0
        (drop / "link").unlink()
        (drop / "a").unlink()
        (drop / "a").symlink_to("new")  # no run has followed this one
        assert sender.put(fake, drop).returncode == 0 and len(fake.accepted) == 3


@pytest.mark.parametrize("replaced", ["sub", "sub/notes"])
def test_a_link_that_appears_during_the_command_is_not_followed(sender, drop, replaced):
    (drop / "sub").mkdir()
    sender.file("drop/sub/notes", b"public")
    go = threading.Event()
    with FakeTus() as fake:
        fake.before_body = lambda request: go.wait(HANG_SECONDS)
        with sender.start("put", "demo", *fake.options, drop) as process:
            wait_for(lambda: fake.requests)
            (drop / replaced).rename(sender.path / "away")
            (drop / replaced).symlink_to(sender.path / replaced.replace("sub", "private"))
            go.set()
            assert b"was replaced by a link" in process.communicate(timeout=HANG_SECONDS)[1]
        assert process.returncode == sender.run("resume").returncode == 1 and stored(fake) == {"a": b"a"}


def test_files_with_equal_times_are_told_apart(sender, drop):
    def write_twins():
        """Python's own files would examine themselves, after which the kernel uses a finer clock."""
        files = [drop / box / "page" for box in "xy"]
        for file in files:
            file.unlink(missing_ok=True)
        for file in files:
            os.write(fd := os.open(file, os.O_WRONLY | os.O_CREAT), file.parent.name.encode())
            os.close(fd)
        return len({(file.stat().st_mtime_ns, file.stat().st_ctime_ns) for file in files}) == 1

    for box in "xy":
        (drop / box).mkdir()
    if not any(write_twins() for _ in range(100)):
        pytest.skip("this file system gives every write a time of its own")
    with FakeTus() as fake:
        wait_for(lambda: sender.put(fake, drop).returncode == 0
                 and not sender.in_records("SELECT 1 FROM files WHERE stamp = ''"))
        for old, new in "xt", "yx", "ty":
            (drop / old).rename(drop / new)
        assert sender.put(fake, drop).returncode == 0
    assert stored(fake) == {"a": b"a", "x/page": b"y", "y/page": b"x"}


TREE = ["a.tmp", "b.txt", ".git/HEAD", "cache", "out/x", "raw/1.cr2", "raw/deep/2.cr2", "src/cache/c", "src/out/y",
        "src/a.tmp", "src/.git", "src/raw/3.cr2", "logs/4.gz", "logs/old/5.gz", "odd/a+b(1)$", "odd/[x]", "odd/*",
        "odd/é", "odd/-", "odd/]"]


def all_but(*names):
    return [name for name in TREE if name not in names]


# What rsync 3.5.0 leaves out
EXCLUDED = {
    "*.tmp": ["a.tmp", "src/a.tmp"],
    ".git": [".git/HEAD", "src/.git"],
    ".*": [".git/HEAD", "src/.git"],
    "cache/": ["src/cache/c"],
    "/out": ["out/x"],
    "/out/ /cache/": ["out/x"],
    "raw/*.cr2": ["raw/1.cr2", "src/raw/3.cr2"],
    "/raw/*": ["raw/1.cr2", "raw/deep/2.cr2"],
    "raw/**": ["raw/1.cr2", "raw/deep/2.cr2", "src/raw/3.cr2"],
    "/logs/**.gz": ["logs/4.gz", "logs/old/5.gz"],
    "**/cache": ["cache", "src/cache/c"],
    "**/out/*": ["out/x", "src/out/y"],
    "src/***": ["src/cache/c", "src/out/y", "src/a.tmp", "src/.git", "src/raw/3.cr2"],
    "*/": all_but("a.tmp", "b.txt", "cache"),
    "*/*/*": ["raw/deep/2.cr2", "src/cache/c", "src/out/y", "src/raw/3.cr2", "logs/old/5.gz"],
    "?.t[mx]?": ["a.tmp", "b.txt", "src/a.tmp"],
    "[!a-c]*": all_but("a.tmp", "b.txt", "cache"),
    "[[:digit:]].*": ["raw/1.cr2", "raw/deep/2.cr2", "src/raw/3.cr2", "logs/4.gz", "logs/old/5.gz"],
    "a+b(1)$": ["odd/a+b(1)$"],
    "\\[x] \\*": ["odd/[x]", "odd/*"],
    "[]-]": ["odd/-", "odd/]"],
    "odd/[!]-]": ["odd/*"],
    "é": ["odd/é"],
    "c": ["src/cache/c"],
    "rc/a.tmp": [],
    "s**y": ["src/out/y"],
    "/*": TREE,
}


def test_exclude_leaves_out_what_rsync_does(sender):
    tree = sender.path / "tree"
    for name in TREE:
        (tree / name).parent.mkdir(parents=True, exist_ok=True)
        (tree / name).touch()
    with FakeTus() as fake:
        for patterns, excluded in EXCLUDED.items():
            options = [f"--exclude={pattern}" for pattern in patterns.split()]
            result = sender.put(fake, "--json", *options, "tree/", cwd=sender.path)
            sent = [line["file"].removeprefix("tree/") for line in receipts(result)]
            assert (result.returncode, all_but(*sent)) == (0, excluded), patterns


def test_exclude_and_the_operands(sender, drop):
    sender.file("b.key")
    with FakeTus() as fake:
        for pattern in "", "/", "./a", "[a":
            assert sender.put(fake, f"--exclude={pattern}", drop).returncode == 2
        assert sender.put(fake, "--exclude=drop", drop).returncode == 1 and fake.requests == []
        result = sender.put(fake, "--exclude=*.key", "--exclude=private", "--exclude=/drop",
                            "b.key", "private", "drop", cwd=sender.path)
        assert (result.returncode, result.stderr.count(b"it matches --exclude"), stored(fake)) == (0, 2, {"a": b"a"})
        assert sender.put(fake, "--exclude=private", os.path.join(sender.path, "private/")).returncode == 0
        assert "notes" in stored(fake)


# The operand, the pattern, and whether it leaves out drop/out
@pytest.mark.parametrize("operand, pattern, matches", [
    ("drop", "/drop/out", True), ("drop/", "drop/out/", True), ("{}/drop", "drop/o*", True),
    ("drop", "{}/drop/out", True), ("./drop", "drop/out", True), ("drop/out/o", "drop/out/*", True),
    ("drop", "drop/o", False), ("drop", "*/out", False), ("drop", "rop/out", False)])
def test_a_pattern_may_begin_with_the_folder(sender, drop, operand, pattern, matches):
    (drop / "out").mkdir()
    sender.file("drop/out/o", b"o")
    with FakeTus() as fake:
        sender.put(fake, "--exclude", pattern.format(sender.path), operand.format(sender.path), cwd=sender.path)
    assert (b"o" not in stored(fake).values()) == matches and ("a" in stored(fake) or operand == "drop/out/o")
