"""All drivers compete for locks, shards, a queue and a job, and add to counters, while members and clients fail."""

import argparse
import asyncio
import base64
import contextlib
import functools
import itertools
import random
import sys
import time
from collections import Counter, defaultdict

from suite.actor import Actor, describe
from suite.invariant import Hold
from suite.play import Play, encode
from suite.trace import Json, ScenarioFailure, eventually, expect, now

from . import faults
from .checks import DIGITS, Addition, WriteOutcome, check_exactly_once, check_fencing, check_items, check_runs, check_tokens
from .command_line import drivers_parser, run_and_judge, stage_for
from .faults import ClusterWithFaults, PeerNetwork

# Timeout of sessions and of calls, in seconds.
TIMEOUT = 3
# The longest faults outlast the deadline of a write, which is 5 s after its timeout.
FAULT_SECONDS = (0.5, 2, 4, 6, 10)
# Each client has a contender for each entry, so two of its own also compete.
CONTENDERS = ("/lock-a", "/lock-b", "/lock-b")
POOL = "/pool"
SHARDS = 8
UNGUARDED = "/unguarded"
QUEUE = "/queue"
JOB = "/job"
SLOT_SECONDS = 2


class Competition:
    def __init__(self, play: Play, cluster: ClusterWithFaults, peers: PeerNetwork, seed: int) -> None:
        self.play = play
        self.cluster = cluster
        self.peers = peers
        self.random = play.random
        # Faults have their own generator, so that the seed repeats them whatever the clients do.
        self.fault_random = random.Random(seed)
        self.actors: list[Actor] = []
        self.additions: list[Addition] = []
        # The outcome of each put into the queue, and the times at which a client has reported each run as its success.
        self.puts: dict[str, WriteOutcome] = {}
        self.successes: dict[str, list[int]] = defaultdict(list)
        self.fault_count = 0
        self.longest_recovery = 0.0
        self.is_over = False
        self._numbers: dict[str, itertools.count[int]] = defaultdict(itertools.count)
        # When each client sent its last successful addition under each lock, in the pool and without a guard, its last
        # item, and its last call of `once`.
        self._progress_at: dict[tuple[str, str], int] = defaultdict(int)

    async def run(self, seconds: float) -> None:
        for driver in self.play.available_drivers:
            self.actors.append(await self.play.actor(driver, driver, session_timeout=TIMEOUT, timeout=TIMEOUT))
        await self.play.api("Pools/Create", pool=encode(self.play.path(POOL)), shards={"slots": SHARDS})
        async with asyncio.TaskGroup() as tasks:
            for actor in self.actors:
                tasks.create_task(self.add_unguarded(actor))
                tasks.create_task(self.work_in_pool(actor))
                tasks.create_task(self.fill_queue(actor))
                tasks.create_task(self.run_job(actor))
                actor.call("work", "worker", queue=QUEUE, attempts=1000, seconds=0.2)
                for index, lock in enumerate(CONTENDERS):
                    # A driver can have only one cancellable call.
                    waits: list[Json] = [{}, {}, {"wait": 0}, {"wait": 1}, {"cancellable": True} if index == 0 else {}]
                    tasks.create_task(self.contend(actor, lock, waits))
            await self.make_faults(seconds)
            self.is_over = True
        await eventually(self.have_all_items_begun, "work on every item that the queue has accepted")

    async def make_faults(self, seconds: float) -> None:
        """Waits for progress after every fault. Otherwise the next one could free a lock that a client has forgotten."""
        began = time.monotonic()
        await self.wait_for_progress()
        while time.monotonic() < began + seconds:
            length = self.fault_random.choice(FAULT_SECONDS)
            async with contextlib.AsyncExitStack() as stack:
                for fault in await faults.draw(self.fault_random, self.cluster, self.peers, self.actors):
                    description = f"{await stack.enter_async_context(fault)}, for {length} s"
                    self.fault_count += 1
                    self.play.trace.add("fault", description)
                    print(f"{self.play.trace.seconds(now()):6.1f}  {description}", flush=True)
                await asyncio.sleep(length)
            self.play.trace.add("fault", "has ended")
            await self.wait_for_progress()

    async def wait_for_progress(self) -> None:
        since = now()

        async def has_added(client: str, kind: str) -> bool:
            return self._progress_at[client, kind] > since

        for actor, kind in itertools.product(self.actors, (UNGUARDED, *CONTENDERS, POOL, QUEUE, JOB)):
            await eventually(functools.partial(has_added, actor.name, kind), f"a success of {actor.name} under {kind}")
        self.cluster.expect_all_running()
        self.longest_recovery = max(self.longest_recovery, (now() - since) / 1e9)

    async def add(self, actor: Actor, kind: str, guard: Hold | None = None) -> None:
        resource = guard.resource if guard else UNGUARDED
        counter, digit = divmod(next(self._numbers[resource]), DIGITS)
        addition = Addition(actor.name, f"/counters{resource}/{counter}", digit, guard, now())
        self.additions.append(addition)
        options = {"guard": name_in_driver(guard)} if guard else {}
        known_holds = len(actor.holds)
        answer = await actor.call("add", None, key=addition.key, delta=addition.delta, **options).answer()
        addition.answered_at = answer["at"]
        if guard and any(hold.label == guard.label for hold in actor.holds[known_holds:]):
            # The work on the shard has started again, and the driver may have sent either token.
            addition.guard = None
        if "ok" in answer:
            addition.outcome = WriteOutcome.DONE
            addition.returned_sum = answer["ok"]["value"]
            self._progress_at[actor.name, kind] = addition.sent_at
        elif guard and answer.get("code") == "FENCED":
            addition.outcome = WriteOutcome.FENCED
        elif answer["error"] == "NotProposed":
            addition.outcome = WriteOutcome.NOT_DONE
        else:
            expect(answer["error"] == "Unknown", f"a fault explains {actor.name}'s answer {describe(answer)}")

    async def add_unguarded(self, actor: Actor) -> None:
        while not self.is_over:
            await self.add(actor, UNGUARDED)
            await asyncio.sleep(self.random.uniform(0, 0.6))

    async def contend(self, actor: Actor, lock: str, waits: list[Json]) -> None:
        """Uses a lock without looking at its checks, and sometimes after the release, so that only fencing protects."""
        while not self.is_over:
            wait = self.random.choice(waits)
            call = actor.lock(f"h{next(self._numbers[actor.name])}", lock, **wait)
            if "cancellable" in wait:
                await asyncio.sleep(self.random.choice([0, 0.005, 0.5]))
                await actor.call("cancel", target=call.request["id"]).returns()
            answer = await call.answer()
            if "ok" not in answer:
                is_explained = answer["error"] in ("Cancelled", "NotProposed", "Unknown") or answer.get("code") == "TAKEN"
                expect(bool(wait) and is_explained, f"{call} does not fail with {describe(answer)}")
                await asyncio.sleep(0.2)
                continue
            await self.add(actor, lock, call.hold)
            await asyncio.sleep(self.random.uniform(0, 0.3))
            await self.add(actor, lock, call.hold)
            await actor.release(call.request["as"]).answer()
            if self.random.random() < 0.1:
                await self.add(actor, UNGUARDED, call.hold)

    async def work_in_pool(self, actor: Actor) -> None:
        """Writes under the actor's shards, also under those that it has just lost. Leaves and joins from time to time."""
        while not self.is_over:
            member = f"m{next(self._numbers[actor.name])}"
            joined = actor.call("join_pool", member, pool=POOL, instance=actor.name, linger=self.random.choice([0, 0.3]))
            if "ok" not in await joined.answer():
                await asyncio.sleep(0.5)
                continue
            known_holds = len(actor.holds)
            leave_at = time.monotonic() + self.random.uniform(10, 60)
            while time.monotonic() < leave_at and not self.is_over:
                await asyncio.sleep(0.3)
                runs = {hold.label: hold for hold in actor.holds[known_holds:] if hold.resource.startswith(POOL)}
                if recent := [hold for hold in runs.values() if hold.valid_at > now() - TIMEOUT * 1e9]:
                    await self.add(actor, POOL, self.random.choice(recent))
            await actor.call("leave", handle=member).answer()

    async def fill_queue(self, actor: Actor) -> None:
        while not self.is_over:
            payload = f"item{next(self._numbers[QUEUE])}"
            self.puts[f"{QUEUE}/{payload}"] = WriteOutcome.UNKNOWN
            call = actor.call("enqueue", queue=QUEUE, payload=payload)
            answer = await call.answer()
            if "ok" in answer:
                self.puts[f"{QUEUE}/{payload}"] = WriteOutcome.DONE
                self._progress_at[actor.name, QUEUE] = call.sent_at
            elif answer["error"] == "NotProposed":
                self.puts[f"{QUEUE}/{payload}"] = WriteOutcome.NOT_DONE
            else:
                expect(answer["error"] == "Unknown", f"a fault explains {actor.name}'s answer {describe(answer)}")
            await asyncio.sleep(self.random.uniform(0, 2))

    async def have_all_items_begun(self) -> bool:
        accepted = {item for item, outcome in self.puts.items() if outcome is WriteOutcome.DONE}
        return accepted <= {hold.resource for actor in self.actors for hold in actor.holds}

    async def run_job(self, actor: Actor) -> None:
        """Calls `once` in each slot, at nearly the same moment as the others."""
        while not self.is_over:
            await asyncio.sleep(SLOT_SECONDS - time.monotonic() % SLOT_SECONDS + self.random.uniform(0.01, 0.1))
            slot = str(int(time.monotonic() / SLOT_SECONDS))
            call = actor.call("once", f"r{next(self._numbers[actor.name])}", name=JOB, slot=slot, seconds=0.3)
            answer = await call.answer()
            if "ok" in answer:
                self._progress_at[actor.name, JOB] = call.sent_at
                if answer["ok"]["ran"]:
                    self.successes[f"{JOB}/{slot}"].append(answer["at"])
            else:
                is_explained = answer["error"] in ("NotHeld", "NotProposed", "Unknown") or answer.get("code") == "FENCED"
                expect(is_explained, f"{call} does not fail with {describe(answer)}")

    async def check(self) -> list[str]:
        """Compares the history with the counters, which it reads without a client library, and prints the counts."""
        stored = {}
        for key in {addition.key for addition in self.additions}:
            record = await self.play.record(key)
            stored[key] = int(base64.b64decode(record["value"])) if record else 0
        holds = [hold for actor in self.actors for hold in actor.holds if hold.granted_at]
        print(f"{self.fault_count} faults; all clients made progress within {self.longest_recovery:.1f} s after each")
        for actor in self.actors:
            print(f"{actor.name:10} {self.counts(actor, stored)}")
        return [
            *check_tokens(holds),
            *check_exactly_once(self.additions, stored),
            *check_fencing(holds, self.additions, stored),
            *check_items([hold for hold in holds if hold.resource.startswith(QUEUE)], self.puts),
            *check_runs(holds, self.successes),
        ]

    def counts(self, actor: Actor, stored: dict[str, int]) -> str:
        own = [addition for addition in self.additions if addition.client == actor.name]
        outcomes = Counter(addition.outcome for addition in own)
        happened = sum(addition.times_in(stored[addition.key]) for addition in own if addition.outcome is WriteOutcome.UNKNOWN)
        locks = sum(hold.resource in CONTENDERS for hold in actor.holds if hold.granted_at)
        lost = sum(notice["cause"] != "released" for notice in actor.printed("lost"))
        additions = ", ".join(f"{outcomes[outcome]} {outcome.value}" for outcome in WriteOutcome)
        shards, items, runs = (sum(hold.resource.startswith(kind) for hold in actor.holds) for kind in (POOL, QUEUE, JOB))
        holds = f"{locks} locks, {shards} shards, {items} items, {runs} runs ({lost} lost)"
        return f"{holds}; additions: {additions} ({happened} happened)"


def name_in_driver(hold: Hold) -> str:
    return hold.label.split()[-1]


async def compete(cluster: ClusterWithFaults, arguments: argparse.Namespace) -> list[str]:
    stage = stage_for(cluster, arguments)
    peers = PeerNetwork(list(cluster.members.values()))
    await peers.open()
    await asyncio.to_thread(cluster.start)
    play = Play(stage, "", 0)
    competition = Competition(play, cluster, peers, arguments.seed)
    problems = []
    try:
        await competition.run(60 * arguments.minutes)
    except* ScenarioFailure as failures:
        problems += [str(failure) for failure in failures.exceptions]
    finally:
        problems += await play.finish()
    # A run that was cut short may have left members killed or frozen.
    if competition.is_over:
        problems += await competition.check()
    await peers.close()
    (cluster.folder / "trace.log").write_text("\n".join(play.trace.tail(sys.maxsize)))
    return problems


def main() -> int:
    parser = drivers_parser(__doc__)
    parser.add_argument("--minutes", type=float, default=10, help="default: 10")
    return run_and_judge(compete, parser.parse_args())


if __name__ == "__main__":
    sys.exit(main())
