"""What make install provides, in a private prefix. tests/packages checks the service and the Debian packages."""
import json
import os
import re
import subprocess
from pathlib import Path

import pytest
from conftest import BINARY, ROOT
from waiting import HANG_SECONDS

pytestmark = [pytest.mark.no_engine, pytest.mark.no_asan]


def run(*command, cwd=ROOT, **env):
    return subprocess.run(command, cwd=cwd, env={**os.environ, **env}, capture_output=True, text=True,
                          timeout=HANG_SECONDS)


def installer(action, prefix, build=Path(BINARY).parent):
    result = run("packaging/install", action, B=str(build), PREFIX=str(prefix), DESTDIR="", ENGINE="0")
    assert result.returncode == 0, result.stderr


@pytest.fixture(scope="module")
def prefix(tmp_path_factory):
    path = tmp_path_factory.mktemp("install") / "R&D tools"
    installer("install", path)
    return path


def complete(prefix, line):
    script = ('. "$0"; COMP_WORDS=(tallyman "$@"); COMP_CWORD=$#; '
              '_tallyman tallyman "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[@]}"')
    result = run("bash", "-c", script, prefix / "share/bash-completion/completions/tallyman", *line.split(" "))
    assert result.stderr == ""
    return result.stdout.split()


def test_installed_commands_find_the_service_unless_told_otherwise(prefix, make_server, workdir):
    service = make_server(name="service")
    program, settings = prefix / "bin/tallyman", prefix / "etc/tallyman/tallyman.json"

    settings.write_text('{"dta": "x"}')
    assert f'{settings}:1: key "dta"' in run(program, "status", cwd=workdir).stderr
    settings.write_text(json.dumps({"data": str(workdir / "never-set-up")}))
    assert "./data/" in run(program, "status", cwd=workdir).stderr

    settings.write_text(json.dumps({"data": str(service.data)}))
    assert service.socket_path in run(program, "status", cwd=workdir).stdout
    assert "other/" in run(program, "status", cwd=workdir, TALLYMAN_DATA="other").stderr
    assert "other/" in run(program, "status", "--data", "other", cwd=workdir).stderr
    (workdir / "data").mkdir()
    assert "./data/" in run(program, "status", cwd=workdir).stderr

    warning = f"not the installed service's data; for that, pass --data {service.data}"
    for command in (["status"], ["backup", "copy"], ["verify"], ["reindex"]):
        assert run(program, *command, cwd=workdir).stderr.count(warning) == 1, command
        assert warning not in run(program, *command, "--data", "data", cwd=workdir).stderr, command
    settings.write_text(json.dumps({"data": str(workdir / "data")}))
    assert "installed" not in run(program, "status", cwd=workdir).stderr
    assert f"Add to {settings}:" in run(program, "setup", "--public-url", "https://a.example", "--proxy", "none",
                                        "--dry-run").stdout


def test_the_installed_manual_has_no_dead_links(prefix):
    manual = prefix / "share/doc/tallyman"
    links = [page.parent / link for page in manual.rglob("*.md")
             for link in re.findall(r'(?:\]\(|src=")([\w./-]+)[#)"]', page.read_text())]
    assert len(links) > 100 and [link for link in links if not link.exists()] == []
    assert os.access(manual / "examples/test-disk", os.X_OK)


def test_the_changelog_and_the_licence_notices_are_installed(prefix):
    version = re.search(r"\d+\.\d+\.\d+", run(BINARY, "--version").stdout)[0]
    assert f"\n## {version}\n" in (prefix / "share/doc/tallyman/CHANGELOG.md").read_text()
    notices = (prefix / "share/doc/tallyman/copyright").read_text()
    assert notices.startswith((ROOT / "LICENSE").read_text()) and "BLAKE3" in notices
    assert f"{prefix}/share/tallyman/posthog-js/LICENSE" in notices


@pytest.mark.parametrize("library, header, macro, minimum", [
    ("libcurl 7.87", "curl/curlver.h", "LIBCURL_VERSION_NUM", 0x075700),
    ("SQLite 3.38", "sqlite3.h", "SQLITE_VERSION_NUMBER", 3038000)])
