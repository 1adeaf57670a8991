"""Locks, leads and shards for asyncio."""

import asyncio
import contextvars
from collections.abc import Awaitable, Callable
from typing import Any, Self

from .._claims import Grant
from .._concurrency import Signal, logger
from .._errors import Invalid
from .._holds import BaseHold
from .._lock_queries import ReleaseRequest
from .._pool import RESTART_PAUSE, Job
from .._session import HoldState
from .._wire import Data
from ._waiting import in_loop, run_call, wait


def _event_for(signal: Signal) -> asyncio.Event:
    event = asyncio.Event()
    signal.subscribe(in_loop(event.set))
    return event


class Hold(BaseHold):
    """A lock, the lead of an election, or a shard. Once it is lost, it stays lost."""

    def __init__(self, state: HoldState) -> None:
        super().__init__(state)
        self._lost = _event_for(state.lost)
        self._stop = _event_for(state.stop)

    @property
    def lost(self) -> asyncio.Event:
        """An event that is set as soon as it is lost, may be lost, or is released."""
        # The loop may have been blocked since the loss.
        if self.cause:
            self._lost.set()
        return self._lost

    @property
    def stop(self) -> asyncio.Event:
        """An event that is set when work should end. Unless `lost` is set too, the work may still write first.

        A shutdown sets it, and cancels only the work on shards.
        """
        if self.cause or self._state.stop.is_set:
            self._stop.set()
        return self._stop


class Lock(Hold):
    """A lock, a share of a semaphore, or the lead of an election.

    A loss cancels its ``async with`` block, which then raises `NotHeld`. Leaving the block releases it, also if the
    task is cancelled meanwhile. Only an ``await`` can be cancelled, so call `check` in code that computes for long.
    """

    def __init__(self, grant: Grant) -> None:
        super().__init__(grant.state)
        self._grant = grant
        # The task that is inside the block, and the number of its cancellations that were pending when it entered.
        self._task: asyncio.Task[Any] | None = None
        self._cancelling = 0
        self._has_cancelled = False
        self._is_cancellable = True
        self._release_requested: asyncio.Event | None = None

    async def __aenter__(self) -> Self:
        if self._task is not None:
            raise Invalid(f"a task is already inside the block of {self.name!r}; locks are not reentrant")
        try:
            task = asyncio.current_task()
            self._grant.request.begin_work(task)
            self.check()
            if task is None:
                raise RuntimeError("a lock's block must be inside a task")
        except BaseException:
            self._grant.release()
            raise
        self._task = task
        self._cancelling = task.cancelling()
        self._state.lost.subscribe(in_loop(self._cancel_block))
        return self

    async def __aexit__(self, exc_type: type[BaseException] | None, *exc_info: object) -> None:
        task, self._task = self._task, None
        self._grant.request.is_over = True
        released = self._grant.release()
        loss = self._grant.loss()
        # As in `asyncio.timeout`, a cancellation by somebody else stays a cancellation.
        is_own_cancellation = self._has_cancelled and task is not None and task.uncancel() <= self._cancelling
        if loss is None:
            if exc_type in (asyncio.CancelledError, KeyboardInterrupt):
                await wait(released, self._grant.interrupted_timeout)
            elif exc_type is not GeneratorExit:
                await wait(released, self._grant.timeout)
        elif exc_type is None or (is_own_cancellation and issubclass(exc_type, asyncio.CancelledError)):
            raise loss

    def _cancel_block(self) -> None:
        if self._task is not None and self._is_cancellable and not self._grant.request.was_released:
            self._has_cancelled = self._task.cancel()

    @property
    def release_requested(self) -> asyncio.Event:
        """An event that is set when somebody asks for the lock, by `Client.request_release` or ``oarlock lock ask``.

        The first use begins to watch, from the grant on. You keep the lock until you release it.
        """
        self._release_requested = self._release_requested or _event_for(self._grant.release_requests().arrived)
        return self._release_requested

    @property
    def release_request(self) -> ReleaseRequest | None:
        """Who has asked for the lock and why, once `release_requested` is set."""
        return self._grant.release_requests().request

    async def release(self) -> bool:
        """Releases the lock, or resigns. It may be called twice, and after a loss.

        Returns:
            Whether the cluster confirmed it within the client's timeout. If not, or if this call is cancelled while it
            waits, the client keeps trying.
        """
        return await wait(self._grant.release(), self._grant.timeout) and self._grant.is_confirmed

    async def proclaim(self, value: Data) -> None:
        """Replaces the leader's value, or the lock's metadata. Raises `NotHeld` if it is lost."""
        self.check()
        await run_call(self._state.runtime, lambda call: self._grant.proclaim(value, call))


class Run(Hold):
    """A run of `Client.once`. It holds the run's lock, and is a guard for writes.

    Attributes:
        attempt: The number of this attempt, from 1.
    """

    def __init__(self, state: HoldState, attempt: int) -> None:
        super().__init__(state)
        self.attempt = attempt


class Shard(Hold):
    """A shard that this member of a pool owns. It is held until ``work`` returns."""

    @property
    def pool(self) -> str:
        """The name of the pool."""
        return self.guard.pool


class TaskRunner:
    """Runs the program's coroutines for shards, each call in a task of its own."""

    def __init__(
        self, work: Callable[[Shard], Awaitable[object]], prepare: Callable[[str], Awaitable[object]] | None
    ) -> None:
        if not callable(work) or not callable(prepare or work):
            raise TypeError("work and prepare must be coroutine functions")
        self._work = work
        self._prepare = prepare
        self.has_prepare = prepare is not None
        self._loop = asyncio.get_running_loop()
        self._context = contextvars.copy_context()
        # The loop has only weak references to its tasks.
        self._tasks: set[asyncio.Task[None]] = set()

    def start(self, job: Job) -> None:
        self._loop.call_soon_threadsafe(self._create_task, job, context=self._context.copy())

    def has_ended(self) -> bool:
        return self._loop.is_closed()

    def is_inside_job(self) -> bool:
        try:
            return asyncio.current_task() in self._tasks
        except RuntimeError:
            return False

    def _create_task(self, job: Job) -> None:
        task = self._loop.create_task(self._call(job), name=f"oarlock-shard-{job.shard}")
        self._tasks.add(task)
        # A callback runs even for a task that is cancelled before its first step.
        task.add_done_callback(lambda _: self._done(job, task))
        has_seen_loss = False

        def cancel() -> None:
            # A loss cancels once more if it comes while the work is cleaning up for a planned move.
            nonlocal has_seen_loss
            if not has_seen_loss:
                has_seen_loss = job.hold is None or job.hold.lost.is_set
                task.cancel()

        job.stop.subscribe(in_loop(cancel))
        if job.hold:
            job.hold.lost.subscribe(in_loop(cancel))

    async def _call(self, job: Job) -> None:
        if not job.may_begin(asyncio.current_task()):
            return
        try:
            if job.hold is not None:
                await self._work(Shard(job.hold))
            elif self._prepare is not None:
                await self._prepare(job.shard)
                job.is_prepared = True
        except Exception as error:
            if not job.is_expected(error):
                logger.exception("%s failed", job)

    def _done(self, job: Job, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not job.returned():
            job.finish()
            return
        # After the pause, `stop` has no other meaning for a job that has returned.
        job.stop.subscribe(job.finish)
        self._loop.call_later(RESTART_PAUSE, job.stop.set)
