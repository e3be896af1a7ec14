"""Runs the examples of the README and the manual. docs/internals/contributing.md describes the conventions."""
import contextlib
import dataclasses
import os
import pathlib
import re
import shlex
import signal
import subprocess

import pytest

from conftest import BINARY, ROOT, free_port, tallyman
from waiting import HANG_SECONDS
from world import SANITIZED

ADDRESS = "127.0.0.1:8080"
# `tallyman wait` also waits for quarantined events, which one page leaves for its next example.
PRELUDE = """set -e -o pipefail
wait_for_delivery() {
    local seconds=0
    until tallyman wait --timeout $((++seconds)) 2>.waiting ||
        tallyman status --json | jq -e '.queue | .quarantined > 0 and .pending == .quarantined' >/dev/null
    do sleep 0.1; done
}
"""


@dataclasses.dataclass
class Example:
    line: int
    command: str
    expected: list


def examples_in(text):
    examples = []
    runs = False
    for block in re.finditer(r"^```(.*)\n((?:.*\n)*?)```$", text, re.M):
        kind, body = block.groups()
        if kind == "text output":
            assert runs, f"this output follows no example that runs:\n{body}"
            examples[-1].expected += body.splitlines()
            continue
        runs = kind in ("sh", "sql")
        if runs:
            project = ["shop", *re.findall(r"^<!-- project: (.*) -->$", text[:block.start()], re.M)][-1]
            query = f"tallyman query --project {project} --format csv {shlex.quote(body)}\n"
            command = body if kind == "sh" else query
            examples.append(Example(text.count("\n", 0, block.start()) + 1, command, []))
    return examples


def run_script(script, directory, seconds):
    """Returns the exit status, or None after a timeout. Ends any process that the script leaves behind."""
    environment = {"PATH": f"{pathlib.Path(BINARY).resolve().parent}:{os.environ['PATH']}", "HOME": str(directory),
                   "LD_PRELOAD": os.environ.get("LD_PRELOAD", "")}
    if SANITIZED:  # the library lies beside the release build only
        environment["TALLYMAN_ENGINE_LIBRARY"] = os.environ["TALLYMAN_ENGINE_LIBRARY"]
    with subprocess.Popen(["bash", "-c", script], cwd=directory, env=environment, stdin=subprocess.DEVNULL,
                          start_new_session=True) as shell:
        try:
            return shell.wait(seconds)
        except subprocess.TimeoutExpired:
            return None
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)


def check_page(text, make_server, directory, seconds=HANG_SECONDS):
    # No example may reach the real Internet Archive, or a server that this test did not start.
    unused = f"http://127.0.0.1:{free_port()}"
    flags = shlex.split(" ".join(re.findall(r"^<!-- serve: (.*) -->$", text, re.M)))
    flags = [flag.replace(f"http://{ADDRESS}", unused) for flag in flags]
    key = str(directory / "data-pipeline.key")
    assert tallyman("pipeline", "keygen", key).returncode == 0
    server = make_server("--pipeline-key-file", key, *flags, default_access=True,
                         env={"TALLYMAN_ARCHIVE_S3_URL": unused, "TALLYMAN_ARCHIVE_METADATA_URL": unused})
    (directory / "examples").symlink_to(ROOT / "examples")
    examples = examples_in(text.replace(ADDRESS, f"{server.host}:{server.port}"))
    wait = "" if server.env.get("TALLYMAN_ENGINE") == "off" else "wait_for_delivery"
    (directory / ".waiting").touch()
    script = "".join(f"{wait}\n{{\n{e.command}}} >.output-{e.line} 2>&1\ntouch .passed-{e.line}\n"
                     for e in examples)
    status = run_script(PRELUDE + script, directory, seconds)
    for example in examples:
        path = directory / f".output-{example.line}"
        output = path.read_text() if path.exists() else f"(not run: {(directory / '.waiting').read_text()})"
        context = f"the example at line {example.line}:\n{example.command}\n{output}"
        assert (directory / f".passed-{example.line}").exists(), f"exit status {status} from {context}"
        for line in example.expected:
            pattern = ".*".join(map(re.escape, line.split("…")))
            assert re.search(rf"(?<!\w){pattern}(?!\w)", output), f"{line} is missing from {context}"
    assert server.stop() == 0


PAGES = [ROOT / "README.md", ROOT / "docs/start.md", *sorted(ROOT.glob("docs/guides/*.md")),
         *sorted(ROOT.glob("docs/operations/*.md"))]
WITHOUT_EVENTS = {"console", "erasure", "file-delivery", "history", "internet-archive", "ledger", "projects-and-keys",
                  "proofs", "restore-a-folder", "s3-delivery", "signed-heads", "uploads", "witness"}
ESSENTIAL = {"README", "analyses", "capture", "file-delivery", "history", "start", "uploads"}


@pytest.mark.parametrize("page", [
    pytest.param(page, id=page.stem, marks=[pytest.mark.no_engine] * (page.stem in WITHOUT_EVENTS)
                 + [pytest.mark.essential] * (page.stem in ESSENTIAL))
    for page in PAGES if examples_in(page.read_text())])
def test_examples_work_as_written(page, make_server, workdir):
    check_page(page.read_text(), make_server, workdir)


@pytest.mark.slow
@pytest.mark.parametrize("step", [1, -1], ids=["forward", "backward"])
def test_all_pages_work_on_one_server_after_the_readme(step, make_server, workdir):
    """Between the two orders, each page runs after every other."""
    readme, *others = [page.read_text() for page in PAGES]
    check_page("".join([readme, *others[::step]]), make_server, workdir)


@pytest.mark.no_engine
@pytest.mark.parametrize("text, message", [
    ("```sh\nfalse | cat\ntrue\n```\n", "exit status 1"),
    ("```sh\necho 12\n```\n```text output\n2\n```\n", "2 is missing"),
], ids=["failing command", "wrong output"])
def test_broken_examples_are_reported(text, message, make_server, workdir):
    with pytest.raises(AssertionError, match=message):
        check_page(text, make_server, workdir)
