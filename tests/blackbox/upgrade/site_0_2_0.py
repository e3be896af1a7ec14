"""Steps on the data of release 0.2.0, shared by its test and the script that writes it."""
import upgrade_support as support
from waiting import wait_for
from site_0_1_0 import Shop

DAYS = "--from 2026-01-05 --to 2026-01-07"
# These print `name value` lines or the schema, and may gain lines.
GROWING = ("status", "project show", "pipeline show", "artifact", "schema", "limit show", "sinks show", "ledger show",
           "query-table show", "event-retention show", "person status", "engine check")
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
event show shop 00000000-0000-0000-0000-000000000000
mutation list shop
rejected shop
quarantine list shop
person find shop ann
person find shop visitor
person find shop nobody
person search shop ann
person status shop
person refusals shop
person erasures shop
person erasure shop {{finished}}
person erasure shop {{unfinished}}
pipeline list shop
pipeline show shop {{pipeline}}
pipeline runs shop {{pipeline}}
dead-letters list shop {{pipeline}}
deliveries films
packages films
park list
artifact {{file}}
receipt {{file}}
receipt {{file}} --signed
ledger show films
ledger parts films
streams
replay
head --vkey
head --checkpoint
head --checkpoint --since checkpoint.txt
proof {{proven}}
check proof.json --vkey vkey.txt
check checkpoint.txt --vkey vkey.txt
verify --chain
verify --backup backup
project set shop --name Shop
project create shop
project delete films
release {{file}}
column remove shop missing
saved-query save shop total "select count() from events"
saved-query delete shop total --yes
""".strip().split("\n")


def bucket_options(minio, bucket, directory):
    """The arguments that name the off-site backup."""
    (directory / "s3.keys").touch(0o600)
    (directory / "s3.keys").write_text(f"{minio.access_key}\n{minio.secret_key}\n")
    return [f"s3://{bucket.name}/site", "--endpoint", minio.url, "--region", minio.region,
            "--credentials-file", "s3.keys", "--encryption-key-file", "backup.key"]


class Site(Shop):
    def open(self):
        support.wait_for_engine(self.server)
        return self

    def wait_for_columns(self):
        wait_for(lambda: self.request("GET", "/api/v1/query-table").json["state"] == "ready")
        wait_for(lambda: "building" not in self.server.cli("column", "list", "shop", check=0).stdout)

    def erasures(self):
        rows = self.call("list-user-erasures", "user-erasures", 200)["erasures"]
        return {row["erasure_id"]: row["state"] for row in rows}

    def finish_work(self):
        """Deliver the backlog, and wait for the unfinished erasure."""
        self.server.cli("sinks", "resume", check=0)
        wait_for(lambda: set(self.erasures().values()) == {"done"})
        assert self.settle()["pending"] == 0
        self.wait_for_columns()

    def contents(self):
        """The views, and the result of the saved query, which reads the chosen column."""
        sql = self.server.cli("saved-query", "show", "shop", "plans", check=0).stdout
        return {**self.views(), "plans": self.call("query-events", "query", 200, {"sql": sql})["data"]}
