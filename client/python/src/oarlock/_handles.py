"""Objects of the blocking client that stay open: watches, caches, memberships and registrations."""

import dataclasses
from collections.abc import Callable
from typing import Any, Generic, Self, TypeVar

from ._concurrency import Outcome, now
from ._ephemeral import EphemeralKey
from ._leases import BaseLease
from ._pool import DRAIN_TIMEOUT, PoolMember
from ._readers import CacheReader, Reader, ResolverReader, RoutesReader
from ._registration import RegisteredKey
from ._registry import Health, Instance, encode_instance, parse_health
from ._stream import Stream
from ._types import Event, Leader
from ._views import View
from ._wire import Data, seconds

_Item = TypeVar("_Item")
_View = TypeVar("_View", bound=View)


def _wait_for_start(
    start: Callable[[], Outcome[None]], undo: Callable[[], object], timeout: float | None = None
) -> None:
    try:
        started = start()
        if started.wait(timeout):
            started.result()
    except BaseException:
        undo()
        raise


class _Closing:
    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def close(self) -> None:
        raise NotImplementedError


class _Iterator(_Closing, Generic[_Item]):
    def __init__(self, stream: Stream[_Item]) -> None:
        self._stream = stream
        stream.start()

    def __repr__(self) -> str:
        return f"<oarlock.{type(self).__name__} {self._stream}>"

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> _Item:
        return next(self._stream)

    def next(self, timeout: float) -> _Item:
        """Returns the next item, or raises the built-in `TimeoutError`. After that, you can go on, and miss nothing."""
        if not self._stream.wait(now() + seconds("timeout", timeout)):
            raise TimeoutError(f"nothing has changed within {timeout:g} s")
        return self._stream.items.popleft()

    def close(self) -> None:
        """Ends the iteration, also if another thread waits in it."""
        self._stream.close()


class Watch(_Iterator[list[Event]]):
    """An iterator over the changes below a prefix. Each item is the list of the events of one revision."""


class Observation(_Iterator[Leader | None]):
    """An iterator over the leaders of an election. None stands for a vacancy."""


class _Follower(Reader[_View], _Closing):
    def __init__(self, view: _View) -> None:
        super().__init__(view)
        _wait_for_start(view.start, view.close, view.start_timeout)

    def wait_for_change(self, after: int, timeout: float | None = None) -> bool:
        """Waits until `revision` is above ``after``, or the cluster was replaced. Returns False after the timeout."""
        deadline = now() + (float("inf") if timeout is None else timeout)
        generation = self._view.generation
        while (changed := self._view.next_change(after, generation)) and now() < deadline:
            changed.wait(deadline - now())
        return changed is None

    def close(self) -> None:
        """Stops following the cluster. Later reads raise `Closed`."""
        self._view.close()


class Cache(CacheReader, _Follower[Any]):
    """A read-only mapping from the keys below a prefix to their records, which follows the cluster.

    Reads do not wait, except that the first one in a forked process loads the current state. During an outage they
    return the last known state. They raise the error that has stopped the cache for good, such as a revoked permission.
    A cache stops when it is closed or garbage-collected.
    """


class Routes(RoutesReader, _Follower[Any]):
    """The owners of a pool's shards, which follow the cluster. During an outage it has the last known state."""


class Resolver(ResolverReader, _Follower[Any]):
    """The instances of a service, which follow the cluster. Iterating yields the usable ones."""


class Membership(_Closing):
    """The membership of an instance in a pool. Leaving its ``with`` block calls `leave`."""

    def __init__(self, member: PoolMember) -> None:
        self._member = member
        _wait_for_start(member.start, lambda: member.leave(0))

    def __repr__(self) -> str:
        return f"<oarlock.Membership {self._member}>"

    @property
    def is_member(self) -> bool:
        """Whether the instance is in the pool, as far as the client knows."""
        return self._member.is_member

    def leave(self, drain: float = DRAIN_TIMEOUT) -> None:
        """Moves the shards to other members for up to ``drain`` seconds, stops the remaining work, and leaves.

        If the cluster or ``work`` takes more than twice the client's timeout beyond that, the call returns, and the
        client finishes in the background.
        """
        left, limit = self._member.leave(drain)
        left.wait(limit)

    def close(self) -> None:
        """Calls `leave`."""
        self.leave()


class _OwnedKey(_Closing):
    def __init__(self, key: EphemeralKey | RegisteredKey) -> None:
        self._key = key
        _wait_for_start(key.start, key.close)

    def __repr__(self) -> str:
        return f"<oarlock.{type(self).__name__} {self._key.key!r}>"

    def close(self) -> None:
        """Deletes the key, unless somebody else has taken it over. After the timeout, the client keeps trying."""
        self._key.close().wait(self._key.timeout)

    def _write(self, value: Data) -> None:
        written = self._key.set(value)
        written.wait(self._key.timeout)
        self._key.check_written(written)


class Ephemeral(_OwnedKey):
    """A key that exists while this client lives. Leaving its ``with`` block deletes it."""

    def set(self, value: Data) -> None:
        """Replaces the value.

        Raises:
            Unknown: The timeout has passed. The client keeps trying.
            Rejected: Somebody else has taken the key over.
        """
        self._write(value)


class Registration(_OwnedKey):
    """A registered instance of a service. Leaving its ``with`` block deregisters it."""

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

    def set_health(self, health: Health | str, reason: str = "") -> None:
        """Changes the health, for example to ``"draining"`` before a shutdown.

        An operator's override stays in force if it is worse, also under a new session. Raises like `Ephemeral.set`, and
        `Rejected` if the instance is deregistered or replaced. After that error, the registration does not return.
        """
        instance = dataclasses.replace(self._instance, health=parse_health(health), health_reason=reason)
        self._write(encode_instance(instance))


class Lease(BaseLease, _Closing):
    """A session that only you renew. When it ends, the cluster deletes the keys that were put with it.

    It outlives the client and the process. Leaving its ``with`` block ends it.
    """

    def renew(self, *, timeout: float | None = None) -> float:
        """Restarts the time to live. Returns the seconds from this call's start for which it is certainly alive.

        Raises:
            Rejected: The lease has ended. The code is ``SESSION_NOT_FOUND``.
        """
        return self._state.renew(self._core.call(timeout))

    def close(self, *, timeout: float | None = None) -> None:
        """Ends the lease, and deletes its keys. It may be called twice."""
        self._state.close(self._core.call(timeout))
