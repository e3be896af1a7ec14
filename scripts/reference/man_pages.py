#!/usr/bin/env python3
"""Generate the man pages and the bash completion from the built program. `make install` runs this."""
import argparse
import re
import shlex
import time
from collections import defaultdict
from pathlib import Path
from typing import Iterable, Iterator

from generate import HERE, output_of, read_tables, setting_groups

COMPLETION = HERE.parents[1] / "packaging/completion.bash"
# Rows of --help: "  key list --instance   Summary" and "  --data DIR   Meaning".
COMMAND = re.compile(r"^  (?!tallyman )([a-z][a-z0-9-]*(?: [a-z][a-z0-9-]*)*)(?: --[a-z-]+)*  +(\S.*)$", re.M)
OPTION = re.compile(r"^  (--[a-z0-9-]+)(?: (\S+))?  +\S", re.M)


def escape(text: str) -> str:
    for character, name in ("\\", "rs"), ("'", "aq"), ("`", "ga"), ('"', "dq"), ("^", "ha"), ("~", "ti"):
        text = text.replace(character, rf"\({name}")
    return r"\&" + re.sub(r"[^\0-\x7f]", lambda match: rf"\[u{ord(match[0]):04X}]", text.replace("-", r"\-"))


def entry(term: str, meaning: str) -> str:
    return f".TP\n.B {escape(term)}\n{escape(meaning)}"


def format_help(text: str) -> Iterator[str]:
    usage, *lines = text.splitlines()
    yield from (".SH SYNOPSIS", escape(usage.split(": ", 1)[-1]), ".SH DESCRIPTION")
    has_options = False
    for line in lines:
        if OPTION.match(line) and not has_options:
            has_options = True
            yield ".SH OPTIONS"
        if OPTION.match(line) or COMMAND.match(line):
            yield entry(*re.split("  +", line.strip(), maxsplit=1))
        elif line.startswith(" "):
            yield f".nf\n{escape(line)}\n.fi"
        elif re.fullmatch(r"[A-Z][\w ,]{,40}:", line):
            yield f".SS {escape(line[:-1])}"
        else:
            yield escape(line) if line else ".PP"


def format_settings(build: Path, config: str) -> Iterator[str]:
    yield from (".SH SYNOPSIS", escape(config), ".SH DESCRIPTION")
    yield escape("A JSON object, which may have comments. Relative paths are relative to the file. Flags (--grace-ms) "
                 "and environment variables (TALLYMAN_GRACE_MS) override its keys (grace_ms). Changes need a restart.")
    yield ".SH SETTINGS"
    for heading, rows in setting_groups(read_tables(build)):
        yield f".SS {escape(heading)}"
        for row in rows:
            key, default, limits, meaning = (cell.strip("`") for cell in row)
            details = "; ".join(filter(None, [default and f"default {default}", limits]))
            yield entry(key, f"{meaning} ({details})" if details else meaning)


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def write_page(share: Path, name: str, section: int, summary: str, body: Iterable[str], related: list[str]) -> None:
    lines = [f".TH {name.upper()} {section} {time.strftime('%F')} Tallyman", ".nh", ".ad l",
             ".SH NAME", rf"{name} \- {escape(summary)}", *body, ".SH SEE ALSO", escape(", ".join(related))]
    write(share / f"man/man{section}/{name}.{section}", "\n".join(lines) + "\n")


def completion(helps: dict[str, str]) -> str:
    """Fill the template with the words that may follow each command. A trailing = marks an option with a value."""
    words: dict[str, set[str]] = defaultdict(set, {"tallyman": {"--help", "--version"}})
    for name, text in helps.items():
        command = f"tallyman {name}"
        parent, _, last = command.rpartition(" ")
        words[parent].add(last)
        words[command].update(flag + ("=" if value and value[0] != "[" else "") for flag, value in OPTION.findall(text))
        if actions := re.search(r" ([a-z]+(?:\|[a-z]+)+)", text.splitlines()[0]):
            words[command].update(actions[1].split("|"))
    rows = (f"        [{shlex.quote(name)}]={shlex.quote(' '.join(sorted(words[name])))}\n" for name in sorted(words))
    return COMPLETION.read_text().replace("        # @COMMANDS@\n", "".join(rows))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("build", type=Path, help="the build directory")
    parser.add_argument("share", type=Path, help="the output directory, such as /usr/share")
    parser.add_argument("config", help="the installed path of the settings file")
    arguments = parser.parse_args()
    build, share = arguments.build.resolve(), arguments.share

    overview = output_of(build / "tallyman", "--help")
    summaries = dict(reversed(COMMAND.findall(overview)))
    for name in list(summaries):
        while name := name.rpartition(" ")[0]:
            summaries.setdefault(name, f"overview of the {name} commands")
    helps = {name: output_of(build / "tallyman", *name.split(), "--help") for name in sorted(summaries)}
    for name, text in helps.items():
        write_page(share, "tallyman-" + name.replace(" ", "-"), 1, summaries[name], format_help(text), ["tallyman(1)"])
    related = ["tallyman.json(5)", *(f"tallyman-{name}(1)" for name in helps if " " not in name)]
    write_page(share, "tallyman", 1, "durable ingestion server", format_help(overview), related)
    write_page(share, "tallyman.json", 5, "settings of the Tallyman server",
               format_settings(build, arguments.config), ["tallyman-serve(1)"])
    write_page(share, "tallyman-engine", 1, "embedded ClickHouse process of Tallyman",
               [".SH DESCRIPTION", "The server starts and stops this program itself."], ["tallyman-serve(1)"])
    write(share / "bash-completion/completions/tallyman", completion(helps))


if __name__ == "__main__":
    main()
