"""Steps on the data of release 0.10.0, shared by its tests and record.py."""
import base64

import site_0_5_0
import upgrade_support as support
from site_0_3_0 import PERIOD
from waiting import wait_for


class Site(site_0_5_0.Site):
    """`inbox` has accepted an upload without a key, `films` only uploads through the socket, and `unused` none."""

    def upload_without_key(self, project, content):
        metadata = "filename " + base64.b64encode(f"{content}.txt".encode()).decode()
        return self.server.request("POST", f"/files/?project={project}", content.encode(),
                                   {**support.TUS, "Upload-Length": len(content), "Upload-Metadata": metadata})

    def approximate_traffic(self):
        """Waits for a report from the table of visits, which needs the environment visit_checks.EAGER."""
        def from_visits():
            report = self.call("get-traffic", "traffic", 200, {**PERIOD, "approximate": True})
            return "as_of" in report and {name: report[name] for name in ("current", "pages", "referrers", "hosts")}

        return wait_for(from_visits, "the table of visits")
