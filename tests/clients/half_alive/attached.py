"""The clients of the trial: what they hold and wait for, and when they hear of a change."""

import asyncio
import contextlib
import math
import os
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from members import HOST
from suite.actor import Actor, Call
from suite.clusters import ApiError
from suite.drivers import Driver
from suite.play import encode
from suite.proxy import Network
from suite.trace import Json, Trace, eventually, now

from .faults import Case, Scene

# Seconds into the fault at which changes are made: at once, when a leader with a hanging disk has handed over, and when a
# client may have returned to the victim.
ROUNDS = (0, 1.5, 12)
CHANGES = ("revoke", "release", "write")
# Seconds that a client gets, beyond its own timers, to leave a member that answers nothing.
SILENCE_MARGIN = 2
# Session timeout of `clientv3` and kazoo.
FOREIGN_SESSION = 10
# A shorter lease ends before `clientv3` leaves a silent member: a third of it may have passed when its own timers begin.
LEASE_AT_SILENT_MEMBER = 20
# Session timeout of the clients that make the changes. It is the longest that ZooKeeper grants.
OPERATOR_SESSION = 40


@dataclass(frozen=True)
class ClientKind:
    name: str
    driver: str
    protocol: str
    # Seconds after which the client leaves a member that answers nothing.
    own_timers: float
    # Waits in the call `Lock` of etcd's API, and keeps its lease alive at another member.
    uses_lock_call: bool = False


CLIENT_KINDS = (
    # Oarlock's libraries wait for a confirmation for less than their session timeout, and for a heartbeat for 5 s.
    ClientKind("rust", "rust", "native", 5),
    ClientKind("go", "go", "native", 5),
    ClientKind("python", "python", "native", 5),
    # The sum of DialKeepAliveTime, which gRPC raises to at least 10 s, and DialKeepAliveTimeout.
    ClientKind("clientv3", "clientv3", "etcd", 12),
    ClientKind("clientv3-lock", "clientv3", "etcd", 12, uses_lock_call=True),
    # Two thirds of the session timeout.
    ClientKind("kazoo", "kazoo", "zookeeper", 6.7),
)


@dataclass
class Outcome:
    """What the clients of one kind have seen in one case."""

    limit: float
    # The longest time until a client heard of each of `CHANGES`; infinite if it did not while the fault lasted.
    delays: dict[str, float] = field(default_factory=dict)
    # Locks that were lost although nobody revoked them, each with its cause.
    lost: list[str] = field(default_factory=list)

    def misses(self) -> list[str]:
        late = [f"{change} {show(self.delays[change])}" for change in CHANGES if self.delays[change] > self.limit]
        return ([f"{', '.join(late)} (limit {self.limit:g} s)"] if late else []) + [f"lost {lock}" for lock in self.lost]

    def __str__(self) -> str:
        return " ".join(show(self.delays[change]) for change in CHANGES) + (" lost" if self.lost else "")


def show(delay: float) -> str:
    return "never" if math.isinf(delay) else f"{delay:.1f}"


class Launcher:
    """Starts the drivers of one case, and kills them when `cleanup` is closed."""

    def __init__(self, scene: Scene, drivers: dict[str, Driver], trace: Trace, cleanup: contextlib.AsyncExitStack) -> None:
        self.scene = scene
        self.actors: list[Actor] = []
        self._drivers = drivers
        self._trace = trace
        self._cleanup = cleanup

    async def start(self, name: str, kind: ClientKind, members: Sequence[str], **settings: Any) -> Actor:
        """Starts a client that knows `members`. All but the first refuse it, until its network is healed."""
        network = Network(self._trace, name, [self.scene.testbed.address(member, kind.protocol) for member in members])
        self._cleanup.callback(network.close)
        await network.links[0].open()

        driver = self._drivers[kind.driver]
        environment = {key: value for key, value in os.environ.items() if not key.startswith("OARLOCK_")} | driver.environment
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(*driver.command, env=environment, stdin=pipe, stdout=pipe, stderr=pipe)
        actor = Actor(name, process, network, self._trace, "/")
        self._cleanup.push_async_callback(actor.kill)
        self.actors.append(actor)

        endpoints = [f"http://{HOST}:{link.port.number}" for link in network.links]
        await actor.call("connect", endpoints=endpoints, timeout=10, discover=False, **settings).returns()
        return actor


