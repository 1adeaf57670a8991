"""Events for metrics and tracing, and their delivery to the program's hook."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal, TypeAlias

from ._binding import ChangeKind
from ._concurrency import Workers, logger
from ._errors import Error


@dataclass(frozen=True, slots=True)
class CallEnded:
    """A call to the cluster has ended, with all its retries. For a stream, this is the call that opens it.

    Attributes:
        method: The name in the API, such as ``Kv/Put``. The client's own calls appear, too.
        duration: The seconds that it took.
        error: Why it has failed, or None.
    """

    method: str
    duration: float
    error: Error | None


@dataclass(frozen=True, slots=True)
class SessionChanged:
    """The client's session has a new state. In any state but ``valid``, its locks and shards count as lost."""

    session: int
    state: Literal["valid", "unconfirmed", "expired", "closed"]


@dataclass(frozen=True, slots=True)
class MemberChanged:
    """The client uses its first member, or another one, at this URL."""

    endpoint: str


@dataclass(frozen=True, slots=True)
class ClusterChanged:
    """The client has followed its cluster. Its session has ended or is about to end, and recent writes may be lost.

    Attributes:
        kind: ``failover`` to another site, ``recovery`` from a backup or by force, or ``replacement`` by a cluster
            with other data. After the latter two, watches raise `Compacted`, and revisions may be lower.
        endpoint: The URL of the member in use.
        lineage: The cluster's lineage; empty before release 0.5.
        cluster_id: The cluster's id.
    """

    kind: ChangeKind
    endpoint: str
    lineage: str
    cluster_id: int


ClientEvent: TypeAlias = CallEnded | SessionChanged | MemberChanged | ClusterChanged
EventHook: TypeAlias = Callable[[ClientEvent], object]


class EventSink:
    def __init__(self, hook: EventHook | None) -> None:
        self._hook = hook
        self.thread = Workers("events", 1)

    def call_hook(self, event: ClientEvent) -> None:
        """Runs the hook in this thread, where a tracer finds the caller's span."""
        if self._hook is None:
            return
        try:
            self._hook(event)
        except Exception:
            logger.exception("the hook `on_event` has failed")

    def queue(self, event: ClientEvent) -> None:
        """Runs the hook in another thread, in order. The caller may hold a mutex."""
        if self._hook is None:
            return
        try:
            self.thread.submit(lambda: self.call_hook(event))
        except RuntimeError:
            logger.debug("no thread can be started for %s", event)
