"""ClickHouse's own HTTP server on a loopback port, for tests of an external `clickhouse_url`.

The engine library contains that server. This file, run as a program, starts it; `RealClickHouse` manages the process.
Tests usually take the `clickhouse` fixture, which shares one server and empties it before each test.

The server's default profile is hostile_profile.txt. The user `default`, which Tallyman uses unless a test names
another, has the grants that the manual lists. `sql` runs as `operator`, with all rights and the usual settings.
"""
import ctypes
import http.client
import json
import os
import pathlib
import re
import shlex
import subprocess
import sys
import threading
import time
import urllib.parse

from waiting import HANG_SECONDS

ROOT = pathlib.Path(__file__).resolve().parents[3]
LIBCHDB = os.environ.get("LIBCHDB", str(ROOT / "build/engine/node_modules/@chdb/lib-linux-x64-gnu/libchdb.so"))
TABLE = "tallyman.events_v2"
# By default, a server looks for parts past their lifetime only every 30 to 300 seconds.
QUICK_CLEANUP = """<merge_tree>
<cleanup_delay_period>2</cleanup_delay_period><max_cleanup_delay_period>2</max_cleanup_delay_period>
<cleanup_delay_period_random_add>0</cleanup_delay_period_random_add></merge_tree>"""
CONFIG = """<clickhouse><users_config>{path}/users.xml</users_config>{cleanup}
<access_control_improvements><table_engines_require_grant>1</table_engines_require_grant>
<select_from_system_db_requires_grant>1</select_from_system_db_requires_grant>{access}</access_control_improvements>
{more}</clickhouse>"""
USERS = """<clickhouse><profiles>{profiles}</profiles><quotas><default/></quotas><users>{users}</users>
</clickhouse>"""
USER = "<{name}><password/><networks><ip>127.0.0.1</ip></networks><profile>{name}</profile>{grants}</{name}>"
DATABASES = ("tallyman", "eu", "us", "order", "misspelt")  # the values of clickhouse_database that have grants
PROFILE = [shlex.split(line) for line in pathlib.Path(__file__).with_name("hostile_profile.txt").read_text().split("\n")
           if line and not line.startswith("#")]
HOSTILE = {name: value for name, value, _ in PROFILE}
USUAL = {name: value for name, _, value in PROFILE}


def settings_xml(settings):
    return "".join(f"<{name}>{value}</{name}>" for name, value in settings.items())


def documented_grants(pages):
    text = "".join((ROOT / "docs/operations" / page).read_text() for page in pages)
    grants = re.findall(r"^(GRANT .*) TO tallyman;$", text, re.MULTILINE)
    grants += [grant.replace(" ON q", f" ON {name}_q").replace(" ON tallyman.", f" ON {name}.")
               for name in DATABASES[1:] for grant in grants]
    grants.append("GRANT SYSTEM LISTEN ON *.*")  # `serve` runs as the same user
    return f"<grants>{''.join(f'<query>{grant}</query>' for grant in dict.fromkeys(grants))}</grants>"


