"""The ports that tests give to their servers never collide."""
import json
import subprocess
import sys

import ports
import pytest
from conftest import ROOT
from waiting import HANG_SECONDS


def test_no_port_is_returned_twice():
    taken = [ports.free_port() for _ in range(3 * ports.BLOCK)]
    assert len(set(taken)) == len(taken)


def test_no_port_is_one_that_browsers_refuse():
    assert min(ports.blocks()) > 10080


def test_another_process_skips_a_reserved_block():
    first = ports.free_port() // ports.BLOCK * ports.BLOCK
    script = f"import ports; print(list(ports.reserve([{first}])))"
    assert subprocess.check_output([sys.executable, "-Bc", script], cwd=ROOT / "tests/blackbox/support",
                                   text=True, timeout=HANG_SECONDS) == "[]\n"


@pytest.mark.integration
def test_a_block_of_the_javascript_tests_is_skipped():
    script = ("import { freePort } from './tests/clients/server.mjs'; "
              "console.log(JSON.stringify([await freePort(), await freePort()])); process.stdin.resume()")
    with subprocess.Popen(["node", "--input-type=module", "-e", script], cwd=ROOT, stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE) as node:
        one, two = json.loads(node.stdout.readline())
        assert one != two and list(ports.reserve([one // ports.BLOCK * ports.BLOCK])) == []
        assert one >= ports.LOWEST
