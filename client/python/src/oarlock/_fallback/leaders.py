"""`Leaders.FollowLeader` by a read and a watch."""

from collections.abc import Callable

from .. import _kv
from .._call import Call
from .._transport import Transport
from .._types import Leader
from .._watch import LeaderStream, WatchStream
from .._wire import Data, Json, encode, get_bytes, get_int, revision_of, to_bytes


class _ElectionWatch(WatchStream[tuple[int, bytes]]):
    """The tokens and values of an election's leaders. The token of a vacancy is 0."""

    def handle_events(self, events: Json) -> None:
        for event in events.get("objects", []):
            if "granted" in event:
                self.items.append((get_int(event, "revision"), get_bytes(event["granted"], "metadata")))
            elif "proclaimed" in event:
                self.items.append((get_int(event["proclaimed"], "token"), get_bytes(event["proclaimed"], "metadata")))
            elif "vacant" in event:
                self.items.append((0, b""))


class AnyLevelLeaderStream(LeaderStream):
    """Chooses its call anew for each connection. The watch only translates messages, and never connects."""

    def __init__(self, current_transport: Callable[[], Transport], name: Data) -> None:
        super().__init__(current_transport, name)
        self._watch = _ElectionWatch(current_transport, {"object": encode(name), "holders": True})

    def request(self, call: Call) -> Json:
        if not call.needs_fallback():
            self.method = LeaderStream.method
            return super().request(call)
        self.method = self._watch.method
        if not self.after:
            leader, self.after = _leader_with_revision(call, self.name)
            self.report(*((leader.token, leader.value) if leader else (0, b"")))
        self._watch.next_revision = self.after + 1
        return self._watch.request(call)

    def handle(self, message: Json) -> None:
        if self.method == LeaderStream.method:
            super().handle(message)
            return
        self._watch.handle(message)
        while self._watch.items:
            self.report(*self._watch.items.popleft())
        self.after = self._watch.next_revision - 1


def _leader_with_revision(call: Call, name: str) -> tuple[Leader | None, int]:
    while True:
        found, revision = _kv.describe_election(call, name)
        if revision:
            return found, revision
        # The refusal for an election without candidates has no revision, but a list has one.
        listing = call.read("Locks/List", {"prefix": encode(name), "limit": "1"})
        if all(get_bytes(entry, "name") != to_bytes(name) for entry in listing.get("listed", {}).get("objects", [])):
            return None, revision_of(listing)