class ClientGroup:
    """A holder, a waiter and a watcher of one kind, and an operator at the healthy member who causes their events.

    Each of the three also holds a lock that it must keep. The operator waits for these, so it notices an expired session
    even if the client does not.
    """

    def __init__(self, kind: ClientKind, case: Case, launcher: Launcher) -> None:
        self.kind = kind
        self.case = case
        self.outcome = Outcome(max(case.limit, kind.own_timers + SILENCE_MARGIN) if case.is_silent else case.limit)
        self._launcher = launcher
        self._scene = launcher.scene
        self._rivals: dict[str, Call] = {}
        # For each round, the waiter's call and the watcher's.
        self._waits: list[Call] = []
        self._events: list[Call] = []
        # The claims that the operator has yet to revoke, of Oarlock's own clients.
        self._claims: dict[str, Json] = {}

    async def start(self) -> None:
        scene = self._scene
        members = [scene.victim, scene.other, scene.healthy]
        is_spread = self.case.victim == "all"
        operator_members = members[::-1] if is_spread else [scene.healthy]
        name = f"{self.kind.name}-operator"
        self._operator = await self._launcher.start(name, self.kind, operator_members, session_timeout=OPERATOR_SESSION)

        self._clients = []
        for index, role in enumerate(("holder", "waiter", "watcher")):
            first = index if is_spread else 0
            self._clients.append(await self._start_client(role, members[first:] + members[:first]))
        self._holder, self._waiter, self._watcher = self._clients

        for number in range(len(ROUNDS)):
            revoked = f"revoked-{number}"
            await self._lock(self._holder, revoked).returns()
            if self.kind.protocol == "native":
                self._claims[revoked] = (await self._describe(revoked))["holders"][0]["claim"]

            await self._lock(self._operator, f"released-{number}").returns()
            self._waits.append(await self._queue(self._waiter, f"released-{number}"))

            key = self._path(f"written-{number}")
            written = await self._operator.put(key, "before").returns()
            await self._watcher.call("watch", f"written-{number}", prefix=key, after=written["revision"] - 1).returns()
            await self._watcher.next(f"written-{number}").returns()
            self._events.append(self._watcher.next(f"written-{number}"))

    async def open_all_members(self) -> None:
        """Lets the clients reach the other members. Their open streams stay where they are."""
        for actor in (self._operator, *self._clients):
            await actor.network.heal()

        async def is_connected() -> bool:
            return all(link.connections() for actor in self._clients for link in actor.network.links)

        # In real life, `clientv3` has a connection to each member. After refusals, it waits before it tries again.
        if self.kind.protocol == "etcd":
            await eventually(is_connected, f"the connections of {self.kind.name}")

    async def change(self, number: int, until: float) -> None:
        """Makes the changes of one round, and waits for their events until the event loop's time `until`."""
        began = now()

        async def measure(change: str, action: Callable[[int], Awaitable[float]]) -> None:
            delay = math.inf
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(until):
                    delay = (await action(number) - began) / 1e9
            self.outcome.delays[change] = max(self.outcome.delays.get(change, 0), delay)

        await asyncio.gather(*map(measure, CHANGES, (self._revoke, self._release, self._write)))

    def find_lost_locks(self) -> None:
        lost = {hold: "its session has ended" for hold, rival in self._rivals.items() if is_granted(rival)}
        for actor in self._clients:
            lost |= {line["hold"]: line["cause"] for line in actor.printed("lost") if not line["hold"].startswith("revoked")}
        self.outcome.lost = [f"{hold} ({cause})" for hold, cause in lost.items()]

    async def _start_client(self, role: str, members: Sequence[str]) -> Actor:
        settings: Json = {"session_timeout": self._session_timeout()}
        if self.kind.uses_lock_call:
            settings["uses_lock_call"] = True
            if self.case.victim != "all":
                settings["lease_endpoint"] = f"http://{HOST}:{self._scene.testbed.address(self._scene.healthy, 'etcd').port}"
        actor = await self._launcher.start(f"{self.kind.name}-{role}", self.kind, members, **settings)

        kept = f"kept-by-{role}"
        await self._lock(actor, kept).returns()
        self._rivals[kept] = await self._queue(self._operator, kept)
        return actor

    def _session_timeout(self) -> int:
        if self.kind.protocol == "native":
            return self.case.session_timeout
        if self.kind.protocol == "etcd" and self.case.is_silent and not self.kind.uses_lock_call:
            return LEASE_AT_SILENT_MEMBER
        return FOREIGN_SESSION

    def _path(self, name: str) -> str:
        return f"/{self.kind.name}/{name}"

    def _lock(self, actor: Actor, name: str) -> Call:
        return actor.lock(name, self._path(name), unchecked=True)

    async def _queue(self, actor: Actor, name: str) -> Call:
        """Requests a lock that another client holds, and returns when the request is in the queue."""

        async def is_queued() -> bool:
            if self.kind.protocol == "native":
                return bool((await self._describe(name)).get("queue"))
            return bool((await self._operator.call("contenders", name=self._path(name)).returns())["count"] == 2)

        call = self._lock(actor, name)
        await eventually(is_queued, f"{actor.name} in the queue of {name}")
        return call

    async def _api(self, method: str, name: str, **fields: Any) -> Json:
        cluster = self._scene.oarlock.cluster
        body = {"name": encode(self._path(name)), **fields}
        return await cluster.request(f"/v1/api/Locks/{method}", body, at=[cluster.members[self._scene.healthy]])

    async def _describe(self, name: str) -> Json:
        described: Json = (await self._api("Describe", name, limit="2"))["described"]
        return described

    async def _insist(self, call: str, **fields: Any) -> None:
        """Repeats a call of the operator until it succeeds: the cluster may be without a leader for a while."""
        while "ok" not in await self._operator.call(call, None, **fields).answer():
            await asyncio.sleep(0.05)

    async def _revoke(self, number: int) -> float:
        """Like `_release` and `_write`, makes a change, and returns the time at which its client heard of it."""
        name = f"revoked-{number}"
        if self.kind.protocol != "native":
            await self._insist("revoke", name=self._path(name))
        while not (notices := self._holder.printed("lost", name)):
            if name in self._claims:
                with contextlib.suppress(ApiError):
                    await self._api("Revoke", name, claim=self._claims[name])
                    del self._claims[name]
            await asyncio.sleep(0.05)
        return float(notices[0]["at"])

    async def _release(self, number: int) -> float:
        await self._insist("release", hold=f"released-{number}")
        return await time_of_success(self._waits[number])

    async def _write(self, number: int) -> float:
        await self._insist("put", key=self._path(f"written-{number}"), value="after")
        return await time_of_success(self._events[number])


async def time_of_success(call: Call) -> float:
    """Returns infinity for a call that has failed: its client never gets the event."""
    answer = await asyncio.shield(call.answered)
    return float(answer["at"]) if "ok" in answer else math.inf


def is_granted(call: Call) -> bool:
    return call.answered.done() and "ok" in call.answered.result()
