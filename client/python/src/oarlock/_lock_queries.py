"""The holders and waiters of a lock, and requests to release it."""

import os
import socket
from dataclasses import dataclass

from ._call import Call
from ._concurrency import Signal, logger, start_thread
from ._errors import Compacted, Error, Rejected, is_temporary
from ._session import HoldState
from ._watch import WatchStream
from ._wire import Data, Json, encode, get_bytes, get_int, integer


@dataclass(frozen=True, slots=True)
class LockClaim:
    """A holder of a lock, or a waiter.

    Attributes:
        session: The id of its client's session.
        is_own: Whether that is this client.
        metadata: Its note, by default its host and process. In an election, its value.
        token: The fencing token of a holder; None for a waiter.
        position: The number of waiters before a waiter; None for a holder.
    """

    session: int
    is_own: bool
    metadata: bytes
    token: int | None
    position: int | None


@dataclass(frozen=True, slots=True)
class LockInfo:
    """The result of `Client.describe_lock`.

    Attributes:
        holders: The holders, ordered by token.
        waiters: The first waiters, in the order of the queue.
        waiter_count: The number of all waiters.
    """

    holders: tuple[LockClaim, ...] = ()
    waiters: tuple[LockClaim, ...] = ()
    waiter_count: int = 0


@dataclass(frozen=True, slots=True)
class ReleaseRequest:
    """Somebody's request that the holders release a lock, as from ``oarlock lock ask``."""

    by: str
    reason: str


def describe_lock(call: Call, name: Data, limit: int, own_session: int) -> LockInfo:
    def parse(place: Json) -> LockClaim:
        session, state = get_int(place["claim"], "session"), place["state"]
        token = get_int(state["holding"], "token") if "holding" in state else None
        position = get_int(state["waiting"], "position") if "waiting" in state else None
        return LockClaim(session, session == own_session, get_bytes(place, "metadata"), token, position)

    try:
        found = call.read("Locks/Describe", {"name": encode(name), "limit": integer("limit", limit)})["described"]
    except Rejected as error:
        if error.reason != "NOBODY_HOLDS":
            raise
        return LockInfo()
    holders, waiters = (tuple(map(parse, found.get(field, []))) for field in ("holders", "queue"))
    return LockInfo(holders, waiters, get_int(found["summary"], "waiters"))


def request_release(call: Call, name: Data, reason: str, by: str | None) -> bool:
    if not isinstance(reason, str) or not isinstance(by, str | None):
        raise TypeError("reason and by must be str")
    request = {"name": encode(name), "reason": reason, "by": by or f"{socket.gethostname()} pid {os.getpid()}"}
    try:
        call.write("Locks/RequestRevocation", request)
    except Rejected as error:
        if error.reason != "NOBODY_HOLDS":
            raise
        return False
    return True


class _RequestStream(WatchStream[ReleaseRequest]):
    def restart(self) -> None:
        self.close()

    def can_resume(self, error: Error) -> bool:
        if isinstance(error, Compacted):
            self.next_revision = error.oldest_revision
            return True
        return is_temporary(error)

    def handle_events(self, events: Json) -> None:
        for event in events.get("objects", []):
            if (request := event.get("revocation_requested")) is not None:
                self.items.append(ReleaseRequest(request.get("by", ""), request.get("reason", "")))


class ReleaseRequestWatch:
    """Watches a held lock from its grant on, until the first request to release it."""

    def __init__(self, hold: HoldState, claim_fields: Json) -> None:
        self.request: ReleaseRequest | None = None
        self.arrived = Signal()
        self._name = hold.guard.name
        target = {"object": claim_fields["name"], "claim": claim_fields["claim"]}
        self._stream = _RequestStream(lambda: hold.runtime.transport, target)
        self._stream.generation = hold.generation
        self._stream.next_revision = hold.guard.token + 1
        hold.lost.subscribe(self._stream.close)
        if not hold.lost.is_set:
            start_thread("release-requests", self._run)

    def _run(self) -> None:
        try:
            self.request = next(self._stream, None)
        except Error as error:
            if not self._stream.closed.is_set:
                logger.error("cannot watch for requests to release %r: %s", self._name, error)
        self._stream.close()
        if self.request:
            self.arrived.set()
