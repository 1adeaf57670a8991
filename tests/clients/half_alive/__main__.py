"""Strikes one member with a long fault, and measures when its clients hear of a revocation, a release and a write."""

import argparse
import asyncio
import contextlib
import fnmatch
import os
import random
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from clients import CACHE, prepare_kazoo
from members import WaitTimeout
from suite import CHECKOUT, drivers
from suite.drivers import Driver
from suite.trace import ScenarioFailure, Trace

from .attached import CHANGES, CLIENT_KINDS, ROUNDS, ClientGroup, ClientKind, Launcher, Outcome
from .faults import COMPARED, Case, Scene, cluster_cases, minority_cases, rolling_upgrade
from .testbeds import EtcdTestbed, OarlockTestbed, Testbed, ZooKeeperTestbed

HERE = Path(__file__).resolve().parent
# Words of the error with which a member that lags sends its clients away.
BEHIND = "this member is behind"
# Seconds after the fault in which a member may still do harm, by executing what it has received during the fault.
AFTERMATH = 3
# Seconds for which this process may stall before a miss says little about the server. It runs the proxies of all clients.
OWN_STALL_MAX = 0.5


@dataclass
class Report:
    outcomes: dict[str, Outcome] = field(default_factory=dict)
    misses: list[str] = field(default_factory=list)
    remark: str = ""
    # The longest time for which this process did not run, in seconds.
    own_stall: float = 0

    async def measure_own_stalls(self) -> None:
        interval = 0.1
        while True:
            began = time.monotonic()
            await asyncio.sleep(interval)
            self.own_stall = max(self.own_stall, time.monotonic() - began - interval)


class Trial:
    def __init__(self, arguments: argparse.Namespace) -> None:
        self.arguments = arguments
        self.programs: Path = arguments.programs.resolve()
        self.kinds = [kind for kind in CLIENT_KINDS if arguments.server in ("oarlock", kind.protocol)]
        self.drivers = {name: self._prepare(name) for name in {kind.driver for kind in self.kinds}}

    def _prepare(self, driver: str) -> Driver:
        """Puts the programs in Go beside the others, where the next run finds them."""
        if driver == "clientv3":
            return Driver(driver, [str(drivers.build_go(HERE / "clientv3", self.programs))])
        if driver == "kazoo":
            prepare_kazoo()
            return Driver(driver, [str(CACHE / "kazoo/bin/python"), str(HERE / "kazoo_driver.py")])
        return drivers.prepare(driver, self.programs, self.arguments.checkout.resolve(), self.programs)

    async def run(self, cases: Sequence[Case]) -> list[str]:
        """Prints a row for each case when it ends, and returns the misses."""
        clusters = asyncio.Semaphore(self.arguments.jobs)
        misses: list[str] = []

        async def run_and_print(case: Case) -> None:
            async with clusters:
                report = await self._run_case(case)
            cells = [str(report.outcomes.get(kind.name, "")) for kind in self.kinds]
            print_row(case.name, cells, f"{'MISS' if report.misses else 'ok'} {report.remark}")
            misses.extend(f"{case.name}: {miss}" for miss in report.misses)

        print(f"Seconds until a client heard of each change: {', '.join(CHANGES)}")
        print_row("case", [kind.name for kind in self.kinds], "verdict")
        async with asyncio.TaskGroup() as tasks:
            for case in cases:
                tasks.create_task(run_and_print(case))
        return misses

    def _testbed(self, case: Case) -> Testbed:
        if self.arguments.server != "oarlock":
            return EtcdTestbed() if self.arguments.server == "etcd" else ZooKeeperTestbed()
        previous = Path(os.environ["OARLOCK_PREVIOUS"]) if case.fault is rolling_upgrade else None
        return OarlockTestbed(self.programs, case.flags, previous, has_proxies=case.needs_proxies)

    async def _run_case(self, case: Case) -> Report:
        report = Report()
        trace = Trace()
        testbed = self._testbed(case)
        async with contextlib.AsyncExitStack() as cleanup:
            cleanup.callback(asyncio.create_task(report.measure_own_stalls()).cancel)
            try:
                await testbed.start(cleanup)
                scene = await assign_members(testbed, case, self.arguments.minutes)
                await play(case, self.kinds, Launcher(scene, self.drivers, trace, cleanup), trace, report)
            except* (ScenarioFailure, WaitTimeout) as failures:
                report.misses += [f"the case could not be played: {failure}" for failure in failures.exceptions]

            if report.misses and report.own_stall > OWN_STALL_MAX:
                report.misses.append(f"the trial itself stalled for {report.own_stall:.1f} s; repeat this on a quieter machine")
            if report.misses:
                kept = self.arguments.logs / case.name.replace("/", ".")
                kept.mkdir(parents=True, exist_ok=True)
                (kept / "trace.log").write_text("\n".join(trace.tail(sys.maxsize)))
                for log in testbed.folder.glob("*.log"):
                    shutil.copy(log, kept)
        return report


def print_row(case: str, cells: Sequence[str], verdict: str) -> None:
    print(" | ".join([f"{case:38}", *(f"{cell:17}" for cell in cells), verdict.strip()]), flush=True)


async def assign_members(testbed: Testbed, case: Case, minutes: float) -> Scene:
    leader = await asyncio.to_thread(testbed.leader)
    first, second = (name for name in testbed.names if name != leader)
    if case.victim == "leader":
        return Scene(testbed, victim=leader, other=first, healthy=second, minutes=minutes)
    if case.is_about_leader:
        return Scene(testbed, victim=first, other=leader, healthy=second, minutes=minutes)
    return Scene(testbed, victim=first, other=second, healthy=leader, minutes=minutes)


