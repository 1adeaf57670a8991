"""The claim of a queue's item, from the search to its end.

A thread of the request claims an item, and stays until the request is over. Then it releases the item, unless the
program has finished it. So no interrupt or cancellation of the caller leaves an item claimed.
"""

import hashlib
import json
import os
import socket
import weakref
from collections.abc import Iterable

from . import _kv
from ._blocks import BlockTracker
from ._call import Call
from ._concurrency import Signal, logger, now, retry_pause, start_thread
from ._errors import Error, Fenced, NotProposed, closed_error, is_temporary, shutdown_error
from ._fallback.queue import KeyItemClaim
from ._queue_calls import ClaimedItem, ItemClaim, QueueSettings, ServerItemClaim
from ._runtime import Runtime
from ._session import ERROR_PAUSE, SESSION_NOT_FOUND, HoldState, Session
from ._txn import Operation, encode_operation
from ._wire import Json, milliseconds, seconds, to_bytes

_WORKER_BYTES_MAX = 1000
_REASON_BYTES_MAX = 4096


def _shortened(name: str, text: str, limit: int) -> str:
    return to_bytes(text, name)[:limit].decode(errors="ignore")


class ItemRequest:
    """One call that claims an item. The caller calls `start`, and `poll` after each change until `is_empty`."""

    needs_session = True

    def __init__(self, runtime: Runtime, queue: QueueSettings, worker: str | None, wait: float) -> None:
        self._runtime = runtime
        self._queue = queue
        self._deadline = now() + seconds("wait", wait)
        self._answer_deadline = now() + max(wait, runtime.settings.timeout)
        self._worker = _shortened(
            "worker", f"{worker or f'{socket.gethostname()} pid {os.getpid()}'}", _WORKER_BYTES_MAX
        )
        # The value of the latest claim's key: the worker's name for operators, and a part that is unique.
        self._mark = ""
        self.changed = Signal()
        self.is_empty = False
        self.item: ClaimedItem | None = None
        self._hold: HoldState | None = None
        self._error: Error | None = None
        self._claim: ItemClaim | None = None
        # Callers set this before they call `abandon`, which an interrupt may cut short.
        self.is_over = False
        self._over = Signal()
        self.ended = Signal()
        # The program's object for the item, and its block.
        self.owner: weakref.ref[object] | None = None
        self.block: BlockTracker | None = None

    def start(self) -> None:
        self._runtime.attach_work(self)
        self._runtime.periodic_checks.add(self._check_owner)
        start_thread("queue", self._run)

    def poll(self) -> HoldState | None:
        """Returns the hold of `item`, or None if there is none yet. Raises the error that has ended the request."""
        with self._runtime.locked():
            self.changed.clear()
            if self._error:
                raise self._error._copy()
            if self._runtime.stopping.is_set:
                raise shutdown_error()
            if self.item and self.item.session.valid_for():
                self._hold = HoldState(self.item.session, self.item.guard)
                return self._hold
            if not self.is_empty and now() >= self._answer_deadline + ERROR_PAUSE:
                transport = self._runtime.transport
                reason = transport.last_failure or "the cluster did not answer in time"
                refusal = transport.tracker.refusal
                raise NotProposed(f"no item was claimed: {refusal or reason}", refusal.code if refusal else "TIMED_OUT")
            return None

    def time_to_next_poll(self) -> float:
        return self._answer_deadline + ERROR_PAUSE - now()

    def begin_work(self, owner: object) -> None:
        """Makes the client's `close` wait for `abandon`."""
        with self._runtime.locked():
            if not self._over.is_set:
                self._runtime.running_work[self._over] = owner

    def abandon(self) -> None:
        with self._runtime.locked():
            self.is_over = True
            if self._hold:
                self._hold.lose("released")
            self._runtime.running_work.pop(self._over, None)
            self._over.set()
            self._runtime.detach(self)
            self._runtime.periodic_checks.discard(self._check_owner)

    def client_stopping(self, deadline: float) -> None:
        if self._hold:
            self._hold.stop.set()
        else:
            self.abandon()
            self.changed.set()

    def client_closed(self) -> None:
        self._error = self._error or closed_error()
        self.changed.set()
        self.ended.set()
        if self._over not in self._runtime.running_work:
            self._over.set()

    def complete(self, call: Call, operations: Iterable[Operation]) -> None:
        self._finish(call, {"complete": {"ops": [*map(encode_operation, operations)]}})

    def repeats_completion(self, error: Error) -> bool:
        """Returns whether a block tries again to complete its item. To give up would have the work done twice."""
        if not is_temporary(error) or now() >= self._deadline:
            return False
        logger.warning("cannot complete an item of %r, and will try again: %s", self._queue.path, error)
        return True

    def is_failure(self, error: BaseException) -> bool:
        """Returns whether a block's exception uses up an attempt. Deployments must not set an item aside."""
        return isinstance(error, Exception) and not self._runtime.stopping.is_set

    def fail(self, call: Call, reason: str, pause: float) -> bool:
        fields = {"reason": _shortened("reason", reason, _REASON_BYTES_MAX), "pause_ms": milliseconds("pause", pause)}
        return not self._finish(call, {"fail": {**fields, "attempts": self._queue.attempts}})

    def reject(self, call: Call, reason: str) -> None:
        self._finish(call, {"reject": {"reason": _shortened("reason", reason, _REASON_BYTES_MAX)}})

    def _finish(self, call: Call, how: Json) -> bool:
        """Returns whether the item is dead."""
        assert self.item and self._claim, "only a claimed item is finished"
        if self._runtime.is_abandoned:
            raise Fenced(f"the item {self.item.id} belongs to the parent of this forked process", "FENCED")
        # If the program repeats the call after `Unknown`, it gets the first outcome instead of `Fenced`.
        key = hashlib.sha256(json.dumps([self._mark, how]).encode()).digest()
        try:
            _kv.fence_after_replacement(call, self._hold)
            is_dead = self._claim.finish(call, how, key)
        except Fenced:
            self.abandon()
            raise
        self.abandon()
        return is_dead

    def _check_owner(self) -> None:
        if self.is_over or (self.owner and self.owner() is None) or (self.block and self.block.has_ended()):
            self.abandon()

    def _run(self) -> None:
        self._runtime.cleanups.add(self.ended)
        try:
            while not self._over.is_set and not self.is_empty:
                try:
                    self._claim_or_wait(self._runtime.session())
                except Error as error:
                    if not is_temporary(error) and error.code != SESSION_NOT_FOUND:
                        self._error = self._error or error
                        self.changed.set()
                        break
                    self._over.wait(retry_pause())
        finally:
            self._runtime.cleanups.discard(self.ended)
            self.ended.set()

    def _claim_or_wait(self, session: Session) -> None:
        kind = KeyItemClaim if self._queue.needs_fallback(session.call(cancelled=self._over)) else ServerItemClaim
        self._mark = f"{self._worker} {os.urandom(8).hex()}"
        claim = self._claim = kind(self._queue, session, self._mark)
        self._runtime.item_releases[self._mark] = claim.undo
        # Without a session, the worker can claim nothing, so it opens the next one at once.
        interrupted = Signal()
        try:
            self._over.subscribe(interrupted.set)
            session.ended.subscribe(interrupted.set)
            if item := claim.take(interrupted):
                self._offer(item)
            elif not claim.wait(self._deadline, interrupted) and not interrupted.is_set:
                self.is_empty = True
                self.changed.set()
        finally:
            self._over.unsubscribe(interrupted.set)
            session.ended.unsubscribe(interrupted.set)
            self._release(claim, session)
            self._runtime.item_releases.pop(self._mark, None)

    def _offer(self, item: ClaimedItem) -> None:
        """Waits until the request is over, or until the session ends before the caller has taken the item."""
        session, wake = item.session, Signal()
        with self._runtime.mutex:
            self.item = item
            session.on_valid.add(self.changed.set)
        self.changed.set()
        self._over.subscribe(wake.set)
        session.ended.subscribe(wake.set)
        wake.wait()
        session.ended.unsubscribe(wake.set)
        with self._runtime.mutex:
            session.on_valid.discard(self.changed.set)
            if self._hold is None:
                self.item = None
                return
        self._over.wait()

    def _release(self, claim: ItemClaim, session: Session) -> None:
        while claim.is_open and not session.ended.is_set:
            try:
                claim.undo(session.call(cancelled=session.ended))
            except Error as error:
                session.check_error(error)
                if not session.ended.wait(ERROR_PAUSE):
                    log = self._runtime.transport.retry_log
                    log.write("cannot release an item of %r, and will try again: %s", self._queue.path, error)
