"""Steps on the data of release c713889b, shared by its test and the script that writes it."""
import world_70b9c61e
from session_checks import ask

# The name of a sign-in's cookie depends on the origin.
ORIGIN = "https://tallyman.example"
COMMANDS = ["person list shop", "event-retention show logs",
            *(command for command in world_70b9c61e.COMMANDS if not command.startswith("import"))]


class Site(world_70b9c61e.Site):
    """`logs` has the held retention, and `films` a delivered and a waiting file."""

    def retention(self):
        """The state of the retention, and the events that it has left."""
        logs = self.project("logs")
        rows = ask(logs, "query", {"sql": "select event from events order by event"})["data"]
        return [logs.request("GET", "event-retention").json["state"], *(row["event"] for row in rows)]
