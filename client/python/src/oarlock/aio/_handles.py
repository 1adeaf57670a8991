"""Objects of the asyncio client that stay open: watches, caches, memberships and registrations."""

import asyncio
import dataclasses
from collections.abc import Callable, Generator
from typing import Any, Generic, Self, TypeVar

from .._concurrency import Outcome, now
from .._ephemeral import EphemeralKey
from .._http import Connection
from .._leases import BaseLease
from .._pool import DRAIN_TIMEOUT, PoolMember
from .._readers import CacheReader, Reader, ResolverReader, RoutesReader
from .._registration import RegisteredKey
from .._registry import Health, Instance, encode_instance, parse_health
from .._runtime import Core
from .._stream import Stream
from .._types import Event, Leader
from .._views import View
from .._wire import Data, seconds
from ._waiting import Alarm, run_call, wait

_Item = TypeVar("_Item")
_View = TypeVar("_View", bound=View)


async def wait_for_start(
    start: Callable[[], Outcome[None]], undo: Callable[[], object], timeout: float | None = None
) -> None:
    try:
        started = start()
        if await wait(started, timeout):
            started.result()
    except BaseException:
        undo()
        raise


class _Closing:
    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()

    async def close(self) -> None:
        raise NotImplementedError


class _Iterator(_Closing, Generic[_Item]):
    """Connects in one of the client's threads, and reads in the event loop. A cancelled read loses nothing."""

    def __init__(self, core: Core, stream: Stream[_Item]) -> None:
        self._core = core
        self._stream = stream
        self._has_started = False
        # An attempt to connect. It outlives a cancelled caller, and has the stream to itself until it ends.
        self._connecting: Outcome[None] | None = None
        self._is_reading = False
        # Seconds of waiting since the last message. A caller may wait in many short steps.
        self._silence = 0.0

    def __repr__(self) -> str:
        return f"<oarlock.aio.{type(self).__name__} {self._stream}>"

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        if not self._has_started:
            await self._connect()
        return self

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> _Item:
        if self._is_reading:
            raise RuntimeError("another task is already waiting for the next item")
        stream = self._stream
        self._is_reading = True
        try:
            while not stream.has_ended():
                if self._connecting:
                    await self._connect()
                elif stream.items:
                    return stream.items.popleft()
                elif connection := stream.connection:
                    await self._receive(connection)
                elif not await wait(stream.closed, stream.pause):
                    await self._connect()
        finally:
            self._is_reading = False
        raise StopAsyncIteration

    async def next(self, timeout: float) -> _Item:
        """Returns the next item, or raises the built-in `TimeoutError`. After that, you can go on, and miss nothing."""
        # Even without any time, the read needs some turns of the loop for what has arrived.
        async with asyncio.timeout(max(seconds("timeout", timeout), 0.001)):
            return await anext(self)

    async def close(self) -> None:
        """Ends the iteration, also if another task waits in it."""
        self._stream.close()

    async def _connect(self) -> None:
        if self._connecting is None:
            runtime = self._core.runtime()
            call = runtime.transport.call(cancelled=self._stream.closed)
            connect = self._stream.resume if self._has_started else self._stream.start
            outcome = Outcome[None]()
            runtime.callers.submit(lambda: outcome.run(lambda: connect(call)))
            self._connecting = outcome
        connecting = self._connecting
        await wait(connecting)
        self._connecting = None
        self._silence = 0
        if not self._stream.closed.is_set:
            connecting.result()
        self._has_started = True

    async def _receive(self, connection: Connection) -> None:
        stream = self._stream
        # Other tasks must get their turn even if the server always has more to send.
        await asyncio.sleep(0)
        if stream.receive(0, now() + stream.silence_limit - self._silence):
            self._silence = 0
            return
        loop = asyncio.get_running_loop()
        alarm = Alarm()
        started = now()
        with connection:
            if connection.is_closed:
                return
            descriptor = connection.fileno()
            loop.add_reader(descriptor, alarm.ring)
            try:
                await alarm.wait(stream.silence_limit - self._silence)
            finally:
                loop.remove_reader(descriptor)
                self._silence += now() - started


class Watch(_Iterator[list[Event]]):
    """An asynchronous iterator over the changes below a prefix. Each item is the list of the events of one revision.

    It begins at ``await``, at ``async with``, or when you ask for the first item.
    """


