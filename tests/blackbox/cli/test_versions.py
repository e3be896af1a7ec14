"""The version is the same everywhere, and versions are ordered by their numbers."""
import json
import re
import tomllib

from conftest import ROOT, tallyman

from bench.peers.peers import postgres_bins


def test_the_clients_and_the_manual_have_the_version_of_the_program():
    def read(path):
        return (ROOT / path).read_text()

    lock = json.loads(read("clients/js/package-lock.json"))
    found = {json.loads(read("clients/js/package.json"))["version"], lock["version"], lock["packages"][""]["version"],
             tomllib.loads(read("clients/python/pyproject.toml"))["project"]["version"],
             re.search(r"tallyman\.sock, version ([\d.]+),", read("docs/operations/monitoring.md"))[1]}
    assert found == {json.loads(tallyman("version", "--json").stdout)["version"]}


def test_the_benchmarks_take_the_newest_postgresql(workdir):
    for version in "9.6", "15", "10":
        (workdir / version / "bin").mkdir(parents=True)
        (workdir / version / "bin/postgres").touch()
    (workdir / "17/bin").mkdir(parents=True)  # only its client is installed
    assert [folder.parent.name for folder in postgres_bins(workdir)] == ["9.6", "10", "15"]
