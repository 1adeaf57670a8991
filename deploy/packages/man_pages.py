#!/usr/bin/env python3
"""Writes a man page for `oarlock` and for each of its commands, from their help: man_pages.py PROGRAM FOLDER"""

import re
import subprocess
import sys
from pathlib import Path

MANUAL = (
    "The manual is in /usr/share/doc/oarlock, or in /usr/local/share/doc/oarlock if you installed the tarball. "
    "Begin with README.md. Paths in messages, such as docs/findings.md, begin in that folder."
)
# Lines that begin an entry of a list: an argument, or a flag with or without a short form.
ENTRY = re.compile(r"  [-<\[]|      --")


def run(program: str, arguments: list[str]) -> str:
    # The help shows the values of variables and adapts to the terminal, so it gets neither.
    return subprocess.check_output([program, *arguments], env={}, stdin=subprocess.DEVNULL, text=True)


def escaped(text: str) -> str:
    text = text.replace("\\", r"\e").replace("-", r"\-").replace("'", r"\(aq").replace("`", r"\(ga")
    return r"\&" + re.sub(r"[^\x00-\x7f]", lambda letter: rf"\[u{ord(letter[0]):04X}]", text)


def sections(text: str) -> dict[str, list[str]]:
    """Splits a help text at its headings. The text before the usage is the description."""
    found: dict[str, list[str]] = {"Description": []}
    lines = found["Description"]
    for line in text.splitlines():
        if line.startswith("Usage: "):
            lines = found["Usage"] = [line.removeprefix("Usage: ")]
        elif "Usage" in found and re.fullmatch(r"\S.*:", line):
            lines = found.setdefault(line.removesuffix(":"), [])
        else:
            lines.append(line.rstrip())
    return found


def commands(lines: list[str]) -> dict[str, str]:
    """Returns the summary of each command in a list of commands."""
    entries = re.findall(r"^  (\S+) *(.*(?:\n   .*)*)", "\n".join(lines), re.MULTILINE)
    return {name: " ".join(summary.split()) for name, summary in entries if name != "help"}


def paragraphs(lines: list[str], separator: str) -> list[str]:
    """Formats text with entries. `separator` is the macro that begins a paragraph."""
    result: list[str] = []
    for line in "\n".join(lines).strip("\n").splitlines():
        if ENTRY.match(line):
            if result[-1:] == [separator]:
                result.pop()
            result += [".TP", rf"\fB{escaped(line.strip())}\fR"]
        elif line.lstrip().startswith("- "):
            result += [".br", escaped(line.strip())]
        else:
            result.append(escaped(line.strip()) if line else separator)
    return result


def verbatim(lines: list[str]) -> list[str]:
    return [".nf", *(escaped(line.removeprefix("  ")) for line in lines if line), ".fi"]


def write_pages(program: str, folder: Path, words: list[str], summary: str, version: str) -> None:
    """Writes the page of a command, and those of its subcommands."""
    name = "-".join(["oarlock", *words])
    help_text = run(program, [*words, "--help"])
    tables = {"Examples", "Exit codes"}
    if not words:
        tables |= sections(help_text).keys() - {"Description"}
        help_text += run(program, ["help", "commands"]) + run(program, ["help", "options"])
    found = sections(help_text)
    below = commands(found.get("Commands", []))
    page = [f'.TH {name.upper()} 1 "" "{version}"', ".ad l", ".nh", ".SH NAME", rf"{name} \- {escaped(summary)}"]
    page += [".SH SYNOPSIS", *verbatim([line.strip() for line in found.pop("Usage")])]
    for heading, lines in found.items():
        if words and heading.startswith("Global options"):
            continue
        page.append(f".SH {heading.upper()}")
        if heading == "Commands":
            for command, text in below.items():
                page += [".TP", f".BR {name}-{command} (1)", escaped(text)]
        elif heading in tables:
            page += verbatim(lines)
        else:
            page += paragraphs(lines, ".PP" if heading == "Description" else ".IP")
    page.append(".SH SEE ALSO")
    if words:
        page += [".BR oarlock (1)", r"has the global options, such as \-\-endpoints, and the exit codes.", ".PP"]
    (folder / f"{name}.1").write_text("\n".join([*page, escaped(MANUAL), ""]))
    for command, text in below.items():
        write_pages(program, folder, [*words, command], re.sub(r" \[alias.*", "", text), version)


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    program = str(Path(sys.argv[1]).resolve())
    folder = Path(sys.argv[2])
    folder.mkdir(parents=True, exist_ok=True)
    version = run(program, ["--version"]).strip()
    write_pages(program, folder, [], "locks, elections and keys of an Oarlock cluster", version)


main()
