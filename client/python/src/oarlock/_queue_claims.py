"""The claim of a queue's item, from the search to its end.

A thread of the request claims an item, and stays until the request is over. Then it releases the item, unless the
program has finished it. So no interrupt or cancellation of the caller leaves an item claimed.
"""

import contextlib
import hashlib
import json
import os
import socket
import weakref
from collections.abc import Iterable
from typing import NamedTuple

from . import _kv
from ._blocks import BlockTracker
from ._call import Call
from ._concurrency import Signal, now, random_between, retry_pause, start_thread
from ._errors import Compacted, Error, Fenced, Invalid, NotProposed, Rejected, closed_error, is_temporary
from ._queue_keys import QueueKeys, SearchResult, unix_ms
from ._runtime import Runtime
from ._session import ERROR_PAUSE, SESSION_NOT_FOUND, HoldState, Session
from ._txn import Operation, encode_operation
from ._types import Guard, Record, encode_guard
from ._watch import KeyStream
from ._wire import Json, get_bytes, milliseconds, revision_of, seconds, to_name

# After a collision, a worker takes one of this many items at random, so that the workers do not collide again.
_CHOICES = 8


class ClaimedItem(NamedTuple):
    id: str
    payload: bytes
    attempt: int
    guard: Guard
    session: Session


