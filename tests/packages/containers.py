"""Runs the commands of docs/operations/containers.md under with-podman, with the images that run-image has built."""
import contextlib
import json
import os
import pathlib
import re
import ssl
import subprocess
import tempfile
import time
import urllib.request

ROOT = pathlib.Path(__file__).resolve().parents[2]
PAGE = (ROOT / "docs/operations/containers.md").read_text().replace("tally.example", "tally.localhost")
URL = "https://tally.localhost"
EXEC = "docker compose exec tallyman tallyman"
OVERRIDE = pathlib.Path("compose.override.yaml")
# posthog-node with its default retries, until its input ends.
SENDER = """
import { once } from 'node:events'
import { PostHog } from 'posthog-node'
const [url, token, event] = process.argv.slice(1), posthog = new PostHog(token, { host: url, flushInterval: 1000 })
let sent = 0
const timer = setInterval(() => posthog.capture({ distinctId: `user-${sent++}`, event }), 200)
await once(process.stdin.resume(), 'end')
clearInterval(timer)
await posthog.shutdown(90000)
console.log(sent)
"""


def blocks(heading, kind="sh no-run"):
    section = PAGE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(f"^```{kind}\n(.*?)^```$", section, re.M | re.S)


def sh(script):
    return subprocess.run(["bash", "-euxo", "pipefail", "-c", script], stdin=subprocess.DEVNULL,
                          stdout=subprocess.PIPE, text=True, check=True, timeout=600).stdout


def refusal(script):
    return sh(f"if {script} 2>&1; then exit 1; fi")


def eventually(check, what):
    deadline = time.monotonic() + 300
    while time.monotonic() < deadline:
        with contextlib.suppress(subprocess.CalledProcessError, OSError):
            if result := check():
                return result
        time.sleep(0.5)
    raise AssertionError(f"timed out: {what}")


def request(url):
    """The proxies sign their own certificates here."""
    with urllib.request.urlopen(url, timeout=60, context=ssl._create_unverified_context()) as response:
        return response.status


def wait_for_route():
    eventually(lambda: request(f"{URL}/readyz") == 200, "the proxy's route")


def count(event):
    sh(f"{EXEC} wait --timeout 5m")
    return int(sh(f"""{EXEC} query --project shop --format csv "SELECT count() FROM events WHERE event = '{event}'" """)
               .split()[-1])


