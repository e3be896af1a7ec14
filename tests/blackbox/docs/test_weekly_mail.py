"""Runs the manual's crontab entries as cron does: with sh, in the home directory and with almost no environment."""
import datetime
import json
import re
import shlex

from conftest import ROOT
from test_examples import check_page


def test_the_digest_has_the_last_whole_week_and_the_alert_only_a_bad_day(make_server, workdir):
    page = (ROOT / "docs/guides/saved-reports.md").read_text()
    section = page.split("## Mail a weekly report\n")[1].split("\n## ")[0]
    commands = re.findall(r"^0 \d \* \* [1*] (.*)$", section, re.M)
    assert "%" not in "".join(commands), "cron ends a command at a percent sign"
    digest, alert = (f'env -i HOME="$HOME" PATH="$PATH" LD_PRELOAD="$LD_PRELOAD" sh -c {shlex.quote(command)} 2>&1'
                     for command in commands)
    # It is about noon in this zone, so the date does not change during the test. It is never UTC, the default.
    now = datetime.datetime.now(datetime.timezone.utc)
    hours_east = 12 - now.hour or 1
    section = section.replace("Europe/Berlin", f"Etc/GMT{-hours_east:+}")
    sunday = now.date() - datetime.timedelta(now.isoweekday())
    before, monday, after = (sunday + datetime.timedelta(days) for days in (-7, -6, 1))

    def event(name, user, time, **properties):
        return {"event": name, "distinct_id": user, "timestamp": f"{time}{hours_east:+03}:00", "properties": properties}

    def signups(days_ago, count):
        day = now.date() - datetime.timedelta(days_ago)
        return [event("signup", f"{day}-{n}", f"{day}T06:00:00") for n in range(count)]

    def post(events):
        return f"""tallyman project show patisserie --json |
  jq '{{api_key: .capture_token, batch: {json.dumps(events)}}}' |
  curl -fsS -d @- http://127.0.0.1:8080/batch && tallyman wait"""

    edges = f"{before}T23:59:59", f"{monday}T00:00:00", f"{sunday}T23:59:59", f"{after}T00:00:00"
    events = [event("$pageview", time, time, **{"$referring_domain": "www.google.com"}) for time in edges]
    events += [event("paid", edges[0], time, revenue=10**n) for n, time in enumerate(edges)]
    events += [signup for days_ago in range(2, 15) for signup in signups(days_ago, 4)] + signups(1, 1)
    check_page(f"""```sh
tallyman project create patisserie
{post(events)}
```
{section}
```sh
{digest}
{alert}
```
```text output
{monday} to {sunday}: 2 visitors, after 1 in the week before
search: 2
Signups: {25 if now.isoweekday() == 1 else 28}
search: 110
Signups yesterday: 1, usually 4
```
```sh
{post(signups(1, 2))}
echo "mail: [$({alert})]"
tallyman saved-report delete patisserie daily-signups --yes
echo "failure: $({alert})"
tallyman saved-report save patisserie week-revenue trend --replace \\
  --request '{{"range":"last_week","event":"paid","sum":"amount","breakdown":"$first_channel"}}'
{digest}
```
```text output
mail: []
failure: tallyman…saved report
Warning from week-revenue: no matching event has a number in the property amount
search: no amounts
```
""", make_server, workdir)