class ItemRequest:
    """One call that claims an item. The caller calls `start`, and `poll` after each change until `is_empty`."""

    needs_session = True

    def __init__(self, runtime: Runtime, keys: QueueKeys, worker: str | None, wait: float) -> None:
        self._runtime = runtime
        self._keys = keys
        self._deadline = now() + seconds("wait", wait)
        self._answer_deadline = now() + max(wait, runtime.settings.timeout)
        # The value of the claim's key: a name for operators, and a part that is unique.
        self._mark = f"{worker or f'{socket.gethostname()} pid {os.getpid()}'} {os.urandom(8).hex()}"
        self.changed = Signal()
        self.is_empty = False
        self.item: ClaimedItem | None = None
        self._hold: HoldState | None = None
        self._error: Error | None = None
        # The item that may be claimed because of this request, and the session of that claim.
        self._claimed: tuple[str, Session] | None = None
        # Callers set this before they call `abandon`, which an interrupt may cut short.
        self.is_over = False
        self._over = Signal()
        self.ended = Signal()
        # The program's object for the item, and its block.
        self.owner: weakref.ref[object] | None = None
        self.block: BlockTracker | None = None

    def start(self) -> None:
        self._runtime.attach(self)
        self._runtime.periodic_checks.add(self._check_owner)
        start_thread("queue", self._run)

    def poll(self) -> HoldState | None:
        """Returns the hold of `item`, or None if there is none yet. Raises the error that has ended the request."""
        with self._runtime.locked():
            self.changed.clear()
            if self._error:
                raise self._error._copy()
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

    def client_closed(self) -> None:
        self._error = self._error or closed_error()
        self.changed.set()
        self.ended.set()
        if self._over not in self._runtime.running_work:
            self._over.set()

    def complete(self, call: Call, operations: Iterable[Operation]) -> None:
        assert self.item
        self._finish(call, [*map(encode_operation, operations), *self._keys.completion(self.item.id)])

    def fail(self, call: Call, reason: str, pause: float) -> bool:
        assert self.item
        pause_ms = int(milliseconds("pause", pause))
        if self.item.attempt >= self._keys.attempts:
            self.reject(call, reason)
            return False
        self._finish(call, self._keys.postponement(self.item.id, reason, pause_ms))
        return True

    def reject(self, call: Call, reason: str) -> None:
        assert self.item
        self._finish(call, self._keys.burial(self.item.id, self.item.payload, reason))

    def _finish(self, call: Call, operations: list[Json]) -> None:
        assert self.item
        if self._runtime.is_abandoned:
            raise Fenced(f"the item {self.item.id} belongs to the parent of this forked process", "FENCED")
        # If the program repeats the call after `Unknown`, it gets the first outcome instead of `Fenced`.
        key = hashlib.sha256(json.dumps([self._mark, operations]).encode()).digest()
        try:
            _kv.fence_after_replacement(call, self._hold)
            call.write("Kv/Txn", {"txn": {"then": operations}}, key, [encode_guard(self.item.guard)])
        except Fenced:
            self.abandon()
            raise
        self._claimed = None
        self.abandon()

    def _check_owner(self) -> None:
        if self.is_over or (self.owner and self.owner() is None) or (self.block and self.block.has_ended()):
            self.abandon()

    def _run(self) -> None:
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
                    self._release()
        finally:
            self._runtime.item_releases.pop(self._mark, None)
            self.ended.set()

    def _claim_or_wait(self, session: Session) -> None:
        found = self._keys.search(session.call(cancelled=self._over))
        if not found.free:
            if now() < self._deadline:
                self._wait_for_items(session, found)
            if now() >= self._deadline:
                self.is_empty = True
                self.changed.set()
            return

        choices = 1
        while found.free and not self._over.is_set:
            position = min(int(random_between(0, choices)), len(found.free) - 1)
            choices = _CHOICES
            if item := self._claim(session, found.free.pop(position)):
                self._offer(item)
                return

    def _claim(self, session: Session, record: Record) -> ClaimedItem | None:
        keys = self._keys
        name = keys.id_of("items", record.key)
        self._claimed = (name, session)
        self._runtime.item_releases[self._mark] = keys.release(name, self._mark)
        try:
            response = session.write_until_decided("Kv/Txn", {"txn": keys.claim(record, self._mark, session.id)})
        except (Rejected, Invalid, NotProposed):
            self._claimed = None
            raise
        if not response.get("result", {}).get("succeeded"):
            self._claimed = None
            return None

        attempt = int(get_bytes(response["result"]["results"][0], "updated_value"))
        guard = Guard("key", keys.key("claims", name), revision_of(response))
        content = _kv.get(session.call(cancelled=self._over), record.key)
        if content and attempt <= keys.attempts:
            return ClaimedItem(name, content.value, attempt, guard, session)

        # Somebody has deleted the item, or its last worker has died instead of reporting a failure.
        reason = f"its worker died in attempt {attempt - 1}"
        operations = keys.burial(name, content.value, reason) if content else keys.completion(name)
        with contextlib.suppress(Fenced):
            session.call().write("Kv/Txn", {"txn": {"then": operations}}, None, [encode_guard(guard)])
        self._claimed = None
        return None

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

    def _wait_for_items(self, session: Session, found: SearchResult) -> None:
        keys = self._keys
        deadline = min(self._deadline, now() + (found.next_due_ms - unix_ms() + 1) / 1000)
        stream = KeyStream(lambda: self._runtime.transport, f"{keys.path}/", found.revision)
        stream.generation = session.generation
        self._over.subscribe(stream.close)
        # A worker without a session is not ready, so it opens the next one at once.
        session.ended.subscribe(stream.close)
        try:
            with contextlib.suppress(Compacted, StopIteration):
                while stream.wait(deadline):
                    for event in stream.items.popleft():
                        parts = ("claims", "holds") if event.deleted else ("items", "delayed")
                        if to_name(event.key).startswith(tuple(map(keys.key, parts))):
                            return
        finally:
            self._over.unsubscribe(stream.close)
            session.ended.unsubscribe(stream.close)
            stream.close()

    def _release(self) -> None:
        while claimed := self._claimed:
            name, session = claimed
            try:
                session.write_until_decided("Kv/Txn", {"txn": self._keys.release(name, self._mark)})
            except Error as error:
                if not session.ended.wait(ERROR_PAUSE):
                    self._runtime.transport.retry_log.write(
                        "cannot release the item %s, and will try again: %s", name, error
                    )
                    continue
            self._claimed = None
