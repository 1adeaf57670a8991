"""The members that a client knows, and the one that it uses."""

import contextlib
import math
import threading
from collections.abc import Sequence
from dataclasses import dataclass, field

from ._attempts import LogClock
from ._binding import ClusterIdentity
from ._concurrency import Outcome, Signal, logger, now
from ._errors import Invalid
from ._settings import Endpoint, parse_endpoint
from ._wire import Json


@dataclass(frozen=True, eq=False, slots=True)
class Generation:
    """The time between two recoveries or replacements. Revisions, sessions and log times of others mean nothing."""

    number: int
    # The number of replacements before it. Generations with the same number have the same data.
    replacements: int
    log_clock: LogClock
    # The release level and the time of that answer, by cluster id. A failover may lead to a site that is behind.
    levels: dict[int, tuple[int, float]] = field(default_factory=dict)


@dataclass(eq=False, slots=True)
class Choice:
    """The use of one member, until the client moves on. Many calls may fail at once, but they move it only once."""

    endpoint: Endpoint
    ended: Signal = field(default_factory=Signal)
    # Set when the member has shown that it belongs to the client's cluster. Until then, it gets no other request.
    link: "Link | None" = None
    linking: "Outcome[Link] | None" = None
    # Keeps the connection that has answered `Identify` for the keep-alives.
    is_for_keep_alives: bool = False


@dataclass(frozen=True, eq=False, slots=True)
class Link:
    choice: Choice = field(repr=False)
    identity: ClusterIdentity
    generation: Generation

    @property
    def expected_cluster(self) -> str:
        """The header with which any other cluster refuses a request, for example behind a load balancer."""
        return "" if self.identity.is_unknown else f"{self.identity.lineage}/{self.identity.cluster_id}"


class Members:
    def __init__(self, given: Sequence[Endpoint], predecessor: "Members | None" = None) -> None:
        self._mutex = threading.RLock()
        self._given = list(given)
        self.known: list[Endpoint] = list(predecessor.known if predecessor else given)
        self.has_several_sites = False
        self._sites: dict[Endpoint, str] = {}
        self._own_sites: set[str] = set()
        # Endpoints at other sites.
        self._far: set[Endpoint] = set()
        # Endpoints that have failed since the last successful call.
        self._failed: set[Endpoint] = set()
        # The time of each endpoint's last successful call. An endpoint that was never tried is missing.
        self._succeeded_at: dict[Endpoint, float] = {}
        self.current: Choice = Choice(predecessor.current.endpoint if predecessor else self.known[0])

    def succeeded(self, endpoint: Endpoint) -> None:
        self._succeeded_at[endpoint] = now()
        self._failed = set()

    def failed(self, choice: Choice, *, was_reached: bool) -> bool:
        """Moves to the next member, at the own site if possible. Returns whether this call has moved the client."""
        with self._mutex:
            if choice is not self.current:
                return False
            self._failed.add(choice.endpoint)
            self._succeeded_at.setdefault(choice.endpoint, -math.inf)
            position = self.known.index(choice.endpoint) if choice.endpoint in self.known else -1
            others = self.known[position + 1 :] + self.known[: max(position, 0)]
            if self._failed.issuperset(others):
                self._failed = set()
            if not was_reached and choice.endpoint not in self._given:
                # Behind a load balancer or a tunnel, no discovered address may be reachable.
                others = [endpoint for endpoint in others if endpoint in self._given]
            self.move_to(Choice(min(others, key=self._rank, default=choice.endpoint)))
            return True

    def renew(self, choice: Choice) -> None:
        """Drops the connections of a choice, and keeps its endpoint."""
        with self._mutex:
            if choice is self.current:
                self.move_to(Choice(choice.endpoint))

    def _rank(self, endpoint: Endpoint) -> tuple[bool, bool, float]:
        # The latest success wins. In plain rotation, a busy cluster would send the client back to a member that is cut
        # off at every other slow response.
        return endpoint in self._failed, endpoint in self._far, -self._succeeded_at.get(endpoint, math.inf)

    def move_to(self, choice: Choice) -> None:
        with self._mutex:
            previous, self.current = self.current, choice
        if previous is not choice:
            previous.ended.set()

    def forget_discovered(self) -> None:
        with self._mutex:
            self.known = list(self._given)
            self.has_several_sites = False
            self._sites = {}
            self._own_sites = set()
            self._far = set()

    def may_miss_failover(self) -> bool:
        """Returns whether another site may take over at a given endpoint, while the member in use goes on serving."""
        if not self.has_several_sites:
            return False
        in_use, sites = self.current.endpoint, self._sites
        others = (endpoint for endpoint in self._given if endpoint != in_use)
        return any(endpoint not in sites or sites[endpoint] != sites.get(in_use) for endpoint in others)

    def nearer(self) -> list[Endpoint]:
        """Returns the endpoints of the own site, if a member of another site is in use."""
        if self.current.endpoint not in self._far:
            return []
        return [endpoint for endpoint in self.known if endpoint not in self._far]

    def learn(self, response: Json) -> None:
        """Takes in the response of `ListMembers`."""
        members = response.get("members", [])
        sites = {endpoint: member.get("site", "") for member in members for endpoint in self._endpoints_of(member)}
        asked = response.get("header", {}).get("member_id")
        with self._mutex:
            given_sites = {sites[endpoint] for endpoint in self._given if endpoint in sites}
            if given_sites:
                self._own_sites = given_sites
            elif self._own_sites.isdisjoint(sites.values()):
                # A load balancer or another name has led to this member.
                self._own_sites = {member.get("site", "") for member in members if member.get("id") == asked}
            self._sites = sites
            self._far = {endpoint for endpoint, site in sites.items() if site not in self._own_sites}
            self.known = list(dict.fromkeys([*self._given, *sites, self.current.endpoint]))
        logger.debug("the cluster reports %d endpoints", len(sites))

    def _endpoints_of(self, member: Json) -> list[Endpoint]:
        # Passwords and tokens go to these endpoints, too.
        needs_tls = all(endpoint.is_secure for endpoint in self._given)
        endpoints = []
        for url in member.get("client_urls", []):
            with contextlib.suppress(Invalid):
                endpoints.append(parse_endpoint(url, "https" if needs_tls else "http"))
        return [endpoint for endpoint in endpoints if endpoint.is_secure or not needs_tls]
