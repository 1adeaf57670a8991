#!/usr/bin/env python3
"""Compares Oarlock with ZooKeeper on the wire. Prints `ok NAME` or `FAIL NAME: why` for each check, and then `1..N`.

  cases    requests with known answers, bad frames and faults, on three members of each server
  random   the same random pipelines on both servers; nine tenths go to a single Oarlock member, the rest to three
  replay   a few random pipelines on Oarlock, whose answers must have the digests in recorded.txt
  memory   memory of a single member for each connection and each watch

These parts run only if named:

  soak     pipelines, watches and bad clients on three members that are killed and paused
  record   writes recorded.txt from ZooKeeper's answers
  control  the random pipelines on two ZooKeeper servers, which tests the comparison itself

Needs Go, and Java for ZooKeeper. Without Go, the run is skipped; with OARLOCK_REQUIRE=all, as in CI, that is a failure.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent))

from servers import ENSEMBLE_ERRORS, KINDS, Ensemble, Settings, execute, exit_on_signals

# deploy/setup.sh installs Go there if the machine has no Go, or an old version.
GO_FOLDER = Path(os.environ.get("OARLOCK_SERVERS", Path.home() / ".cache/oarlock/servers")) / "go-1.26/bin"
RECORDING = HERE / "recorded.txt"
SUPER_LOGIN = f"super:{Settings.super_password}"
# Seeds of the run on three members begin this far above those of the run on one.
SEED_DISTANCE = 1_000_000


def find_go() -> str | None:
    """Returns the path of a `go` that is new enough for this module."""
    go = shutil.which("go", path=f"{GO_FOLDER}{os.pathsep}{os.environ['PATH']}")
    if go and subprocess.run([go, "list", "-m"], cwd=HERE, capture_output=True, check=False).returncode == 0:
        return go
    return None


def process_ids(ensemble: Ensemble) -> str:
    return ",".join(str(member.process.pid) for member in ensemble.members.values() if member.process)


def answer(ensemble: Ensemble, command: str) -> str:
    """Runs a command of servers.py, `log N`, `pid N` or `doctor`, and returns one line."""
    match command.split():
        case ["log", number]:
            text = ensemble.log(int(number))
        case ["pid", number]:
            process = ensemble.members[int(number)].process
            text = str(process and process.pid)
        case ["doctor"]:
            assert ensemble.programs
            endpoint = f"http://127.0.0.1:{ensemble.members[1].other_port}"
            doctor: list[str | Path] = [ensemble.programs / "oarlock", "--endpoints", endpoint, "doctor", "--output", "json"]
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

    @property
    def kinds(self) -> Sequence[str]:
        return [self.options.server] if self.options.server else KINDS

    def cases(self) -> None:
        for kind in self.kinds:
            self.report(f"# cases on {kind}")
            with Ensemble(kind, self.options.programs, size=3, settings=Settings(memory_limit_bytes=1 << 30)) as ensemble:
                members = ["-members", ensemble.connect_string, "-pids", process_ids(ensemble)]
                self.tool("cases", ensemble, "-kind", kind, *members, "-super", SUPER_LOGIN, "-only", self.options.only)

    def compare(self, name: str, reference: Ensemble, candidate: Ensemble, requests: int, seed: int) -> None:
        arguments = ["-name", name, "-super", SUPER_LOGIN, "-requests", str(requests), "-seed", str(seed)]
        self.tool("random", candidate, *arguments, "-reference", reference.connect_string, "-candidate", candidate.connect_string)

    def random(self) -> None:
        on_three = self.options.requests // 10
        with Ensemble("zookeeper") as reference:
            for size, requests, offset in ((1, self.options.requests - on_three, 0), (3, on_three, SEED_DISTANCE)):
                with Ensemble("oarlock", self.options.programs, size) as candidate:
                    self.compare(f"random/ensemble-of-{size}", reference, candidate, requests, self.options.seed + offset)

    def control(self) -> None:
        # Single servers, because a ZooKeeper follower that lags turns away a client that reconnects.
        with Ensemble("zookeeper") as reference, Ensemble("zookeeper") as candidate:
            self.compare("control", reference, candidate, self.options.requests, self.options.seed)

    def record(self) -> None:
        with Ensemble("zookeeper") as reference:
            arguments = ["-name", "record", "-super", SUPER_LOGIN, "-recording", str(RECORDING)]
            arguments += ["-requests", str(self.options.requests), "-seed", str(self.options.seed)]
            self.tool("random", reference, *arguments, "-reference", reference.connect_string)

    def replay(self) -> None:
        with Ensemble("oarlock", self.options.programs) as candidate:
            arguments = ["-name", "replay", "-super", SUPER_LOGIN, "-recording", str(RECORDING)]
            self.tool("random", candidate, *arguments, "-candidate", candidate.connect_string)

    def soak(self) -> None:
        for kind in self.kinds:
            with Ensemble(kind, self.options.programs, size=3) as ensemble:
                arguments = ["-duration", f"{self.options.minutes}m", "-seed", str(self.options.seed)]
                self.tool("soak", ensemble, "-members", ensemble.connect_string, *arguments)

    def memory(self) -> None:
        # Each measurement gets a new member, because a process reuses the memory that an earlier one has freed.
        for kind in self.kinds:
            for subject in ("connections", "watches"):
                with Ensemble(kind, self.options.programs) as ensemble:
                    member = ["-member", ensemble.connect_string, "-pid", process_ids(ensemble)]
                    self.tool("memory", ensemble, "-kind", kind, *member, subject)


DEFAULT_PARTS = (Run.cases, Run.replay, Run.random, Run.memory)
PARTS: dict[str, Callable[[Run], None]] = {part.__name__: part for part in (*DEFAULT_PARTS, Run.soak, Run.record, Run.control)}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path, metavar="BIN", help="the folder of oarlockd and oarlock")
    parser.add_argument("parts", nargs="*", metavar="PART", help="default: cases replay random memory")
    parser.add_argument("--quick", action="store_true", help="only cases and replay, on Oarlock")
    parser.add_argument("--server", choices=KINDS, help="run cases, memory and soak only on this server")
    parser.add_argument("--only", default="", metavar="TEXT", help="run only the cases whose names contain this text")
    parser.add_argument("--requests", type=int, default=1_000_000, help="number of random requests (default: %(default)s)")
    parser.add_argument("--minutes", type=int, default=30, help="duration of the soak (default: %(default)s)")
    parser.add_argument("--seed", type=int, default=1, help="seed of the soak, and of the first round of random requests")
    options = parser.parse_intermixed_args()
    for part in options.parts:
        if part not in PARTS:
            parser.error(f"{part} is none of {', '.join(PARTS)}")
    if options.requests < 10:
        parser.error("--requests must be at least 10")
    if options.quick:
        if options.parts or options.server == "zookeeper":
            parser.error("--quick runs only cases and replay, on Oarlock")
        options.parts = ["cases", "replay"]
        options.server = "oarlock"
    options.programs = options.programs.resolve()
    return options


def main() -> int:
    options = parse_arguments()
    exit_on_signals()
    go = find_go()
    if not go:
        print("skipped: conformance: the comparison with ZooKeeper: Go is missing; deploy/setup.sh installs it")
        return int(bool({"all", "conformance"} & set(os.environ.get("OARLOCK_REQUIRE", "").split(","))))
    with tempfile.TemporaryDirectory(prefix="oarlock-differential-") as tools:
        if subprocess.run([go, "build", "-buildvcs=false", "-o", tools, "./..."], cwd=HERE, check=False).returncode != 0:
            return 1
        run = Run(options, Path(tools))
        for part in options.parts or [part.__name__ for part in DEFAULT_PARTS]:
            try:
                PARTS[part](run)
            except ENSEMBLE_ERRORS as error:
                run.report(f"FAIL {part}: {' '.join(str(error).split())}")
    print(f"1..{run.checks}")
    return int(run.failures > 0)


if __name__ == "__main__":
    sys.exit(main())
