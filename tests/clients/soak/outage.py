"""Stops the whole cluster under running applications. None becomes unready, no gRPC call fails, and all work resumes."""

import argparse
import asyncio
import os
import sys
from collections import Counter
from pathlib import Path

from members import HOST, Processes
from suite import drivers
from suite.actor import Actor
from suite.play import Play
from suite.proxy import Network
from suite.trace import Trace, eventually, expect

from .application import Application, seconds_now
from .command_line import drivers_parser, play_side_by_side, run_and_judge, stage_for
from .deployment_checks import WorkKind, check_nothing_lost
from .faults import ClusterWithFaults

# The libraries' default.
SESSION_TIMEOUT = 10
PROBE_INTERVAL = 0.5


class Probes:
    """Asks for the readiness of some instances, as a kubelet does."""

    def __init__(self, actors: list[Actor]) -> None:
        self.counts: Counter[str] = Counter()
        self._actors = actors

    async def run(self) -> None:
        while True:
            for actor in self._actors:
                health = await actor.call("health").returns()
                self.counts.update({"probes": 1, "unready": not health["ready"], "alarms": not health["healthy"]})
            await asyncio.sleep(PROBE_INTERVAL)


async def open_views(play: Play, actor: Actor) -> None:
    await actor.call("cache", "config", prefix="/config/").returns()
    await actor.call("resolve", "instances", service=play.service).returns()
    await actor.reports(ready=True)


async def until_work_resumes(application: Application, since: float) -> None:
    async def has_begun_every_kind() -> bool:
        return {work.kind for work in application.works() if work.started_at > since} == set(WorkKind)

    await eventually(has_begun_every_kind, "a new term, shard, item and run")
    await application.until_complete()


async def live_through_outage(play: Play, seconds: float) -> list[str]:
    members = list(play.cluster.members.values())
    application = Application(play, SESSION_TIMEOUT)
    await application.create()
    await application.until_complete()
    actors = [instance.actor for instance in application.current.values()]
    for actor in actors:
        await open_views(play, actor)

    def kill_members() -> None:
        for member in members:
            member.kill()

    probes = Probes(actors)
    probing = asyncio.create_task(probes.run())
    async with application.under_load():
        await asyncio.sleep(2)
        await play.together("is killed", kill_members)
        await asyncio.sleep(seconds)
        stopped_until = seconds_now()
        await play.together("starts again", lambda: play.cluster.found(members))
        await until_work_resumes(application, stopped_until)
        resumed_after = seconds_now() - stopped_until

    await play.put("/config/limit", "new")
    for actor in actors:
        await actor.sees("config", records=[["/config/limit", "new"]])
        await actor.reports(healthy=True)
    await application.until_queue_is_empty()
    expect(not probing.done(), "every probe is answered")
    probing.cancel()
    await application.shut_down()

    print(f"{play.driver}: {dict(probes.counts)}; all work had resumed {resumed_after:.1f} s after the members' start", flush=True)
    expect(probes.counts["unready"] == 0, "no instance becomes unready")
    expect(probes.counts["alarms"] > 0, "the check for alarms reports the outage")
    return list(check_nothing_lost(application.works(), application.due_work()))


def grpc_outcomes(log: Path) -> Counter[str]:
    return Counter(line.removeprefix("call ") for line in log.read_text().splitlines() if line.startswith("call "))


async def stop_cluster(cluster: ClusterWithFaults, arguments: argparse.Namespace) -> list[str]:
    stage = stage_for(cluster, arguments)
    program = drivers.build_go(arguments.checkout.resolve() / "tests/clients/programs/go/grpc_calls", cluster.folder)
    await asyncio.to_thread(cluster.start)
    members = list(cluster.members.values())
    servers_network = Network(Trace(), "servers", members)
    await servers_network.open()
    servers_endpoints = ",".join(f"http://{HOST}:{link.port.number}" for link in servers_network.links)
    log = cluster.folder / "grpc.log"

    async def both_have_called() -> bool:
        return {"busy ok", "idle ok"} <= grpc_outcomes(log).keys()

    with Processes(logs=cluster.folder, environment={"OARLOCK_CONFIG": os.devnull}) as processes:
        caller = processes.spawn("grpc", [program, servers_endpoints, ",".join(member.url for member in members)])
        await eventually(both_have_called, "the first gRPC calls")
        problems = await play_side_by_side(stage, lambda play: live_through_outage(play, arguments.seconds))

        # Now only the servers lose Oarlock, so their registrations expire while they are alive.
        servers_network.refuse()
        await asyncio.sleep(2.5 * SESSION_TIMEOUT)
        if "127.0.0.1" in await asyncio.to_thread(cluster.oarlock, "get", "--prefix", "/oarlock/services/web/"):
            problems.append("the registrations of the gRPC servers have not expired")
        if caller.poll() is not None:
            problems.append("the gRPC program has exited")
    servers_network.close()

    outcomes = grpc_outcomes(log)
    print(f"gRPC calls: {dict(outcomes)}")
    return problems + [f"{count} gRPC calls: {outcome}" for outcome, count in outcomes.items() if not outcome.endswith(" ok")]


def main() -> int:
    parser = drivers_parser(__doc__)
    parser.add_argument("--seconds", type=float, default=120, help="length of the outage, at least 15; default: 120")
    return run_and_judge(stop_cluster, parser.parse_args())


if __name__ == "__main__":
    sys.exit(main())
