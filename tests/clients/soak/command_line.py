"""The arguments, the cleanup and the verdict that the long runs share."""

import argparse
import asyncio
import shutil
import signal
import tempfile
import time
from collections.abc import Callable, Coroutine
from pathlib import Path

from suite import CHECKOUT

from .faults import ClusterWithFaults

# A run starts the cluster, and returns the problems that it has found.
LongRun = Callable[[ClusterWithFaults, argparse.Namespace], Coroutine[None, None, list[str]]]


def argument_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("programs", type=Path, help="the folder of oarlockd, oarlock and client-driver")
    parser.add_argument("--minutes", type=float, default=10, help="default: 10")
    parser.add_argument("--seed", type=int, default=int(time.time()), help="decides the faults")
    parser.add_argument("--checkout", type=Path, default=CHECKOUT, help="take the libraries for Go and Python from this copy")
    return parser


def run_and_judge(long_run: LongRun, arguments: argparse.Namespace) -> int:
    """Prints the verdict, and returns the exit code. Keeps the logs of a run that has failed."""

    async def run_until_terminated() -> list[str]:
        task = asyncio.create_task(long_run(cluster, arguments))
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
        return await task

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
