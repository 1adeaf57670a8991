"""The members that a client knows, and the one that it uses."""

import contextlib
import math
import threading
from collections.abc import Sequence
from dataclasses import dataclass, field

from ._concurrency import Signal, logger, now
from ._errors import Invalid
from ._settings import Endpoint, parse_endpoint
from ._wire import Json


@dataclass(frozen=True, eq=False, slots=True)
class Choice:
    """The use of one member, until the client moves on. Many calls may fail at once, but they move it only once."""

    endpoint: Endpoint
    ended: Signal = field(default_factory=Signal)


class Members:
    def __init__(self, given: Sequence[Endpoint]) -> None:
        self._mutex = threading.RLock()
        self._given = list(given)
        self.known = list(given)
        self._own_sites: set[str] = set()
        # Endpoints at other sites.
        self._far: set[Endpoint] = set()
        # Endpoints that have failed since the last successful call.
        self._failed: set[Endpoint] = set()
        # The time of each endpoint's last successful call. An endpoint that was never tried is missing.
        self._succeeded_at: dict[Endpoint, float] = {}
        self.current = Choice(self.known[0])

    def succeeded(self, endpoint: Endpoint) -> None:
        self._succeeded_at[endpoint] = now()
        self._failed = set()

    def failed(self, choice: Choice) -> bool:
        """Moves to the next member, at the own site if possible. Returns whether this call has moved the client."""
        with self._mutex:
            if choice is not self.current or len(self.known) == 1:
                return False
            self._failed.add(choice.endpoint)
            self._succeeded_at.setdefault(choice.endpoint, -math.inf)
            position = self.known.index(choice.endpoint)
            others = self.known[position + 1 :] + self.known[:position]
            if self._failed.issuperset(others):
                self._failed = set()
            self.move_to(min(others, key=self._rank))
            return True

    def _rank(self, endpoint: Endpoint) -> tuple[bool, bool, float]:
        # The latest success wins. In plain rotation, a busy cluster would send the client back to a member that is cut
        # off at every other slow response.
        return endpoint in self._failed, endpoint in self._far, -self._succeeded_at.get(endpoint, math.inf)

    def move_to(self, endpoint: Endpoint) -> None:
        with self._mutex:
            if endpoint not in self.known:
                return
            previous = self.current
            self.current = Choice(endpoint)
        previous.ended.set()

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
