"""Locks, leads and shards as the program sees them."""

import functools
import inspect
import threading
from collections.abc import Callable
from typing import NoReturn, Self

from ._blocks import BlockTracker, tracked_exit
from ._claims import Grant
from ._concurrency import Signal, logger, start_thread
from ._errors import Invalid, NotHeld
from ._lock_queries import ReleaseRequest
from ._pool import RESTART_PAUSE, Job
from ._session import HoldState
from ._types import Guard
from ._wire import Data

# Seconds between two looks at a `cancel` event, which cannot wake a waiter by itself.
CANCEL_INTERVAL = 0.05


class BaseHold:
    def __init__(self, state: HoldState) -> None:
        self._state = state

    def __repr__(self) -> str:
        guard = self.guard
        name = f"{type(self).__module__}.{type(self).__name__}"
        return f"<{name} {guard.name!r} token={guard.token} {self.cause or 'held'}>"

    def __reduce__(self) -> NoReturn:
        raise TypeError(f"a {type(self).__name__} cannot be copied or pickled; use its `guard`")

    @property
    def name(self) -> str:
        """The name of the lock, election or shard."""
        return self._state.guard.name

    @property
    def guard(self) -> Guard:
        """The fencing token with its scope, also after a loss. It can be pickled for another process."""
        return self._state.guard

    @property
    def cause(self) -> str | None:
        """Why it is lost, as in `NotHeld.cause`; None while it is held."""
        self._state.valid_for()
        return self._state.cause

    def check(self) -> None:
        """Raises `NotHeld` if it is lost, or may be lost. Reads the clock and sends nothing, so call it often."""
        if cause := self.cause:
            raise NotHeld(self.name, cause)

    def token(self) -> int:
        """Calls `check`, and returns the fencing token, with which other systems can refuse former holders."""
        self.check()
        return self.guard.token

    def valid_for(self) -> float:
        """Returns the seconds for which it cannot expire, even if this process is cut off now; 0 if it is lost."""
        return self._state.valid_for()


class Hold(BaseHold):
    """A lock, the lead of an election, or a shard. Once it is lost, it stays lost."""

    def __init__(self, state: HoldState) -> None:
        super().__init__(state)
        self._lost = self._event_for(state.lost)
        self._stop = self._event_for(state.stop)

    @property
    def lost(self) -> threading.Event:
        """An event that is set as soon as it is lost, may be lost, or is released."""
        self._state.valid_for()
        return self._lost

    @property
    def stop(self) -> threading.Event:
        """An event that is set when work should end: at shutdown, at a loss, or when a shard must move.

        Unless `lost` is set too, the work may still write first.
        """
        if self.cause:
            self._state.stop.set()
        return self._stop

    def _event_for(self, signal: Signal) -> threading.Event:
        event = threading.Event()
        runtime = self._state.runtime

        def set_event() -> None:
            # A thread that did not survive the fork may have held the event's mutex.
            if runtime.is_abandoned and (reset_mutex := getattr(event, "_at_fork_reinit", None)):
                reset_mutex()
            event.set()

        signal.subscribe(set_event)
        return event


class Lock(Hold):
    """A lock, a share of a semaphore, or the lead of an election.

    Leaving its ``with`` block releases it. If it was lost before, that raises `NotHeld`, unless another exception is
    already on its way.
    """

    def __init__(self, grant: Grant) -> None:
        super().__init__(grant.state)
        self._grant = grant
        self._is_entered = False
        self._release_requested: threading.Event | None = None
        self._block = grant.request.block = BlockTracker(self, functools.partial(_leave_block, grant))
        self._take_exit = self._block.take_exit

    def __enter__(self) -> Self:
        # Leaving an inner block would release the lock, and the outer one would go on without it.
        if self._is_entered and not self.cause:
            raise Invalid(f"the block of {self.name!r} was already entered; locks are not reentrant")
        self._is_entered = True
        try:
            self._block.enter()
            self._grant.request.begin_work(threading.get_ident())
            self.check()
        except BaseException:
            self._grant.release()
            raise
        return self

    @tracked_exit
    def __exit__(self, exc_type: type[BaseException] | None, *exc_info: object) -> None:
        _leave_block(self._grant, exc_type)

    @property
    def release_requested(self) -> threading.Event:
        """An event that is set when somebody asks for the lock, by `Client.request_release` or ``oarlock lock ask``.

        The first use begins to watch, from the grant on. You keep the lock until you release it.
        """
        self._release_requested = self._release_requested or self._event_for(self._grant.release_requests().arrived)
        return self._release_requested

    @property
    def release_request(self) -> ReleaseRequest | None:
        """Who has asked for the lock and why, once `release_requested` is set."""
        return self._grant.release_requests().request

    def release(self) -> bool:
        """Releases the lock, or resigns. It may be called twice, and after a loss.

        Returns:
            Whether the cluster confirmed it within the client's timeout. If not, the client keeps trying.
        """
        self._grant.request.is_over = True
        return self._grant.release().wait(self._grant.timeout) and self._grant.is_confirmed

    def proclaim(self, value: Data) -> None:
        """Replaces the leader's value, or the lock's metadata. Raises `NotHeld` if it is lost."""
        self._grant.proclaim(value, self._state.runtime.transport.call())


def _leave_block(grant: Grant, exc_type: type[BaseException] | None, *exc_info: object) -> None:
    grant.request.is_over = True
    released = grant.release()
    loss = grant.loss()
    if loss is None:
        released.wait(grant.interrupted_timeout if exc_type is KeyboardInterrupt else grant.timeout)
    elif exc_type is None:
        raise loss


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


def check_blocking(function: object) -> None:
    if not callable(function) or inspect.iscoroutinefunction(function):
        raise TypeError(f"expected a blocking function, not {function!r}; oarlock.aio takes coroutines")


class ThreadRunner:
    """Runs the program's functions for shards, each call in a thread of its own."""

    def __init__(self, work: Callable[[Shard], object], prepare: Callable[[str], object] | None) -> None:
        for function in (work, prepare or work):
            check_blocking(function)
        self._work = work
        self._prepare = prepare
        self.has_prepare = prepare is not None
        self._threads: set[threading.Thread] = set()

    def start(self, job: Job) -> None:
        start_thread(f"shard-{job.shard}", lambda: self._run(job))

    def has_ended(self) -> bool:
        return False

    def is_inside_job(self) -> bool:
        return threading.current_thread() in self._threads

    def _run(self, job: Job) -> None:
        self._threads.add(threading.current_thread())
        try:
            if job.may_begin(threading.get_ident()):
                self._call(job)
        except Exception as error:
            if not job.is_expected(error):
                logger.exception("%s failed", job)
        finally:
            self._threads.discard(threading.current_thread())
            if job.returned():
                job.stop.wait(RESTART_PAUSE)
            job.finish()

    def _call(self, job: Job) -> None:
        if job.hold is not None:
            self._work(Shard(job.hold))
        elif self._prepare is not None:
            self._prepare(job.shard)
            job.is_prepared = True
