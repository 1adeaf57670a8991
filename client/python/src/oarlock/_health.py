"""The state of a client, for alerts and readiness probes."""

import os
from dataclasses import dataclass
from typing import Literal

from ._errors import Closed, Invalid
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
        failures: The errors that have ended a `Client.lead` or a membership in a pool.
    """

    session: Literal["none", "opening", "valid", "unconfirmed", "closed"]
    views: tuple[ViewHealth, ...] = ()
    unreachable: str = ""
    failures: tuple[str, ...] = ()

    def is_healthy(self, max_age: float = 15) -> bool:
        """Returns whether the session is valid or not needed, nothing has failed, and no view is over ``max_age``.

        Use it for alerts. As a readiness probe, it would take all replicas out of service during an outage of Oarlock.
        """
        are_views_current = all(view.age <= max_age and not view.error for view in self.views)
        return self.session in ("none", "valid") and are_views_current and not self.failures

    def is_ready(self, max_age: float = 15) -> bool:
        """The former name of `is_healthy`. For a readiness probe, use `Client.ready`."""
        return self.is_healthy(max_age)


def health_of(core: Core) -> ClientHealth:
    try:
        runtime = core.runtime()
        views = tuple(ViewHealth(to_name(view.name), view.age(), str(view.error or "")) for view in core.views.copy())
    except Closed:
        return ClientHealth("closed")
    except Invalid as error:
        # A test has no cluster for this client.
        return ClientHealth("none", unreachable=error.message)
    failures = tuple(core.failures.copy().values())
    return ClientHealth(runtime.session_state(), views, runtime.transport.why_unreachable(), failures)


def readiness_of(core: Core) -> bool:
    # A view that the program opens later, perhaps during an outage, does not end the readiness.
    core.was_ready = core.was_ready or all(view.has_content for view in core.views.copy())
    return core.was_ready and not core.is_closed and os.getpid() not in core.shutdowns
