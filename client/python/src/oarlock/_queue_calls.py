"""The calls of `Queues`, and the counts of a queue's items."""

import os
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from . import _kv
from ._call import LONGEST_SERVER_WAIT, Call
from ._concurrency import Signal, now
from ._errors import Error, Fenced, Invalid, Unknown
from ._session import Session
from ._types import Guard
from ._wire import Data, Json, encode, get_bytes, get_int, get_name, integer, prefix_range, revision_of, to_name


@dataclass(frozen=True, slots=True)
class QueueStats:
    """The numbers of a queue's items.

    Attributes:
        waiting: Items that wait for a worker, or for the end of a pause.
        claimed: Items that a worker has.
        delayed: Items that are not due yet.
        dead: Items that were set aside. ``oarlock queue revive`` puts them back.
    """

    waiting: int
    claimed: int
    delayed: int
    dead: int


class QueueSettings:
    def __init__(self, path: Data, attempts: int) -> None:
        self.path = to_name(path).rstrip("/")
        self.attempts = int(integer("attempts", attempts, 1, 2**32 - 1))

    def needs_fallback(self, call: Call) -> bool:
        # The server's calls take only paths in UTF-8.
        return self.path.encode(errors="replace").decode() != self.path or call.needs_fallback()


class ClaimedItem(NamedTuple):
    id: str
    payload: bytes
    attempt: int
    guard: Guard
    session: Session


class ItemClaim(Protocol):
    """One try to claim an item under one session, up to the end of the claim."""

    # Whether an item may be claimed because of this object.
    is_open: bool

    def take(self, cancelled: Signal) -> ClaimedItem | None: ...

    def wait(self, deadline: float, cancelled: Signal) -> bool:
        """Waits after a `take` without an item. Returns whether another try may succeed."""

    def finish(self, call: Call, how: Json, idempotency_key: bytes) -> bool:
        """Ends the claim as `FinishItemRequest.how` says. Returns whether the item is dead."""

    def undo(self, call: Call) -> None:
        """Returns the item without counting the attempt, even if the outcome of `take` is unknown."""


class ServerItemClaim:
    def __init__(self, queue: QueueSettings, session: Session, mark: str) -> None:
        self._path = {"path": f"{queue.path}/"}
        self._session = session
        self._request = {**self._path, "session": str(session.id), "mark": mark, "attempts": queue.attempts}
        self._key = os.urandom(16)
        self._is_contended = False
        self._claimed: Json | None = None
        self.is_open = False

    def take(self, cancelled: Signal) -> ClaimedItem | None:
        self.is_open = True
        try:
            response = self._session.write("Queues/Claim", self._request, self._key, cancelled)
        except Error as error:
            self.is_open = isinstance(error, Unknown)
            raise
        self._session.check_cluster(response)
        self._is_contended = bool(response.get("contended"))
        item = response.get("item")
        if item is None:
            self.is_open = False
            return None
        self._claimed = {**self._path, "id": item["id"], "token": item["token"]}
        guard = Guard("key", get_name(item, "claim_key"), get_int(item, "token"))
        return ClaimedItem(item["id"], get_bytes(item, "payload"), get_int(item, "attempt"), guard, self._session)

    def wait(self, deadline: float, cancelled: Signal) -> bool:
        is_ready = self._is_contended
        while not is_ready and not cancelled.is_set and (left := deadline - now()) > 0:
            call = self._session.call(cancelled=cancelled)
            call.server_wait = min(left, LONGEST_SERVER_WAIT)
            request = {**self._path, "wait_ms": int(call.server_wait * 1000) or 1}
            is_ready = bool(call.repeatable("Queues/Wait", request).get("ready"))
        return is_ready

    def finish(self, call: Call, how: Json, idempotency_key: bytes) -> bool:
        assert self._claimed, "only a claimed item is finished"
        response = call.write("Queues/Finish", self._claimed | how, idempotency_key)
        self.is_open = False
        return bool(response.get("dead"))

    def undo(self, call: Call) -> None:
        if not self.is_open:
            return
        try:
            if self._claimed:
                call.write("Queues/Finish", {**self._claimed, "release": True})
            else:
                call.write("Queues/Claim", {**self._request, "abandon": True}, self._key)
        except Fenced:
            # The claim has ended in another way.
            pass
        self.is_open = False


def put_item(call: Call, queue: QueueSettings, payload: bytes, fields: Json, options: _kv.WriteOptions) -> str:
    request = {"path": f"{queue.path}/", "payload": encode(payload), **fields}
    response = _kv.write(call, "Queues/Put", request, options)
    if "id" not in response:
        raise Invalid(f"idempotency_key names another write, which happened at revision {revision_of(response)}")
    return str(response["id"])


def queue_stats(call: Call, queue: QueueSettings) -> QueueStats:
    parts = ("items", "claims", "delayed", "dead")
    counts = [{"range": {"range": prefix_range(f"{queue.path}/{part}/"), "count_only": True}} for part in parts]
    results = call.read("Kv/Txn", {"txn": {"then": counts}})["result"]["results"]
    items, claimed, delayed, dead = (get_int(result["range"], "count") for result in results)
    return QueueStats(max(items - claimed, 0), claimed, delayed, dead)
