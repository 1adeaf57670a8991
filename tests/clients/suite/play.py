"""One play: a scenario with one driver, on one cluster, under a prefix of its own."""

import asyncio
import base64
import contextlib
import os
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from .actor import LOCK, Actor
from .clusters import ApiError, Cluster
from .drivers import Driver
from .invariant import violations
from .places import Place
from .proxy import Network, Server
from .trace import Json, Trace, eventually

# Session timeouts in seconds. Only scenarios about the end of a session use a short one.
LONG_SESSION = 120
SHORT_SESSION = 3
# Seconds after which a client gives a call up.
CALL_TIMEOUT = 40
LINE_BYTES_MAX = 1 << 26

Kind = TypeVar("Kind", bound=Cluster)


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Rendezvous:
    """Lets the plays on one cluster wait for each other. A play that has ended is no longer waited for."""

    def __init__(self, plays: int) -> None:
        self._plays = plays
        self._waiting: list[asyncio.Future[None]] = []
        self._action: Callable[[], Awaitable[object]] | None = None

    async def arrive(self, action: Callable[[], Awaitable[object]]) -> None:
        done = asyncio.get_running_loop().create_future()
        self._waiting.append(done)
        self._action = action
        await self._act_if_complete()
        await done

    async def leave(self) -> None:
        self._plays -= 1
        await self._act_if_complete()

    async def _act_if_complete(self) -> None:
        if not self._waiting or len(self._waiting) < self._plays:
            return
        waiting = self._waiting
        self._waiting = []
        assert self._action
        try:
            await self._action()
        except Exception as error:  # noqa: BLE001 - every waiting play must fail with it, or it would wait for ever
            for done in waiting:
                done.set_exception(error)
        else:
            for done in waiting:
                done.set_result(None)


@dataclass(frozen=True)
class Stage:
    """The surroundings that several plays share."""

    place: Place
    drivers: dict[str, Driver]
    # Limits the drivers that start at the same time, so that they do not starve those that run.
    starting: asyncio.Semaphore
    seed: int
    rendezvous: Rendezvous | None


