#!/usr/bin/env python3
"""Plays the scenarios for the client libraries against real members. README.md explains them."""

import argparse
import asyncio
import os
import signal
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import scenarios  # noqa: F401 - registers them
from suite import CHECKOUT, drivers
from suite.catalog import SCENARIOS, Scenario
from suite.schedule import Outcome, Schedule


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder of oarlockd, oarlock and client-driver")
    parser.add_argument("names", nargs="*", metavar="NAME", help="play only the scenarios whose name contains one of these")
    parser.add_argument("--driver", action="append", choices=drivers.ALL_DRIVERS, help="may be repeated; default: all")
    parser.add_argument("--seed", type=int, default=int(time.time()), help="decides the order of scenarios, and random steps")
    parser.add_argument("--jobs", type=int, default=16, help="most plays at a time on the shared clusters; default: 16")
    parser.add_argument("--repeat", type=int, default=1, metavar="COUNT", help="play each scenario this many times")
    parser.add_argument("--trace", action="store_true", help="also print the traces of plays that pass")
    parser.add_argument("--checkout", type=Path, default=CHECKOUT, help="take the libraries for Go and Python from this copy")
    arguments = parser.parse_intermixed_args()
    for name in arguments.names:
        if not any(name in scenario.name for scenario in SCENARIOS):
            parser.error(f"no scenario has {name!r} in its name")
    if not (arguments.programs / "oarlockd").exists():
        parser.error(f"{arguments.programs} has no oarlockd")
    return arguments


def skip(requirement: str, what: str, reason: str) -> list[Outcome]:
    """Reports a skipped test as tests/skip does. Returns a failure if OARLOCK_REQUIRE forbids that."""
    print(f"skipped: {requirement}: {what}: {reason}")
    required = os.environ.get("OARLOCK_REQUIRE", "").split(",")
    allowed = [line.partition(" ")[0] for line in (CHECKOUT / "tests/skip/allowed.txt").read_text().splitlines()]
    if requirement in required or ("all" in required and requirement not in allowed):
        return [Outcome(what, 0, [f"{requirement} is missing, and OARLOCK_REQUIRE requires it: {reason}"], [])]
    return []


async def play(schedule: Schedule, selected: list[Scenario]) -> None:
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(64))
    # A cancellation stops members and drivers, as Ctrl-C does.
    task = asyncio.create_task(schedule.run(selected))
    loop.add_signal_handler(signal.SIGTERM, task.cancel)
    try:
        await task
    except asyncio.CancelledError:
        sys.exit("the run was interrupted")


def run(arguments: argparse.Namespace, scratch: Path) -> list[Outcome]:
    programs = arguments.programs.resolve()
    outcomes = []
    prepared = {}
    for name in arguments.driver or drivers.ALL_DRIVERS:
        try:
            prepared[name] = drivers.prepare(name, programs, arguments.checkout.resolve(), scratch)
        except drivers.MissingRequirement as missing:
            outcomes += skip(missing.requirement, f"the driver {name}", str(missing))
    selected = []
    for scenario in SCENARIOS:
        if arguments.names and not any(name in scenario.name for name in arguments.names):
            continue
        if requirement := scenario.cluster.missing_requirement:
            outcomes += skip(requirement, scenario.name, "its cluster cannot start")
        else:
            selected.append(scenario)
    print(f"{len(selected)} scenarios with seed {arguments.seed}, for {', '.join(prepared)}", flush=True)
    schedule = Schedule(programs, prepared, arguments.seed, arguments.jobs)
    asyncio.run(play(schedule, selected * arguments.repeat))
    return outcomes + schedule.outcomes


def main() -> int:
    arguments = parse_arguments()
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="oarlock-drivers-") as scratch:
        outcomes = run(arguments, Path(scratch))
    failed = [outcome for outcome in outcomes if outcome.problems]
    print()
    for outcome in outcomes:
        if arguments.trace and not outcome.problems:
            print(outcome.details())
    for outcome in failed:
        print(f"{outcome.summary()}: {outcome.problems[0].splitlines()[0]}")
    # tests/runner counts lines in the format of Rust's test harness.
    counts = f"{len(outcomes) - len(failed)} passed; {len(failed)} failed"
    print(f"test result: {'FAILED' if failed else 'ok'}. {counts}; finished in {time.monotonic() - began:.0f} s")
    return 1 if failed or not outcomes else 0


if __name__ == "__main__":
    sys.exit(main())
