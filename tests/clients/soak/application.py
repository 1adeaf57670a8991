"""An application of three instances, each a driver with a leader, shards, a queue, a scheduled job and a registration."""

import asyncio
import base64
import contextlib
import itertools
import json
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field

from suite.actor import Actor, Call
from suite.play import Play, encode
from suite.trace import eventually, now

from .deployment_checks import InstanceProcess, WorkKind, WorkRecord

INSTANCES = ("a", "b", "c")
ELECTION = "/election"
QUEUE = "/queue"
SLOTS = 3
# Names of the pools, and their lock delay and reassign delay in seconds.
POOL_DELAYS = {"plain": (0, 0), "delayed": (1, 1)}
# Seconds between two items, and between two runs of the job.
ITEM_INTERVAL = 0.5
JOB_PERIOD = 2.0
# Seconds that an item and a run take, and that a term and a shard take to stop.
WORK_SECONDS = 0.5
STOP_SECONDS = 0.2
# No item may become a dead letter, however often its workers are killed.
ATTEMPTS = 1000


def seconds_now() -> float:
    return now() / 1e9


@dataclass
class RunningInstance:
    name: str
    actor: Actor
    process: InstanceProcess
    # The calls of `once`, by the names of their holds.
    runs: dict[str, Call] = field(default_factory=dict)
    is_stopping: bool = False

    def terminate(self) -> None:
        self.is_stopping = True
        self.actor.terminate()

    async def wait(self) -> None:
        self.process.exit_code = await self.actor.exit_code()

    async def kill(self) -> None:
        self.is_stopping = True
        self.process.killed_at = seconds_now()
        await self.actor.kill()

    def done_runs(self) -> set[str]:
        return {hold for hold, call in self.runs.items() if call.answered.done() and "ok" in call.answered.result()}

    def works(self) -> list[WorkRecord]:
        """Returns what the process has printed about its work."""
        done_runs = self.done_runs()
        records = []
        latest: dict[str, WorkRecord] = {}
        previous_item = None
        for notice in self.actor.notices:
            hold = notice["hold"]
            if notice["notice"] == "started":
                record = WorkRecord(kind_of(hold), self.actor.resource_of(hold), self.process, notice["at"] / 1e9)
                record.is_confirmed = hold in done_runs
                if record.kind is WorkKind.ITEM:
                    if previous_item:
                        previous_item.is_confirmed = True
                    previous_item = record
                records.append(record)
                latest[hold] = record
            elif notice["notice"] == "stopped":
                latest[hold].stopped_at = notice["at"] / 1e9
                latest[hold].failure = notice["cause"] or notice["error"]
        return records


def kind_of(hold: str) -> WorkKind:
    call = hold.partition("/")[0]
    if call in POOL_DELAYS:
        return WorkKind.SHARD
    return {"term": WorkKind.TERM, "worker": WorkKind.ITEM}.get(call, WorkKind.RUN)


