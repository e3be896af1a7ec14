"""Steps on the data of release 0.2.0."""
import upgrade_support as support
from site_0_1_0 import Shop
from waiting import wait_for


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
