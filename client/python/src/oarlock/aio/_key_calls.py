"""The asyncio client's calls for keys, watches, caches and queues."""

from collections.abc import Callable, Iterable
from typing import TypeVar

from .. import _kv
from .._base import BaseClient
from .._call import Call
from .._kv import WriteOptions
from .._leases import LeaseState
from .._queue_calls import QueueSettings
from .._txn import Compare, Operation, TxnResult
from .._types import CasResult, GuardLike, Record, Records
from .._views import CacheView, View
from .._watch import KeyStream
from .._wire import Data
from ._handles import Cache, Lease, Resolver, Routes, Watch, wait_for_start
from ._queue import Queue
from ._waiting import Opening, run_call

_Result = TypeVar("_Result")
_Follower = TypeVar("_Follower", Cache, Routes, Resolver)


class KeyCalls(BaseClient):
    async def get(self, key: Data, *, stale: bool = False, timeout: float | None = None) -> Record | None:
        """Returns the record of a key, or None if it does not exist."""
        return await self._call(lambda call: _kv.get(call, key, stale=stale), timeout)

    async def range(
        self, prefix: Data, *, limit: int | None = None, stale: bool = False, timeout: float | None = None
    ) -> Records:
        """Returns the records whose key begins with a prefix, as of one revision. The timeout applies to each page."""
        return await self._call(lambda call: _kv.read_prefix(call, prefix, limit, stale=stale), timeout)

    async def count(self, prefix: Data, *, stale: bool = False, timeout: float | None = None) -> int:
        """Returns the number of keys that begin with a prefix, without reading them."""
        return await self._call(lambda call: _kv.count(call, prefix, stale=stale), timeout)

    async def lease(self, ttl: float, *, timeout: float | None = None) -> Lease:
        """Opens a session that ends ``ttl`` seconds after your last `Lease.renew`. Pass it to `put`."""
        return Lease(self._core, await self._call(lambda call: LeaseState(call, ttl), timeout))

    async def put(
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
        """Writes a key, and returns the revision of the write."""
        options = WriteOptions(guard, covered, idempotency_key)
        return await self._call(lambda call: _kv.put(call, key, value, options, ttl, lease), timeout)

    async def delete(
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
        options = WriteOptions(guard, covered, idempotency_key)
        return await self._call(lambda call: _kv.delete(call, key, options, prefix=prefix), timeout)

    async def cas(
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
        options = WriteOptions(guard, covered, idempotency_key)
        return await self._call(lambda call: _kv.cas(call, key, mod_revision, value, options), timeout)

    async def add(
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
        options = WriteOptions(guard, covered, idempotency_key)
        return await self._call(lambda call: _kv.add(call, key, delta, options), timeout)

    async def txn(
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
        """Runs ``then`` if all conditions hold, and else ``otherwise``, in one atomic step."""
        options = WriteOptions(guard, covered, idempotency_key)
        # The program's generators must run in its own thread.
        parts = (list(when), list(then), list(otherwise))
        return await self._call(lambda call: _kv.txn(call, *parts, options), timeout)

    async def check_token(self, guard: GuardLike, *, timeout: float | None = None) -> bool:
        """Asks the cluster whether a fencing token is current."""
        return await self._call(lambda call: _kv.check_token(call, guard), timeout)

    async def wait_until_covered(self, revision: int, *, timeout: float | None = None) -> None:
        """Waits until a revision survives the loss of any one site."""
        await self._call(lambda call: _kv.wait_until_covered(call, revision), timeout)

    def watch(self, prefix: Data, after: int | None = None, *, exact: bool = False, previous: bool = False) -> Watch:
        """Returns an asynchronous iterator over the changes below a prefix, after a revision or from its start on."""
        return Watch(self._core, KeyStream(self._core.transport, prefix, after, exact=exact, previous=previous))

    def cache(self, prefix: Data) -> Opening[Cache]:
        """Reads the records below a prefix into a read-only mapping that follows the cluster."""
        view = CacheView(self._core, prefix)
        return Opening(follow(view, Cache(view)))

    def queue(self, path: Data, *, attempts: int = 3) -> Queue:
        """Returns the work queue at a path. Nothing is sent, and no ``await`` is needed."""
        return Queue(self._core, QueueSettings(path, attempts))

    async def _call(self, function: Callable[[Call], _Result], timeout: float | None = None) -> _Result:
        return await run_call(self._core.runtime(), function, timeout)


async def follow(view: View, follower: _Follower) -> _Follower:
    await wait_for_start(view.start, view.close, view.start_timeout)
    return follower
