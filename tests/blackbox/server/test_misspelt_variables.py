"""Which environment variables stop `serve`: the nearest honest and harmful ones."""
import json
import re

import pytest
from conftest import ROOT, tallyman

pytestmark = pytest.mark.no_engine

# Each variable and the setting that it stands for, both after TALLYMAN_.
MISSPELT = {
    "TRUSTED_PROXY": "TRUSTED_PROXIES", "TRUSTED_PROXYS": "TRUSTED_PROXIES", "trusted_proxies": "TRUSTED_PROXIES",
    "TOKENFILE": "TOKEN_FILE", "TOKEN-FILE": "TOKEN_FILE", "_TOKEN_FILE": "TOKEN_FILE", "PUBLIC_URI": "PUBLIC_URL",
    "PUBILC_ULR": "PUBLIC_URL", "CLICKHOUSE_URLS": "CLICKHOUSE_URL", "CLICHOUSE_USER": "CLICKHOUSE_USER",
    "DAAT": "DATA", "DATA ": "DATA", "LISTN": "LISTEN", "WORKER": "WORKERS", "QUERY_TIME": "QUERY_TIME_MS",
    "QUERY_TIME_S": "QUERY_TIME_MS", "ENGINE_MEMORY": "ENGINE_MEMORY_BYTES",
    "SOCKET_REQUIRE_TOKEN": "SOCKET_REQUIRES_TOKEN"}
HARMFUL = {f"TALLYMAN_{name}": f"TALLYMAN_{setting}" for name, setting in MISSPELT.items()} | {
    "TALYMAN_DATA": "TALLYMAN_DATA", "TALLYMANN_TOKEN_FILE": "TALLYMAN_TOKEN_FILE"}

SERVICES = ("", "_CLICKHOUSE", "_DB", "_DATA", "_STORE", "_ENGINE", "_BACKUP", "_COLD", "_DELIVERY", "_PUBLIC",
            "_OAUTH", "_HEADLESS", "_METRICS", "_1")
PORTS = ("PORT", "PORT_8080_TCP", "PORT_8080_TCP_ADDR", "PORT_8080_TCP_PORT", "PORT_8080_TCP_PROTO")


def linked(*endings):
    return [f"TALLYMAN{service}_{ending}" for service in SERVICES for ending in PORTS + endings]


def named_in_the_project():
    """Without the settings themselves, which would need valid values."""
    folders = ("bench", "docs", "examples", "packaging", "scripts", "src", "tests")
    paths = [ROOT / name for name in ("README.md", "Makefile", "Dockerfile", "compose.yaml")]
    paths += [path for folder in folders for path in (ROOT / folder).rglob("*")
              if path.is_file() and not {"node_modules", "__pycache__"} & set(path.parts) and str(path) != __file__]
    names = {name.decode() for path in paths for name in re.findall(rb"TALLYMAN\w*", path.read_bytes())}
    assert {"TALLYMAN", "TALLYMAN_TOKEN", "TALLYMAN_HOST", "TALLYMAN_DELIVERY_BACKOFF_MS"} <= names
    return names - {f"TALLYMAN_{key.upper()}" for key in json.loads(tallyman("serve", "--print-config", env={}).stdout)}


HONEST = {
    "kubernetes": lambda: linked("SERVICE_HOST", "SERVICE_PORT", "SERVICE_PORT_HTTP"),
    "docker-links": lambda: linked("NAME", "ENV_TALLYMAN_LISTEN", "ENV_TALLYMAN_TOKEN_FILE"),
    "scripts": lambda: [f"TALLYMAN_{name}" for name in (
        "URL", "KEY", "API_KEY", "USER", "GROUP", "UID", "HOME", "PATH", "DIR", "DATA_DIR", "DB", "TAG", "IMAGE",
        "STAGE", "STATE", "STORAGE", "SITE", "DOMAIN", "ENV", "CONFIG", "SOCKET", "LOG", "WORKDIR", "UPLOADS",
        "PROJECT", "SECRET", "CLICKHOUSE_PASSWORD", "CLICKHOUSE_HOST", "STORE_PASSWORD", "X" * 300)],
    "others": lambda: ["TALLYMAN2_DATA", "OLD_TALLYMAN_DATA", "tallyman_data", "DATA", "TRUSTED_PROXY"],
    "project": named_in_the_project}


@pytest.mark.parametrize("name", HARMFUL)
def test_a_misspelt_variable_is_refused(name):
    done = tallyman("serve", "--check-config", env={name: "hidden"})
    assert done.returncode == 2 and f"{name} is not a setting; did you mean {HARMFUL[name]}?" in done.stderr
    assert "hidden" not in done.stderr


@pytest.mark.parametrize("source", HONEST)
def test_variables_with_other_purposes_stop_nothing(source):
    done = tallyman("serve", "--check-config", env=dict.fromkeys(HONEST[source](), "tcp://10.0.0.1:8080"))
    assert (done.returncode, done.stderr) == (0, "")


def test_a_guessed_name_is_logged_without_its_value():
    guesses = [f"TALLYMAN_{name}" for name in ("DATA_DIR", "PORT", "CLICKHOUSE_PASSWORD", "MAX_CONNECTIONS")]
    quiet = ["TALLYMAN_TOKEN", "TALLYMAN_SERVICE_HOST", "TALLYMAN_PORT_8080_TCP_ADDR", "TALLYMAN_ISSUER", "HOME"]
    done = tallyman("serve", "--check-config", env=dict.fromkeys(guesses + quiet, "https://hidden.example"))
    assert done.returncode == 0 and re.findall(r"(\w+) is not a setting", done.stderr) == guesses
    assert "hidden" not in done.stderr


def test_only_serve_refuses_and_it_creates_nothing(make_server, workdir):
    env = {"TALLYMAN_TRUSTED_PROXY": "10.0.0.1", "TALLYMAN_TRUSTED_PROXIES": "127.0.0.1"}
    assert tallyman("status", "--data", make_server().data, env=env).returncode == 0
    assert tallyman("serve", "--data", workdir / "new", "--listen", "", env=env).returncode == 2
    assert not (workdir / "new").exists()
