"""The state of a client, for readiness probes."""

from dataclasses import dataclass
from typing import Literal

from ._errors import Closed
from ._runtime import Core
from ._wire import to_name


@dataclass(frozen=True, slots=True)
class ViewHealth:
    """The state of an open cache, resolver or routing table.

    Attributes:
        name: The prefix of its keys, or the name of its pool.
        age: The seconds since the cluster last confirmed its content.
        error: Why it has stopped for good, or an empty string.
    """

    name: str
    age: float
    error: str


@dataclass(frozen=True, slots=True)
class ClientHealth:
    """The result of `Client.health`.

    Attributes:
        session: ``none`` if the client has no session and needs none, ``opening`` if it needs one, ``valid``,
            ``unconfirmed`` if the session may have expired, or ``closed`` after `Client.close`.
        views: The open caches, resolvers and routing tables.
        unreachable: Why the latest attempts have failed at every member, or an empty string.
    """

    session: Literal["none", "opening", "valid", "unconfirmed", "closed"]
    views: tuple[ViewHealth, ...] = ()
    unreachable: str = ""

    def is_ready(self, max_age: float = 15) -> bool:
        """Returns whether the session is valid or not needed, and no view has stopped or is older than ``max_age``."""
        return self.session in ("none", "valid") and all(view.age <= max_age and not view.error for view in self.views)


def health_of(core: Core) -> ClientHealth:
    try:
        runtime = core.runtime()
        views = tuple(ViewHealth(to_name(view.name), view.age(), str(view.error or "")) for view in core.views.copy())
    except Closed:
        return ClientHealth("closed")
    return ClientHealth(runtime.session_state(), views, runtime.transport.why_unreachable())
