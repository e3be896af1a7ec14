"""Runs the installed production page in a disposable root; run-production starts it.

It departs from the page in two ways: Caddy is its own certificate authority, and the S3 endpoint is a local MinIO.
The directory `elsewhere` stands for the other machines.
"""
import contextlib
import functools
import http.server
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import threading
import time

from real_minio import Minio

MANUAL = pathlib.Path("/usr/share/doc/tallyman/docs")
PAGE = (MANUAL / "operations/production.md").read_text()
SNIPPET = re.search("```html\n(.*?)```", (MANUAL / "guides/capture.md").read_text(), re.S)[1]
ELSEWHERE = pathlib.Path("elsewhere").resolve()
CADDY_DATA = pathlib.Path("/var/lib/caddy/.local/share/caddy")
AUTHORITY = CADDY_DATA / "pki/authorities/local"
URL = "https://tally.example"
HISTORY = f"--url {URL} --token-file history.key"


def blocks(heading, kind="sh no-run"):
    section = PAGE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(f"^```{kind}\n(.*?)^```$", section, re.M | re.S)


def sh(script):
    return subprocess.run(["bash", "-euxo", "pipefail", "-c", script], stdout=subprocess.PIPE, text=True, check=True,
                          timeout=300).stdout


def eventually(check, what):
    deadline = time.monotonic() + 180
    while time.monotonic() < deadline:
        with contextlib.suppress(subprocess.CalledProcessError):
            if check():
                return
        time.sleep(1)
    raise AssertionError(f"timed out waiting for {what}")


@contextlib.contextmanager
def running(*command):
    with subprocess.Popen(command, start_new_session=True) as process:
        try:
            yield
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def use_local_authority():
    caddyfile = pathlib.Path("/etc/caddy/Caddyfile")
    caddyfile.write_text("{\n\tadmin off\n\tlocal_certs\n\tskip_install_trust\n}\n" + caddyfile.read_text())
    os.environ["CURL_CA_BUNDLE"] = str(AUTHORITY / "root.crt")


def wait_until_public():
    eventually(lambda: sh(f"curl -fsS {URL}/readyz"), "the public address")


def events():
    return sh("tallyman query --project shop --format csv 'SELECT uuid, event, distinct_id FROM events ORDER BY ALL'")


def visit(token, event):
    """Chromium opens a page with the site script. It accepts only certificates of Caddy's authority."""
    site = pathlib.Path("/tmp/site")
    site.mkdir(exist_ok=True)
    tag = SNIPPET.replace("tmc_…", token).replace("http://127.0.0.1:8080", URL)
    # The script ignores automated browsers, and a page on localhost unless the server is there too.
    (site / "index.html").write_text("<!doctype html><script>delete Navigator.prototype.webdriver;"
                                     f"window.tallyman = [['track', '{event}']]</script>{tag}")
    pin = sh(f"openssl x509 -in {AUTHORITY}/intermediate.crt -noout -pubkey | openssl pkey -pubin -outform der |"
             "openssl dgst -sha256 -binary | base64").strip()
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=site)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as pages:
        threading.Thread(target=pages.serve_forever, daemon=True).start()
        with running("chromium", "--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run",
                     "--disable-background-networking", "--disable-component-update", "--remote-debugging-port=0",
                     "--user-agent=Mozilla/5.0 Chrome/140", "--host-resolver-rules=MAP shop.test 127.0.0.1",
                     f"--user-data-dir=/tmp/profile-{event}", f"--ignore-certificate-errors-spki-list={pin}",
                     f"http://shop.test:{pages.server_port}/"):
            eventually(lambda: f'"{event}"' in events(), f"the browser's {event}")
        pages.shutdown()


def append(name):
    sh(f"""echo '{{"stream":"notes","record_key":"{name}","kind":"upserted","payload":"{name}"}}' |
           tallyman append --source app --prefix {name} {HISTORY} -""")


def backups():
    return len(re.findall(r"^backup \d+ in s3:", pathlib.Path("/var/log/tallyman-backup.log").read_text(), re.M))


def problems():
    return json.loads(sh("tallyman status --json"))["problems"]


def scrape():
    sh(blocks("Use Prometheus")[0] + "cp tallyman.key /usr/share/tallyman/alerts.yml /etc/prometheus")
    pathlib.Path("/etc/prometheus/prometheus.yml").write_text(
        "global: {scrape_interval: 1s}\n" + blocks("Use Prometheus", "yaml")[0])
    query = "curl -fsS 127.0.0.1:9090/api/v1/query -d query='{}' | jq -e '.data.result[0]'".format
    with running("env", f"SSL_CERT_FILE={AUTHORITY}/root.crt", "prometheus", "--storage.tsdb.path=/tmp/prometheus",
                 "--config.file=/etc/prometheus/prometheus.yml"):
        eventually(lambda: sh(query('tallyman_offsite_age_seconds{job="tallyman"} > 0')), "a scrape")
        assert "TallymanCriticalProblem" in sh("curl -fsS 127.0.0.1:9090/api/v1/rules")


