"""Watches of keys and of elections."""

import itertools
from collections.abc import Callable
from typing import TypeVar

from ._call import Call
from ._errors import Compacted, Error, is_temporary
from ._stream import Stream
from ._transport import Transport
from ._types import Event, Guard, Leader, parse_event
from ._wire import (
    Data,
    Json,
    cluster_of,
    encode,
    flag,
    get_bytes,
    get_int,
    integer,
    key_range,
    prefix_range,
    revision_of,
    to_name,
)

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


class LeaderStream(Stream[Leader | None]):
    method = "Leaders/FollowLeader"

    def __init__(self, current_transport: Callable[[], Transport], name: Data) -> None:
        super().__init__(current_transport)
        self.name = to_name(name)
        # The revision up to which the leaders are known; 0 to begin with the present one.
        self.after = 0
        self._cluster = 0
        self._last: tuple[int, bytes] | None = None

    def __str__(self) -> str:
        return repr(self.name)

    def request(self, call: Call) -> Json:
        return {"name": encode(self.name), "after": str(self.after)}

    def restart(self) -> None:
        self.after = 0

    def can_resume(self, error: Error) -> bool:
        if isinstance(error, Compacted):
            self.restart()
            return True
        return is_temporary(error)

    def handle(self, message: Json) -> None:
        former_cluster, self._cluster = self._cluster, cluster_of(message)
        if self.after and former_cluster not in (0, self._cluster):
            raise Compacted("a failover may have lost leaders that the stream has reported", "COMPACTED")
        for leader in message.get("leaders", []):
            self.report(get_int(leader, "token"), get_bytes(leader, "value"))
        self.after = revision_of(message)

    def report(self, token: int, value: bytes) -> None:
        if (token, value) != self._last:
            self.items.append(Leader(value, Guard("election", self.name, token)) if token else None)
        self._last = (token, value)
