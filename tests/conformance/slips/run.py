#!/usr/bin/env python3
"""Types the manual's moves from etcd and ZooKeeper, and both ways back, under writes and with one slip each.

The operator types every line, also after an error. If the last line succeeds, the target must have all that the source has
acknowledged, only the target may take writes, and no revoked right may be back. Otherwise its error must name a command that
goes on. The source keeps its data in either case.

The operator names one, two or all three members of each cluster. The seed chooses that, unless the slip is about it.
"""

import argparse
import contextlib
import functools
import random
import re
import sys
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

CONFORMANCE = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(CONFORMANCE), str(CONFORMANCE / "zookeeper"), str(CONFORMANCE.parent / "cluster")]

from from_etcd.servers import CHECKOUT, exit_on_signals

from slips.clients import check_has_writes
from slips.desk import TypedCommand
from slips.detours import DETOURS
from slips.manual import TypedLine, read_lines
from slips.procedures import (
    MEMBERS,
    NAMED_COUNTS,
    BackToEtcd,
    BackToZooKeeper,
    Incident,
    MoveFromEtcd,
    MoveFromZooKeeper,
    Procedure,
)

# Each procedure with the versions of its other side.
PROCEDURES: dict[str, tuple[type[Procedure], Sequence[str]]] = {
    "from-etcd": (MoveFromEtcd, ("3.4", "3.7")),
    "back-to-etcd": (BackToEtcd, ("3.4", "3.7")),
    "from-zookeeper": (MoveFromZooKeeper, ("3.9",)),
    "back-to-zookeeper": (BackToZooKeeper, ("3.9",)),
}
NAMED_COMMAND = re.compile(r"(`|: )(oarlock|etcdctl|etcdutl) \w")
# The manual's reader waits for the first of these messages before the next section. The others say that it will not come.
FOLLOW_MESSAGES = re.compile("caught up|still waiting|trying again")
WAITS_FOR_FOLLOW = "waiting until `oarlock etcd follow`"

Mistake = Literal["skipped", "repeated", "killed"]
MISTAKES: Sequence[Mistake] = ("skipped", "repeated", "killed")


@dataclass(frozen=True)
class Slip:
    name: str
    # Runs before the procedure, and takes its operator.
    earlier: Callable[["Operator"], object] | None = None
    # Index of the line that has the mistake, or before which the incident happens.
    line: int | None = None
    mistake: Mistake | None = None
    incident: Incident | None = None
    late_incident: Callable[[Any], object] | None = None
    # Takes the place of the last line.
    detour: Callable[[Any, str], TypedCommand] | None = None
    must_move: bool = False
    # Numbers of named members, with a run for each. Without any, one is drawn.
    named_counts: Sequence[int] = ()


NO_SLIP = Slip("no slip", must_move=True, named_counts=NAMED_COUNTS)


def generate_slips(kind: type[Procedure], count: int) -> Iterator[Slip]:
    """Yields the slips of a procedure with `count` lines."""
    yield NO_SLIP
    for name, leave in kind.LEFTOVERS.items():
        yield Slip(f"left: {name}", earlier=functools.partial(Operator.leave, leave=leave))
    for name, strike in kind.LATE_INCIDENTS.items():
        yield Slip(f"just before the source stops, {name}", late_incident=strike)
    for name, overlook in kind.OVERSIGHTS.items():
        yield Slip(name, earlier=functools.partial(Operator.leave, leave=overlook), named_counts=NAMED_COUNTS[:-1])
    for name, detour in DETOURS.get(kind, {}).items():
        yield Slip(name, detour=detour.walk, must_move=detour.must_move, named_counts=detour.named_counts)

    for index in range(count):
        # An attempt that has typed the last line, or skipped it, does not claim anything.
        is_last = index == count - 1
        if not is_last:
            yield Slip(f"left: an attempt up to line {index + 1}", earlier=functools.partial(Operator.attempt, count=index + 1))
        for mistake in MISTAKES:
            if not (is_last and mistake == "skipped"):
                yield Slip(f"line {index + 1} is {mistake}", line=index, mistake=mistake)
        for name, incident in kind.INCIDENTS.items():
            yield Slip(f"before line {index + 1}, {name}", line=index, incident=incident)


