"""The blocking client."""

import threading
from collections.abc import Callable, Iterable, Mapping
from typing import Self

from . import _kv, _lock_specs
from ._base import BaseClient
from ._claims import LockRequest
from ._ephemeral import EphemeralKey
from ._errors import Cancelled, Error
from ._handles import Cache, Ephemeral, Membership, Observation, Registration, Resolver, Routes, Watch
from ._holds import Lock, Shard, ThreadRunner, check_blocking
from ._instance_key import InstanceKey
from ._kv import WriteOptions
from ._leading import Term
from ._lock_specs import LockSpec
from ._pool import PoolMember, create_pool
from ._registry import Health, Instance, encode_instance, instance_key, parse_health
from ._txn import Compare, Operation, TxnResult
from ._types import CasResult, GuardLike, Leader, Record, Records
from ._views import CacheView, ResolverView, RoutesView
from ._watch import KeyStream, LeaderStream
from ._wire import Data, seconds

# Seconds between two looks at a `cancel` event, which cannot wake a waiter by itself.
_CANCEL_INTERVAL = 0.05


class Client(BaseClient):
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
        effect and returns the result of the first.
    """

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def close(self, timeout: float | None = None) -> None:
        """Gives up all locks, shards and ephemeral keys. Waiting calls and later ones raise `Closed`.

        Locks, leads and shards count as lost at once, but others get them only when their ``with`` blocks and
        functions have ended. If one of those calls `close`, it returns at once, and finishes in the background.

        Args:
            timeout: The longest wait; by default, the client's timeout. If work is still running then, the session is
                left to expire. Telling the cluster may take one more second.
        """
        limit = None if timeout is None else seconds("timeout", timeout)
        if shutdown := self._core.close():
            shutdown.run(limit, threading.get_ident())

    def get(self, key: Data) -> Record | None:
        """Returns the record of a key, or None if it does not exist."""
        return _kv.get(self._core.call(), key)

    def range(self, prefix: Data) -> Records:
        """Returns all records whose key begins with a prefix, as of one revision. The timeout applies to each page."""
        return _kv.read_prefix(self._core.call(), prefix)

    def put(
        self,
        key: Data,
        value: Data,
        *,
        guard: GuardLike | None = None,
        covered: bool = False,
        idempotency_key: Data | None = None,
    ) -> int:
        """Writes a key, and returns the revision of the write."""
        return _kv.put(self._core.call(), key, value, WriteOptions(guard, covered, idempotency_key))

    def delete(
        self,
        key: Data,
        *,
        prefix: bool = False,
        guard: GuardLike | None = None,
        covered: bool = False,
        idempotency_key: Data | None = None,
    ) -> int:
        """Deletes a key, or with ``prefix`` all keys that begin with it. Returns the number of deleted keys."""
        return _kv.delete(self._core.call(), key, WriteOptions(guard, covered, idempotency_key), prefix=prefix)

    def cas(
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
        return _kv.cas(self._core.call(), key, mod_revision, value, WriteOptions(guard, covered, idempotency_key))

    def add(
        self,
        key: Data,
        delta: int = 1,
        *,
        guard: GuardLike | None = None,
        covered: bool = False,
        idempotency_key: Data | None = None,
    ) -> int:
        """Adds to a decimal number, and returns the sum. An absent key counts as 0."""
        return _kv.add(self._core.call(), key, delta, WriteOptions(guard, covered, idempotency_key))

    def txn(
        self,
        when: Iterable[Compare] = (),
        then: Iterable[Operation] = (),
        otherwise: Iterable[Operation] = (),
        *,
        guard: GuardLike | None = None,
        covered: bool = False,
        idempotency_key: Data | None = None,
    ) -> TxnResult:
        """Runs ``then`` if all conditions hold, and else ``otherwise``, in one atomic step.

        ::

            client.txn(when=[Version("/a") == 0], then=[Put("/a", "1"), Add("/count")], otherwise=[Get("/a")])
        """
        return _kv.txn(self._core.call(), when, then, otherwise, WriteOptions(guard, covered, idempotency_key))

    def check_token(self, guard: GuardLike) -> bool:
        """Asks the cluster whether a fencing token is current."""
        return _kv.check_token(self._core.call(), guard)

    def wait_until_covered(self, revision: int) -> None:
        """Waits until a revision survives the loss of any one site.

        Raises:
            Unknown: The timeout has passed, or a failover has lost the revision.
        """
        _kv.wait_until_covered(self._core.call(), revision)

    def watch(self, prefix: Data, after: int | None = None) -> Watch:
        """Returns an iterator over the changes below a prefix, after a revision or from now on.

        Each item is the list of the events of one revision. The watch resumes after an outage, and neither skips nor
        repeats an event. It raises `Compacted` if the next events are no longer in the history.
        """
        return Watch(KeyStream(self._core.transport, prefix, after))

    def cache(self, prefix: Data) -> Cache:
        """Reads the records below a prefix into a read-only mapping that follows the cluster."""
        return Cache(CacheView(self._core, prefix))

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
        """Campaigns, and calls ``function`` with the lead. After a loss, it releases the lead and campaigns again.

        The call returns when the client is closed, or when ``function`` returns without a loss, which resigns. It
        passes exceptions on, except this package's after a loss. `campaign` describes the other arguments.

        Args:
            function: Runs in the caller's thread, and must end soon after ``lead.lost`` is set.
        """
        check_blocking(function)
        spec = _lock_specs.election(name, value, priority, lock_delay, preempt=preempt)
        while not self.closed:
            with Term(self._core) as term, self._acquire(spec, None, None) as lead:
                term.grant = lead._grant
                try:
                    function(lead)
                except (Error, ExceptionGroup):
                    term.check(self._core.call())
                    raise
                term.check(self._core.call())
                return

    def leader(self, name: Data) -> Leader | None:
        """Returns the leader of an election, or None if it has none."""
        return _kv.leader(self._core.call(), name)

    def observe(self, name: Data) -> Observation:
        """Returns an iterator over the current leader of an election and each later one. None stands for a vacancy."""
        return Observation(LeaderStream(self._core.transport, name))

    def create_pool(self, name: Data, slots: int) -> None:
        """Creates a pool with the shards ``"0"``, ``"1"`` and so on. Does nothing if exactly this pool exists."""
        create_pool(self._core.call(), name, slots)

    def join_pool(
        self,
        pool: Data,
        instance: Data,
        work: Callable[[Shard], object],
        *,
        prepare: Callable[[str], object] | None = None,
        address: str = "",
        zone: str = "",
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
        """
        runtime = self._core.runtime()
        return Membership(PoolMember(runtime, pool, instance, address, zone, ThreadRunner(work, prepare)))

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
        key = InstanceKey(self._core.runtime(), instance_key(service, instance), encode_instance(record))
        return Registration(key, record)

    def resolve(self, service: str) -> Resolver:
        """Reads the instances of a service into a list that follows the cluster. An unknown service has none."""
        return Resolver(ResolverView(self._core, service))

    def _acquire(self, spec: LockSpec, wait: float | None, cancel: threading.Event | None) -> Lock:
        request = LockRequest(self._core.runtime(), spec, wait)
        try:
            request.start()
            while True:
                if cancel is not None and cancel.is_set():
                    raise Cancelled(f"the wait for {spec.name!r} was cancelled")
                if grant := request.poll():
                    return Lock(grant)
                pause = request.time_to_next_poll()
                request.changed.wait(pause if cancel is None else min(pause, _CANCEL_INTERVAL))
        except BaseException:
            request.is_over = True
            request.abandon()
            raise
