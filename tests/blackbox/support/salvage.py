"""Reading a history whose end is cut off by damage."""
import json


def salvage(server):
    """The events before the cut. The command must print them and then fail."""
    result = server.cli("replay", check=1)
    assert "the history is damaged" in result.stderr
    return [json.loads(line) for line in result.stdout.splitlines()]
