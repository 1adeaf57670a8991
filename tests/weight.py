#!/usr/bin/env python3
"""Fails if the build has grown by a tenth since tests/weight.txt was written: tests/weight.py [--update] MESSAGES

MESSAGES is the JSON output of cargo's unoptimized build; `make weight` passes it. The time of a build depends on the
machine's load. The number of crates and the size of their machine code do not. They are a rough measure of that time.
"""

import argparse
import json
import subprocess
import sys
from pathlib import Path

TABLE = Path(__file__).with_name("weight.txt")
HEADING = "# Written by `make weight UPDATE=1`. CI fails if a number grows by a tenth. Machine code is that of the profile `dev`."
GROWTH_MAX = 1.1
PROGRAMS = {"oarlockd": "oarlock-server", "oarlock": "oarlock-cli"}
LARGEST_CRATES = 6


def crates_needed(package: str) -> int:
    """Returns the number of crates that cargo compiles for a package."""
    command = ["cargo", "tree", "--locked", "--package", package, "--edges", "normal,build", "--prefix", "none"]
    lines = subprocess.check_output(command, text=True).splitlines()
    return len({tuple(line.split()[:2]) for line in lines})


def machine_code_kib(library: str) -> int:
    # `size` complains of the archive's metadata, which is no object file.
    sections = subprocess.run(["size", "-A", library], capture_output=True, text=True, check=False).stdout
    size = sum(int(line.split()[1]) for line in sections.splitlines() if line.startswith(".text"))
    return size // 1024


def libraries(messages: Path) -> dict[str, str]:
    """Returns the path of each library of this workspace, by the name of its crate."""
    found = {}
    for line in messages.read_text().splitlines():
        message = json.loads(line)
        if message["reason"] == "compiler-artifact" and message["package_id"].startswith("path+"):
            for path in message["filenames"]:
                if path.endswith(".rlib"):
                    found[message["target"]["name"]] = path
    return found


def read_table() -> dict[str, int]:
    rows = [line.split(maxsplit=1) for line in TABLE.read_text().splitlines() if not line.startswith("#")]
    return {name: int(number) for number, name in rows}


def main() -> None:
    parser = argparse.ArgumentParser(description="Checks that the build has not grown by a tenth.")
    parser.add_argument("--update", action="store_true", help="write the current numbers into the table")
    parser.add_argument("messages", type=Path)
    arguments = parser.parse_args()

    crates = {f"crates for {program}": crates_needed(package) for program, package in PROGRAMS.items()}
    sizes = {f"KiB of machine code in {name}": machine_code_kib(path) for name, path in libraries(arguments.messages).items()}
    largest = sorted(sizes, key=sizes.__getitem__, reverse=True)[:LARGEST_CRATES]
    if len(largest) < LARGEST_CRATES or sizes[largest[-1]] == 0:
        sys.exit(f"error: no machine code was found in the libraries that {arguments.messages} names")
    current = crates | {name: sizes[name] for name in largest}
    if arguments.update:
        TABLE.write_text("\n".join([HEADING, *(f"{number:6}  {name}" for name, number in current.items()), ""]))

    recorded = read_table()
    # A crate that is not in the table was at most as large as the smallest one in it.
    smallest = min(number for name, number in recorded.items() if name not in crates)
    grown = []
    for name, number in current.items():
        before = recorded.get(name, smallest)
        print(f"{number:6}  {name} (recorded: {before})")
        if number >= before * GROWTH_MAX:
            grown.append(name)
    if grown:
        sys.exit(f"error: grown by a tenth: {', '.join(grown)}. If that is needed, run `make weight UPDATE=1`, and commit why")


if __name__ == "__main__":
    main()