class Observation(_Iterator[Leader | None]):
    """An asynchronous iterator over the leaders of an election. None stands for a vacancy."""


class _Follower(Reader[_View], _Closing):
    async def wait_for_change(self, after: int, timeout: float | None = None) -> bool:
        """Waits until `revision` is above ``after``, or the cluster was replaced. Returns False after the timeout."""
        deadline = now() + (float("inf") if timeout is None else timeout)
        generation = self._view.generation
        while (changed := self._view.next_change(after, generation)) and now() < deadline:
            await wait(changed, deadline - now())
        return changed is None

    async def close(self) -> None:
        """Stops following the cluster. Later reads raise `Closed`."""
        self._view.close()


class Cache(CacheReader, _Follower[Any]):
    """A read-only mapping from the keys below a prefix to their records, which follows the cluster.

    Reads wait only after a fork. During an outage they return the last known state. Otherwise like `oarlock.Cache`.
    """


class Routes(RoutesReader, _Follower[Any]):
    """The owners of a pool's shards, which follow the cluster. During an outage it has the last known state."""


class Resolver(ResolverReader, _Follower[Any]):
    """The instances of a service, which follow the cluster. Iterating yields the usable ones."""


class Membership(_Closing):
    """The membership of an instance in a pool. Leaving its ``async with`` block calls `leave`."""

    def __init__(self, member: PoolMember) -> None:
        self._member = member

    def __repr__(self) -> str:
        return f"<oarlock.aio.Membership {self._member}>"

    @property
    def is_member(self) -> bool:
        """Whether the instance is in the pool, as far as the client knows."""
        return self._member.is_member

    async def leave(self, drain: float = DRAIN_TIMEOUT) -> None:
        """Moves the shards to other members for up to ``drain`` seconds, stops the remaining work, and leaves.

        If this call is cancelled, or if the cluster or ``work`` takes more than twice the client's timeout beyond
        ``drain``, the client finishes in the background.
        """
        await wait(*self._member.leave(drain))

    async def close(self) -> None:
        """Calls `leave`."""
        await self.leave()


class _OwnedKey(_Closing):
    def __init__(self, key: EphemeralKey | RegisteredKey) -> None:
        self._key = key

    def __repr__(self) -> str:
        return f"<oarlock.aio.{type(self).__name__} {self._key.key!r}>"

    async def close(self) -> None:
        """Deletes the key, unless somebody else has taken it over. After the timeout, the client keeps trying."""
        await wait(self._key.close(), self._key.timeout)

    async def _write(self, value: Data) -> None:
        written = self._key.set(value)
        await wait(written, self._key.timeout)
        self._key.check_written(written)


class Ephemeral(_OwnedKey):
    """A key that exists while this client lives. Leaving its ``async with`` block deletes it."""

    async def set(self, value: Data) -> None:
        """Replaces the value. Raises like `oarlock.Ephemeral.set`."""
        await self._write(value)


class Registration(_OwnedKey):
    """A registered instance of a service. Leaving its ``async with`` block deregisters it."""

    def __init__(self, key: RegisteredKey, instance: Instance) -> None:
        super().__init__(key)
        self._instance_key = key
        self._instance = instance

    @property
    def is_registered(self) -> bool:
        """Whether the record is this process's, as far as the client knows.

        If another process registers the same instance, this one returns when that one has gone.
        """
        return self._instance_key.is_registered

    async def set_health(self, health: Health | str, reason: str = "") -> None:
        """Changes the health, for example to ``"draining"`` before a shutdown. See `oarlock.Registration`."""
        instance = dataclasses.replace(self._instance, health=parse_health(health), health_reason=reason)
        await self._write(encode_instance(instance))


class Lease(BaseLease, _Closing):
    """A session that only you renew. When it ends, the cluster deletes the keys that were put with it.

    It outlives the client and the process. Leaving its ``async with`` block ends it.
    """

    async def renew(self, *, timeout: float | None = None) -> float:
        """Restarts the time to live. Returns the seconds from this call's start for which it is certainly alive.

        Raises:
            Rejected: The lease has ended. The code is ``SESSION_NOT_FOUND``.
        """
        return await run_call(self._core.runtime(), self._state.renew, timeout)

    async def close(self, *, timeout: float | None = None) -> None:
        """Ends the lease, and deletes its keys. It may be called twice."""
        await run_call(self._core.runtime(), self._state.close, timeout)
