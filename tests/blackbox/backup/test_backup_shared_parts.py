"""Backups in a directory share the engine's parts by their content, whatever a mutation has named them."""
import json
import os

import pytest
from backup_kit import problems, run
from backup_world import flip
from mutation_client import Client

pytestmark = pytest.mark.costly


def largest_file(tree):
    return max(tree.glob("engine/data/store/*/*/*/*.bin"), key=lambda path: path.stat().st_size)


def test_a_renamed_part_is_shared_unless_its_copy_is_damaged(server, workdir):
    def mutate_and_back_up():
        """A project's deletion is a mutation, which renames every part."""
        other = Client(server)
        other.capture()
        server.settle()
        other.delete_project()
        return json.loads(server.cli("backup", place, "--json", check=0).stdout)

    site, place = Client(server), workdir / "backups"
    for _ in range(3):
        site.capture_all([{"event": "e", "timestamp": "2026-01-01T00:00:00Z",
                           "properties": {"p": os.urandom(20000).hex()}} for _ in range(20)])
    site.capture_all([{"event": "e", "distinct_id": "ann"}])
    server.settle()
    server.cli("person", "erase", site.name, "ann", "--yes", check=0)  # it merges the day into one part
    mutate_and_back_up()
    second = mutate_and_back_up()
    old, new = (largest_file(place / f"tree-00000{number}") for number in (1, 2))
    assert old.parent.name != new.parent.name and old.samefile(new) and second["kept_bytes"] > 1_000_000
    run("verify", "--backup", place)

    flip(new)
    run("verify", "--backup", place, "--number", 2, code=3)
    assert ("backup_impaired", "local") not in problems(server)
    mutate_and_back_up()
    assert ("backup_impaired", "local") in problems(server)
    assert not largest_file(place / "tree-000003").samefile(new)
    run("restore", place, "--data", workdir / "restored", "--verify")
