"""Record a release: its data and backups, what it responds on them, and its interface.

Build the release in CHECKOUT (`make && scripts/engine`). Add what it newly stores to write_data, and run this in
tests/blackbox:

    export TALLYMAN=CHECKOUT/build/tallyman PYTHONPATH=.:support:file_delivery:uploads:pipeline:server
    python3 upgrade/record.py

fixtures/VERSION.tar.xz gets a paused data directory, its backup, the objects of two backups to a bucket, its delivered
files and an auditor's files. fixtures/VERSION.json gets the responses on that data. The keys in both protect nothing.
fixtures/interface.json is replaced, so empty breaks.txt afterwards.
"""
import contextlib
import json
import lzma
import pathlib
import re
import secrets
import shutil
import subprocess
import tempfile

import interface
import piped_output
import upgrade_support as support
from conftest import BINARY, batch, event, free_port, tallyman
from person_client import identify
from real_minio import Minio
from site_0_1_0 import WEBHOOK_ADDRESS, destinations
from site_0_2_0 import bucket_options
from site_0_3_0 import PERIOD
from site_0_8_0 import PROXIES, append_orders, run_setup
from site_0_11_0 import ACCOUNTS
from site_0_13_0 import BACKUP, GOAL, REFUNDS, Site
from upgrade_support import send
from visit_checks import EAGER
from waiting import HANG_SECONDS
from webhook_kit import Hook

CHECKOUT = pathlib.Path(BINARY).parents[1]
SHOP = "/api/v1/projects/shop"
DESTINATION = "--directory", "/proc/self/cwd/destination"
DAYS = "--from 2026-01-05 --to 2026-01-07"
REPORTS = {"traffic": {}, "trend": {"event": "signup", "breakdown": "plan"},
           "funnel": {"steps": ["$pageview", "signup"]}, "retention": {"event": "$pageview", "return_event": "signup"}}
PLANS = ("select JSONExtractString(properties, 'plan') as plan, count() as events "
         "from events group by plan order by plan")
# By command, the start of each line whose rest is an explanation, or depends on the clock, the machine or the build.
VOLATILE = {"status$": r"\S+", "engine check": "parts", "schema": r"[a-z_]+ +\S+", "person search": "delivery",
            "person erasure ": r"\w+ +(erased|kept)|waiting_for", "verify --chain": "queue:|engine:|Resend",
            "saved-query save": "updated_at"}
# These print stored data in a specified format, so they stay in the release's own recording.
DOCUMENTS = ("project list --json", "packages films", "receipt {file}", "receipt {file} --signed",
             "replay --stream orders --kind deleted", "head --vkey", "head --checkpoint", "proof {proven}")
# In the order in which they run: those that change something come last. {NAME} is a value of the recording.
COMMANDS = f"""
status
status shop
status films
project list
project list --json
project show shop
project show films
project show missing
key list shop
key list --instance
grant list
limit show shop
event-retention show shop
sinks show
query-table show
engine check
column list shop
saved-query list shop
saved-query show shop plans
saved-query show shop missing
saved-report list shop
saved-report run shop missing
saved-report run shop traffic --format csv
saved-report run shop trend --format csv
saved-report run shop funnel --format csv
saved-report run shop retention --format csv
saved-report run shop accounts --format csv
saved-report run shop goal --format csv
saved-report run shop traffic --table pages --format spreadsheet
schema shop
query shop "select event, distinct_id from events order by event_id"
query shop "select event, distinct_id from events order by event_id" --format csv
query shop "select missing"
analyze trend shop {DAYS} --event signup --breakdown plan
analyze funnel shop {DAYS} --steps '$pageview,signup'
analyze retention shop {DAYS} --event '$pageview' --return-event signup
analyze traffic shop {DAYS}
event show shop {{delivered}}
event show shop {{queued}}
event show shop {{corrected}}
event show shop {{deleted}}
event show shop 00000000-0000-0000-0000-000000000000
mutation list shop
import list shop
import list shop --json
import undo shop 1
rejected shop
quarantine list shop
person find shop ann
person find shop visitor
person find shop nobody
person list shop
person search shop ann
person status shop
person refusals shop
person erasures shop
person erasure shop {{finished}}
person erasure shop {{unfinished}}
pipeline show shop {{pipeline}}
pipeline runs shop {{pipeline}}
dead-letters list shop {{pipeline}}
deliveries films
packages films
park list
artifact {{file}}
artifact {{deleted_file[object_id]}}
receipt {{file}}
receipt {{file}} --signed
ledger show films
ledger parts films
streams
replay
replay --stream orders --kind deleted
head --vkey
head --checkpoint
head --checkpoint --since checkpoint.txt
proof {{proven}}
check proof.json --vkey vkey.txt
check checkpoint.txt --vkey vkey.txt
check export.ndjson --vkey vkey.txt
check short-export.ndjson --vkey vkey.txt
verify --chain
restore backup --list
verify --backup backup
project set shop --name Shop
project create shop
project delete films
release {{file}}
column remove shop missing
saved-query save shop total "select count() from events"
saved-query delete shop total --yes
""".strip().split("\n")


