"""Steps on the data of release 0.4.0."""
import site_0_3_0

LOST = [{"event": "lost", "distinct_id": "reader", "uuid": f"00000000-0000-4000-8000-00000000000{number}"}
        for number in (1, 2)]


class Site(site_0_3_0.Site):
    def send_to_blog(self, events):
        response = self.request("POST", "/api/v1/projects/blog/events", {"source": "web", "events": events})
        assert response.status == 200, response.body

    def losses(self):
        problems = self.request("GET", "/api/v1/status").json["problems"]
        return [f"{row['subject']} {row['detail']}" for row in problems if row["code"] == "engine_events_lost"]

    def is_sorted_by_time(self):
        key, = self.table("SELECT sorting_key FROM system.tables WHERE database = 'tallyman' AND name = 'events_v2'")
        return "received_at" in key

    def finish_work(self):
        """Also resend the lost events, and wait for the migration."""
        self.send_to_blog(LOST)
        super().finish_work()
        self.server.settle()

    def contents(self):
        """Omits the rows of the resent events, whose receipt time differs in each run."""
        contents = super().contents()
        return {**contents, "rows": [row for row in contents["rows"] if "\tlost\t" not in row]}
