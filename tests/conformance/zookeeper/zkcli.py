"""Types the commands of zkcli.txt into ZooKeeper's shell, and compares the output with the one in that file."""

import difflib
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from servers import JAVA, zookeeper_jars

TRANSCRIPT = Path(__file__).with_name("zkcli.txt")
# A command that needs no server, and its output. It separates the output of two checks.
SEPARATOR = ("printwatches", "printwatches is on")
# Zxids, times and session ids, which differ between runs. Zero stays, because it has a meaning.
VARIABLE = re.compile(r"0x(?!0\b)[0-9a-f]+|(?<=time = ).*|(?<=zxid: )\d+")


@dataclass
class Check:
    name: str
    commands: list[str] = field(default_factory=list)
    output: list[str] = field(default_factory=list)


def read_transcript() -> list[Check]:
    checks: list[Check] = []
    for line in TRANSCRIPT.read_text().splitlines():
        if line.startswith("== "):
            checks.append(Check(line.removeprefix("== ")))
        elif line.startswith("$ "):
            checks[-1].commands.append(line.removeprefix("$ "))
        elif line and not line.startswith("#"):
            checks[-1].output.append(line)
    return checks


def normalize(output: str) -> list[str]:
    """Returns the lines of an output in a fixed order, because the shell prints events from another thread."""
    return sorted(VARIABLE.sub("*", line).strip() for line in output.splitlines() if line.strip() not in ("", "WATCHER::"))


def run(connect_string: str, commons_cli: Path, log: Path) -> Iterator[str]:
    """Yields the suite's lines, and writes the shell's whole output to `log`."""
    checks = read_transcript()
    # The first sync waits for the event of the new connection.
    commands = ["sync /", SEPARATOR[0]] + [command for check in checks for command in (*check.commands, SEPARATOR[0])]
    shell = [*JAVA, "-Dfile.encoding=UTF-8", "-cp", f"{zookeeper_jars()}/*:{commons_cli}", "org.apache.zookeeper.ZooKeeperMain"]
    with log.open("w") as file:
        typed = "\n".join([*commands, "quit", ""])
        subprocess.run(
            [*shell, "-server", connect_string], input=typed, stdout=file, stderr=file, text=True, timeout=300, check=False
        )
    outputs = log.read_text().split(SEPARATOR[1] + "\n")[1:-1]
    for check, output in zip(checks, outputs, strict=False):
        differences = [line for line in difflib.ndiff(sorted(check.output), normalize(output)) if line[0] in "+-"]
        yield f"FAIL {check.name}: {'; '.join(differences)}" if differences else f"ok {check.name}"
    yield f"1..{len(checks)}"