@contextlib.contextmanager
def running(directory, **options):
    server = support.FixtureServer(directory, **options)
    try:
        yield server.start()
    finally:
        assert server.stop() == 0


def succeed(server, *request):
    response = send(server, *request)
    assert response.status < 300, (request, response.body)
    return response


def write_file(server, project, name, content):
    (server.data.parent / name).write_bytes(content)
    result = server.cli("put", name, "--project", project)
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def capture(site, name, user, day=5, **properties):
    return site.capture(name, distinct_id=user, timestamp=f"2026-01-0{day}T12:00:00Z", properties=properties)


def write_history(server, directory):
    """The checkpoint and the proof are older than the erasure of a payload."""
    succeed(server, "POST", "/v1/events", batch("first", event(1), event(2, payload={"email": "kim@example.com"})))
    proven, erased = (json.loads(line)["event_id"] for line in server.cli("replay", check=0).stdout.splitlines())
    for name, command in {"vkey.txt": "head --vkey", "checkpoint.txt": "head --checkpoint",
                          "proof.json": f"proof {erased}"}.items():
        (directory / name).write_text(server.cli(*command.split(), check=0).stdout)
    server.cli("erase", erased, "--yes", check=0)
    succeed(server, "POST", "/v1/events", batch("second", event(3)))
    return proven


def write_indexed_history(server):
    for number in range(3):
        succeed(server, "POST", "/v1/events", batch(f"orders-{number}", event(number, "orders"),
                                                    event(number, "orders", kind="deleted"), event(number, "carts")))
        server.cli("seal", check=0)


def write_visits(site, stored):
    for user, host, path in (("dora", "shop.example", "/"), ("dora", "shop.example", "/cart"),
                             ("emil", "shop.example", "/admin/users"), ("finn", "localhost", "/")):
        site.capture("$pageview", distinct_id=user, session_id=f"visit-{user}",
                     timestamp=f"2026-01-06T09:{len(path):02}:00Z",
                     properties={"$current_url": f"https://{host}{path}", "$host": host, "$pathname": path,
                                 "$referring_domain": "www.google.com", "$browser": "Firefox"})
    write_key = succeed(site.server, "POST", SHOP + "/keys", {"kind": "segment", "name": "app"}).json["token"]
    succeed(site.server, "POST", "/v1/track", {"writeKey": write_key, "event": "Order Completed", "userId": "dora",
                                               "channel": "server", "timestamp": "2026-01-06T10:00:00+01:00"})
    stored.update(corrected=capture(site, "sginup", "dora", 6), deleted=capture(site, "test", "dora"),
                  viewer=site.key("reports:read"))
    site.server.settle()
    site.correct(stored["corrected"], {"event": "signup", "distinct_id": "dora", "properties": {"plan": "free"},
                                       "timestamp": "2026-01-06T12:00:00Z"})
    site.delete(stored["deleted"])
    exclusions = {"hosts": ["localhost"], "paths": {"starts_with": "/admin"}, "countries": ["AQ"]}
    site.server.cli("project", "set", "shop", "--exclude", json.dumps(exclusions), check=0)


