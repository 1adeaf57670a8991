"""Watches of keys and of elections."""

import itertools
from collections.abc import Callable
from typing import TypeVar

from . import _kv
from ._call import Call
from ._errors import Compacted, Error, is_temporary
from ._stream import Stream
from ._transport import Transport
from ._types import Event, Guard, Leader, parse_event
from ._wire import Data, Json, encode, flag, get_bytes, get_int, integer, key_range, prefix_range, to_name

_Item = TypeVar("_Item")


class WatchStream(Stream[_Item]):
    """A watch that resumes behind the revisions that it has received."""

    method = "Watch/Watch"

    def __init__(self, current_transport: Callable[[], Transport], target: Json) -> None:
        super().__init__(current_transport)
        self._target = target
        # The first revision that was not received; 0 until it is known.
        self.next_revision = 0

    def request(self, call: Call) -> Json:
        return {
            "create": {**self._target, "watch_id": "1", "start_revision": str(self.next_revision), "heartbeat": True}
        }

    def restart(self) -> None:
        self.next_revision = 0

    def handle(self, message: Json) -> None:
        frame = message.get("frame", {})
        if "created" in frame:
            # A known start stays: before a resync, the server's is beyond the pages that are still to come.
            self.next_revision = self.next_revision or get_int(frame["created"], "next_revision")
        elif "events" in frame:
            self.handle_events(frame["events"])
            self.next_revision = get_int(frame["events"], "through_revision") + 1
        elif "progress" in frame:
            self.next_revision = max(self.next_revision, get_int(frame["progress"], "through_revision") + 1)

    def handle_events(self, events: Json) -> None:
        raise NotImplementedError


def events_by_revision(events: Json) -> list[list[Event]]:
    parsed = map(parse_event, events.get("events", []))
    return [list(group) for _, group in itertools.groupby(parsed, lambda event: event.revision)]


class KeyStream(WatchStream[list[Event]]):
    def __init__(
        self,
        current_transport: Callable[[], Transport],
        prefix: Data,
        after: int | None,
        *,
        exact: bool = False,
        previous: bool = False,
    ) -> None:
        keys = key_range(prefix) if flag("exact", exact) else prefix_range(prefix)
        super().__init__(current_transport, {"range": keys, "want_previous": flag("previous", previous)})
        self._prefix = prefix
        if after is not None:
            self.next_revision = int(integer("after", after, 0, 2**64 - 2)) + 1

    def __str__(self) -> str:
        return repr(self._prefix)

    def restart(self) -> None:
        if self.next_revision:
            raise Compacted(
                "the cluster was restored or replaced; read the keys again, and watch from there", "COMPACTED"
            )

    def handle_events(self, events: Json) -> None:
        self.items.extend(events_by_revision(events))


class LeaderStream(WatchStream[Leader | None]):
    def __init__(self, current_transport: Callable[[], Transport], name: Data) -> None:
        super().__init__(current_transport, {"object": encode(name), "holders": True})
        self._name = to_name(name)
        self._has_reported = False
        self._last: Leader | None = None

    def __str__(self) -> str:
        return repr(self._name)

    def request(self, call: Call) -> Json:
        if not self.next_revision:
            leader, revision = _kv.leader_with_revision(call, self._name)
            self._report(leader)
            self.next_revision = revision + 1
        return super().request(call)

    def can_resume(self, error: Error) -> bool:
        if isinstance(error, Compacted):
            # The stream continues with the current leader.
            self.next_revision = 0
            return True
        return is_temporary(error)

    def handle_events(self, events: Json) -> None:
        for event in events.get("objects", []):
            if "granted" in event:
                self._report_leader(event["granted"], get_int(event, "revision"))
            elif "proclaimed" in event:
                self._report_leader(event["proclaimed"], get_int(event["proclaimed"], "token"))
            elif "vacant" in event:
                self._report(None)

    def _report_leader(self, event: Json, token: int) -> None:
        self._report(Leader(get_bytes(event, "metadata"), Guard("election", self._name, token)))

    def _report(self, leader: Leader | None) -> None:
        if not self._has_reported or leader != self._last:
            self.items.append(leader)
        self._has_reported = True
        self._last = leader
