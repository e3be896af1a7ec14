"""A backend's identify call leaves a browser's visitor to their user."""
import itertools
import os
import re
import subprocess

import pytest
from both_engines import engines, serving
from conftest import BINARY, ROOT
from person_client import Persons, event, identify


def uuid7(number):
    return f"0194a1b2-c3d4-7e5f-8a6b-{number:012x}"


def ids(client, user):
    return sorted(client.find(user)["distinct_ids"])


@pytest.fixture(scope="module", params=engines(pytest.mark.slow))
def shared(request):
    with serving(request.param) as server:
        yield server


@pytest.mark.parametrize("old", [False, True])
def test_a_lead_joins_their_user_in_any_order(server, old):
    client = Persons(server)
    for number, (backend_first, aliased, capitals) in enumerate(itertools.product([True, False], repeat=3)):
        visitor, user = uuid7(number).upper() if capitals else uuid7(number), f"u{number}"
        lead = event(visitor, "$identify", set={"email": "lead@"})
        link = event(user, "$create_alias", alias=visitor) if aliased else identify(user, visitor)
        client.send(event(user, "$identify"), *([lead, link] if backend_first else [link, lead]), old=old)
        assert (ids(client, user), client.find(user)["properties"]) == ([visitor, user], {"email": "lead@"})
    assert client.refusals() == []


def test_a_user_with_a_uuid_is_protected_by_a_sign_in(server):
    client = Persons(server)
    browser, stated, random = uuid7(1), uuid7(2), "0194a1b2-c3d4-4e5f-8a6b-000000000003"
    client.send(event(browser, "$identify"), identify(browser, "pc"), event(browser, "$identify"),
                event(stated, "$identify", is_identified=True), event(random, "$identify"),
                event("eve", "$identify"))
    for user in browser, stated, random:
        client.send(identify("eve", user), event("eve", "$create_alias", alias=user))
    assert (ids(client, "eve"), ids(client, browser)) == (["eve"], [browser, "pc"])


@pytest.mark.costly
def test_the_guides_commands_join_visitors_who_were_signed_in(shared):
    client = Persons(shared)
    shared.allow_queries()
    early, late, used_by_two, real_user = map(uuid7, range(4))

    def lead(visitor):
        return event(visitor, "$identify", is_identified=True, set={"email": visitor})

    client.send(event(early), lead(early), identify("ann lee", early))
    client.send(event(late), identify("-bob", late), lead(late))  # this causes no refusal
    client.send(lead(used_by_two), identify("cat", used_by_two), identify("dan", used_by_two))
    client.send(identify(real_user, "pc"), identify("eve", real_user))
    client.settle()
    client.cli("update", client.find("cat")["person_id"], "--set", '{"note":"by hand"}')
    page = (ROOT / "docs/guides/persons.md").read_text()
    commands, = re.findall(r"```sh\nPROJECT=club\n(.*?)```", page, re.S)
    program = f'tallyman() {{ "{BINARY}" "$1" "$2" --data "{shared.data}" "${{@:3}}"; }}\n{commands}'
    for _ in range(2):
        subprocess.run(["bash", "-eo", "pipefail", "-c", program], env=os.environ | {"PROJECT": client.name},
                       check=True)
        client.settle()
        assert client.profiles() == {
            f"{early} ann lee": {"email": early}, f"-bob {late}": {"email": late}, "dan": {}, "eve": {},
            f"{used_by_two} cat": {"email": used_by_two, "note": "by hand"}, f"{real_user} pc": {}}
