"""Work queues of the asyncio client."""

import asyncio
import math
from collections.abc import Iterable
from typing import Self

from .._concurrency import logger, retry_pause
from .._errors import Error
from .._kv import WriteOptions
from .._queue import BaseQueue, BaseQueueItem, reason_for
from .._queue_calls import QueueStats, queue_stats
from .._queue_claims import ItemRequest
from .._txn import Operation
from .._types import GuardLike
from .._wire import Data
from ._holds import Hold
from ._waiting import Opening, run_call
from ._waiting import wait as wait_for


class QueueItem(BaseQueueItem, Hold):
    """A claimed item; see `oarlock.QueueItem`. Cancelling its block releases it. A loss does not cancel the block."""

    async def __aenter__(self) -> Self:
        try:
            self._request.begin_work(asyncio.current_task())
            self.check()
        except BaseException:
            self._request.abandon()
            raise
        return self

    async def __aexit__(self, exc_type: object, error: BaseException | None, traceback: object) -> None:
        try:
            if self._request.is_over:
                return
            if error is None:
                await self._complete_through_outage()
            elif self._request.is_failure(error):
                await self.fail(reason_for(error))
        except Error as failure:
            if error is None:
                raise
            logger.warning("the failure of an item was not recorded: %s", failure)
        finally:
            self._request.abandon()

    async def _complete_through_outage(self) -> None:
        while True:
            try:
                await self.complete()
                return
            except Error as error:
                if not self._request.repeats_completion(error):
                    raise
            await asyncio.sleep(retry_pause())

    async def complete(self, then: Iterable[Operation] = ()) -> None:
        """Removes the item, and runs these operations in the same transaction, so that they happen exactly once."""
        operations = list(then)
        await run_call(self._state.runtime, lambda call: self._request.complete(call, operations))

    async def fail(self, reason: str, *, pause: float = 0) -> bool:
        """Ends a failed attempt. Returns True if the item is tried again after ``pause``, and False if it is dead."""
        return await run_call(self._state.runtime, lambda call: self._request.fail(call, reason, pause))

    async def reject(self, reason: str) -> None:
        """Sets the item aside as dead, even if it has attempts left."""
        await run_call(self._state.runtime, lambda call: self._request.reject(call, reason))

    async def release(self) -> None:
        """Returns the item, and the attempt does not count. After the timeout, the client keeps trying."""
        self._request.abandon()
        await wait_for(self._request.ended, self._state.runtime.settings.timeout)


class Queue(BaseQueue):
    """A work queue; see `oarlock.Queue`. Each waiting or claimed item has a thread of the client."""

    async def put(
        self,
        payload: Data,
        *,
        priority: int = 100,
        delay: float = 0,
        guard: GuardLike | None = None,
        covered: bool = False,
        idempotency_key: Data | None = None,
        timeout: float | None = None,
    ) -> str:
        """Adds an item, and returns its id."""
        options = WriteOptions(guard, covered, idempotency_key)
        runtime = self._core.runtime()
        return await run_call(runtime, lambda call: self._put(call, payload, priority, delay, options), timeout)

    def claim(self, *, worker: str | None = None) -> Opening[QueueItem]:
        """Waits for an item, also through outages, and claims it. Use it with ``async with`` or ``await``."""

        async def claim() -> QueueItem:
            item = await self.try_claim(wait=math.inf, worker=worker)
            assert item, "only a limited wait ends without an item"
            return item

        return Opening(claim())

    async def try_claim(self, *, wait: float = 0, worker: str | None = None) -> QueueItem | None:
        """Like `claim`, but returns None if no item is free after ``wait``."""
        request = ItemRequest(self._core.runtime(), self._settings, worker, wait)
        try:
            request.start()
            while not (hold := request.poll()):
                if request.is_empty:
                    request.abandon()
                    return None
                await wait_for(request.changed, request.time_to_next_poll())
            return QueueItem(hold, request)
        except BaseException:
            request.is_over = True
            request.abandon()
            raise

    async def stats(self, *, timeout: float | None = None) -> QueueStats:
        """Returns the numbers of items, at one revision."""
        return await run_call(self._core.runtime(), lambda call: queue_stats(call, self._settings), timeout)
