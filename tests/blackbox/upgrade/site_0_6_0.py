"""Steps on the data of release 0.6.0."""
import site_0_5_0
from session_checks import ask

# The name of a sign-in's cookie depends on the origin.
ORIGIN = "https://tallyman.example"


class Site(site_0_5_0.Site):
    """`logs` has the held retention, and `films` a delivered and a waiting file."""

    def retention(self):
        """The state of the retention, and the events that it has left."""
        logs = self.project("logs")
        rows = ask(logs, "query", {"sql": "select event from events order by event"})["data"]
        return [logs.request("GET", "event-retention").json["state"], *(row["event"] for row in rows)]