def test_the_build_refuses_a_library_that_is_too_old(tmp_path, library, header, macro, minimum):
    def make(version):
        (tmp_path / header).write_text(f"#define {macro} {version}\n")
        return run("make", f"B={tmp_path}", f"{tmp_path}/flags", CPPFLAGS=f"-I{tmp_path}", MAKEFLAGS="")

    (tmp_path / "curl").mkdir()
    refused = make(minimum - 1)
    assert refused.returncode != 0 and f"needs {library} or later" in refused.stderr
    assert make(minimum).returncode == 0 and f"-I{tmp_path}" in (tmp_path / "flags").read_text()


def test_every_command_has_a_man_page_and_completes(prefix, server):
    commands = re.findall(r'"x-command":"([^"]+?)(?:"| --)', server.get("/api/v1/openapi.json").body.decode())
    assert "project create" in commands
    for command in {"serve", "put", "verify", *commands}:
        assert r"\-\-data" in (prefix / f"share/man/man1/tallyman-{command.replace(' ', '-')}.1").read_text()
        assert command.split()[-1] in complete(prefix, command[:-1])


@pytest.mark.parametrize("line, expected", [
    ("key create shop --sco", ["--scopes"]), ("park retr", ["retry"]), ("serve --no-eng", ["--no-engine"]),
    ("key --data ", []), ("put ", []), ("put ] $(false) --proj", ["--project"]),
])
def test_completion(prefix, line, expected):
    assert complete(prefix, line) == expected


def test_the_unit_names_the_installed_files(prefix):
    unit = (prefix / "lib/systemd/system/tallyman.service").read_text()
    assert f'ExecStart="{prefix}/bin/tallyman" serve --config "{prefix}/etc/tallyman/tallyman.json"' in unit
    unit = (prefix / "lib/systemd/system/tallyman-backup.service").read_text()
    assert f"EnvironmentFile={prefix}/etc/tallyman/backup.env" in unit and not re.search("@[A-Z_]+@", unit)


def test_the_installed_server_serves_the_installed_sdk(tmp_path, make_server):
    build, target = tmp_path / "build", tmp_path / "usr"
    (build / "posthog-js").mkdir(parents=True)
    for name in ("tallyman", "tallyman-engine", "reference-tables"):
        (build / name).symlink_to(Path(BINARY).resolve().with_name(name))
    for name in ("array.js", "LICENSE"):
        (build / "posthog-js" / name).write_text(name)
    installer("install", target, build)
    assert (target / "share/tallyman/posthog-js/LICENSE").read_text() == "LICENSE"
    server = make_server(start=False)
    server.binary = str(target / "bin/tallyman")
    assert server.start().get("/static/array.js").body == b"array.js"
    installer("uninstall", target, build)
    assert not (target / "share/tallyman").exists()


def test_alert_rules_use_existing_metrics(prefix, server):
    used = set(re.findall(r"tallyman_\w+", (prefix / "share/tallyman/alerts.yml").read_text()))
    assert used and used <= set(re.findall(r"^# TYPE (\w+)", server.get("/metrics").body.decode(), re.M))


def test_only_edited_settings_survive_install_and_uninstall(tmp_path):
    settings = tmp_path / "etc/tallyman/tallyman.json"
    settings.parent.mkdir(parents=True)
    settings.write_text("{}")
    installer("install", tmp_path)
    installer("uninstall", tmp_path)
    assert [path for path in tmp_path.rglob("*") if path.is_file()] == [settings]
    assert settings.read_text() == "{}"