def write_reports(site):
    for number in (17, 18):
        capture(site, "$pageview", "gita", **{"$pathname": f"/orders/{number}"})
    site.server.cli("project", "set", "shop", "--page-groups", '["/orders/:id"]', check=0)
    for name, request in REPORTS.items():
        measure = ["--measure", "persons"] if name == "trend" else []
        site.server.cli("saved-report", "save", "shop", name, name, "--request", json.dumps(PERIOD | request), *measure,
                        check=0)
    site.server.cli("saved-report", "save", "shop", "goal", "traffic", "--request", json.dumps(GOAL), check=0)


def write_accounts(site):
    for user, company in ("hana", "acme"), ("ivo", "acme"), ("jo", "globex"):
        capture(site, "trial", user, **{"$groups": {"company": company}})
    site.server.cli("column", "add", "shop", "$groups", check=0)
    site.server.cli("saved-report", "save", "shop", "accounts", "trend", "--request", json.dumps(ACCOUNTS), check=0)


def write_daily_ids(site):
    """Lena claims her browser's daily ID. Two users sign in with the other one, and the first claim stays."""
    for browser, users in {"Home/1": ["lena"], "Office/1": ["milo", "nora"]}.items():
        site.send_from_script(browser, 0)
        for minute, user in enumerate(users, 1):
            site.sign_in(browser, minute, user)


def write_imports(site):
    site.import_order(1)
    for name in REFUNDS:
        site.import_refund(name)
    site.server.settle()
    site.undo("undone")


def write_project_to_delete(server):
    server.cli("project", "create", "closed", *DESTINATION, check=0)
    succeed(server, "POST", "/api/v1/projects/closed/events",
            {"source": "web", "events": [{"event": "farewell", "distinct_id": "pia"}]})
    receipt = write_file(server, "closed", "farewell.txt", b"farewell")
    server.cli("artifact", receipt["object_id"], "--wait", str(HANG_SECONDS), check=0)
    return receipt


def write_exports(server, directory):
    """The short export ends before the erasure of its payload, so it carries that erasure and a consistency proof."""
    for name, options in {"export.ndjson": [], "short-export.ndjson": ["--size", "2"]}.items():
        (directory / name).write_text(server.cli("replay", "--proof", *options, check=0).stdout)


def write_limited_key(server):
    succeed(server, "POST", "/v1/events", batch("invoice", event(1), source="invoices"))
    created = server.cli("key", "create", "--instance", "--name", "billing", "--sources", "invoices,payments",
                         "--scopes", "history:read,history:write,history:erase", "--json", check=0)
    return json.loads(created.stdout)["token"]


def write_deleted_file(server):
    """It is deleted before its delivery, so it must never reach the destination."""
    receipt = write_file(server, "films", "outtake.txt", b"outtake")
    server.cli("artifact", "delete", receipt["object_id"], "--unverified", "--yes", "--wait", check=0)
    return receipt


def write_limited_webhook(site):
    """It is paused, with a backlog."""
    hook = Hook(site, f"http://{WEBHOOK_ADDRESS}/hooks/billing", source="history", sources=["invoices", "payments"])
    hook.do("pause")
    append_orders(site.server, "backlog")
    return hook.path


