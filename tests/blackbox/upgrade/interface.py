"""Describes a build's operations and commands, so that two builds can be compared."""
import functools
import json
import re

import upgrade_support as support
from conftest import tallyman
from contract import Contract

FIXED = ("method", "path", "x-access", "x-scopes")


def schema_facts(schema, name, is_request):
    """Yield (field, facts) for a schema and its members. A compatible change removes no fact."""
    types = schema.get("type", [])
    types = [types] if isinstance(types, str) else types
    # A request may accept more types than before, but a response may not return more.
    facts = list(types) if is_request else ["|".join(types)]
    facts += [f"={value}" for value in schema.get("enum", [])]
    limits = ("default", "minimum", "maximum", "maxLength", "maxItems") if is_request else ()
    facts += [f"{key} {json.dumps(schema[key])}" for key in ("format", *limits) if key in schema]
    yield name, facts
    if "items" in schema:
        yield from schema_facts(schema["items"], name + "[]", is_request)
    for member, value in schema.get("properties", {}).items():
        (field, facts), *nested = schema_facts(value, f"{name}.{member}", is_request)
        required = member in schema.get("required", [])
        if is_request != required:
            facts.append("optional" if is_request else "always")
        yield from [(field, facts), *nested]


def describe(operation):
    """The parts of an OpenAPI operation that clients depend on."""
    request, response = {}, {}
    for parameter in operation["parameters"]:
        name = f"{parameter['in']}.{parameter['name']}"
        request.update(schema_facts(parameter["schema"], name, True))
        request[name] += [] if parameter["required"] else ["optional"]
    if body := operation.get("requestBody"):
        request.update(schema_facts(body["content"]["application/json"]["schema"], "body", True))
        request["body"] += [] if body["required"] else ["optional"]
    for status, value in operation["responses"].items():
        response[status] = []
        for media_type, content in value.get("content", {}).items():
            name = status if media_type == "application/json" else f"{status} {media_type}"
            response.update(schema_facts(content.get("schema", {}), name, False))
    return {**{key: operation[key] for key in FIXED}, "request": request, "response": response}


def operations(server):
    return {name: describe(operation) for name, operation in Contract(server).operations.items()}


def operation_changes(old, new, later_scopes):
    # No released key has a scope that was added later, so such a scope changes nobody's rights.
    new = {**new, "x-scopes": [scope for scope in new["x-scopes"] if scope not in later_scopes]}
    yield from (f"{key} is now {new[key]}" for key in FIXED if new[key] != old[key])
    for side in ("request", "response"):
        for field, facts in old[side].items():
            if field not in new[side]:
                yield f"{side} field {field} is missing"
            elif lost := set(facts) - set(new[side][field]) - {""}:  # An untyped response may gain a type.
                yield f"{side} field {field} lost {sorted(lost)}"
    known = {"", "query", *old["request"]}
    for field, facts in new["request"].items():
        if field not in known and field.rpartition(".")[0] in known and "optional" not in facts and field[-1] != "]":
            yield f"new request field {field} is required"


def breaking_changes(released, current):
    def scopes(described):
        return {scope for operation in described.values() for scope in operation["x-scopes"]}

    later_scopes = scopes(current) - scopes(released)
    return [f"operation {name}: {change}" for name, old in released.items()
            for change in (operation_changes(old, current[name], later_scopes) if name in current else ["missing"])]


@functools.cache
def help_text(command):
    result = tallyman(*command.split(), "--help")
    assert result.returncode == 0, (command, result.stderr)
    return result.stdout


def listed_commands():
    """`COMMAND --help` succeeds for any subcommand, so only the help's text shows which ones exist."""
    text = tallyman("help").stdout
    return re.findall(r"^  ([a-z][\w -]*?)  ", text, re.M) + re.findall(r"`(pipeline keygen) ", text)


def accepts(command, *flags):
    """A listed command may end in one of its flags, which must not be given twice."""
    return support.accepts(command.split(" --")[0], " ".join(flags))


def command_forms(text):
    """The forms with their arguments, and the verbs of a usage line such as `park [OPTIONS] list|retry`."""
    usage = text.split("\nExamples:")[0]
    verbs = re.search(r"^usage: .*\] ([a-z]+(?:\|[a-z]+)+)", usage)
    return re.findall(r"^  tallyman (.+)", usage, re.M) + (verbs[1].split("|") if verbs else [])


def listed_flags(text):
    """Map each flag to whether it takes a value."""
    return {flag: bool(value) for flag, value in re.findall(r"^  (--[\w-]+)( \S)?", text, re.M) if flag != "--help"}
