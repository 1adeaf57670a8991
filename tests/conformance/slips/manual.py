"""Reads the commands of the manual's pages, line by line as an operator types them."""

import re
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

IN_BACKGROUND = "# in another terminal\n"


@dataclass(frozen=True)
class TypedLine:
    """A line of a block, with those that the shell needs to complete it. It has no `&&` at its end."""

    text: str
    heading: str = ""
    is_background: bool = False

    @property
    def is_definition(self) -> bool:
        return re.match(r"\w+\(\) ", self.text) is not None


def read_lines(page: Path, headings: Sequence[str]) -> list[TypedLine]:
    """Returns the lines of all blocks of `sh` below these headings."""
    sections = re.split(r"(?m)^##+ (.*)\n", page.read_text())
    texts = dict(zip(sections[1::2], sections[2::2], strict=True))

    lines = []
    for heading in headings:
        blocks = re.findall(r"(?ms)^ *```sh[^\n]*\n(.*?)^ *```", texts[heading])
        assert blocks, f"{page} has no commands below {heading!r}"
        for block in blocks:
            commands = split_block(block.removeprefix(IN_BACKGROUND))
            lines += [TypedLine(command, heading, block.startswith(IN_BACKGROUND)) for command in commands]
    return lines


def split_block(block: str) -> list[str]:
    commands = []
    unfinished = ""
    for line in block.splitlines(keepends=True):
        unfinished += line
        command = unfinished.strip().removesuffix("&&").strip()
        if not command.endswith("\\") and is_complete(command):
            commands.append(command)
            unfinished = ""

    assert not unfinished, f"this command has no end: {unfinished}"
    return commands


def is_complete(command: str) -> bool:
    return subprocess.run(["bash", "-n", "-c", command], capture_output=True, check=False).returncode == 0