def write_finished_work(server, stored):
    site = Site(server, stored).open()
    key = site.key("project:manage", "query:read")
    hook = Hook(site, f"http://{WEBHOOK_ADDRESS}/hooks/shop", key, names=["refused"])
    site.send(identify("ann", "device-1", set={"name": "Zoë 雪"}), identify("bob", "device-2", set={"plan": "free"}),
              identify("carl", "device-3", set={"plan": "old"}))
    for user in ("ann", "bob", "carl", "visitor"):
        capture(site, "$pageview", user, **{"$current_url": "https://shop.example/", "$pathname": "/"})
    capture(site, "refused", "ann")
    site.request("POST", "/batch", {"api_key": site.token, "batch": [{"distinct_id": "nameless"}]})
    stored.update(delivered=capture(site, "signup", "ann", 6, plan="pro"), pipeline=hook.path.split("/")[1])
    site.settle()
    hook.wait(dead_letters=1)
    server.cli("column", "add", "shop", "plan", check=0)
    server.cli("saved-query", "save", "shop", "plans", PLANS, check=0)
    server.cli("person", "erase", "shop", "carl", "--reason", "request 1", "--yes", check=0)
    stored["finished"], = site.erasures()
    stored["file"] = write_file(server, "films", "reel.txt", b"reel")["object_id"]
    server.cli("artifact", stored["file"], "--wait", str(HANG_SECONDS), check=0)
    site.wait_for_columns()


def write_pending_work(site, stored):
    for number, user in enumerate(("ann", "bob", "ann")):
        stored["queued"] = capture(site, "backlog", user, 7, plan="team", text=f"Zoë 雪 {number} " * 60)
    site.server.cli("person", "erase", "shop", "bob", "--physical", "--yes", "--timeout", "2", check=1)
    stored["unfinished"], = (name for name, state in site.erasures().items() if state != "done")


def write_upload_without_key(site):
    for project in "inbox", "unused":
        site.server.cli("project", "create", project, *DESTINATION, "--no-require-checksum", "--no-require-key",
                        check=0)
    response = site.upload_without_key("inbox", "letter")
    assert response.status == 201, response.body
    name = response.headers["location"][-32:]
    site.server.cli("artifact", name, "--wait", str(HANG_SECONDS), check=0)
    return succeed(site.server, "GET", f"/api/v1/receipts/{name}").json


def write_data(directory, proxy, minio):
    (directory / "destination").mkdir()
    (directory / "backup.key").write_text(secrets.token_hex(32) + "\n")
    assert tallyman("pipeline", "keygen", directory / "pipeline.key").returncode == 0
    proxy.receiver.respond = lambda items: 422
    bucket = minio.bucket("backups")
    options = bucket_options(minio, bucket, directory)
    with running(directory, flags=proxy.flags, env=EAGER) as server:
        stored = {"token": succeed(server, "POST", "/api/v1/projects", {"id": "shop"}).json["capture_token"]}
        site = Site(server, stored).open()
        server.cli("project", "create", "films", *DESTINATION, check=0)
        stored["proven"] = write_history(server, directory)
        stored["limited_key"] = write_limited_key(server)
        write_indexed_history(server)
        write_exports(server, directory)
        stored["anonymous_file"] = write_upload_without_key(site)
        write_reports(site)
        write_accounts(site)
        write_daily_ids(site)
        write_imports(site)
        stored["closed_file"] = write_project_to_delete(server)
        write_visits(site, stored)
        write_finished_work(server, stored)
        server.settle("shop")
        site.approximate_traffic()
        server.cli("backup", *options, check=0)
        server.cli("sinks", "pause", check=0)
    # After a restart, every process has seen the pause.
    with running(directory, flags=proxy.flags, env=EAGER) as server:
        site = Site(server, stored).open()
        site.import_order(2)
        site.undo("undoing", check=1)
        server.cli("project", "delete", "closed", "--yes", "--wait", "1", check=1)
        write_pending_work(site, stored)
        stored["limited_webhook"] = write_limited_webhook(site)
        stored["deleted_file"] = write_deleted_file(server)
        stored["waiting_file"] = write_file(server, "films", "trailer.txt", b"trailer")
        server.cli("backup", BACKUP, "--keep", "2", check=0)
        server.cli("backup", *options, check=0)
        for table in "sessions_v1", "visits_v1":
            assert site.table(f"SELECT count() > 0 FROM tallyman.{table} WHERE project = 'shop'") == ["1"], table
    support.save_bucket(bucket, directory)
    return stored


def assert_portable(content, directory):
    for private in (str(directory), str(CHECKOUT)):
        found = re.search(rb"\b" + re.escape(private.lstrip("/").encode()) + rb"\b", content)
        assert not found, f"the fixture names this machine: {content[found.start() - 200:found.end() + 80]}"


