"""The blocking client's calls for keys, watches, caches and queues."""

from collections.abc import Iterable

from . import _kv
from ._base import BaseClient
from ._handles import Cache, Lease, Watch
from ._kv import WriteOptions
from ._leases import LeaseState
from ._queue import Queue
from ._queue_calls import QueueSettings
from ._txn import Compare, Operation, TxnResult
from ._types import CasResult, GuardLike, Record, Records
from ._views import CacheView
from ._watch import KeyStream
from ._wire import Data


class KeyCalls(BaseClient):
    def get(self, key: Data, *, stale: bool = False, timeout: float | None = None) -> Record | None:
        """Returns the record of a key, or None if it does not exist.

        Args:
            stale: Read the member's own state. That works without a majority, but may be of any age.
        """
        return _kv.get(self._core.call(timeout), key, stale=stale)

    def range(
        self, prefix: Data, *, limit: int | None = None, stale: bool = False, timeout: float | None = None
    ) -> Records:
        """Returns the records whose key begins with a prefix, as of one revision. The timeout applies to each page.

        Args:
            limit: Return only the first records; see `Records.more`.
            stale: As for `get`.
        """
        return _kv.read_prefix(self._core.call(timeout), prefix, limit, stale=stale)

    def count(self, prefix: Data, *, stale: bool = False, timeout: float | None = None) -> int:
        """Returns the number of keys that begin with a prefix, without reading them."""
        return _kv.count(self._core.call(timeout), prefix, stale=stale)

    def lease(self, ttl: float, *, timeout: float | None = None) -> Lease:
        """Opens a session that ends ``ttl`` seconds after your last `Lease.renew`. Pass it to `put`."""
        return Lease(self._core, LeaseState(self._core.call(timeout), ttl))

    def put(
        self,
        key: Data,
        value: Data,
        *,
        ttl: float | None = None,
        lease: Lease | None = None,
        guard: GuardLike | None = None,
        covered: bool = False,
        idempotency_key: Data | None = None,
        timeout: float | None = None,
    ) -> int:
        """Writes a key, and returns the revision of the write.

        Args:
            ttl: Delete the key after this time, whether this process lives or not. A later write removes the limit.
            lease: Delete the key when this lease ends.
        """
        return _kv.put(self._core.call(timeout), key, value, WriteOptions(guard, covered, idempotency_key), ttl, lease)

    def delete(
        self,
        key: Data,
        *,
        prefix: bool = False,
        guard: GuardLike | None = None,
        covered: bool = False,
        idempotency_key: Data | None = None,
        timeout: float | None = None,
    ) -> int:
        """Deletes a key, or with ``prefix`` all keys that begin with it. Returns the number of deleted keys."""
        return _kv.delete(self._core.call(timeout), key, WriteOptions(guard, covered, idempotency_key), prefix=prefix)

    def cas(
        self,
        key: Data,
        mod_revision: int,
        value: Data,
        *,
        guard: GuardLike | None = None,
        covered: bool = False,
        idempotency_key: Data | None = None,
        timeout: float | None = None,
    ) -> CasResult:
        """Compare and swap: writes a key if its last change was at ``mod_revision``. 0 means that it must be absent."""
        return _kv.cas(
            self._core.call(timeout), key, mod_revision, value, WriteOptions(guard, covered, idempotency_key)
        )

    def add(
        self,
        key: Data,
        delta: int = 1,
        *,
        guard: GuardLike | None = None,
        covered: bool = False,
        idempotency_key: Data | None = None,
        timeout: float | None = None,
    ) -> int:
        """Adds to a decimal number, and returns the sum. An absent key counts as 0."""
        return _kv.add(self._core.call(timeout), key, delta, WriteOptions(guard, covered, idempotency_key))

    def txn(
        self,
        when: Iterable[Compare] = (),
        then: Iterable[Operation] = (),
        otherwise: Iterable[Operation] = (),
        *,
        guard: GuardLike | None = None,
        covered: bool = False,
        idempotency_key: Data | None = None,
        timeout: float | None = None,
    ) -> TxnResult:
        """Runs ``then`` if all conditions hold, and else ``otherwise``, in one atomic step.

        ::

            client.txn(when=[Version("/a") == 0], then=[Put("/a", "1"), Add("/count")], otherwise=[Get("/a")])
        """
        return _kv.txn(self._core.call(timeout), when, then, otherwise, WriteOptions(guard, covered, idempotency_key))

    def check_token(self, guard: GuardLike, *, timeout: float | None = None) -> bool:
        """Asks the cluster whether a fencing token is current."""
        return _kv.check_token(self._core.call(timeout), guard)

    def wait_until_covered(self, revision: int, *, timeout: float | None = None) -> None:
        """Waits until a revision survives the loss of any one site.

        Raises:
            Unknown: The timeout has passed, or a failover has lost the revision.
        """
        _kv.wait_until_covered(self._core.call(timeout), revision)

    def watch(self, prefix: Data, after: int | None = None, *, exact: bool = False, previous: bool = False) -> Watch:
        """Returns an iterator over the changes below a prefix, after a revision or from now on.

        Each item is the list of the events of one revision. The watch resumes after an outage, and neither skips nor
        repeats an event. It raises `Compacted` if the next events are no longer in the history, or if the cluster
        was restored or replaced. `Watch.next` waits with a timeout.

        Args:
            exact: Watch only this key, and not others that begin with it.
            previous: Fill in `Event.previous`.
        """
        return Watch(KeyStream(self._core.transport, prefix, after, exact=exact, previous=previous))

    def cache(self, prefix: Data) -> Cache:
        """Reads the records below a prefix into a read-only mapping that follows the cluster."""
        return Cache(CacheView(self._core, prefix))

    def queue(self, path: Data, *, attempts: int = 3) -> Queue:
        """Returns the work queue at a path. Nothing is sent.

        Args:
            attempts: How often this client's workers try an item before they set it aside as dead.
        """
        return Queue(self._core, QueueSettings(path, attempts))
