"""Work queues of the blocking client."""

import functools
import math
import threading
import weakref
from collections.abc import Iterable
from typing import Self

from ._blocks import BlockTracker, tracked_exit
from ._call import Call
from ._concurrency import logger, retry_pause
from ._errors import Cancelled, Error
from ._fallback.queue import QueueKeys
from ._holds import CANCEL_INTERVAL, BaseHold, Hold
from ._kv import WriteOptions
from ._queue_calls import QueueSettings, QueueStats, put_item, queue_stats
from ._queue_claims import ItemRequest
from ._runtime import Core
from ._session import HoldState
from ._txn import Operation
from ._types import GuardLike
from ._wire import Data, integer, milliseconds, to_bytes


class BaseQueue:
    def __init__(self, core: Core, keys: QueueSettings) -> None:
        self._core = core
        self._settings = keys

    def __repr__(self) -> str:
        return f"<{type(self).__module__}.Queue {self._settings.path!r}>"

    def _put(self, call: Call, payload: Data, priority: int, delay: float, options: WriteOptions) -> str:
        content = to_bytes(payload, "payload")
        fields = {"priority": integer("priority", priority, 0, 255), "delay_ms": milliseconds("delay", delay)}
        if self._settings.needs_fallback(call):
            return QueueKeys(self._settings).put(call, content, priority, int(fields["delay_ms"]), options)
        return put_item(call, self._settings, content, fields, options)


class BaseQueueItem(BaseHold):
    def __init__(self, state: HoldState, request: ItemRequest) -> None:
        super().__init__(state)
        assert request.item, "a request has an item before it has a hold"
        self._request = request
        self._item = request.item
        request.owner = weakref.ref(self)

    @property
    def id(self) -> str:
        """The item's id in its queue."""
        return self._item.id

    @property
    def payload(self) -> bytes:
        """The item's content."""
        return self._item.payload

    @property
    def text(self) -> str:
        """The content, decoded as UTF-8."""
        return self._item.payload.decode()

    @property
    def attempt(self) -> int:
        """The number of this attempt, from 1."""
        return self._item.attempt


def reason_for(error: BaseException) -> str:
    return f"{type(error).__name__}: {error}".encode(errors="replace").decode()


class QueueItem(BaseQueueItem, Hold):
    """A claimed item. The claim lasts as long as the client's session, and is a guard for writes.

    Leaving its ``with`` block completes it; after `Queue.claim`, that waits through outages. An exception calls
    `fail`. An interrupt, an exception during a shutdown, and garbage collection call `release`. `complete`, `fail` and
    `reject` raise `Fenced` if the claim has ended.
    """

    def __init__(self, state: HoldState, request: ItemRequest) -> None:
        super().__init__(state, request)
        self._block = request.block = BlockTracker(self, functools.partial(_leave_block, request, state))
        self._take_exit = self._block.take_exit

    def __enter__(self) -> Self:
        try:
            self._block.enter()
            self._request.begin_work(threading.get_ident())
            self.check()
        except BaseException:
            self._request.abandon()
            raise
        return self

    @tracked_exit
    def __exit__(self, exc_type: object, error: BaseException | None, traceback: object) -> None:
        _leave_block(self._request, self._state, exc_type, error, traceback)

    def complete(self, then: Iterable[Operation] = ()) -> None:
        """Removes the item, and runs these operations in the same transaction, so that they happen exactly once."""
        self._request.complete(self._state.runtime.transport.call(), then)

    def fail(self, reason: str, *, pause: float = 0) -> bool:
        """Ends a failed attempt. Returns True if the item is tried again after ``pause``, and False if it is dead."""
        return self._request.fail(self._state.runtime.transport.call(), reason, pause)

    def reject(self, reason: str) -> None:
        """Sets the item aside as dead, even if it has attempts left."""
        self._request.reject(self._state.runtime.transport.call(), reason)

    def release(self) -> None:
        """Returns the item, and the attempt does not count. After the timeout, the client keeps trying."""
        self._request.is_over = True
        self._request.abandon()
        self._request.ended.wait(self._state.runtime.settings.timeout)


def _leave_block(request: ItemRequest, state: HoldState, _: object, error: BaseException | None, __: object) -> None:
    try:
        if request.is_over:
            # The program has finished the item itself.
            return
        if error is None:
            _complete_through_outage(request, state)
        elif request.is_failure(error):
            request.fail(state.runtime.transport.call(), reason_for(error), 0)
    except Error as failure:
        if error is None:
            raise
        logger.warning("the failure of an item was not recorded: %s", failure)
    finally:
        request.is_over = True
        request.abandon()


def _complete_through_outage(request: ItemRequest, state: HoldState) -> None:
    while True:
        try:
            request.complete(state.runtime.transport.call(), ())
            return
        except Error as error:
            if not request.repeats_completion(error):
                raise
        state.runtime.closed.wait(retry_pause())


class Queue(BaseQueue):
    """A work queue, whose items Rust programs and ``oarlock queue`` can put and claim, too.

    ::

        queue = client.queue("/mails")
        queue.put("to anna")
        with queue.claim() as item:
            send(item.text)

    One worker at a time has an item. If it dies, another one gets the item, so work may begin more than once; write
    results with `QueueItem.complete`, or with the item as their guard. Delays use the clocks of the members.
    """

    def put(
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
        """Adds an item, and returns its id. `Client` describes the arguments of all writes.

        Args:
            priority: From 0 to 255. Items with a lower number are claimed first, and otherwise older ones.
            delay: The time before the item can be claimed. It gets another id then.
        """
        options = WriteOptions(guard, covered, idempotency_key)
        return self._put(self._core.call(timeout), payload, priority, delay, options)

    def claim(self, *, worker: str | None = None, cancel: threading.Event | None = None) -> QueueItem:
        """Waits for an item, also through outages, and claims it.

        Args:
            worker: A name for operators. By default, it names this host and process.
            cancel: An event that ends the wait with `Cancelled`.
        """
        item = self.try_claim(wait=math.inf, worker=worker, cancel=cancel)
        assert item, "only a limited wait ends without an item"
        return item

    def try_claim(
        self, *, wait: float = 0, worker: str | None = None, cancel: threading.Event | None = None
    ) -> QueueItem | None:
        """Like `claim`, but returns None if no item is free after ``wait``."""
        request = ItemRequest(self._core.runtime(), self._settings, worker, wait)
        try:
            request.start()
            while not (hold := request.poll()):
                if request.is_empty:
                    request.abandon()
                    return None
                if cancel is not None and cancel.is_set():
                    raise Cancelled(f"the wait for an item of {self._settings.path!r} was cancelled")
                request.changed.wait(min(request.time_to_next_poll(), CANCEL_INTERVAL if cancel else math.inf))
            return QueueItem(hold, request)
        except BaseException:
            request.is_over = True
            request.abandon()
            raise

    def stats(self, *, timeout: float | None = None) -> QueueStats:
        """Returns the numbers of items, at one revision."""
        return queue_stats(self._core.call(timeout), self._settings)
