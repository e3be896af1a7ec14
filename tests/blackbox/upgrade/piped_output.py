"""Compares a command's exit code and piped output with those of a release, as a script would see them."""
import json
import re
import shlex

from upgrade_support import assert_contains

HEADING = re.compile(r"[A-Z_]+(?: +[A-Z_]+)+")


def run(server, command):
    arguments = shlex.split(command)
    offline = arguments[0] == "check" or "--backup" in arguments
    result = (server.offline if offline else server.cli)(*arguments)
    return [result.returncode, *result.stdout.splitlines()]


def matches(line, released, in_table):
    """JSON may gain fields, and a table columns at its end. In `released`, a final … stands for any text."""
    if released.startswith("{"):
        try:
            assert_contains(json.loads(line), json.loads(released), "")
        except (AssertionError, ValueError):
            return False
        return True
    pattern = re.escape(" ".join(released.removesuffix("…").split()))
    if in_table or released.endswith("…"):
        pattern += "( .*)?"
    return bool(re.fullmatch(pattern, " ".join(line.split())))


def difference(actual, released, may_grow):
    """Describe the first incompatible change, or return None. With `may_grow`, the output may gain lines."""
    if actual[0] != released[0]:
        return f"the exit code is {actual[0]}, and was {released[0]}"
    lines, in_table = iter(actual[1:]), False
    for expected in released[1:]:
        in_table = bool(HEADING.fullmatch(expected) or (in_table and expected))
        if not any(matches(line, expected, in_table) for line in lines):
            return f"{expected!r} is missing from {actual[1:]}"
    if not may_grow and len(actual) != len(released):
        return f"there are new lines in {actual[1:]}"
    return None
