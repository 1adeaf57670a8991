"""The arguments, the cleanup and the verdict that the long runs share."""

import argparse
import asyncio
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path

from members import WaitTimeout
from suite import CHECKOUT, drivers
from suite.places import Place
from suite.play import Play, Rendezvous, Stage
from suite.schedule import DRIVERS_STARTING_AT_ONCE
from suite.trace import ScenarioFailure

from .faults import ClusterWithFaults

# A run starts the cluster, and returns the problems that it has found.
LongRun = Callable[[ClusterWithFaults, argparse.Namespace], Coroutine[None, None, list[str]]]


def argument_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("programs", type=Path, help="the folder of oarlockd, oarlock and client-driver")
    parser.add_argument("--seed", type=int, default=int(time.time()), help="decides the faults")
    parser.add_argument("--checkout", type=Path, default=CHECKOUT, help="take the libraries for Go and Python from this copy")
    return parser


def drivers_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argument_parser(description)
    parser.add_argument("--driver", action="append", choices=drivers.ALL_DRIVERS, help="may be repeated; default: all but gevent")
    return parser


def stage_for(cluster: ClusterWithFaults, arguments: argparse.Namespace) -> Stage:
    """Builds the drivers that the arguments of `drivers_parser` choose."""
    chosen = arguments.driver or drivers.MAIN_DRIVERS
    prepared = {name: drivers.prepare(name, cluster.programs, arguments.checkout.resolve(), cluster.folder) for name in chosen}
    starting = asyncio.Semaphore(DRIVERS_STARTING_AT_ONCE)
    return Stage(Place(cluster), prepared, starting, arguments.seed, Rendezvous(len(prepared)))


async def play_and_finish(play: Play, steps: Callable[[Play], Awaitable[list[str]]]) -> list[str]:
    """Returns the problems that the steps and the invariant have found. Leaves the trace beside the members' logs."""
    problems = []
    try:
        problems += await steps(play)
    except ScenarioFailure as failure:
        print(f"{play.driver}: {failure}", flush=True)
        problems.append(str(failure))
    finally:
        problems += await play.finish()
        (play.cluster.folder / f"trace-{play.driver}.log").write_text("\n".join(play.trace.tail(sys.maxsize)))
    return [f"{play.driver}: {problem}" for problem in problems]


async def play_side_by_side(stage: Stage, steps: Callable[[Play], Awaitable[list[str]]]) -> list[str]:
    async def play_with(driver: str, number: int) -> list[str]:
        problems = await play_and_finish(Play(stage, driver, number), steps)
        assert stage.rendezvous
        await stage.rendezvous.leave()
        return problems

    found = await asyncio.gather(*(play_with(driver, number) for number, driver in enumerate(stage.drivers)))
    return [problem for problems in found for problem in problems]


def run_and_judge(long_run: LongRun, arguments: argparse.Namespace) -> int:
    """Prints the verdict, and returns the exit code. Keeps the logs of a run that has failed."""

    async def run_until_terminated() -> list[str]:
        task = asyncio.create_task(long_run(cluster, arguments))
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
        try:
            return await task
        except (ScenarioFailure, WaitTimeout) as failure:
            return [str(failure)]

    print(f"seed {arguments.seed}", flush=True)
    cluster = ClusterWithFaults(arguments.programs.resolve())
    try:
        problems = asyncio.run(run_until_terminated())
        if not problems:
            print("ok")
            return 0
        kept = tempfile.mkdtemp(prefix="oarlock-soak-")
        for log in cluster.folder.glob("*.log"):
            shutil.copy(log, kept)
        for problem in problems[:20]:
            print("INVALID:", problem)
        print(f"{len(problems)} problems with seed {arguments.seed}; the logs are in {kept}")
        return 1
    finally:
        cluster.stop()