class RealClickHouse:
    """A context manager. `profiles` maps additional user names to the XML of their settings profiles.
    Other servers connect to `tcp_port`. The server runs only on `cpu`, if that is given.
    Unless it is `hostile`, it has ClickHouse's default settings and rights.
    With `slow_cleanup`, or SLOW_CLEANUP=1 in the environment, it keeps ClickHouse's own cleanup periods."""

    pages = ("clickhouse.md",)

    def __init__(self, path, port, profiles=None, config="", tcp_port=None, cpu=None, access="", hostile=True,
                 slow_cleanup=False):
        self.path, self.port, self.process = pathlib.Path(path), port, None
        self.tcp_port, self.cpu, self.env = tcp_port, cpu, {}
        self.url = f"http://127.0.0.1:{port}"
        profiles = {"default": settings_xml(HOSTILE) if hostile else "", "operator": settings_xml(USUAL),
                    **(profiles or {})}
        grants = {"default": documented_grants(self.pages)} if hostile else {}
        self.path.mkdir(parents=True, exist_ok=True)
        cleanup = "" if slow_cleanup or os.environ.get("SLOW_CLEANUP") == "1" else QUICK_CLEANUP
        (self.path / "config.xml").write_text(
            CONFIG.format(path=self.path, cleanup=cleanup, more=config, access=access))
        (self.path / "users.xml").write_text(USERS.format(
            profiles="".join(f"<{name}>{xml}</{name}>" for name, xml in profiles.items()),
            users="".join(USER.format(name=name, grants=grants.get(name, "")) for name in profiles)))

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.kill()

    def start(self):
        log_path = self.path / "server.log"
        pin = [] if self.cpu is None else ["taskset", "--cpu-list", str(self.cpu)]
        ports = [str(port) for port in (self.port, self.tcp_port) if port]
        with open(log_path, "ab") as log:
            self.process = subprocess.Popen([*pin, sys.executable, __file__, str(self.path), *ports],
                                            stdin=subprocess.PIPE, stdout=log, stderr=log, env=os.environ | self.env)
        deadline = time.monotonic() + HANG_SECONDS
        while self.process.poll() is None and time.monotonic() < deadline:
            try:
                self.sql("SELECT 1")
                return self
            except OSError:
                time.sleep(0.05)
        self.kill()
        raise AssertionError(f"ClickHouse did not start:\n{log_path.read_text()}")

    def kill(self):
        """Ends the server with SIGKILL. `start` brings it back with its data."""
        self.process.kill()
        self.process.wait(HANG_SECONDS)
        self.process.stdin.close()

    def sql(self, statement, user="operator"):
        """The output of a statement that must succeed, without its final newline."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=HANG_SECONDS)
        try:
            usual = "" if user == "operator" else "&" + urllib.parse.urlencode(USUAL)
            connection.request("POST", f"/?wait_end_of_query=1{usual}", statement.encode(), {"X-ClickHouse-User": user})
            response = connection.getresponse()
            body = response.read().decode()
        finally:
            connection.close()
        assert response.status == 200, (statement, body)
        return body.removesuffix("\n")

    def install_readers(self, server, edit=lambda xml: xml):
        """Installs the server's users file. This build of ClickHouse reads it only when it starts."""
        (self.path / "users.d").mkdir(exist_ok=True)
        (self.path / "users.d/tallyman.xml").write_text(edit(server.cli("clickhouse", "readers", check=0).stdout))
        self.kill()
        self.start()

    def reset(self):
        for database in self.sql("SELECT name FROM system.databases WHERE engine = 'Atomic' "
                                 "AND name NOT IN ('default', 'system')").split():
            self.sql(f"DROP DATABASE IF EXISTS `{database}` SYNC")

    def logical(self, project=None):
        """The current rows, as FakeClickHouse.logical returns them."""
        text = self.sql(f"SELECT * FROM {TABLE} FINAL WHERE is_deleted = 0 "
                        "SETTINGS output_format_json_quote_64bit_integers = 0 FORMAT JSONEachRow")
        rows = [json.loads(line) for line in text.split("\n") if line]
        return [row for row in rows if project in (None, row["project"])]

    def physical(self):
        """The number of stored rows, including duplicates that are not merged yet."""
        return int(self.sql(f"SELECT count() FROM {TABLE}")) if self.sql(f"EXISTS {TABLE}") == "1" else 0


def serve(path, port, tcp_port=None):
    parent = os.dup(0)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)

    def exit_with_parent():
        os.read(parent, 1)
        os._exit(0)

    threading.Thread(target=exit_with_parent, daemon=True).start()
    # The server listens for as long as the query runs. HTTP comes last, since a response means that the server is up.
    listen = "SYSTEM START LISTEN TCP; " if tcp_port else ""
    usual = ", ".join(f"{name} = '{value}'" for name, value in USUAL.items())
    args = ["clickhouse", f"--path={path}/data", f"--config-file={path}/config.xml", "--listen_host=127.0.0.1",
            f"--http_port={port}", *([f"--tcp_port={tcp_port}"] if tcp_port else []),
            f"--query=SET {usual}; {listen}SYSTEM START LISTEN HTTP; "
            "SELECT sleepEachRow(1) FROM numbers(86400) SETTINGS max_block_size = 1 FORMAT Null"]
    library = ctypes.CDLL(LIBCHDB)
    library.chdb_query_cmdline.restype = ctypes.c_void_p
    library.chdb_result_error.restype = ctypes.c_char_p
    result = library.chdb_query_cmdline(len(args), (ctypes.c_char_p * len(args))(*(a.encode() for a in args)))
    sys.exit(library.chdb_result_error(ctypes.c_void_p(result)))


if __name__ == "__main__":
    serve(*sys.argv[1:])