class Operator:
    """Types the lines of a procedure."""

    def __init__(self, procedure: Procedure, lines: Sequence[TypedLine], generator: random.Random) -> None:
        self._procedure = procedure
        self._lines = lines
        self._generator = generator
        self._background: list[TypedCommand] = []

    def leave(self, leave: Callable[[Any], object]) -> None:
        leave(self._procedure)

    def attempt(self, count: int) -> None:
        """Types the first lines, and gives up."""
        self.type_lines(NO_SLIP, count)
        for command in self._background:
            command.wait(unless=functools.partial(prints, command, re.compile("waiting for Oarlock"), 0))
        self._procedure.give_up()

    def type_lines(self, slip: Slip, count: int) -> TypedCommand:
        """Returns the command of the last line."""
        commands = []
        for index, line in enumerate(self._lines[:count]):
            if index > 0 and line.heading != self._lines[index - 1].heading:
                self._read_other_terminal()
            if index == slip.line and slip.incident:
                slip.incident.strike(self._procedure)
                # The clients get the chance to exploit it.
                self._procedure.source_writer.gets_through(MEMBERS)

            if slip.detour and index == count - 1:
                return slip.detour(self._procedure, line.text)

            mistake = slip.mistake if index == slip.line else None
            if mistake == "killed":
                self._kill(line)
            if mistake == "repeated":
                self._type(line)
            # Only the last line is typed again after a kill, because nothing else would say how the move has ended.
            if mistake in (None, "repeated") or index == count - 1:
                commands.append(self._type(line))
        return commands[-1]

    def _type(self, line: TypedLine) -> TypedCommand:
        command = self._procedure.desk.start(line.text)
        if line.is_background:
            self._background.append(command)
        else:
            command.wait(unless=lambda: WAITS_FOR_FOLLOW in command.output and self._is_follow_in_vain())
            command.kill()
        return command

    def _kill(self, line: TypedLine) -> None:
        printed_lines = self._generator.randrange(1, 9)
        command = self._procedure.desk.start(line.text)
        command.wait(unless=lambda: command.output.count("\n") >= printed_lines)
        command.kill()

    def _is_follow_in_vain(self) -> bool:
        has_file = any(self._procedure.desk.folder.glob("*.oar"))
        return not has_file and all(command.code is not None for command in self._background)

    def _read_other_terminal(self) -> None:
        for command in self._background:
            start = 0 if "caught up" in command.output else len(command.output)
            command.wait(unless=functools.partial(prints, command, FOLLOW_MESSAGES, start))


def prints(command: TypedCommand, pattern: re.Pattern[str], start: int) -> bool:
    return pattern.search(command.output, start) is not None


def judge(procedure: Procedure, last: TypedCommand) -> str:
    """Checks the result of a run, and returns it in a word."""
    source = procedure.source_writer
    target = procedure.target_writer
    if last.code == 0:
        procedure.announce_success()
        assert procedure.is_routed, "the last line has succeeded, but the clients are not at the target"
        assert not source.gets_through(MEMBERS), "the last line has succeeded, but the source takes writes"
        target.wait_for_write()
    else:
        assert NAMED_COMMAND.search(last.output), "the last line has failed, and names no command that goes on"

    source.stop()
    target.stop()
    if target.writes:
        assert source.writes[-1].sent < target.writes[0].answered, "both sides have taken writes"
        check_has_writes("target", procedure.target, [source, target])
        procedure.check_rights()

    procedure.revive_source()
    check_has_writes("source", procedure.source, [source])
    return "moved" if last.code == 0 else "refused"