class Play:
    def __init__(self, stage: Stage, driver: str, number: int) -> None:
        self.driver = driver
        self.place = stage.place
        self.cluster = stage.place.cluster
        self.available_drivers = list(stage.drivers)
        self.drivers = stage.drivers
        self.random = random.Random(stage.seed)
        self.trace = Trace()
        # The role `application` may use names below /app/.
        self.prefix = f"/app/{number}/"
        self.service = f"service-{number}"
        self.job = f"app/job-{number}"
        # The kinds of changes of their cluster that clients may report. Any other fails the play.
        self.allowed_changes: set[str] = set()
        self._stage = stage
        self._actors: list[Actor] = []

    async def actor(
        self, name: str, driver: str | Driver | None = None, servers: Sequence[Server] = (), **settings: Any
    ) -> Actor:
        """Starts a client that reaches `servers`, or those of the place, through proxies. `settings` are fields of `connect`."""
        network = await self.network(name, servers)
        defaults = {"endpoints": self.place.endpoints(network), **self.cluster.login()}
        return await self.start_driver(name, network, defaults | settings, driver)

    async def direct_actor(self, name: str, **settings: Any) -> Actor:
        """Starts a client without proxies, which would cost a long run most of its processor time."""
        endpoints = [member.url for member in self.cluster.members.values()]
        return await self.start_driver(name, Network(self.trace, name, []), {"endpoints": endpoints} | settings)

    async def network(self, client: str, servers: Sequence[Server] = ()) -> Network:
        network = self.place.network(self.trace, client, servers or self.place.servers())
        await network.open()
        return network

    async def start_driver(
        self, name: str, network: Network, settings: Json, driver: str | Driver | None = None, parent: Sequence[str] = ()
    ) -> Actor:
        """Starts a client that has only `settings` to find its cluster. `parent` is a command that runs the driver."""
        program = driver if isinstance(driver, Driver) else self.drivers[driver or self.driver]
        command = [*self.place.launcher(), *parent, *program.command]
        inherited = {key: value for key, value in os.environ.items() if not key.startswith("OARLOCK_")}
        async with self._stage.starting:
            pipe = asyncio.subprocess.PIPE
            process = await asyncio.create_subprocess_exec(
                *command, env=inherited | program.environment, stdin=pipe, stdout=pipe, stderr=pipe, limit=LINE_BYTES_MAX
            )
            actor = Actor(name, process, network, self.trace, self.prefix)
            self._actors.append(actor)
            is_hurried = "session_timeout" in settings or "timeout" in settings
            discovers = self.place.discovers and not (is_hurried and self.place.drops_packets)
            defaults = {"session_timeout": LONG_SESSION, "timeout": CALL_TIMEOUT, "discover": discovers}
            await actor.call("connect", None, **(defaults | settings)).returns()
        return actor

    def cluster_as(self, kind: type[Kind]) -> Kind:
        assert isinstance(self.cluster, kind)
        return self.cluster

    async def finish(self) -> list[str]:
        """Ends all drivers, and returns what they have done wrong apart from the scenario's steps."""
        problems = []
        for actor in self._actors:
            await actor.kill()
            actor.network.close()
            problems += actor.problems
            if unexpected := set(actor.cluster_changes) - self.allowed_changes:
                problems.append(f"{actor.name} has reported changes of its cluster that did not happen: {unexpected}")
        problems += await self.place.problems()
        return problems + violations([hold for actor in self._actors for hold in actor.holds], self.trace)

    def path(self, name: str) -> str:
        """Returns the name that the cluster sees for a name in a scenario."""
        return self.prefix + name.removeprefix("/")

    async def together(self, what: str, action: Callable[[], object]) -> None:
        """Waits until the plays of all drivers are here, and then disturbs their cluster once. `action` may block."""
        assert self._stage.rendezvous, "only a scenario with its own cluster may disturb it"
        await self._stage.rendezvous.arrive(lambda: asyncio.to_thread(action))
        self.trace.add("cluster", what)

    async def change_together(self, what: str, *arguments: str) -> None:
        """Runs the command line in `together`, and waits until every member has applied its change."""
        await self.together(what, lambda: self.cluster.oarlock(*arguments))
        for member in self.cluster.members.values():
            await self.cluster.request("/v1/api/Kv/Range", {"range": {"key": encode(self.prefix)}}, at=[member])

    async def compact(self) -> None:
        await self.change_together("is compacted", "compact")

    async def oarlock(self, *arguments: str) -> str:
        self.trace.add("operator", f"oarlock {' '.join(arguments)}")
        return await asyncio.to_thread(self.cluster.oarlock, *arguments)

    async def api(self, method: str, **fields: Any) -> Json:
        return await self.cluster.request(f"/v1/api/{method}", fields)

    async def put(self, key: str, value: str, cluster: Cluster | None = None) -> int:
        """Writes a key without a client library, and returns the revision."""
        self.trace.add("operator", f"put {key} {value}")
        fields = {"key": encode(self.path(key)), "value": encode(value)}
        response = await (cluster or self.cluster).request("/v1/api/Kv/Put", fields)
        return int(response["header"]["revision"])

    async def record(self, key: str, cluster: Cluster | None = None) -> Json | None:
        response = await (cluster or self.cluster).request("/v1/api/Kv/Range", {"range": {"key": encode(self.path(key))}})
        return next(iter(response.get("records", [])), None)

    async def keys(self, prefix: str) -> list[str]:
        """Returns the keys below a prefix that ends with a slash, without the prefix."""
        start = self.path(prefix)
        response = await self.api("Kv/Range", range={"key": encode(start), "range_end": encode(start[:-1] + "0")})
        return [base64.b64decode(record["key"]).decode().removeprefix(start) for record in response.get("records", [])]

    async def claims(self, name: str = LOCK) -> tuple[list[Json], list[Json]]:
        """Returns the claims of a lock's holders, and those of its waiters."""
        try:
            lock = (await self.api("Locks/Describe", name=encode(self.path(name)), limit="1000"))["described"]
        except ApiError as error:
            if "NOBODY_HOLDS" in str(error):
                return [], []
            raise
        return [place["claim"] for place in lock.get("holders", [])], [place["claim"] for place in lock.get("queue", [])]

    async def until_claims(self, holders: int, waiters: int, name: str = LOCK) -> list[Json]:
        """Waits until a lock has that many holders and waiters, and returns their claims in this order."""

        async def matching() -> tuple[list[Json], list[Json]] | None:
            claims = await self.claims(name)
            return claims if (len(claims[0]), len(claims[1])) == (holders, waiters) else None

        held, waiting = await eventually(matching, f"{holders} holders and {waiters} waiters of {name}")
        self.trace.add("cluster", f"{name} has {holders} holders and {waiters} waiters")
        return held + waiting

    async def until_following_claims(self, actor: Actor) -> None:
        """Waits until a client has opened its session's stream. Before that, it cannot learn why a claim ends."""
        name = f"/probe-{actor.name}"
        await actor.lock("probe", name=name).returns()
        waiter = actor.lock("probe-waiter", name=name)
        await self.until_claims(holders=1, waiters=1, name=name)

        # Only the stream brings the grant of a claim that has waited.
        await actor.release("probe").returns()
        await waiter.returns()

    def allow_taking_away(self) -> None:
        """Exempts the present holds from the invariant, before they are revoked, forced or preempted."""
        for actor in self._actors:
            for hold in actor.holds:
                hold.may_be_taken |= hold.granted_at is not None

    def forget_holds(self) -> None:
        """Exempts the present holds from comparison with later ones, because their cluster is gone, and its tokens with it."""
        for actor in self._actors:
            for hold in actor.holds:
                hold.resource += " of the old cluster"

    async def revoke(self, claim: Json) -> None:
        self.allow_taking_away()
        await self.oarlock("lock", "revoke", self.path(LOCK), f"{claim['session']}/{claim.get('request', 0)}")

    @contextlib.asynccontextmanager
    async def keeping_alive(self, session: str) -> AsyncIterator[None]:
        """Keeps a session alive without its client's knowledge, as keep-alives do whose responses are lost."""

        async def keep_alive() -> None:
            while True:
                await self.api("Sessions/KeepAlive", session=session)
                await asyncio.sleep(0.3)

        task = asyncio.create_task(keep_alive())
        try:
            yield
        finally:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task
