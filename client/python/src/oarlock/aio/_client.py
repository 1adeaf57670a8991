"""The asyncio client."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Self

from .. import _kv, _lock_queries, _lock_specs, _pool_setup
from .._claims import LockRequest
from .._concurrency import Outcome, start_thread
from .._ephemeral import EphemeralKey
from .._errors import Error
from .._fallback.leaders import AnyLevelLeaderStream
from .._jobs import JobRun, run_settings
from .._leading import Candidate
from .._lock_queries import LockInfo
from .._lock_specs import LockSpec
from .._pool import PoolMember
from .._pool_setup import PoolPolicy, shard_names
from .._registration import prepare_registration
from .._registry import Health, Instance, parse_health
from .._settings import FilePath
from .._shutdown import SHUTDOWN_TIMEOUT, begin_shutdown
from .._types import Leader
from .._views import ResolverView, RoutesView
from .._wire import Data, flag, seconds
from ._handles import Ephemeral, Membership, Observation, Registration, Resolver, Routes, wait_for_start
from ._holds import Lock, Run, Shard, TaskRunner
from ._key_calls import KeyCalls, follow
from ._waiting import Opening, wait


class Client(KeyCalls):
    """A client of an Oarlock cluster for asyncio. `oarlock.Client` describes the calls and their arguments.

    Keep-alives run in a thread, so a blocked event loop loses no lock. Short calls run in up to 16 threads of the
    client. Waiting for a lock or for events needs no thread.

    You can cancel every call. A cancelled write may still happen. A cancelled wait for a lock leaves nothing behind.
    """

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        if self._must_await_shutdown(exc_info):
            await self.shutdown()
        else:
            await self.close()

    async def shutdown(self, timeout: float = SHUTDOWN_TIMEOUT) -> bool:
        """Lets running work finish, and then closes the client. See `oarlock.Client.shutdown`.

        Work on shards is cancelled as for a planned move. Other work gets ``stop``, and leads and locks are cancelled
        only at the timeout. If this call is cancelled, the shutdown goes on.
        """
        outcome = begin_shutdown(self._core, timeout, asyncio.current_task())
        await wait(outcome)
        return outcome.result()

    async def close(self, timeout: float | None = None) -> None:
        """Cancels work under locks, leads and shards, waits for it, and gives them up. See `oarlock.Client.close`."""
        limit = None if timeout is None else seconds("timeout", timeout)
        if closer := self._core.close():
            caller = asyncio.current_task()
            closed = Outcome[None]()
            start_thread("close", lambda: closed.run(lambda: closer.run(limit, caller)))
            await wait(closed)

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
        if self.closed:
            return
        candidate = Candidate(self._core, spec.name)
        while not await wait(candidate.stopping, candidate.pause):
            with candidate:
                async with await self._acquire(spec, None) as lead:
                    candidate.elected(lead._grant)
                    try:
                        await function(lead)
                    except (Error, ExceptionGroup):
                        await self._call(candidate.check)
                        raise
                    await self._call(candidate.check)
                return

    async def once(
        self,
        name: str,
        slot: str,
        function: Callable[[Run], Awaitable[object]],
        *,
        attempts: int | None = None,
        keep: float | None = None,
        expect_every: float | None = None,
        wait: float | None = None,
    ) -> bool:
        """Awaits ``function`` in only one of the replicas. A loss cancels it. Otherwise like `oarlock.Client.once`."""
        if not callable(function):
            raise TypeError(f"expected a coroutine function, not {function!r}")
        job = JobRun(self._core.runtime(), name, slot, run_settings(attempts, keep, expect_every), wait)
        await self._call(job.look)
        while not job.is_decided:
            with job:
                async with await self._acquire(job.lock_spec, wait) as lock:
                    await self._attempt(job, lock, function)
        return job.attempt > 0

    async def describe_lock(self, name: Data, *, limit: int = 100, timeout: float | None = None) -> LockInfo:
        """Returns the holders of a lock, semaphore or election, and up to ``limit`` waiters with their positions."""
        own = self._core.runtime().session_id
        return await self._call(lambda call: _lock_queries.describe_lock(call, name, limit, own), timeout)

    async def request_release(
        self, name: Data, reason: str = "", *, by: str | None = None, timeout: float | None = None
    ) -> bool:
        """Asks the holders to release a lock; see `Lock.release_requested`. Returns False if nobody holds it."""
        return await self._call(lambda call: _lock_queries.request_release(call, name, reason, by), timeout)

    async def leader(self, name: Data, *, timeout: float | None = None) -> Leader | None:
        """Returns the leader of an election, or None if it has none."""
        return await self._call(lambda call: _kv.leader(call, name), timeout)

    def observe(self, name: Data) -> Observation:
        """Returns an asynchronous iterator over the current leader and each later one. None stands for a vacancy."""
        return Observation(self._core, AnyLevelLeaderStream(self._core.transport, name))

    async def create_pool(
        self,
        name: Data,
        slots: int | None = None,
        *,
        shards: Iterable[Data] | None = None,
        policy: PoolPolicy | None = None,
        timeout: float | None = None,
    ) -> None:
        """Creates a pool. Does nothing if exactly this pool exists, except that it adds missing ``shards``."""
        names = None if shards is None else shard_names(shards)
        await self._call(lambda call: _pool_setup.create_pool(call, name, slots, names, policy), timeout)

    async def add_shards(self, pool: Data, shards: Iterable[Data], *, timeout: float | None = None) -> None:
        """Adds shards to a pool with named shards. Existing ones stay as they are."""
        names = shard_names(shards)
        await self._call(lambda call: _pool_setup.add_shards(call, pool, names), timeout)

    async def remove_shards(self, pool: Data, shards: Iterable[Data], *, timeout: float | None = None) -> None:
        """Removes named shards: at once if they have no owner, and otherwise when their work has stopped."""
        names = shard_names(shards)
        await self._call(lambda call: _pool_setup.remove_shards(call, pool, names), timeout)

    def join_pool(
        self,
        pool: Data,
        instance: Data,
        work: Callable[[Shard], Awaitable[object]],
        *,
        prepare: Callable[[str], Awaitable[object]] | None = None,
        address: str = "",
        zone: str = "",
        wait_for_cluster: bool = False,
    ) -> Opening[Membership]:
        """Joins a pool, and runs ``work`` in a task of its own for each shard that this instance owns.

        The task is cancelled when the shard must move, or may be lost. A planned move waits until the task has ended,
        so it can save its state in ``finally``.
        """

        async def join() -> Membership:
            member = PoolMember(self._core, pool, instance, address, zone, TaskRunner(work, prepare))
            member.waits_for_cluster = flag("wait_for_cluster", wait_for_cluster)
            await wait_for_start(member.start, lambda: member.leave(0))
            return Membership(member)

        return Opening(join())

    def routes(self, pool: Data) -> Opening[Routes]:
        """Reads the owners of a pool's shards into a table that follows the cluster."""
        view = RoutesView(self._core, pool)
        return Opening(follow(view, Routes(view)))

    def ephemeral(self, key: Data, value: Data) -> Opening[Ephemeral]:
        """Writes a key that exists until you close it, or until this process dies or is cut off."""

        async def write() -> Ephemeral:
            owned = EphemeralKey(self._core.runtime(), key, value)
            await wait_for_start(owned.start, owned.close)
            return Ephemeral(owned)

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
            runtime = self._core.runtime()
            key = await self._call(lambda call: prepare_registration(runtime, call, service, record))
            await wait_for_start(key.start, key.close)
            return Registration(key, record)

        return Opening(write())

    def resolve(
        self, service: str, *, saved_file: FilePath | None = None, keep_expired: bool = False
    ) -> Opening[Resolver]:
        """Reads the instances of a service into a list that follows the cluster. An unknown service has none."""
        view = ResolverView(self._core, service, saved_file, keep_expired=keep_expired)
        return Opening(follow(view, Resolver(view)))

    async def _attempt(self, job: JobRun, lock: Lock, function: Callable[[Run], Awaitable[object]]) -> None:
        # Only the function is cancelled at a loss. The calls that record the run outlast an outage.
        hold = lock._state
        lock._is_cancellable = False
        await self._call(lambda call: job.begin(call, hold))
        if not job.attempt:
            return
        lock._is_cancellable = True
        lock.check()
        try:
            await function(Run(hold, job.attempt))
        except (Exception, asyncio.CancelledError) as error:
            lock._is_cancellable = False
            failure = error
            if hold.valid_for():
                await self._call(lambda _: job.failed(hold, failure))
            raise
        lock._is_cancellable = False
        # After a loss, the function may have returned before its work was done.
        lock.check()
        await self._call(lambda call: job.succeeded(call, hold))

    async def _acquire(self, spec: LockSpec, queue_time: float | None) -> Lock:
        request = LockRequest(self._core.runtime(), spec, queue_time, asyncio.current_task())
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