def run_in_empty_system(prefix, workdir, script):
    """Runs the script with private, empty system directories and a tallyman user."""
    (workdir / "passwd").write_text("root:x:0:0::/:/bin/sh\ntallyman:x:900:900::/:/bin/false\n")
    (workdir / "group").write_text("root:x:0:\ntallyman:x:900:\n")
    prepare = """
        for directory in /var/lib /var/spool /run; do mount -t tmpfs none $directory; done
        for file in passwd group; do mount --bind $file /etc/$file; done
        cp -r "$PREFIX" /run/prefix
        cp "$SOURCE/packaging/tallyman.json" /run
        cp "$SOURCE/packaging/container-entrypoint" /run/prefix/lib/tallyman
        PATH=/run/prefix/bin:/run/prefix/lib/tallyman:$PATH
        token=/var/lib/tallyman-keys/token
        check='serve --config /run/tallyman.json --check-config'
    """
    result = run("unshare", "--mount", "sh", "-exc", prepare + script, cwd=workdir,
                 PREFIX=str(prefix), SOURCE=str(ROOT))
    assert result.returncode == 0, result.stderr
    return result.stdout


@pytest.mark.privileged
def test_a_new_installation_gets_a_token(prefix, workdir):
    # socket_requires_token is valid only if the settings yield a token.
    assert re.fullmatch(r"([0-9a-f]{64})\ntallyman 600\n\1\n", run_in_empty_system(prefix, workdir, """
        setup-service
        cat $token
        stat -c '%U %a' $token
        setpriv --reuid 900 --regid 900 --clear-groups tallyman $check --socket-requires-token on
        setup-service
        cat $token
    """))


@pytest.mark.privileged
@pytest.mark.parametrize("existing", ["tallyman/tallyman.sqlite", "tallyman-keys/pipeline.key"])
def test_an_existing_installation_gets_no_token(prefix, workdir, existing):
    assert run_in_empty_system(prefix, workdir, f"""
        install -D /dev/null /var/lib/{existing}
        setup-service
        tallyman $check
        ls /var/lib/tallyman-keys
    """) == "pipeline.key\n"


@pytest.mark.privileged
def test_a_container_generates_a_token_unless_it_is_given_one(prefix, workdir):
    assert re.fullmatch(r"([0-9a-f]{64})\n\1\n", run_in_empty_system(prefix, workdir, """
        export TALLYMAN_LISTEN=0.0.0.0:8080 TALLYMAN_TOKEN_FILE=/run/secrets/tallyman-token
        mkdir /run/secrets /var/lib/tallyman-keys
        echo mine >$TALLYMAN_TOKEN_FILE
        container-entrypoint $check
        [ ! -e $token ]
        rm $TALLYMAN_TOKEN_FILE
        for start in first second; do container-entrypoint $check; cat $token; done
    """))


@pytest.mark.privileged
def test_a_container_generates_a_pipeline_key_unless_it_is_given_one(prefix, workdir):
    assert re.fullmatch(r"([0-9a-f]{64})\n\1\n600\n", run_in_empty_system(prefix, workdir, """
        key=/var/lib/tallyman-keys/pipeline.key
        container-entrypoint $check  # The key cannot be written yet.
        mkdir /var/lib/tallyman-keys
        container-entrypoint --version >/dev/null
        TALLYMAN_PIPELINE_KEY_FILE=/run/mine container-entrypoint $check
        [ ! -e $key ]
        for start in first second; do container-entrypoint $check; cat $key; done
        stat -c %a $key
    """))


@pytest.mark.privileged
def test_a_container_keeps_its_data_on_the_volume_whatever_the_flags(prefix, workdir):
    (workdir / "own.json").write_text('{"grace_ms": 30000}')
    shown = run_in_empty_system(prefix, workdir, """
        show() { container-entrypoint serve --print-config "$@" | grep -E '"(data|grace_ms)"'; }
        show --clickhouse-listen 127.0.0.1:8123
        show --config own.json
        show --data /run/elsewhere
        mkdir data  # where such a server of an earlier image has its data
        show --clickhouse-listen 127.0.0.1:8123
    """)
    assert re.findall(r'"value":"?([^",]*)', shown) == [
        "/var/lib/tallyman", "5000", "/var/lib/tallyman", "30000", "/run/elsewhere", "5000", "./data", "5000"]
