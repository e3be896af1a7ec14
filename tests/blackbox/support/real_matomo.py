"""Debian's Matomo on PHP's own web server, with a MariaDB that listens only on a socket."""
import contextlib
import json
import os
import subprocess
import urllib.parse
import urllib.request

from conftest import ROOT, free_port
from waiting import HANG_SECONDS, wait_for

SLOW_SECONDS = 10 * HANG_SECONDS
CONFIG = """; <?php exit; ?>
[database]
unix_socket = "{socket}"
host = "localhost"
username = "root"
password = ""
dbname = "matomo"
tables_prefix = "matomo_"
charset = "utf8mb4"
[General]
salt = "0123456789abcdef0123456789abcdef"
enable_internet_features = 0
enable_trusted_host_check = 0
[Tracker]
scheduled_tasks_min_interval = 0
; The visits are sent with their past times and their countries.
tracking_requests_require_authentication = 0
"""


class Matomo:
    def __init__(self, path):
        self.path, self.socket, self.port = path, path / "mariadb.sock", free_port()
        self.share = subprocess.check_output([ROOT / "scripts/matomo"], text=True).strip() + "/share"
        self.env = {**os.environ, "MATOMO": self.share + "/matomo"}
        self.php = ["php", "-d", f"include_path={self.share}/php", "-d", f"auto_prepend_file={path}/paths.php",
                    "-d", "memory_limit=1G", "-d", "max_execution_time=0"]

    def sql(self, text, *flags):
        return subprocess.run(["mariadb", "--no-defaults", "--socket", self.socket, "--user", "root", *flags],
                              input=text, capture_output=True, text=True, timeout=SLOW_SECONDS)

    def script(self, *args):
        result = subprocess.run([*self.php, ROOT / "tests/blackbox/support/matomo.php", *args], env=self.env,
                                capture_output=True, text=True, timeout=SLOW_SECONDS)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    def track(self, requests):
        """Sends the tracker's requests in bulk, as its log importer does."""
        for first in range(0, len(requests), 500):
            part = ["?" + urllib.parse.urlencode({"rec": 1, **each}) for each in requests[first:first + 500]]
            request = urllib.request.Request(f"http://127.0.0.1:{self.port}/matomo.php",
                                             json.dumps({"requests": part}).encode())
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, None, SLOW_SECONDS) as got:
                body = got.read()
            assert json.loads(body)["tracked"] == len(part), body

    def reports(self, *queries):
        return json.loads(self.script(*map(urllib.parse.urlencode, queries)))


@contextlib.contextmanager
def running_matomo(path):
    matomo = Matomo(path)
    (path / "config").mkdir()
    (path / "mariadb").mkdir()
    (path / "config/config.ini.php").write_text(CONFIG.format(socket=matomo.socket))
    (path / "paths.php").write_text(
        f"<?php define('PIWIK_USER_PATH', '{path}'); define('MATOMO_TMP_PATH', '{path}/tmp');")
    with contextlib.ExitStack() as stack:
        def start(*command):
            log = stack.enter_context(open(path / f"{command[0].rpartition('/')[2]}.log", "w"))
            process = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log, env=matomo.env))
            stack.callback(process.kill)

        start("/usr/sbin/mariadbd", "--no-defaults", f"--datadir={path}/mariadb", f"--socket={matomo.socket}",
              "--skip-networking", "--skip-grant-tables", "--innodb-flush-log-at-trx-commit=0",
              "--innodb-log-file-size=16M", *(["--user=root"] if os.getuid() == 0 else []))
        wait_for(lambda: matomo.sql("CREATE DATABASE matomo CHARACTER SET utf8mb4").returncode == 0, "MariaDB")
        matomo.script("install")
        start(*matomo.php, "-S", f"127.0.0.1:{matomo.port}", "-t", matomo.share + "/matomo/public")
        wait_for(lambda: "started" in (path / "php.log").read_text(), "PHP")
        yield matomo
