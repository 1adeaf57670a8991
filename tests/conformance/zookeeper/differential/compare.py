#!/usr/bin/env python3
"""Compares Oarlock with ZooKeeper on the wire. Prints `ok NAME` or `FAIL NAME: why` for each check, and then `1..N`.

  cases    requests with known answers, bad frames and faults, on three members of each server
  random   the same random pipelines on both servers; nine tenths go to a single Oarlock member, the rest to three
  memory   resident memory of an Oarlock member for each connection and each watch
  control  the random pipelines on two ZooKeeper servers, which tests the comparison itself; runs only if named

Needs Go and, except for --quick and memory, Java.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent))

from servers import ENSEMBLE_ERRORS, KINDS, Ensemble, Settings, execute, exit_on_signals

# deploy/setup.sh installs Go there if the machine has no Go, or an old version.
GO_FOLDER = Path(os.environ.get("OARLOCK_SERVERS", Path.home() / ".cache/oarlock/servers")) / "go-1.26/bin"
SUPER_LOGIN = f"super:{Settings.super_password}"
# Seeds of the run on three members begin this far above those of the run on one.
SEED_DISTANCE = 1_000_000


def process_ids(ensemble: Ensemble) -> str:
    return ",".join(str(member.process.pid) for member in ensemble.members.values() if member.process)


def answer(ensemble: Ensemble, command: str) -> str:
    """Runs a command of servers.py, `log N` or `doctor`, and returns one line."""
    match command.split():
        case ["log", number]:
            text = ensemble.log(int(number))
        case ["doctor"]:
            assert ensemble.programs
            server = f"127.0.0.1:{ensemble.members[1].other_port}"
            doctor: list[str | Path] = [ensemble.programs / "oarlock", "--server", server, "doctor", "--output", "json"]
            text = subprocess.run(doctor, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout
        case _:
            return execute(ensemble, command)
    return f"ok {' '.join(text.split())}"


@dataclass
class Run:
    """The options, the folder of the compiled Go programs, and the counts of checks."""

    options: argparse.Namespace
    tools: Path
    checks: int = 0
    failures: int = 0

    def report(self, line: str) -> None:
        print(line, flush=True)
        self.checks += line.startswith(("ok ", "FAIL "))
        self.failures += line.startswith("FAIL ")

    def tool(self, name: str, ensemble: Ensemble, *arguments: str) -> None:
        """Runs a Go program. It controls the ensemble by printing `control COMMAND` and reading one line."""
        failures_before = self.failures
        with subprocess.Popen([self.tools / name, *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as tool:
            assert tool.stdin and tool.stdout
            try:
                for line in tool.stdout:
                    if line.startswith("control "):
                        print(answer(ensemble, line.removeprefix("control ")), file=tool.stdin, flush=True)
                    else:
                        self.report(line.rstrip("\n"))
            except BaseException:
                tool.kill()
                raise
        if tool.returncode != 0 and self.failures == failures_before:
            self.report(f"FAIL {name}: exit code {tool.returncode}")
        for number, member in ensemble.members.items():
            if member.process and not member.is_running:
                self.report(f"FAIL {name}: {member.name} has exited; its log ends with {ensemble.log(number)[-1500:]!r}")

    def cases(self) -> None:
        for kind in [self.options.server] if self.options.server else KINDS:
            with Ensemble(kind, self.options.programs, size=3) as ensemble:
                members = ["-members", ensemble.connect_string, "-pids", process_ids(ensemble)]
                self.tool("cases", ensemble, "-kind", kind, *members, "-super", SUPER_LOGIN, "-only", self.options.only)

    def compare(self, name: str, kind: str) -> None:
        on_three = self.options.requests // 10
        with Ensemble("zookeeper") as reference:
            for size, requests, offset in ((1, self.options.requests - on_three, 0), (3, on_three, SEED_DISTANCE)):
                with Ensemble(kind, self.options.programs, size) as candidate:
                    arguments = ["-name", f"{name}/ensemble-of-{size}", "-super", SUPER_LOGIN]
                    arguments += ["-reference", reference.connect_string, "-candidate", candidate.connect_string]
                    arguments += ["-requests", str(requests), "-seed", str(self.options.seed + offset)]
                    self.tool("random", candidate, *arguments)

    def random(self) -> None:
        self.compare("random", "oarlock")

    def control(self) -> None:
        self.compare("control", "zookeeper")

    def memory(self) -> None:
        # Each measurement gets a new member, because a process reuses the memory that an earlier one has freed.
        for subject in ("connections", "watches"):
            with Ensemble("oarlock", self.options.programs) as ensemble:
                self.tool("memory", ensemble, "-member", ensemble.connect_string, "-pid", process_ids(ensemble), subject)


PARTS: dict[str, Callable[[Run], None]] = {"cases": Run.cases, "random": Run.random, "memory": Run.memory, "control": Run.control}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path, metavar="BIN", help="the folder of oarlockd and oarlock")
    parser.add_argument("parts", nargs="*", metavar="PART", help="default: cases random memory")
    parser.add_argument("--quick", action="store_true", help="only the cases, on Oarlock")
    parser.add_argument("--server", choices=KINDS, help="run the cases only on this server")
    parser.add_argument("--only", default="", metavar="TEXT", help="run only the cases whose names contain this text")
    parser.add_argument("--requests", type=int, default=1_000_000, help="number of random requests (default: %(default)s)")
    parser.add_argument("--seed", type=int, default=1, help="seed of the first round of random requests")
    options = parser.parse_intermixed_args()
    for part in options.parts:
        if part not in PARTS:
            parser.error(f"{part} is none of {', '.join(PARTS)}")
    if options.requests < 10:
        parser.error("--requests must be at least 10")
    if options.quick:
        if options.parts or options.server == "zookeeper":
            parser.error("--quick runs only the cases, on Oarlock")
        options.parts = ["cases"]
        options.server = "oarlock"
    options.programs = options.programs.resolve()
    return options


def main() -> int:
    options = parse_arguments()
    exit_on_signals()
    go = shutil.which("go", path=f"{GO_FOLDER}{os.pathsep}{os.environ['PATH']}")
    if not go:
        sys.exit("compare.py: Go is missing; deploy/setup.sh installs it")
    with tempfile.TemporaryDirectory(prefix="oarlock-differential-") as tools:
        if subprocess.run([go, "build", "-buildvcs=false", "-o", tools, "./..."], cwd=HERE, check=False).returncode != 0:
            return 1
        run = Run(options, Path(tools))
        for part in options.parts or ["cases", "random", "memory"]:
            try:
                PARTS[part](run)
            except ENSEMBLE_ERRORS as error:
                run.report(f"FAIL {part}: {' '.join(str(error).split())}")
    print(f"1..{run.checks}")
    return int(run.failures > 0)


if __name__ == "__main__":
    sys.exit(main())