class Application:
    def __init__(self, play: Play, session_timeout: float) -> None:
        self.play = play
        self.session_timeout = session_timeout
        # The newest process of each instance, and all that were ever started.
        self.current: dict[str, RunningInstance] = {}
        self.started: list[RunningInstance] = []
        self._numbers = itertools.count(1)
        self._accepted_items: list[str] = []
        self._slot = 0

    async def create(self) -> None:
        for pool, (lock_delay, reassign_delay) in POOL_DELAYS.items():
            delays = [f"--lock-delay={lock_delay}s", f"--reassign-delay={reassign_delay}s"]
            await self.play.oarlock("pool", "create", self.play.path(pool), f"--slots={SLOTS}", "--moves-per-minute=600", *delays)
        await asyncio.gather(*(self.start(name) for name in INSTANCES))

    async def start(self, name: str) -> RunningInstance:
        """Starts a process of an instance. Its registration has a port of its own, which tells it from its predecessor's."""
        number = next(self._numbers)
        actor = await self.play.direct_actor(f"{name}#{number}", session_timeout=self.session_timeout, timeout=10)
        actor.call("register", "registration", service=self.play.service, instance=name, address="192.0.2.1", port=number)
        actor.call("lead", "term", name=ELECTION, linger=STOP_SECONDS)
        for pool in POOL_DELAYS:
            actor.call("join_pool", pool, pool=f"/{pool}", instance=name, linger=STOP_SECONDS)
        actor.call("work", "worker", queue=QUEUE, attempts=ATTEMPTS, seconds=WORK_SECONDS)

        instance = RunningInstance(name, actor, InstanceProcess(actor.name))
        self.current[name] = instance
        self.started.append(instance)
        # A scheduler that starts in the middle of a period makes up for its run.
        self._run_job(instance)
        return instance

    @contextlib.asynccontextmanager
    async def under_load(self) -> AsyncIterator[None]:
        """Puts items and starts the job, each at its interval."""
        producer = await self.play.direct_actor("producer")
        is_over = asyncio.Event()

        async def produce() -> None:
            for number in itertools.count():
                if "ok" in await producer.call("enqueue", queue=QUEUE, payload=f"mail-{number}").answer():
                    self._accepted_items.append(f"{QUEUE}/mail-{number}")
                await asyncio.sleep(ITEM_INTERVAL)
                if is_over.is_set():
                    return

        async def schedule() -> None:
            while True:
                await asyncio.sleep(JOB_PERIOD)
                self._slot += 1
                for instance in self.current.values():
                    self._run_job(instance)

        producing = asyncio.create_task(produce())
        scheduling = asyncio.create_task(schedule())
        try:
            yield
            # A cancelled put could arrive after the queue was seen empty.
            is_over.set()
            await producing
        finally:
            producing.cancel()
            scheduling.cancel()

    def _run_job(self, instance: RunningInstance) -> None:
        hold = f"run-{self._slot}"
        if not instance.is_stopping:
            instance.runs[hold] = instance.actor.call("once", hold, name=self.play.job, slot=str(self._slot), seconds=WORK_SECONDS)

    def delays(self) -> dict[str, float]:
        """Returns the election and each shard, with the seconds by which its policy may delay a new owner."""
        shards = {f"/{pool}/{slot}": float(sum(delays)) for pool, delays in POOL_DELAYS.items() for slot in range(SLOTS)}
        return {ELECTION: 0, **shards}

    def works(self) -> list[WorkRecord]:
        return [work for instance in self.started for work in instance.works()]

    def due_work(self) -> Iterator[str]:
        yield from self._accepted_items
        for instance in self.started:
            yield from map(instance.actor.resource_of, instance.done_runs())

    async def until_complete(self) -> None:
        """Waits until the newest processes are registered, active in the pools, and own the election and every shard."""

        async def own_everything() -> bool:
            works = [work for instance in self.current.values() for work in instance.works()]
            return self.delays().keys() <= {work.resource for work in works if work.stopped_at is None}

        async def are_active() -> bool:
            for pool in POOL_DELAYS:
                described = (await self.play.api("Pools/Describe", pool=encode(self.play.path(pool))))["described"]
                present = [member for member in described.get("members", []) if int(member.get("session", 0))]
                if [member.get("state", "ACTIVE") for member in present] != ["ACTIVE"] * len(INSTANCES):
                    return False
            return True

        async def are_registered() -> bool:
            prefix = f"/oarlock/services/{self.play.service}"
            response = await self.play.api("Kv/Range", range={"key": encode(f"{prefix}/"), "range_end": encode(f"{prefix}0")})
            records = [json.loads(base64.b64decode(record["value"])) for record in response.get("records", [])]
            passing = {record["port"] for record in records if record.get("health", "passing") == "passing"}
            return passing == {int(instance.actor.name.partition("#")[2]) for instance in self.current.values()}

        await eventually(own_everything, "an owner of the election and of each shard")
        await eventually(are_active, "three active members of each pool")
        await eventually(are_registered, "a passing registration of each new process")

    async def until_queue_is_empty(self) -> None:
        async def is_empty() -> bool:
            return not await self.play.keys(f"{QUEUE}/items/")

        await eventually(is_empty, "the end of the last item")

    async def shut_down(self) -> None:
        for instance in self.current.values():
            instance.terminate()
        for instance in self.current.values():
            await instance.wait()
