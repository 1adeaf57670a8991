"""Freezes a follower behind HAProxy. Each client has only the balancer's address, and must keep its lock."""

import argparse
import asyncio
import signal
import sys

from members import loopback_url, pause_process
from suite.actor import Actor
from suite.obstacles import Balancer
from suite.play import Play

from .command_line import drivers_parser, play_side_by_side, run_and_judge, stage_for
from .faults import ClusterWithFaults, is_leader

# The libraries' default, which is shorter than the time that HAProxy needs to notice.
SESSION_TIMEOUT = 10
FROZEN_SECONDS = 2.5 * SESSION_TIMEOUT


async def hold_locks_during_freeze(play: Play, balancer: Balancer, clients: int) -> list[str]:
    async def start_holder(number: int) -> Actor:
        endpoints = [loopback_url(balancer.port)]
        actor = await play.direct_actor(f"client-{number}", endpoints=endpoints, session_timeout=SESSION_TIMEOUT)
        await actor.lock("lock", name=f"/lock-{number}", unchecked=True).returns()
        return actor

    def freeze_follower() -> None:
        follower = next(member for member in play.cluster.members.values() if not is_leader(member))
        assert follower.process
        pause_process(follower.process.pid)

    def resume_members() -> None:
        for member in play.cluster.members.values():
            assert member.process
            member.process.send_signal(signal.SIGCONT)

    holders = await asyncio.gather(*(start_holder(number) for number in range(clients)))
    await play.together("has a frozen follower", freeze_follower)
    await asyncio.sleep(FROZEN_SECONDS)
    checks = [await holder.check("lock").answer() for holder in holders]
    await play.together("is complete again", resume_members)

    causes = [check["cause"] for check in checks if "ok" not in check]
    print(f"{play.driver}: {len(causes)} of {clients} clients have lost their lock", flush=True)
    return [f"{len(causes)} locks were lost: {set(causes)}"] if causes else []


async def freeze_member(cluster: ClusterWithFaults, arguments: argparse.Namespace) -> list[str]:
    stage = stage_for(cluster, arguments)
    await asyncio.to_thread(cluster.start)
    balancer = cluster.own(Balancer.with_default_checks(cluster.folder, list(cluster.members.values())))
    await asyncio.to_thread(balancer.start)
    return await play_side_by_side(stage, lambda play: hold_locks_during_freeze(play, balancer, arguments.clients))


def main() -> int:
    parser = drivers_parser(__doc__)
    parser.add_argument("--clients", type=int, default=96, help="processes of each driver; default: 96")
    return run_and_judge(freeze_member, parser.parse_args())


if __name__ == "__main__":
    sys.exit(main())
