"""Counts the calls and writes for each item of a queue, with one idle worker and with many."""

import argparse
import asyncio
import re
import sys
import time
import urllib.request
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from suite.actor import Actor
from suite.clusters import Cluster
from suite.play import Play
from suite.trace import eventually

from .command_line import drivers_parser, play_and_finish, run_and_judge, stage_for
from .faults import ClusterWithFaults

QUEUE = "/queue"
PROCESSES = 10
ITEMS = 40
# Seconds after which a member ends a `Wait`. A window lasts a multiple, so each idle worker renews equally often in each.
WAIT_SECONDS = 5
WINDOW_SECONDS = 2 * WAIT_SECONDS
WRITES = "writes"
CALL_COUNTER = re.compile(r'(?m)^grpc_server_started_total\{.*grpc_method="(\w+)".*\} (\d+)')
WRITE_COUNTER = re.compile(r"(?m)^oarlock_proposals_total (\d+)")


def read_counters(cluster: Cluster) -> Counter[str]:
    """Returns the calls that all members have got, by method, and the writes among them."""
    counters: Counter[str] = Counter()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for member in cluster.members.values():
        with opener.open(f"{member.url}/metrics") as response:
            metrics = response.read().decode()
        for method, count in CALL_COUNTER.findall(metrics):
            counters[method] += int(count)
        counters[WRITES] += int(WRITE_COUNTER.findall(metrics)[0])
    return counters


@asynccontextmanager
async def counting(cluster: Cluster) -> AsyncIterator[Counter[str]]:
    """Yields counters that have the calls of one window after the block."""
    counted: Counter[str] = Counter()
    ends_at = time.monotonic() + WINDOW_SECONDS
    before = await asyncio.to_thread(read_counters, cluster)
    yield counted
    while ends_at < time.monotonic():
        ends_at += WAIT_SECONDS
        counted["overtime"] += WAIT_SECONDS
    await asyncio.sleep(ends_at - time.monotonic())
    counted.update(await asyncio.to_thread(read_counters, cluster) - before)


async def start_workers(play: Play, count: int) -> list[Actor]:
    """Spreads the starts over one `Wait`, so that the renewals do not come in a burst at the edge of a window."""
    actors = [await play.direct_actor(f"workers-{number}") for number in range(min(count, PROCESSES))]
    for number in range(count):
        actors[number % len(actors)].call("work", f"worker{number}", queue=QUEUE, seconds=0)
        await asyncio.sleep(WAIT_SECONDS / count)

    async def only_waits() -> bool:
        before = await asyncio.to_thread(read_counters, play.cluster)
        await asyncio.sleep(1)
        return (await asyncio.to_thread(read_counters, play.cluster))["Claim"] == before["Claim"]

    await eventually(only_waits, "the end of the first claims")
    return actors


async def cost_of_an_item(play: Play, producer: Actor, workers: int) -> tuple[dict[str, float], int]:
    """Returns the calls and writes for each item beyond those of an idle window, and the writes of that window."""
    actors = await start_workers(play, workers)
    async with counting(play.cluster) as idle:
        pass

    async with counting(play.cluster) as busy:
        for number in range(ITEMS):
            await producer.call("enqueue", queue=QUEUE, payload=f"mail-{number}").returns()

            async def is_done(count: int = number + 1) -> bool:
                return sum(len(actor.printed("stopped")) for actor in actors) >= count

            await eventually(is_done, "the end of the item")
            await asyncio.sleep(0.05)
    for actor in actors:
        await actor.call("shutdown").returns(finished=True)

    windows = 1 + busy.pop("overtime", 0) / WINDOW_SECONDS
    cost = {name: round((count - windows * idle[name]) / ITEMS, 2) for name, count in sorted(busy.items())}
    print(f"{play.driver}, {workers} workers: idle for {WINDOW_SECONDS} s: {dict(idle)}; each item: {cost}", flush=True)
    return cost, idle[WRITES]


async def compare(play: Play, workers: int) -> list[str]:
    producer = await play.direct_actor("producer")
    await producer.reach_cluster()
    alone, _ = await cost_of_an_item(play, producer, 1)
    crowded, idle_writes = await cost_of_an_item(play, producer, workers)

    problems = [f"idle workers have sent {idle_writes} writes"] if idle_writes else []
    if alone.get("Claim", 0) < 1:
        problems.append("the members have not counted the claims")
    for method in ("Claim", "Wait"):
        if crowded.get(method, 0) > alone.get(method, 0) + len(play.cluster.members):
            problems.append(f"an item costs {crowded[method]} calls of {method} with {workers} workers")
    return problems


async def count_calls(cluster: ClusterWithFaults, arguments: argparse.Namespace) -> list[str]:
    stage = stage_for(cluster, arguments)
    await asyncio.to_thread(cluster.start)
    # The counters are the members', so the drivers take turns.
    problems = []
    for number, driver in enumerate(stage.drivers):
        problems += await play_and_finish(Play(stage, driver, number), lambda play: compare(play, arguments.workers))
    return problems


def main() -> int:
    parser = drivers_parser(__doc__)
    parser.add_argument("--workers", type=int, default=500, help="default: 500")
    return run_and_judge(count_calls, parser.parse_args())


if __name__ == "__main__":
    sys.exit(main())
