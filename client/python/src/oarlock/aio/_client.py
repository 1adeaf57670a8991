"""The asyncio client."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Self, TypeVar

from .. import _kv, _lock_specs
from .._base import BaseClient
from .._call import Call
from .._claims import LockRequest
from .._concurrency import Outcome, start_thread
from .._ephemeral import EphemeralKey
from .._errors import Error
from .._instance_key import InstanceKey
from .._kv import WriteOptions
from .._leading import Term
from .._lock_specs import LockSpec
from .._pool import PoolMember, create_pool
from .._registry import Health, Instance, encode_instance, instance_key, parse_health
from .._txn import Compare, Operation, TxnResult
from .._types import CasResult, GuardLike, Leader, Record, Records
from .._views import CacheView, ResolverView, RoutesView, View
from .._watch import KeyStream, LeaderStream
from .._wire import Data, seconds
from ._handles import Cache, Ephemeral, Membership, Observation, Registration, Resolver, Routes, Watch, wait_for_start
from ._holds import Lock, Shard, TaskRunner
from ._waiting import Opening, run_call, wait

_Result = TypeVar("_Result")
_Follower = TypeVar("_Follower", Cache, Routes, Resolver)


class Client(BaseClient):
    """A client of an Oarlock cluster for asyncio. `oarlock.Client` describes the calls and their arguments.

    Keep-alives run in a thread, so a blocked event loop loses no lock. Short calls run in up to 16 threads of the
    client. Waiting for a lock or for events needs no thread.

    You can cancel every call. A cancelled write may still happen. A cancelled wait for a lock leaves nothing behind.
    """

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()

    async def close(self, timeout: float | None = None) -> None:
        """Cancels work under locks, leads and shards, waits for it, and gives them up. See `oarlock.Client.close`."""
        limit = None if timeout is None else seconds("timeout", timeout)
        if shutdown := self._core.close():
            caller = asyncio.current_task()
            closed = Outcome[None]()
            start_thread("close", lambda: closed.run(lambda: shutdown.run(limit, caller)))
            await wait(closed)

    async def get(self, key: Data) -> Record | None:
        """Returns the record of a key, or None if it does not exist."""
        return await self._call(lambda call: _kv.get(call, key))

    async def range(self, prefix: Data) -> Records:
        """Returns all records whose key begins with a prefix, as of one revision. The timeout applies to each page."""
        return await self._call(lambda call: _kv.read_prefix(call, prefix))

    async def put(
        self,
        key: Data,
        value: Data,
        *,
        guard: GuardLike | None = None,
        covered: bool = False,
        idempotency_key: Data | None = None,
    ) -> int:
        """Writes a key, and returns the revision of the write."""
        options = WriteOptions(guard, covered, idempotency_key)
        return await self._call(lambda call: _kv.put(call, key, value, options))

    async def delete(
        self,
        key: Data,
        *,
        prefix: bool = False,
        guard: GuardLike | None = None,
        covered: bool = False,
        idempotency_key: Data | None = None,
    ) -> int:
        """Deletes a key, or with ``prefix`` all keys that begin with it. Returns the number of deleted keys."""
        options = WriteOptions(guard, covered, idempotency_key)
        return await self._call(lambda call: _kv.delete(call, key, options, prefix=prefix))

    async def cas(
        self,
        key: Data,
        mod_revision: int,
        value: Data,
        *,
        guard: GuardLike | None = None,
        covered: bool = False,
        idempotency_key: Data | None = None,
    ) -> CasResult:
        """Compare and swap: writes a key if its last change was at ``mod_revision``. 0 means that it must be absent."""
        options = WriteOptions(guard, covered, idempotency_key)
        return await self._call(lambda call: _kv.cas(call, key, mod_revision, value, options))

    async def add(
        self,
        key: Data,
        delta: int = 1,
        *,
        guard: GuardLike | None = None,
        covered: bool = False,
        idempotency_key: Data | None = None,
    ) -> int:
        """Adds to a decimal number, and returns the sum. An absent key counts as 0."""
        options = WriteOptions(guard, covered, idempotency_key)
        return await self._call(lambda call: _kv.add(call, key, delta, options))

    async def txn(
        self,
        when: Iterable[Compare] = (),
        then: Iterable[Operation] = (),
        otherwise: Iterable[Operation] = (),
        *,
        guard: GuardLike | None = None,
        covered: bool = False,
        idempotency_key: Data | None = None,
    ) -> TxnResult:
        """Runs ``then`` if all conditions hold, and else ``otherwise``, in one atomic step."""
        options = WriteOptions(guard, covered, idempotency_key)
        # The program's generators must run in its own thread.
        parts = (list(when), list(then), list(otherwise))
        return await self._call(lambda call: _kv.txn(call, *parts, options))

    async def check_token(self, guard: GuardLike) -> bool:
        """Asks the cluster whether a fencing token is current."""
        return await self._call(lambda call: _kv.check_token(call, guard))

    async def wait_until_covered(self, revision: int) -> None:
        """Waits until a revision survives the loss of any one site."""
        await self._call(lambda call: _kv.wait_until_covered(call, revision))

    def watch(self, prefix: Data, after: int | None = None) -> Watch:
        """Returns an asynchronous iterator over the changes below a prefix, after a revision or from its start on."""
        return Watch(self._core, KeyStream(self._core.transport, prefix, after))

    def cache(self, prefix: Data) -> Opening[Cache]:
        """Reads the records below a prefix into a read-only mapping that follows the cluster."""
        view = CacheView(self._core, prefix)
        return Opening(_follow(view, Cache(view)))

    def lock(
        self, name: Data, *, wait: float | None = None, metadata: Data = b"", lock_delay: float = 0
    ) -> Opening[Lock]:
        """Acquires a mutex. With ``async with``, a loss cancels the block. With ``await``, call `Lock.release`."""
        return Opening(self._acquire(_lock_specs.mutex(name, metadata, lock_delay), wait))

    def read_lock(
        self, name: Data, *, wait: float | None = None, metadata: Data = b"", lock_delay: float = 0
    ) -> Opening[Lock]:
        """Acquires a read/write lock together with other readers. Otherwise like `lock`."""
        return Opening(self._acquire(_lock_specs.read_write(name, "SHARED", metadata, lock_delay), wait))

    def write_lock(
        self, name: Data, *, wait: float | None = None, metadata: Data = b"", lock_delay: float = 0
    ) -> Opening[Lock]:
        """Acquires a read/write lock exclusively. Otherwise like `lock`."""
        return Opening(self._acquire(_lock_specs.read_write(name, "EXCLUSIVE", metadata, lock_delay), wait))

    def semaphore(
        self,
        name: Data,
        capacity: int,
        weight: int = 1,
        *,
        wait: float | None = None,
        metadata: Data = b"",
        lock_delay: float = 0,
    ) -> Opening[Lock]:
        """Acquires ``weight`` units of a semaphore. All callers must give the same capacity. Otherwise like `lock`."""
        return Opening(self._acquire(_lock_specs.semaphore(name, capacity, weight, metadata, lock_delay), wait))

    def campaign(
        self,
        name: Data,
        value: Data = b"",
        *,
        priority: int = 0,
        preempt: bool = False,
        wait: float | None = None,
        lock_delay: float = 0,
    ) -> Opening[Lock]:
        """Waits until this call is the leader of an election. Releasing the result resigns. Otherwise like `lock`."""
        return Opening(self._acquire(_lock_specs.election(name, value, priority, lock_delay, preempt=preempt), wait))

    async def lead(
        self,
        name: Data,
        function: Callable[[Lock], Awaitable[object]],
        *,
        value: Data = b"",
        priority: int = 0,
        preempt: bool = False,
        lock_delay: float = 0,
    ) -> None:
        """Campaigns, and awaits ``function`` with the lead. A loss cancels it, and the client campaigns again.

        Cancelling this call resigns. Otherwise like `oarlock.Client.lead`.
        """
        if not callable(function):
            raise TypeError(f"expected a coroutine function, not {function!r}")
        spec = _lock_specs.election(name, value, priority, lock_delay, preempt=preempt)
        while not self.closed:
            with Term(self._core) as term:
                async with await self._acquire(spec, None) as lead:
                    term.grant = lead._grant
                    try:
                        await function(lead)
                    except (Error, ExceptionGroup):
                        await self._call(term.check)
                        raise
                    await self._call(term.check)
                return

    async def leader(self, name: Data) -> Leader | None:
        """Returns the leader of an election, or None if it has none."""
        return await self._call(lambda call: _kv.leader(call, name))

    def observe(self, name: Data) -> Observation:
        """Returns an asynchronous iterator over the current leader and each later one. None stands for a vacancy."""
        return Observation(self._core, LeaderStream(self._core.transport, name))

    async def create_pool(self, name: Data, slots: int) -> None:
        """Creates a pool with the shards ``"0"``, ``"1"`` and so on. Does nothing if exactly this pool exists."""
        await self._call(lambda call: create_pool(call, name, slots))

    def join_pool(
        self,
        pool: Data,
        instance: Data,
        work: Callable[[Shard], Awaitable[object]],
        *,
        prepare: Callable[[str], Awaitable[object]] | None = None,
        address: str = "",
        zone: str = "",
    ) -> Opening[Membership]:
        """Joins a pool, and runs ``work`` in a task of its own for each shard that this instance owns.

        The task is cancelled when the shard must move, or may be lost. A planned move waits until the task has ended,
        so it can save its state in ``finally``.
        """

        async def join() -> Membership:
            member = PoolMember(self._core.runtime(), pool, instance, address, zone, TaskRunner(work, prepare))
            await wait_for_start(member.start(), lambda: member.leave(0))
            return Membership(member)

        return Opening(join())

    def routes(self, pool: Data) -> Opening[Routes]:
        """Reads the owners of a pool's shards into a table that follows the cluster."""
        view = RoutesView(self._core, pool)
        return Opening(_follow(view, Routes(view)))

    def ephemeral(self, key: Data, value: Data) -> Opening[Ephemeral]:
        """Writes a key that exists until you close it, or until this process dies or is cut off."""

        async def write() -> Ephemeral:
            return Ephemeral(await _start_key(EphemeralKey(self._core.runtime(), key, value)))

        return Opening(write())

    def register(
        self,
        service: str,
        instance: str,
        address: str,
        port: int,
        *,
        zone: str = "",
        weight: int = 100,
        tags: Iterable[str] = (),
        metadata: Mapping[str, str] | None = None,
        ports: Mapping[str, int] | None = None,
        health: Health | str = Health.PASSING,
    ) -> Opening[Registration]:
        """Registers an instance of a service, as an `ephemeral` key. `oarlock.Instance` describes the arguments."""
        names = (tags,) if isinstance(tags, str) else tuple(tags)
        record = Instance(
            instance, address, port, zone, weight, names, dict(metadata or {}), dict(ports or {}), parse_health(health)
        )

        async def write() -> Registration:
            key = InstanceKey(self._core.runtime(), instance_key(service, instance), encode_instance(record))
            await _start_key(key)
            return Registration(key, record)

        return Opening(write())

    def resolve(self, service: str) -> Opening[Resolver]:
        """Reads the instances of a service into a list that follows the cluster. An unknown service has none."""
        view = ResolverView(self._core, service)
        return Opening(_follow(view, Resolver(view)))

    async def _call(self, function: Callable[[Call], _Result]) -> _Result:
        return await run_call(self._core.runtime(), function)

    async def _acquire(self, spec: LockSpec, queue_time: float | None) -> Lock:
        request = LockRequest(self._core.runtime(), spec, queue_time)
        try:
            request.start()
            # No `await` lies between taking the grant and returning it, so a cancellation cannot leak the lock.
            while not (grant := request.poll()):
                await wait(request.changed, request.time_to_next_poll())
            return Lock(grant)
        except BaseException:
            request.is_over = True
            request.abandon()
            raise


async def _start_key(key: EphemeralKey) -> EphemeralKey:
    await wait_for_start(key.start(), key.close)
    return key


async def _follow(view: View, follower: _Follower) -> _Follower:
    await wait_for_start(view.start(), view.close)
    return follower
