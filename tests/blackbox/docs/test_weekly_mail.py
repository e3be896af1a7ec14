"""Runs the manual's crontab entry as cron does: with sh, in the home directory and with almost no environment."""
import datetime
import json
import re
import shlex

from conftest import ROOT
from test_examples import check_page


def test_the_weekly_mail_has_the_last_whole_week(make_server, workdir):
    page = (ROOT / "docs/guides/saved-reports.md").read_text()
    section = page.split("## Mail a weekly report\n")[1].split("\n## ")[0]
    [command] = re.findall(r"^0 8 \* \* 1 (.*)$", section, re.M)
    assert "%" not in command, "cron ends a command at a percent sign"
    # It is about noon in this zone, so the date does not change during the test. It is never UTC, the default.
    now = datetime.datetime.now(datetime.timezone.utc)
    hours_east = 12 - now.hour or 1
    zone, offset = f"Etc/GMT{-hours_east:+}", f"{hours_east:+03}:00"
    section = section.replace("Europe/Berlin", zone)
    sunday = now.date() - datetime.timedelta(now.isoweekday())
    before, monday, after = (sunday + datetime.timedelta(days) for days in (-7, -6, 1))
    paths = {f"{before}T23:59:59": "/early", f"{monday}T00:00:00": "/bread",
             f"{sunday}T23:59:59": "/bread", f"{after}T00:00:00": "/late"}
    views = [{"event": "$pageview", "distinct_id": time, "timestamp": time + offset, "properties": {"$pathname": path}}
             for time, path in paths.items()]
    check_page(f"""```sh
tallyman project create bakery --json | jq '{{api_key: .capture_token, batch: {json.dumps(views)}}}' |
  curl -fsS -d @- http://127.0.0.1:8080/batch
```
{section}
```sh
env -i HOME="$HOME" PATH="$PATH" LD_PRELOAD="$LD_PRELOAD" sh -c {shlex.quote(command)}
```
```text output
Days are in the time zone {zone}.
{monday} to {sunday}: 2 visitors, 2 views
/bread…2…2
```
""", make_server, workdir)
