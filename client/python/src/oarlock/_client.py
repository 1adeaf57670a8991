"""The blocking client."""

import threading
from collections.abc import Callable, Iterable, Mapping
from typing import Self

from . import _kv, _lock_queries, _lock_specs, _pool_setup
from ._claims import LockRequest
from ._ephemeral import EphemeralKey
from ._errors import Cancelled, Error
from ._fallback.leaders import AnyLevelLeaderStream
from ._handles import Ephemeral, Membership, Observation, Registration, Resolver, Routes
from ._holds import CANCEL_INTERVAL, Lock, Run, Shard, ThreadRunner, check_blocking
from ._jobs import JobRun, run_settings
from ._key_calls import KeyCalls
from ._leading import Candidate
from ._lock_queries import LockInfo
from ._lock_specs import LockSpec
from ._pool import PoolMember
from ._pool_setup import PoolPolicy, shard_names
from ._registration import prepare_registration
from ._registry import Health, Instance, parse_health
from ._settings import FilePath
from ._shutdown import SHUTDOWN_TIMEOUT, begin_shutdown
from ._types import Leader
from ._views import ResolverView, RoutesView
from ._wire import Data, flag, seconds


class Client(KeyCalls):
    """A blocking client of an Oarlock cluster.

    Create one for the whole program, and share it between threads. It connects at the first call, and starts afresh in
    a forked process. Keys and values are bytes; ``str`` is accepted as UTF-8. Times are seconds.

    The client retries each call at other members until its timeout, and each write happens at most once. All writes
    take these arguments:

    guard:
        A lock, lead, shard or `Guard`. The write raises `Fenced` unless it is still held.
    covered:
        Return only when the write survives the loss of any one site. With one site, this costs nothing.
    idempotency_key:
        A name for the write. For a minute, or twice the timeout if that is longer, another write with this name has no
        effect and returns the result of the first. If it is a different request, the client logs a warning.

    Calls that end with the cluster's answer take a ``timeout``, which replaces the client's for that call.
    """

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        if self._must_await_shutdown(exc_info):
            self.shutdown()
        else:
            self.close()

    def shutdown(self, timeout: float = SHUTDOWN_TIMEOUT) -> bool:
        """Lets running work finish, and then closes the client. Call it on SIGTERM.

        The client becomes unready, sets its registrations to ``draining``, hands its shards over, and sets ``stop`` of
        all that it holds. New locks, leads and items raise `Closed`, except locks that running work needs. All other
        calls work until everything is released.

        In a signal handler or inside running work, the call returns at once. The shutdown goes on in the background,
        and the client's ``with`` block and the program's exit wait for it.

        Args:
            timeout: The longest wait. Then all that is held counts as lost, and the session is left to expire.

        Returns:
            Whether all work has ended.
        """
        outcome = begin_shutdown(self._core, timeout, threading.get_ident())
        outcome.wait()
        return outcome.result()

    def close(self, timeout: float | None = None) -> None:
        """Gives up all locks, shards and ephemeral keys. Calls raise `Closed`, so prefer `shutdown` if work is running.

        Locks, leads and shards count as lost at once, but others get them only when their ``with`` blocks and
        functions have ended. If one of those calls `close`, it returns at once, and finishes in the background.

        Args:
            timeout: The longest wait; by default, the client's timeout. If work is still running then, the session is
                left to expire. Telling the cluster may take one more second.
        """
        limit = None if timeout is None else seconds("timeout", timeout)
        if closer := self._core.close():
            closer.run(limit, threading.get_ident())

    def lock(
        self,
        name: Data,
        *,
        wait: float | None = None,
        metadata: Data = b"",
        lock_delay: float = 0,
        cancel: threading.Event | None = None,
    ) -> Lock:
        """Acquires a mutex. Use the result in a ``with`` statement, or call its `~Lock.release`.

        Waiters are served in order. Two calls exclude each other even in one thread: locks are not reentrant.

        Args:
            wait: The longest wait in the queue. 0 tries once. None waits indefinitely, also through outages.
                The cluster's first answer may take the client's timeout, even if ``wait`` is shorter.
            metadata: A note that others can read. By default, it names this host and process.
            lock_delay: The time for which nobody gets the lock after this client's session has expired.
            cancel: An event that ends the wait, for example at shutdown.

        Raises:
            Taken: Somebody else still holds the lock after ``wait``.
            NotHeld: An operator removed this call from the queue.
            Cancelled: ``cancel`` was set.
        """
        return self._acquire(_lock_specs.mutex(name, metadata, lock_delay), wait, cancel)

    def read_lock(
        self,
        name: Data,
        *,
        wait: float | None = None,
        metadata: Data = b"",
        lock_delay: float = 0,
        cancel: threading.Event | None = None,
    ) -> Lock:
        """Acquires a read/write lock together with other readers. Otherwise like `lock`."""
        return self._acquire(_lock_specs.read_write(name, "SHARED", metadata, lock_delay), wait, cancel)

    def write_lock(
        self,
        name: Data,
        *,
        wait: float | None = None,
        metadata: Data = b"",
        lock_delay: float = 0,
        cancel: threading.Event | None = None,
    ) -> Lock:
        """Acquires a read/write lock exclusively. Otherwise like `lock`."""
        return self._acquire(_lock_specs.read_write(name, "EXCLUSIVE", metadata, lock_delay), wait, cancel)

    def semaphore(
        self,
        name: Data,
        capacity: int,
        weight: int = 1,
        *,
        wait: float | None = None,
        metadata: Data = b"",
        lock_delay: float = 0,
        cancel: threading.Event | None = None,
    ) -> Lock:
        """Acquires ``weight`` units of a semaphore. All callers must give the same capacity. Otherwise like `lock`."""
        return self._acquire(_lock_specs.semaphore(name, capacity, weight, metadata, lock_delay), wait, cancel)

    def campaign(
        self,
        name: Data,
        value: Data = b"",
        *,
        priority: int = 0,
        preempt: bool = False,
        wait: float | None = None,
        lock_delay: float = 0,
        cancel: threading.Event | None = None,
    ) -> Lock:
        """Waits until this call is the leader of an election. Releasing the result resigns. Otherwise like `lock`.

        Args:
            value: What observers see while you lead, such as your address.
            priority: The candidate with the highest priority is next.
            preempt: Take the lead from a leader with a lower priority, instead of waiting for a vacancy.
        """
        return self._acquire(_lock_specs.election(name, value, priority, lock_delay, preempt=preempt), wait, cancel)

    def lead(
        self,
        name: Data,
        function: Callable[[Lock], object],
        *,
        value: Data = b"",
        priority: int = 0,
        preempt: bool = False,
        lock_delay: float = 0,
    ) -> None:
        """Campaigns, and calls ``function`` with the lead. `campaign` describes the other arguments.

        After a loss or an error of Oarlock, the client resigns, logs, and campaigns again, after a pause that grows
        from 0.5 to 30 s. The call returns at shutdown, or when ``function`` returns without a loss, which resigns. It
        raises the program's own exceptions, and the error for an invalid argument; `health` then reports that.

        Args:
            function: Runs in the caller's thread, and must end soon after ``lead.stop`` is set.
        """
        check_blocking(function)
        spec = _lock_specs.election(name, value, priority, lock_delay, preempt=preempt)
        if self.closed:
            return
        candidate = Candidate(self._core, spec.name)
        while not candidate.stopping.wait(candidate.pause):
            with candidate, self._acquire(spec, None, None) as lead:
                candidate.elected(lead._grant)
                try:
                    function(lead)
                except (Error, ExceptionGroup):
                    candidate.check(self._core.call())
                    raise
                candidate.check(self._core.call())
                return

    def once(
        self,
        name: str,
        slot: str,
        function: Callable[[Run], object],
        *,
        attempts: int | None = None,
        keep: float | None = None,
        expect_every: float | None = None,
        wait: float | None = None,
    ) -> bool:
        """Calls ``function`` in only one of the replicas that make this call. Returns False if another has done it.

        The run is shared with ``oarlock once NAME/SLOT``. It is done when ``function`` returns, even after ``run.stop``
        is set, so raise an exception if you end early. After an exception or a crash, the next caller tries again.

        Args:
            slot: The scheduled time, such as ``"2027-01-04"``. It must be equal in all replicas.
            attempts: The most attempts of all replicas together. By default there is no limit.
            keep: The time for which the run is remembered; by default 90 days. It may be ``math.inf``.
            expect_every: ``oarlock doctor`` reports the job if no run succeeds for this long.
            wait: The longest wait for another replica's attempt. None waits indefinitely, also through outages.

        Raises:
            Exhausted: No attempt is left.
            Taken: Another replica is still running the function after ``wait``.
            NotHeld: The run's lock was lost, so another replica may repeat the run.
        """
        check_blocking(function)
        job = JobRun(self._core.runtime(), name, slot, run_settings(attempts, keep, expect_every), wait)
        job.look(self._core.call())
        while not job.is_decided:
            with job, self._acquire(job.lock_spec, wait, None) as lock:
                job.begin(self._core.call(), lock._state)
                if not job.attempt:
                    break
                try:
                    function(Run(lock._state, job.attempt))
                except BaseException as error:
                    job.failed(lock._state, error)
                    raise
                # After a loss, the function may have returned before its work was done.
                lock.check()
                job.succeeded(self._core.call(), lock._state)
        return job.attempt > 0

    def describe_lock(self, name: Data, *, limit: int = 100, timeout: float | None = None) -> LockInfo:
        """Returns the holders of a lock, semaphore or election, and up to ``limit`` waiters with their positions."""
        own = self._core.runtime().session_id
        return _lock_queries.describe_lock(self._core.call(timeout), name, limit, own)

    def request_release(
        self, name: Data, reason: str = "", *, by: str | None = None, timeout: float | None = None
    ) -> bool:
        """Asks the holders to release a lock; see `Lock.release_requested`. Returns False if nobody holds it.

        Args:
            by: Who asks. By default, it names this host and process.
        """
        return _lock_queries.request_release(self._core.call(timeout), name, reason, by)

    def leader(self, name: Data, *, timeout: float | None = None) -> Leader | None:
        """Returns the leader of an election, or None if it has none."""
        return _kv.leader(self._core.call(timeout), name)

    def observe(self, name: Data) -> Observation:
        """Returns an iterator over the current leader of an election and each later one. None stands for a vacancy."""
        return Observation(AnyLevelLeaderStream(self._core.transport, name))

    def create_pool(
        self,
        name: Data,
        slots: int | None = None,
        *,
        shards: Iterable[Data] | None = None,
        policy: PoolPolicy | None = None,
        timeout: float | None = None,
    ) -> None:
        """Creates a pool. Does nothing if exactly this pool exists, except that it adds missing ``shards``.

        Args:
            slots: The number of shards, whose names are ``"0"``, ``"1"`` and so on. `slot_of` maps keys to them.
            shards: Instead of slots, the names of shards, which can change later. The list may be empty.
        """
        names = None if shards is None else shard_names(shards)
        _pool_setup.create_pool(self._core.call(timeout), name, slots, names, policy)

    def add_shards(self, pool: Data, shards: Iterable[Data], *, timeout: float | None = None) -> None:
        """Adds shards to a pool with named shards. Existing ones stay as they are."""
        names = shard_names(shards)
        _pool_setup.add_shards(self._core.call(timeout), pool, names)

    def remove_shards(self, pool: Data, shards: Iterable[Data], *, timeout: float | None = None) -> None:
        """Removes named shards: at once if they have no owner, and otherwise when their work has stopped."""
        names = shard_names(shards)
        _pool_setup.remove_shards(self._core.call(timeout), pool, names)

    def join_pool(
        self,
        pool: Data,
        instance: Data,
        work: Callable[[Shard], object],
        *,
        prepare: Callable[[str], object] | None = None,
        address: str = "",
        zone: str = "",
        wait_for_cluster: bool = False,
    ) -> Membership:
        """Joins a pool, and calls ``work`` in a thread of its own for each shard that this instance owns.

        The client joins again after its session has expired. If another process has the instance's name, this call
        returns, and the client joins as soon as the name is free.

        Args:
            instance: A name that stays the same when the program restarts.
            work: Must return soon after ``shard.stop`` is set; a planned move waits for that. If it returns or raises
                earlier, it is called again after a second. It never runs twice at once for one shard.
            prepare: Called with the name of a shard before the shard moves here, for example to warm a cache.
            address: The address that `routes` reports for this instance.
            zone: The failure domain.
            wait_for_cluster: Wait through an outage at the start, instead of raising after the client's timeout.
        """
        member = PoolMember(self._core, pool, instance, address, zone, ThreadRunner(work, prepare))
        member.waits_for_cluster = flag("wait_for_cluster", wait_for_cluster)
        return Membership(member)

    def routes(self, pool: Data) -> Routes:
        """Reads the owners of a pool's shards into a table that follows the cluster."""
        return Routes(RoutesView(self._core, pool))

    def ephemeral(self, key: Data, value: Data) -> Ephemeral:
        """Writes a key that exists until you close it, or until this process dies or is cut off.

        After the session has expired, the client writes the key again, unless somebody else has written it since.
        If this call succeeds, an earlier `Ephemeral` of this client for the same key ends.
        """
        return Ephemeral(EphemeralKey(self._core.runtime(), key, value))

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
    ) -> Registration:
        """Registers an instance of a service, as an `ephemeral` key. `Instance` describes the arguments."""
        names = (tags,) if isinstance(tags, str) else tuple(tags)
        record = Instance(
            instance, address, port, zone, weight, names, dict(metadata or {}), dict(ports or {}), parse_health(health)
        )
        return Registration(prepare_registration(self._core.runtime(), self._core.call(), service, record), record)

    def resolve(self, service: str, *, saved_file: FilePath | None = None, keep_expired: bool = False) -> Resolver:
        """Reads the instances of a service into a list that follows the cluster. An unknown service has none.

        Args:
            saved_file: A file in which the client keeps the instances. If it exists, the call waits only a second for
                the cluster, and then begins with its content; see `Resolver.age`. Each service needs its own.
                Expiry never empties the file.
            keep_expired: If the last usable instances expire, keep them until another registers. They may only be cut
                off from Oarlock. Draining and deregistration still remove instances.
        """
        return Resolver(ResolverView(self._core, service, saved_file, keep_expired=keep_expired))

    def _acquire(self, spec: LockSpec, wait: float | None, cancel: threading.Event | None) -> Lock:
        request = LockRequest(self._core.runtime(), spec, wait, threading.get_ident())
        try:
            request.start()
            while True:
                if cancel is not None and cancel.is_set():
                    raise Cancelled(f"the wait for {spec.name!r} was cancelled")
                if grant := request.poll():
                    return Lock(grant)
                pause = request.time_to_next_poll()
                request.changed.wait(pause if cancel is None else min(pause, CANCEL_INTERVAL))
        except BaseException:
            request.is_over = True
            request.abandon()
            raise
