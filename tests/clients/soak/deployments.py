"""Deploys an application of three instances again and again, by SIGTERM and SIGKILL, with each driver."""

import argparse
import asyncio
import enum
import random
import sys
from collections import Counter
from dataclasses import dataclass

from suite.play import Play
from suite.trace import now

from . import deployment_checks as checks
from .application import INSTANCES, WORK_SECONDS, Application, seconds_now
from .command_line import drivers_parser, play_side_by_side, run_and_judge, stage_for
from .faults import ClusterWithFaults

SESSION_TIMEOUT = 4
# Deployments between two lines of progress.
PROGRESS_INTERVAL = 10
# Seconds beyond the promised limit in which a machine must find an expired session, grant a hold, and start its work.
REACTION_SECONDS = 1.0


class Restart(enum.Enum):
    """The ways in which a process is replaced by one with its name."""

    AFTER_EXIT = "SIGTERM, and a start after the exit"
    OVERLAPPING = "SIGTERM, and a start at once"
    KILL = "SIGKILL"
    KILL_DURING_SHUTDOWN = "SIGTERM, and SIGKILL a moment later"
    KILL_DURING_START = "SIGTERM, and SIGKILL for the first successor"


ORDERLY_RESTARTS = (Restart.AFTER_EXIT, Restart.OVERLAPPING)


@dataclass(frozen=True)
class RestartPlan:
    instance: str
    restart: Restart
    # Seconds before the first signal, and before a SIGKILL that follows another step.
    delay: float
    kill_delay: float


def draw_plans(chance: random.Random, *, is_orderly: bool) -> list[RestartPlan]:
    restarts = [chance.choice(ORDERLY_RESTARTS if is_orderly else list(Restart)) for _ in INSTANCES]
    if not is_orderly:
        restarts[0] = chance.choice([restart for restart in Restart if restart not in ORDERLY_RESTARTS])
    names = chance.sample(INSTANCES, len(INSTANCES))
    return [
        RestartPlan(name, restart, chance.uniform(0, 0.5), chance.uniform(0, WORK_SECONDS))
        for name, restart in zip(names, restarts, strict=True)
    ]


async def restart_instance(application: Application, plan: RestartPlan) -> None:
    await asyncio.sleep(plan.delay)
    old = application.current[plan.instance]
    if plan.restart is not Restart.KILL:
        old.terminate()

    match plan.restart:
        case Restart.AFTER_EXIT:
            await old.wait()
        case Restart.KILL:
            await old.kill()
        case Restart.KILL_DURING_SHUTDOWN:
            await asyncio.sleep(plan.kill_delay)
            await old.kill()
        case Restart.KILL_DURING_START:
            await old.wait()
            successor = await application.start(plan.instance)
            await asyncio.sleep(plan.kill_delay)
            await successor.kill()

    await application.start(plan.instance)
    await old.wait()


async def deploy(application: Application, chance: random.Random, number: int) -> checks.DeploymentRecord:
    """Replaces all instances, one after the other or together. Every second deployment kills at least one process."""
    is_orderly = number % 2 == 1
    plans = draw_plans(chance, is_orderly=is_orderly)
    is_rolling = chance.random() < 0.3
    description = "; ".join(f"{plan.instance}: {plan.restart.value}" for plan in plans)
    application.play.trace.add("operator", f"deployment {number}, {'rolling' if is_rolling else 'together'}: {description}")

    if is_rolling:
        for plan in plans:
            await restart_instance(application, plan)
    else:
        await asyncio.gather(*(restart_instance(application, plan) for plan in plans))
    record = checks.DeploymentRecord(number, seconds_now(), is_orderly)
    await application.until_complete()
    return record


async def deploy_repeatedly(application: Application, count: int, reaction_seconds: float) -> tuple[list[str], str]:
    """Returns the broken promises, and a summary."""
    await application.create()
    await application.until_complete()
    deployments = []
    async with application.under_load():
        for number in range(1, count + 1):
            deployments.append(await deploy(application, application.play.random, number))
            if number % PROGRESS_INTERVAL == 0:
                print(f"{application.play.trace.seconds(now()):6.0f} s  {application.play.driver}: {number} deployments", flush=True)
    await application.until_queue_is_empty()
    await application.shut_down()

    works = application.works()
    limits = {name: application.session_timeout + delay + reaction_seconds for name, delay in application.delays().items()}
    problems = [
        *checks.check_exits(instance.process for instance in application.started),
        *checks.check_work_finishes(works),
        *checks.check_no_repetition(works),
        *checks.check_nothing_lost(works, application.due_work()),
        *checks.check_owners_return(works, deployments, limits),
    ]
    return problems, summarize(application, works, deployments)


def summarize(application: Application, works: list[checks.WorkRecord], deployments: list[checks.DeploymentRecord]) -> str:
    kills = sum(instance.process.killed_at is not None for instance in application.started)
    counts = ", ".join(f"{count} {kind.value}s" for kind, count in Counter(work.kind for work in works).items())
    repeated = len(list(checks.repetitions(works)))
    lines = [f"{len(deployments)} deployments, {len(application.started)} processes, {kills} killed; {counts}; {repeated} repeated"]

    delays = application.delays()
    longest: dict[tuple[bool, float], float] = {}
    for deployment in deployments:
        for resource, seconds in checks.vacancies(works, delays, deployment.finished_at).items():
            case = (deployment.is_orderly, delays[resource])
            longest[case] = max(longest.get(case, 0), seconds)
    for (is_orderly, delay), seconds in sorted(longest.items()):
        kind = "an orderly deployment" if is_orderly else "a kill"
        lines.append(f"  longest vacancy after {kind}, with {delay:.0f} s of configured delays: {seconds:.1f} s")
    return "\n".join(lines)


async def deploy_with_each_driver(cluster: ClusterWithFaults, arguments: argparse.Namespace) -> list[str]:
    async def steps(play: Play) -> list[str]:
        application = Application(play, arguments.session_timeout)
        problems, summary = await deploy_repeatedly(application, arguments.count, REACTION_SECONDS)
        print(f"{play.driver}: {summary}", flush=True)
        return problems

    await asyncio.to_thread(cluster.start)
    return await play_side_by_side(stage_for(cluster, arguments), steps)


def main() -> int:
    parser = drivers_parser(__doc__)
    parser.add_argument("--count", type=int, default=200, help="deployments with each driver; default: 200")
    parser.add_argument("--session-timeout", type=float, default=SESSION_TIMEOUT, help=f"in seconds; default: {SESSION_TIMEOUT}")
    return run_and_judge(deploy_with_each_driver, parser.parse_args())


if __name__ == "__main__":
    sys.exit(main())
