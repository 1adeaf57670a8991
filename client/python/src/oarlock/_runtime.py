"""The state of a client within one process: its threads, connections and session, and their end."""

import contextlib
import os
import sys
import threading
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Literal, Protocol

from . import _test_target
from ._call import Call
from ._closing import SessionCloser
from ._concurrency import Outcome, Signal, Workers, logger, start_thread
from ._errors import NotProposed, closed_error, shutdown_error
from ._session import Session
from ._settings import Settings
from ._transport import Transport
from ._wire import positive_seconds

if TYPE_CHECKING:
    from ._claims import ClaimTable
    from ._ephemeral import EphemeralKey
    from ._pool import PoolMember
    from ._registration import InstanceRegistration
    from ._views import View


class Resource(Protocol):
    needs_session: bool

    def client_stopping(self, deadline: float) -> None:
        """Begins the resource's part of a shutdown, without I/O. Runs under the runtime's mutex."""

    def client_closed(self) -> None:
        """Ends the resource without I/O. Runs under the runtime's mutex."""


_runtimes: set["weakref.ref[Runtime]"] = set()


def _abandon_inherited_runtimes() -> None:
    for reference in _runtimes.copy():
        if runtime := reference():
            runtime.check_process()


def redirect_clients(endpoint: str) -> None:
    """Sends the clients whose endpoints come from the environment to a test cluster, and ends what they hold."""
    _test_target.endpoint = endpoint
    for reference in _runtimes.copy():
        if (runtime := reference()) and (core := runtime._core()) and core.is_from_environment:
            runtime.close()
            core.views.clear()
            core.failures.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_abandon_inherited_runtimes)


class Runtime:
    """Everything that a forked process must not use.

    One mutex protects the session, its claims, shards and keys. Nobody holds it while waiting for the network or
    running the program's code. It is reentrant, because a signal handler or a finalizer may call the client.
    """

    def __init__(self, core: "Core", settings: Settings, predecessor: "Runtime | None") -> None:
        self._core = weakref.ref(core)
        self.settings = settings
        self.transport: Transport = Transport(settings, predecessor.transport if predecessor else None)
        self.transport.tracker.on_new_generation = self._end_outdated_session
        self.mutex = threading.RLock()
        # Set when a shutdown begins, and at the latest with `closed`.
        self.stopping = Signal()
        self.closed = Signal()
        self.is_abandoned = False
        # Separate pools, so that no release queues behind acquisitions, or behind the calls of asyncio tasks.
        self.acquirers = Workers("acquire", 8)
        self.background = Workers("background", 8)
        self.callers = Workers("call", 16)
        self.claims: ClaimTable | None = None
        self.pool_members: dict[tuple[str, str], PoolMember] = {}
        self.ephemeral_keys: dict[bytes, EphemeralKey] = {}
        self.registrations: dict[bytes, InstanceRegistration] = {}
        # Each resource keeps the client alive, so that `Client().lock("a")` stays held.
        self._resources: dict[Resource, Core | None] = {}
        # The end of each lock's block and each call of `work` that is running, with its thread or task.
        self.running_work: dict[Signal, object] = {}
        # The ends of background jobs that should reach the cluster before a shutdown closes the session.
        self.cleanups: set[Signal] = set()
        # Writes that return the queues' items that may be claimed, by the marks of their claims.
        self.item_releases: dict[str, Callable[[Call], object]] = {}
        # Called under the mutex a few times a second, while there is a session.
        self.periodic_checks: set[Callable[[], None]] = set()
        self._session: Session | None = None
        self._opening: Outcome[Session] | None = None
        _runtimes.add(weakref.ref(self, _runtimes.discard))

    def attach(self, resource: Resource) -> None:
        with self.locked():
            if self.closed.is_set:
                raise closed_error()
            self._resources[resource] = self._core()

    def attach_work(self, resource: Resource) -> None:
        """Attaches a resource that begins new work, which a shutdown refuses."""
        with self.locked():
            if self.stopping.is_set and not self.closed.is_set:
                raise shutdown_error()
            self.attach(resource)

    def detach(self, resource: Resource) -> None:
        self._resources.pop(resource, None)

    def locked(self) -> contextlib.AbstractContextManager[object]:
        """Returns the mutex for a call of the program, which may come from a forked process."""
        self.check_process()
        return self.mutex

    def check_process(self) -> None:
        """Drops everything in a forked process, and during the interpreter's exit: the threads are gone then.

        Servers such as uWSGI fork without running Python's hooks, so calls check the process id, too.
        """
        if self.is_abandoned or not (self.transport.is_inherited or sys.is_finalizing()):
            return
        self.is_abandoned = True
        # A thread that no longer runs may hold the old mutex.
        self.mutex = threading.RLock()
        for workers in (self.acquirers, self.background, self.callers):
            workers.abandon()
        self.transport.abandon()
        self._end("forked" if self.transport.is_inherited else "closed")

    def session(self) -> Session:
        """Returns the session, and opens one if there is none. Only background threads call this."""
        with self.mutex:
            if self.closed.is_set:
                raise closed_error()
            if self._session and not self._session.ended.is_set:
                return self._session
            opening = self._opening
            if opening is None or opening.is_set:
                started = opening = Outcome[Session]()
                start_thread("open", lambda: started.run(self._open_session))
                self._opening = opening
        if not opening.wait(2 * self.settings.timeout):
            raise NotProposed("no session was opened in time", "TIMED_OUT")
        return opening.result()

    @property
    def session_id(self) -> int:
        """The id of the current session; 0 if there is none."""
        session = self._session
        return session.id if session and not session.ended.is_set else 0

    def session_valid_for(self) -> float:
        with self.locked():
            return self._session.valid_for() if self._session else 0

    def is_working(self, owner: object) -> bool:
        """Returns whether a thread or task is inside the block of a lock or an item, or works on a shard."""
        return owner in self.running_work.copy().values()

    def stop_work(self, deadline: float) -> None:
        with self.locked():
            for resource in self._resources.copy():
                resource.client_stopping(deadline)

    def unfinished_work(self) -> list[Signal]:
        """Returns the ends of all work. Without a block, work counts as running until its hold is released or lost."""
        with self.locked():
            holds = self._session.holds if self._session else ()
            return [ended for ended in (*self.running_work, *(hold.lost for hold in holds)) if not ended.is_set]

    def session_state(self) -> Literal["none", "opening", "valid", "unconfirmed"]:
        with self.locked():
            if self._session and not self._session.ended.is_set:
                return "valid" if self._session.valid_for() else "unconfirmed"
            return "opening" if any(resource.needs_session for resource in self._resources.copy()) else "none"

    def _end_outdated_session(self) -> None:
        session = self._session
        if session and session.generation is not self.transport.generation:
            session.end("expired")

    def _open_session(self) -> Session:
        session = Session.open(self)
        with self.mutex:
            if self.closed.is_set:
                # The session owns nothing, and expires by itself.
                raise closed_error()
            self._session = session
            session.start()
            self._end_outdated_session()
        # This starts a thread that stays, for releases in `atexit` functions.
        self.background.submit(lambda: logger.debug("opened session %d", session.id))
        return session

    def close(self) -> SessionCloser | None:
        """Ends everything within the process. Returns the steps that have to wait, if there are any."""
        with self.locked():
            if self.closed.is_set:
                return None
            session = self._session
            is_alive = session is not None and not session.ended.is_set
            work = self.running_work.copy()
            releases = list(self.item_releases.copy().values())
            self._end("closed")
        self.transport.close()
        for workers in (self.acquirers, self.background, self.callers):
            workers.close()
        if not is_alive and not work:
            return None
        return SessionCloser(self.transport, session if is_alive else None, work, releases)

    def _end(self, cause: str) -> None:
        self.closed.set()
        self.stopping.set()
        if self._session:
            self._session.end(cause)
        if self._opening:
            self._opening.finish(closed_error())
        for resource in self._resources.copy():
            resource.client_closed()
        self._resources.clear()
        self.periodic_checks.clear()


