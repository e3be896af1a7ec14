"""An export in each format, to try the options of an import on."""
import datetime as dt
import uuid

from import_kit import line, run
from import_services import amplitude, lines, mixpanel, umami

HEADER = "event,distinct_id,timestamp,order_id,state\n"


def load(client, text, *flags, **expected):
    return run(client.server, client, "-", *flags, input=text, **expected)


def dry_run(client, text, *flags, check=0):
    return client.server.cli("import", client.name, "--dry-run", "-", *flags, input=text, check=check).stderr


def each_format(when):
    """One event in each, with the format as its user."""
    seconds = int(dt.datetime.fromisoformat(when + "+00:00").timestamp())
    return [f"{HEADER}e,csv,{when},1,paid\n", lines([mixpanel("e", "mixpanel", seconds)]),
            lines([amplitude("amplitude", None, event_time=when)]), umami("umami,,1,,/,").replace("2024-01-31", when),
            line(distinct_id="json", timestamp=when, properties='{"a":1}'),
            line(distinct_id="posthog", timestamp=when, uuid=str(uuid.uuid4())),
            lines([{"type": "page", "userId": "segment", "originalTimestamp": when, "messageId": when}]),
            lines([{"type": "page", "userId": "bare", "timestamp": when}])]