async def play(case: Case, kinds: Sequence[ClientKind], launcher: Launcher, trace: Trace, report: Report) -> None:
    scene = launcher.scene
    if case.fills:
        await scene.fill(*case.fills)
    groups = [ClientGroup(kind, case, launcher) for kind in kinds]
    await asyncio.gather(*(group.start() for group in groups))
    await asyncio.gather(*(group.open_all_members() for group in groups))
    leader = await asyncio.to_thread(scene.testbed.leader)
    is_oarlock = isinstance(scene.testbed, OarlockTestbed)
    changes_before = await leader_changes(scene) if is_oarlock else 0

    trace.add("fault", f"{case.name} begins: {leader} leads, {scene.victim} is the victim, {scene.healthy} is healthy")
    async with case.fault(scene):
        if case.has_election:
            await scene.elect_another()
        clock = asyncio.get_running_loop().time
        began = clock()
        async with asyncio.TaskGroup() as tasks:
            for number, offset in enumerate(ROUNDS):
                await asyncio.sleep(began + offset - clock())
                trace.add("fault", f"round {number} of the changes begins")
                for group in groups:
                    tasks.create_task(group.change(number, until=began + case.seconds))
            await asyncio.sleep(began + case.seconds - clock())
    trace.add("fault", "has ended")
    await asyncio.sleep(AFTERMATH)

    for group in groups:
        group.find_lost_locks()
        report.outcomes[group.kind.name] = group.outcome
        report.misses += [f"{group.kind.name}: {miss}" for miss in group.outcome.misses()]
    report.misses += [problem for actor in launcher.actors for problem in actor.problems]
    report.misses += [f"{name} has exited" for name in scene.testbed.names if not scene.testbed.is_running(name)]

    ended = sum(len(actor.logged(BEHIND)) for actor in launcher.actors)
    if is_oarlock:
        report.remark = f"({await leader_changes(scene) - changes_before:.0f} leader changes, {ended} times sent away)"
    if ended and case.keeps_streams:
        report.misses.append(f"clients were told {ended} times: {BEHIND}")


async def leader_changes(scene: Scene) -> float:
    return await scene.metric(scene.healthy, "oarlock_leader_changes_total")


def choose_cases(arguments: argparse.Namespace) -> list[Case]:
    if arguments.server != "oarlock":
        cases = list(COMPARED)
    else:
        cases = minority_cases(random.Random(arguments.seed)) + (cluster_cases() if arguments.only else [])
    patterns = arguments.only or ["*"]
    return [case for case in cases if any(fnmatch.fnmatchcase(case.name, pattern) for pattern in patterns)][: arguments.sample]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="half_alive", description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder of oarlockd, oarlock and client-driver")
    parser.add_argument("only", nargs="*", help="patterns of cases, such as 'frozen/*'; default: all but '*/all/*'")
    parser.add_argument("--server", choices=("oarlock", "etcd", "zookeeper"), default="oarlock")
    parser.add_argument("--seed", type=int, default=int(time.time()), help="decides the order of the cases, and their --runtime")
    parser.add_argument("--sample", type=int, metavar="COUNT", help="play only so many cases")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="clusters side by side; default: one for each core")
    parser.add_argument("--minutes", type=float, default=10, help="of overload, and of busy loops; default: 10")
    parser.add_argument("--checkout", type=Path, default=CHECKOUT, help="take the libraries for Go and Python from this copy")
    parser.add_argument("--logs", type=Path, help="the folder for the logs of cases with a miss; default: a new one")
    parser.add_argument("--list", action="store_true", help="only print the names of the cases")
    arguments = parser.parse_intermixed_args()
    arguments.logs = arguments.logs or Path(tempfile.gettempdir()) / f"oarlock-half-alive-{os.getpid()}"
    return arguments


def main() -> int:
    arguments = parse_arguments()
    cases = choose_cases(arguments)
    if not cases:
        sys.exit("no case has such a name; '*' --list prints all")
    if arguments.list:
        print("\n".join(case.name for case in cases))
        return 0
    if not shutil.which("strace"):
        sys.exit("strace is missing: apt-get install strace")
    if any(case.fault is rolling_upgrade for case in cases) and not os.environ.get("OARLOCK_PREVIOUS"):
        sys.exit("the upgrade needs the previous release's oarlockd in OARLOCK_PREVIOUS; `make previous` builds it")

    async def run_until_terminated(trial: Trial) -> list[str]:
        loop = asyncio.get_running_loop()
        # Each blocking call to a cluster takes a thread, and must not wait for those of other clusters.
        loop.set_default_executor(ThreadPoolExecutor(16 * arguments.jobs))
        task = asyncio.create_task(trial.run(cases))
        loop.add_signal_handler(signal.SIGTERM, task.cancel)
        return await task

    print(f"{arguments.server}, seed {arguments.seed}", flush=True)
    misses = asyncio.run(run_until_terminated(Trial(arguments)))
    for miss in misses:
        print("MISS:", miss)
    print(f"{len(misses)} misses with seed {arguments.seed}; the logs are in {arguments.logs}" if misses else "ok")
    return 1 if misses else 0


if __name__ == "__main__":
    sys.exit(main())