def state(receipts):
    """What clients can read back, with the keys that they already have."""
    return {"events": events(), "history": sh(f"tallyman replay {HISTORY}"),
            "receipts": [sh(f"tallyman receipt {receipt['object_id']} --url {URL}") for receipt in receipts]}


def serve(minio):
    minio.bucket("example-backups")
    sh(blocks("Go public")[0])
    wait_until_public()
    assert blocks("Go public", "json")[0] in pathlib.Path("/etc/tallyman/tallyman.json").read_text()
    assert sh(f"curl -s -o /dev/null -w '%{{http_code}}' {URL}/v1/events") == "401"
    assert f"{URL}/" in sh("curl -sI http://tally.example/")

    project, keys, client = blocks("Connect clients")
    output = sh(project)
    assert f"{URL}/console/" in output
    token = re.search(r"tmc_\w+", output)[0]
    visit(token, "first")
    for name in ("reel-1.mov", "reel-2.mov"):
        pathlib.Path(name).write_bytes(os.urandom(40 << 20))
    sh(keys)
    receipts = [json.JSONDecoder().raw_decode(sh(client))[0]]
    assert receipts[0]["issuer"] == URL
    sh(f"tallyman artifact {receipts[0]['object_id']} --wait 120; cmp reel-1.mov /var/spool/tallyman/*/reel-1.mov")

    pathlib.Path("s3-credentials").write_text(f"{minio.access_key}\n{minio.secret_key}\n")
    sh(blocks("Back up to another machine")[0].replace("https://s3.eu-west-1.amazonaws.com", minio.url))
    eventually(lambda: backups() == 1, "the first backup")
    scrape()

    # The second backup is incremental, and holds a file that has not been delivered.
    visit(token, "second")
    append("second")
    sh("tallyman sinks pause")
    receipts.append(json.loads(sh(f"tallyman put reel-2.mov --project films --url {URL} --token-file upload.key")))
    promised = state(receipts)
    assert '"$pageview"' in promised["events"] and len(promised["history"].splitlines()) == 2
    sh("systemctl restart tallyman-backup")
    eventually(lambda: backups() == 2, "the second backup")
    append("too-late")
    pathlib.Path("promised.json").write_text(json.dumps([token, receipts, promised]))
    sh("systemctl stop tallyman-backup tallyman caddy")
    shutil.rmtree("/var/lib/tallyman")


def restore(_minio):
    token, receipts, promised = json.loads(pathlib.Path("promised.json").read_text())
    eventually(lambda: sh("tallyman project list --json"), "the new, empty server")
    steps, resume = blocks("Replace a lost machine")
    sh(steps)
    wait_until_public()
    sh(resume)
    eventually(lambda: backups() == 1, "a backup of the restored server")
    eventually(events, "the engine")
    assert state(receipts) == promised
    sh(f"tallyman artifact {receipts[1]['object_id']} --wait 120; cmp reel-2.mov /var/spool/tallyman/*/reel-2.mov")
    eventually(lambda: sh("cmp reel-1.mov /var/spool/tallyman/*/reel-1.mov") == "", "the second delivery")

    sh(f"""curl -fsS {URL}/capture -d '{{"api_key":"{token}","event":"third","distinct_id":"u1"}}'""")
    eventually(lambda: '"third"' in events(), "a new event")
    append("third")
    sh(f"curl -fsS -o /dev/null -H \"Authorization: Bearer $(cat tallyman.key)\" {URL}/metrics")
    assert problems() == []
    sh("systemctl stop tallyman-backup tallyman caddy; tallyman verify --chain")
    assert sh("find /var/lib/tallyman ! -user tallyman") == ""


def main():
    assert os.environ.get("DISPOSABLE_ROOT"), "this changes the system; use tests/packages/run"
    ELSEWHERE.mkdir(exist_ok=True)
    os.chdir(ELSEWHERE)
    minio = Minio(ELSEWHERE / "minio", 9000)
    minio.region, minio.secret_key = "eu-west-1", "the-same-in-both-roots"
    use_local_authority()
    try:
        with minio:
            sh("systemctl start tallyman")  # as the package does under systemd
            {"serve": serve, "restore": restore}[sys.argv[1]](minio)
    finally:
        sys.stdout.flush()
        subprocess.run("tail -n 12 /var/log/tallyman*.log", shell=True, check=False)
    print(f"{sys.argv[1]}: passed")


if __name__ == "__main__":
    main()