@contextlib.contextmanager
def traffic(event):
    """Every event that posthog-node sends before, during and after the block must arrive."""
    token = json.loads(sh(f"{EXEC} project show shop --json"))["capture_token"]
    wait_for_route()
    with subprocess.Popen(["node", "--no-warnings", "--input-type=module", "-e", SENDER, URL, token, event],
                          cwd=ROOT / "build/capture-demo", env=os.environ | {"NODE_TLS_REJECT_UNAUTHORIZED": "0"},
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as sender:
        eventually(lambda: count(event), "the first events")
        yield
        wait_for_route()
        sent = int(sender.communicate(timeout=300)[0])
    arrived = count(event)
    print(f"{event}: {arrived} of {sent} events arrived", flush=True)
    assert arrived == sent


def use_image(name):
    for image in "clone-tallyman", "clone-backup", "tallyman-tallyman", "tallyman-backup":
        sh(f"podman tag localhost/{name} docker.io/library/{image}")


def backups():
    return sh("docker compose exec backup tallyman restore /var/backups/tallyman --list --json").splitlines()


def start_and_sign_in(heading, url):
    """The last command may come before the server is up, and is then repeated."""
    *start, sign_in = blocks(heading)[0].splitlines()
    sh("\n".join(start))
    assert re.search(rf"^{url}/console/#\w+$", eventually(lambda: sh(sign_in), "a sign-in link"), re.M)


def check_start():
    assert "public host name" in refusal("docker compose config")
    assert len(blocks("Start")[0].splitlines()) == 3
    start_and_sign_in("Start", URL)
    wait_for_route()
    assert request(f"{URL}/console/") == 200
    eventually(backups, "the first backup")
    sh(blocks("Create a project")[0])
    sh("docker compose down -v")
    assert sh("podman volume ls -q").split() == ["tallyman_backups"]
    assert "backup 1 of" in sh("docker compose run --rm backup restore /var/backups/tallyman --list")
    # As in an installation that began before 0.13.0, the volumes are now named after the folder.
    sh("docker compose down -v; echo TALLYMAN_HOST=tally.localhost >.env; podman volume create clone_backups")


def check_update():
    use_image("tallyman-released")
    sh(f"git -C {ROOT} show {os.environ['RELEASED']}:compose.yaml >compose.yaml; docker compose up -d --no-build")
    eventually(lambda: sh(f"{EXEC} project create shop"), "the released server")
    use_image("tallyman")
    with traffic("update"):
        sh(blocks("Update")[0].replace("git pull", f"cp {ROOT}/compose.yaml ."))
    assert sh(f"{EXEC} version") == sh("podman run --rm localhost/tallyman version")
    eventually(backups, "the first backup")


def check_restart_and_settings():
    before = backups()
    with traffic("caddy"):
        sh("docker compose restart tallyman backup")
    OVERRIDE.write_text(blocks("Change settings", "yaml")[0])
    sh(blocks("Change settings")[0])
    assert '"query_time_ms": {"value":30000' in sh("docker compose run --rm tallyman serve --print-config")
    wait_for_route()
    assert backups() == before


def check_traefik():
    sh("podman network create traefik")
    OVERRIDE.write_text(blocks("Use your own proxy", "yaml")[0])
    sh("docker compose up -d")
    with subprocess.Popen(["traefik", "--entrypoints.websecure.address=127.0.0.1:443", "--global.checknewversion=false",
                           f"--providers.docker.endpoint={os.environ['DOCKER_HOST']}",
                           "--providers.docker.exposedbydefault=false"]) as traefik:
        try:
            with traffic("traefik"):
                sh("docker compose restart tallyman")
        finally:
            traefik.terminate()
    OVERRIDE.unlink()
    sh("docker compose up -d")


def check_loss_and_restore():
    wait_for_route()
    events = {event: count(event) for event in ("update", "caddy", "traefik")}
    sh("\n".join(blocks("Back up")))
    keys = sh("docker compose exec tallyman sh -c 'cat /var/lib/tallyman-keys/*'")
    sh("docker compose down; podman volume rm clone_data clone_keys")
    OVERRIDE.write_text(blocks("Restore", "yaml")[0])
    restore, resume, bring_back_keys = blocks("Restore")
    sh(bring_back_keys + restore)
    wait_for_route()
    sh(resume)
    assert {event: count(event) for event in events} == events
    assert sh("docker compose exec tallyman sh -c 'cat /var/lib/tallyman-keys/*'") == keys


def check_backup_folder():
    sh("install -d -o 900 -g 900 disk; echo BACKUP_FOLDER=$PWD/disk >>.env; docker compose up -d")
    eventually(backups, "a backup in the host's folder")
    assert list(pathlib.Path("disk").glob("tree-*"))
    sh("docker compose down")


def check_without_compose():
    start_and_sign_in("Without Compose", "http://127.0.0.1:8080")
    sh("docker exec tallyman tallyman project create films --directory /var/spool/tallyman")
    assert "object_id" in sh("docker exec tallyman tallyman put films /etc/os-release")
    assert "verified" in sh("docker exec tallyman tallyman backup /var/backups/tallyman")
    settings = sh("docker run --rm tallyman serve --clickhouse-listen 0.0.0.0:8123 --print-config")
    assert '"data": {"value":"/var/lib/tallyman"' in settings and "/var/lib/tallyman-keys/pipeline.key" in settings
    sh("mkdir of-root")
    assert "chown -R 900:900" in refusal("docker run --rm -v $PWD/of-root:/var/lib/tallyman-keys tallyman")


def check_own_layer():
    assert "container" in refusal("docker exec tallyman tallyman backup /tmp/backup")
    assert "container" in refusal("docker exec tallyman tallyman project create lost --directory /tmp")


def main():
    with tempfile.TemporaryDirectory() as scratch:
        os.mkdir(f"{scratch}/clone")
        os.chdir(f"{scratch}/clone")
        sh(f"cp {ROOT}/compose.yaml .")
        use_image("tallyman")
        try:
            for check in (check_start, check_update, check_restart_and_settings, check_traefik, check_loss_and_restore,
                          check_backup_folder, check_without_compose, check_own_layer):
                check()
                print(f"ok {check.__name__}", flush=True)
        except BaseException:
            subprocess.run(["docker", "compose", "logs", "--tail", "40"], check=False)
            raise


if __name__ == "__main__":
    main()
