"""Steps on the data of release 0.11.0, shared by its tests and record.py."""
import site_0_10_0
from site_0_3_0 import PERIOD

ACCOUNTS = PERIOD | {"event": "trial", "count_by": "$groups.company"}


class Site(site_0_10_0.Site):
    """`inbox` and `unused` were opened to uploads without a key, and `$groups` has a property column."""

    def contents(self):
        return {**super().contents(), "accounts": self.call("get-trend", "trend", 200, ACCOUNTS)["totals"]}