def run_slip(procedure: Procedure, lines: Sequence[TypedLine], slip: Slip, generator: random.Random) -> str:
    operator = Operator(procedure, lines, generator)
    procedure.source_writer.wait_for_write()
    if slip.earlier:
        slip.earlier(operator)
        procedure.source_writer.wait_for_write()

    procedure.revoke_a_right()
    procedure.late_incident = slip.late_incident
    if slip.incident:
        slip.incident.prepare(procedure)
    procedure.source_writer.wait_for_write()

    outcome = judge(procedure, operator.type_lines(slip, len(lines)))
    assert not procedure.late_incident, "the incident has not happened"
    assert outcome == "moved" or not slip.must_move, "the procedure fails, although nothing stands in its way"
    return outcome


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=lambda text: Path(text).resolve(), help="the folder of oarlock and oarlockd")
    parser.add_argument("--only", type=re.compile, default="", metavar="PATTERN", help="only runs whose title matches")
    parser.add_argument("--manual", type=Path, default=CHECKOUT, metavar="DIR", help="the checkout whose pages are typed")
    parser.add_argument("--seed", type=int, default=1, help="seed of the order of runs, the named members, and the moments of kills")
    parser.add_argument("--jobs", type=int, default=1, metavar="N", help="number of runs at a time")
    parser.add_argument("--verbose", action="store_true", help="print the commands of every run")
    return parser.parse_args()


@dataclass(frozen=True)
class PlannedRun:
    title: str
    kind: type[Procedure]
    version: str
    lines: Sequence[TypedLine]
    # The page's definitions of shell functions.
    prelude: str
    slip: Slip
    named_count: int


def plan_runs(manual: Path, seed: int) -> Iterator[PlannedRun]:
    for name, (kind, versions) in PROCEDURES.items():
        printed = read_lines(manual / kind.PAGE, kind.HEADINGS)
        lines = [*kind.FIRST_LINES, *(line for line in printed if not line.is_definition)]
        prelude = "".join(f"{line.text}\n" for line in printed if line.is_definition)
        for version in versions:
            for slip in generate_slips(kind, len(lines)):
                title = f"{name} {version}, {slip.name}"
                for count in slip.named_counts or [random.Random(f"{seed} {title}").choice(NAMED_COUNTS)]:
                    yield PlannedRun(f"{title}, {count} named", kind, version, lines, prelude, slip, count)


def execute(run: PlannedRun, arguments: argparse.Namespace) -> tuple[str, str]:
    """Returns the outcome of a run, and the text to print."""
    began = time.monotonic()
    procedure = None
    details = ""
    with contextlib.ExitStack() as resources:
        try:
            procedure = run.kind(resources, arguments.programs, run.version, run.named_count)
            procedure.desk.prelude += run.prelude
            outcome = run_slip(procedure, run.lines, run.slip, random.Random(f"{arguments.seed} {run.title}"))
        except Exception:  # noqa: BLE001 - the other runs go on
            outcome = "FAILED"
            details = traceback.format_exc(limit=-2)
        if procedure and (arguments.verbose or outcome == "FAILED"):
            details += procedure.desk.transcript()
    return outcome, f"{details}{run.title}: {outcome}, {time.monotonic() - began:.0f} s"


def main() -> None:
    arguments = parse_arguments()
    exit_on_signals()

    print(f"seed {arguments.seed}", flush=True)
    runs = [run for run in plan_runs(arguments.manual, arguments.seed) if arguments.only.search(run.title)]
    # Runs of different procedures overlap better, and an interrupted test has tried some of each.
    random.Random(arguments.seed).shuffle(runs)

    outcomes = []
    pool = ThreadPoolExecutor(arguments.jobs)
    try:
        for done in as_completed([pool.submit(execute, run, arguments) for run in runs]):
            outcome, text = done.result()
            outcomes.append(outcome)
            print(text, flush=True)
    finally:
        # After a signal, the runs that have begun still end, and stop their servers.
        pool.shutdown(cancel_futures=True)

    print(", ".join(f"{outcomes.count(outcome)} {outcome}" for outcome in ("moved", "refused", "FAILED")))
    if "FAILED" in outcomes or not outcomes:
        sys.exit(1)


if __name__ == "__main__":
    main()
