#!/usr/bin/env python3
"""Plays the scenarios for the client libraries against real members. README.md explains them."""

import argparse
import asyncio
import os
import random
import signal
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import scenarios  # noqa: F401 - registers them
from suite import CHECKOUT, drivers
from suite.catalog import SCENARIOS, Scenario
from suite.places import PLACES, Place
from suite.requirements import why_missing
from suite.schedule import Booking, Outcome, Schedule


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder of oarlockd, oarlock and client-driver")
    parser.add_argument("names", nargs="*", metavar="NAME", help="play only the scenarios whose name contains one of these")
    parser.add_argument("--driver", action="append", choices=drivers.ALL_DRIVERS, help="may be repeated; default: all")
    parser.add_argument(
        "--place", action="append", choices=[*PLACES, "all"], help="may be repeated; default: a part that the seed chooses"
    )
    parser.add_argument(
        "--seed",
        type=int,
        default=os.environ.get("TEST_SEED") or int(time.time()),
        help="decides that part, the order of scenarios, and random steps; default: TEST_SEED, or the time",
    )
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


async def play(schedule: Schedule, bookings: list[Booking]) -> None:
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(64))
    # A cancellation stops members and drivers, as Ctrl-C does.
    task = asyncio.create_task(schedule.run(bookings))
    loop.add_signal_handler(signal.SIGTERM, task.cancel)
    try:
        await task
    except asyncio.CancelledError:
        sys.exit("the run was interrupted")


def book_all(selected: list[Scenario], place: type[Place], available: list[str]) -> list[Booking]:
    """Returns every scenario that can play in a place, with all of its drivers. Prints why the others cannot."""
    bookings = []
    for scenario in selected:
        if reason := scenario.why_not_in(place):
            print(f"not in the place {place.name}: {scenario.name}: {reason}")
        else:
            bookings.append(Booking(scenario, place, tuple(name for name in scenario.drivers if name in available)))
    return bookings


def book_part(selected: list[Scenario], place: type[Place], available: list[str], seed: int) -> list[Booking]:
    """Returns every scenario once: in this place if it can play there. Python's two interfaces take turns."""
    bookings = []
    for scenario in selected:
        names = [name for name in scenario.drivers if name in available]
        if drivers.PYTHON in names and drivers.ASYNCIO in names:
            names.remove(random.Random(f"{seed} {scenario.name}").choice([drivers.PYTHON, drivers.ASYNCIO]))
        own_place = (scenario.only_in or Place) if scenario.why_not_in(place) else place
        bookings.append(Booking(scenario, own_place, tuple(names)))
    return bookings


def is_available(requirement: str | None, what: str, outcomes: list[Outcome]) -> bool:
    """Returns whether this machine meets a requirement. If not, it reports a skip, which may add a failure to `outcomes`."""
    reason = why_missing(requirement)
    if requirement and reason:
        outcomes += skip(requirement, what, reason)
    return reason is None


def run(arguments: argparse.Namespace, scratch: Path) -> list[Outcome]:
    programs = arguments.programs.resolve()
    outcomes = []
    prepared = {}
    for name in arguments.driver or drivers.ALL_DRIVERS:
        try:
            prepared[name] = drivers.prepare(name, programs, arguments.checkout.resolve(), scratch)
        except drivers.MissingRequirement as missing:
            outcomes += skip(missing.requirement, f"the driver {name}", str(missing))

    named = [each for each in SCENARIOS if not arguments.names or any(name in each.name for name in arguments.names)]
    selected = [scenario for scenario in named if is_available(scenario.requirement, scenario.name, outcomes)]
    names = list(PLACES) if not arguments.place or "all" in arguments.place else arguments.place
    places = [PLACES[name] for name in names if is_available(PLACES[name].requirement, f"the place {name}", outcomes)]
    if not arguments.place:
        places = [places[arguments.seed % len(places)]]

    for place in places:
        if arguments.place:
            bookings = book_all(selected, place, list(prepared))
        else:
            bookings = book_part(selected, place, list(prepared), arguments.seed)
        bookings = [booking for booking in bookings if booking.drivers]
        what = f"{len(bookings)} scenarios in the place {place.name}, for {', '.join(prepared)}"
        print(f"{what}; TEST_SEED={arguments.seed} repeats that", flush=True)
        schedule = Schedule(programs, prepared, arguments.seed, arguments.jobs)
        asyncio.run(play(schedule, bookings * arguments.repeat))
        outcomes += schedule.outcomes
    return outcomes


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