class Core:
    """The part of a client that survives a fork. It creates a runtime at the first call in each process."""

    def __init__(self, settings: Settings, *, is_from_environment: bool) -> None:
        self.settings = settings
        self.is_from_environment = is_from_environment
        self.is_closed = False
        self.was_ready = False
        # The result of the shutdown, by process id.
        self.shutdowns: dict[int, Outcome[bool]] = {}
        # The errors that have ended calls of `lead` and memberships, until the program begins these again.
        self.failures: dict[str, str] = {}
        # The views that the program has not closed, also those that an error has stopped.
        self.views: dict[View, None] = {}
        # At most one item, by process id, kind of threads and test cluster. `setdefault` is atomic, and needs no mutex.
        self._runtimes: dict[tuple[int, object, str | None], Runtime] = {}

    def __del__(self) -> None:
        # Nothing is held any more, because each resource keeps this object alive. The session is left to expire.
        self.close()

    def runtime(self) -> Runtime:
        if self.is_closed or sys.is_finalizing():
            raise closed_error()
        target = _test_target.endpoint if self.is_from_environment else None
        # gevent replaces `get_ident`. Threads and greenlets that shared the older mutexes could deadlock.
        key = (os.getpid(), threading.get_ident, target)
        runtime = self._runtimes.get(key)
        if runtime and target and runtime.closed.is_set:
            # A test cluster is the newest one again, because a later one has ended.
            self._runtimes.pop(key, None)
            runtime = None
        if runtime is None:
            settings = _test_target.redirected(self.settings, target) if target else self.settings
            predecessor = None if target else next(iter(self._runtimes.copy().values()), None)
            runtime = self._runtimes.setdefault(key, Runtime(self, settings, predecessor))
            for other in self._runtimes.copy().keys() - {key}:
                older = self._runtimes.pop(other, None)
                if older and older.close():
                    logger.warning("gevent patched threads after the client's first call; its locks and keys are lost")
        if self.is_closed:
            # `close` has run in between, and may have missed the new runtime.
            runtime.close()
            raise closed_error()
        return runtime

    def transport(self) -> Transport:
        return self.runtime().transport

    def call(self, timeout: float | None = None) -> Call:
        return self.transport().call(None if timeout is None else positive_seconds("timeout", timeout))

    def close(self) -> SessionCloser | None:
        self.is_closed = True
        finishers = [runtime.close() for runtime in self._runtimes.copy().values()]
        return next(filter(None, finishers), None)