def pack(release, directory):
    content = subprocess.check_output(
        ["tar", "-c", "--sort=name", "--exclude=*.sock", "--owner=0", "--group=0", "--numeric-owner",
         "data", "backup", "destination", "bucket", "pipeline.key", "backup.key", "vkey.txt", "checkpoint.txt",
         "proof.json", "export.ndjson", "short-export.ndjson"], cwd=directory)
    assert_portable(content, directory)
    (support.FIXTURES / f"{release}.tar.xz").write_bytes(lzma.compress(content))


def mask(command, output):
    code, *lines = output
    for name, start in VOLATILE.items():
        if re.match(name, command):
            lines = [re.sub(f"^({start}).*", r"\1 …", line) for line in lines]
    return [code, *lines]


def record_output(server, stored, commands):
    return {command: mask(command, piped_output.run(server, command.format(**stored))) for command in commands}


def record_commands():
    for command in interface.listed_commands():
        text = interface.help_text(command)
        flags = []
        for flag, takes_value in interface.listed_flags(text).items():
            candidates = [f"{flag} {value}" for value in (10, 1000)] if takes_value else [flag]
            flags.append(next(item for item in candidates if interface.accepts(command, item)))
        yield command, {"forms": interface.command_forms(text), "flags": flags}


def record_setup(proxy):
    with tempfile.TemporaryDirectory() as name:
        (pathlib.Path(name) / "tallyman.json").write_text("{}\n")
        return run_setup(pathlib.Path(name), proxy)


def record_responses(site, stored):
    """Adds the data's contents to `stored`, and returns the interface."""
    server = site.server
    paths = [f"{SHOP}/{path}" for path in ("keys", "mutations", "user-erasures/" + stored["finished"], "saved-queries",
                                           "columns", "events/" + stored["queued"])] + ["/v1/events", "/api/v1/keys"]
    stored.update(reads={path: succeed(server, "GET", path).json for path in paths}, contents=site.contents(),
                  documents=record_output(server, stored, DOCUMENTS))
    described = {"metrics": support.metric_types(server), "operations": interface.operations(server),
                 "output": record_output(server, stored, COMMANDS)}
    shutil.rmtree(server.data / "offsite/copy")  # it keeps erased data until the next backup to the bucket
    site.finish_work()
    stored.update(final_contents=site.contents(), setup={name: record_setup(name) for name in PROXIES})
    return {**described, "status": site.status_fields(), "commands": dict(record_commands()),
            "settings": {name: setting["value"] for name, setting in support.print_config().items()},
            "errors": support.error_codes(CHECKOUT)}


def format_section(value):
    """Put one entry on each line."""
    if isinstance(value, dict):
        return "{\n" + ",\n".join("  " + json.dumps({key: item})[1:-1] for key, item in value.items()) + "\n}"
    if isinstance(value, list):
        return "[\n" + ",\n".join("  " + json.dumps(item) for item in value) + "\n]"
    return json.dumps(value)


def save(name, recording):
    sections = (f'"{key}": {format_section(value)}' for key, value in recording.items())
    (support.FIXTURES / f"{name}.json").write_text("{\n" + ",\n".join(sections) + "\n}\n")


def main():
    release = re.search(r"[\d.]+", tallyman("version").stdout)[0]
    assert not (support.FIXTURES / f"{release}.json").exists(), f"{release} is recorded, and must not change"
    with contextlib.ExitStack() as stack:
        first, second, objects = (pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(3))
        minio, proxy = stack.enter_context(Minio(objects, free_port())), stack.enter_context(destinations())
        stored = write_data(first, proxy, minio)
        pack(release, first)
        support.unpack(release, second)
        with running(second, flags=proxy.flags) as server:
            described = record_responses(Site(server, stored).open(), stored)
        assert_portable(json.dumps([stored, described]).encode(), second)
    save("interface", {"release": release, **described})
    save(release, stored)


if __name__ == "__main__":
    main()
