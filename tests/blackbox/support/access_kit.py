"""Plain MCP requests, and the Node.js programs of tests/access."""
import contextlib
import fcntl
import functools
import json
import os
import subprocess
import threading

from conftest import ROOT
from waiting import HANG_SECONDS

PROGRAMS = ROOT / "build/access"


def bearer(token):
    return {"Authorization": f"Bearer {token}"} if token else {}


def message(method, **params):
    return {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}


def tool_call(tool, operation_id=None, **arguments):
    return message("tools/call", name=f"tallyman_{tool}", arguments={"operation_id": operation_id, **arguments})


def unpack(result):
    """The status and body of a tool result, whose parts must agree."""
    content = result["structuredContent"]
    assert json.loads(result["content"][0]["text"]) == content
    assert result["isError"] == (content["status"] >= 400)
    return content["status"], content["body"]


def use_tool(door, token, *call, target="/mcp", **arguments):
    response = door.post(target, tool_call(*call, **arguments), bearer(token))
    assert response.status == 200, response.body
    return unpack(response.json["result"])


@functools.cache
def install_programs():
    with open(ROOT / "build/access.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        subprocess.run([ROOT / "scripts/npm-install", PROGRAMS, "tests/access"], check=True, timeout=HANG_SECONDS)


@contextlib.contextmanager
def program(name, *args, **env):
    """Runs until the block ends, or for five minutes, so that no read from it can hang."""
    install_programs()
    process = subprocess.Popen(["node", PROGRAMS / name, *map(str, args)], stdin=subprocess.PIPE,
                               stdout=subprocess.PIPE, text=True, env={**os.environ, **env})
    watchdog = threading.Timer(300, process.kill)
    watchdog.start()
    try:
        with process:
            yield process
    finally:
        watchdog.cancel()


@contextlib.contextmanager
def sdk_client(**options):
    """Yields what the client saw when it connected, and a function that calls a tool."""
    with program("client.mjs", json.dumps(options)) as process:
        def call(tool, **arguments):
            print(json.dumps({"name": f"tallyman_{tool}", "arguments": arguments}), file=process.stdin, flush=True)
            return unpack(json.loads(process.stdout.readline()))

        yield json.loads(process.stdout.readline()), call
    assert process.returncode == 0
