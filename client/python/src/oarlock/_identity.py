"""Asks members which cluster they belong to before the client uses them, and follows the cluster's changes."""

import contextlib
import functools
import math
import threading
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, TypeVar

from ._attempts import LogClock
from ._binding import ChangeKind, ClusterBinding, ClusterIdentity, EndpointAnswer
from ._concurrency import Outcome, RetryLog, Signal, logger, now, start_thread
from ._errors import WRONG_CLUSTER, Error, NotProposed, Unknown, is_temporary, needs_login
from ._events import ClusterChanged, MemberChanged
from ._members import Choice, Generation, Link
from ._requests import IDENTIFY, SITES_STATUS, Attempt
from ._settings import Endpoint
from ._wire import Json, cluster_of, get_int, revision_of

if TYPE_CHECKING:
    from ._transport import Transport

_Result = TypeVar("_Result")

# Seconds that a survey may take, and between the starts of two.
_SURVEY_TIME = 1.0
_BACKGROUND_INTERVAL = 5.0
# Seconds for which the first survey waits for a majority, after the first answer.
_MAJORITY_WAIT = 0.25
# Seconds between first surveys, for each endpoint. This keeps them below ten connections a second.
_FIRST_SURVEY_PAUSE = 0.15


def _in_background(name: str, function: Callable[[], _Result], outcome: Outcome[_Result]) -> None:
    try:
        start_thread(name, lambda: outcome.run(function))
    except RuntimeError:
        # The interpreter is exiting, and starts no more threads.
        outcome.run(function)


class ClusterTracker:
    """The binding of one transport. Its own threads ask the members, so an interrupt leaves nothing half done."""

    def __init__(self, transport: "Transport", predecessor: "ClusterTracker | None") -> None:
        self._transport = transport
        self._members = transport.members
        self._given = transport.settings.endpoints
        self._mutex = threading.RLock()
        self._binding = ClusterBinding(len(self._given), transport.settings.lineage)
        self.generation = Generation(0, 0, LogClock())
        if predecessor:
            self._binding.own = predecessor._binding.own
            self.generation = predecessor.generation
        # Called without a mutex, after a recovery or a replacement.
        self.on_new_generation: Callable[[], None] = lambda: None
        # Why the latest member was skipped, if none was accepted since.
        self.refusal: Error | None = None
        self._log = RetryLog()
        self._next_survey = -math.inf
        self._is_watching = False
        self._reported: Endpoint | None = None

    @property
    def cluster_id(self) -> int:
        """The id of the client's cluster; 0 until it is known."""
        own = self._binding.own
        return own.cluster_id if own else 0

    def link(self, choice: Choice, deadline: float) -> Link:
        """Returns the link of a choice, or of the member to which its answer has led. Callers share one request."""
        if choice.link:
            return choice.link
        # A caller that is in a hurry must not end the request for the others.
        limit = max(deadline, now() + self._transport.settings.timeout)
        started = Outcome[Link]()
        try:
            with self._mutex:
                if choice.linking is None or (choice.linking.is_set and not choice.link):
                    choice.linking = started
                linking = choice.linking
            if linking is started:
                _in_background("identify", lambda: self._establish(choice, limit), started)
        except BaseException:
            started.finish(NotProposed("the call was interrupted", "UNAVAILABLE"))
            raise
        if not linking.wait(deadline - now()):
            raise NotProposed(f"{choice.endpoint.url} did not answer: no response in time", "UNAVAILABLE")
        return linking.result()

    def is_outdated(self, link: Link) -> bool:
        """Returns whether the client has changed its cluster since it made a link."""
        own = self._binding.own
        is_other = own is not None and not own.is_unknown and link.identity.cluster_id not in (0, own.cluster_id)
        return is_other or link.generation is not self.generation

    def note_failure(self) -> None:
        with self._mutex:
            self._binding.note_failure(now())
        self.watch_if_needed()

    def watch_if_needed(self) -> None:
        if self._is_watching or not self._needs_watching():
            return
        with contextlib.suppress(RuntimeError):
            start_thread("survey", self._watch)

    def link_if_leading(self, choice: Choice) -> Link | None:
        """Asks a member that is not in use. Returns its link if it is of the client's cluster, and knows a leader."""
        identity = self._identify(choice, now() + _SURVEY_TIME)
        link = self._check(choice, identity)
        return link if identity.has_leader else None

    def report_member(self, link: Link) -> None:
        choice = link.choice
        if choice.endpoint != self._reported and choice is self._members.current:
            self._reported = choice.endpoint
            self._transport.events.queue(MemberChanged(choice.endpoint.url))

    def _establish(self, choice: Choice, deadline: float) -> Link:
        is_first = self._binding.own is None
        identity = self._bind(choice, deadline) if is_first else self._identify(choice, deadline)
        link = self._check(choice, identity)
        if link is None and not is_first and choice.endpoint in self._given:
            link = self._survey(self._members.known, {choice: identity})
        if link is None:
            raise self._refuse(self._why_skipped(choice.endpoint, identity))
        self.refusal = None
        return link

    def _check(self, choice: Choice, identity: ClusterIdentity) -> Link | None:
        with self._mutex:
            verdict = self._binding.check(self._answer(choice, identity))
            if verdict == "skip":
                return None
            if verdict == "use":
                return self._accept(choice, identity)
            link = self._move(choice, identity, verdict)
        self._announce(verdict, link)
        return link

    def _bind(self, first: Choice, deadline: float) -> ClusterIdentity:
        """Chooses the client's first cluster. Returns the answer of the member that the client would like to use."""
        if len(self._given) == 1:
            identity = self._identify(first, deadline)
            self._choose_first({first: identity})
            return identity

        self._transport.closed.wait(self._next_survey - now())
        self._next_survey = now() + min(_FIRST_SURVEY_PAUSE * len(self._given), _SURVEY_TIME)
        others = [Choice(endpoint) for endpoint in self._given if endpoint != first.endpoint]
        survey = _Survey([first, *others], lambda choice: self._identify(choice, deadline))
        try:
            survey.wait(deadline, bool)
            survey.wait(now() + _MAJORITY_WAIT, lambda seen: self._binding.has_majority(self._answers(seen)))
            self._choose_first(survey.identities())
        finally:
            for choice in others:
                choice.ended.set()
        survey.outcomes[first].wait()
        return survey.outcomes[first].result()

    def _choose_first(self, seen: Mapping[Choice, ClusterIdentity]) -> None:
        with self._mutex:
            if self._binding.own is None:
                self._binding.choose(self._answers(seen), now())
            own = self._binding.own
        listing = "; ".join(f"{choice.endpoint.url} has {identity}" for choice, identity in seen.items())
        if own and not all(own.may_be_same_cluster(identity) for identity in seen.values()):
            self._log.write("the endpoints belong to different clusters, and the client uses %s: %s", own, listing)
        elif own is None and seen:
            pinned = self._binding.pinned_lineage
            if pinned and all(identity.lineage != pinned for identity in seen.values()):
                raise self._refuse(f"the lineage {pinned} is pinned, but {listing}. Correct the endpoints or `lineage`")
            raise self._refuse(f"the endpoints belong to different clusters: {listing}. Remove the wrong ones")

    def _survey(self, endpoints: Iterable[Endpoint], seen: Mapping[Choice, ClusterIdentity]) -> Link | None:
        """Asks several members, and follows a change. If `seen` has a skipped one, any usable member replaces it."""
        with self._mutex:
            if now() < self._next_survey:
                return None
            self._next_survey = now() + _SURVEY_TIME
        deadline = now() + _SURVEY_TIME
        asked = {choice.endpoint for choice in seen}
        choices = [Choice(endpoint) for endpoint in dict.fromkeys(endpoints) if endpoint not in asked]
        survey = _Survey(choices, lambda choice: self._identify(choice, deadline))
        survey.wait(deadline, lambda _: False)
        identities = {**seen, **survey.identities()}

        link, change = None, None
        with self._mutex:
            if chosen := self._binding.choose(self._answers(identities), now()):
                position, change = chosen
                choice, identity = list(identities.items())[position]
                if change or self._members.current in seen:
                    link = self._move(choice, identity, change)
        for choice in choices:
            if choice not in identities:
                self._transport.addresses.rotate(choice.endpoint)
            if link is None or choice is not link.choice:
                choice.ended.set()
        if link and change:
            self._announce(change, link)
        return link

    def _accept(self, choice: Choice, identity: ClusterIdentity) -> Link:
        choice.link = Link(choice, identity, self.generation)
        return choice.link

    def _move(self, choice: Choice, identity: ClusterIdentity, change: ChangeKind | None) -> Link:
        """Makes a member the one in use. That ends the streams at the former one."""
        if choice.ended.is_set:
            # A caller has given the member up while it was being asked.
            choice = Choice(choice.endpoint)
        if change in ("recovery", "replacement"):
            former = self.generation
            self.generation = Generation(former.number + 1, former.replacements + (change == "replacement"), LogClock())
            self._members.forget_discovered()
        link = self._accept(choice, identity)
        self._members.move_to(choice)
        self.refusal = None
        return link

    def _announce(self, change: ChangeKind, link: Link) -> None:
        identity, url = link.identity, link.choice.endpoint.url
        self._transport.events.queue(ClusterChanged(change, url, identity.lineage, identity.cluster_id))
        if change != "failover":
            self.on_new_generation()
        self._transport.backoff.reset()
        logger.warning("the client follows a %s of its cluster to %s (%s); writes may be lost", change, url, identity)

    def _why_skipped(self, endpoint: Endpoint, seen: ClusterIdentity) -> str:
        own = self._binding.own
        if own and seen.may_be_same_cluster(own):
            advice = "The member is behind, or a failover has left its site behind"
        elif endpoint not in self._given:
            advice = "Correct the members' --advertise-client-urls, or set discover=False"
        else:
            advice = "Correct the endpoints. To use that cluster, restart the program"
            advice += " with its `lineage`" if self._binding.pinned_lineage else ""
        return f"{endpoint.url} has {seen}, but the client's cluster has {own}. {advice}"

    def _refuse(self, message: str) -> Error:
        self.refusal = NotProposed(message, WRONG_CLUSTER)
        self._log.write("%s", message)
        return self.refusal._copy()

    def _needs_watching(self) -> bool:
        return self._binding.is_in_outage or self._members.may_miss_failover()

    def _watch(self) -> None:
        with self._mutex:
            if self._is_watching:
                return
            self._is_watching = True
        while not self._transport.closed.wait(_BACKGROUND_INTERVAL):
            with self._mutex:
                if not self._needs_watching():
                    self._is_watching = False
                    return
            # In an outage, the survey may lead to a recovery or a replacement, which needs all known addresses.
            members = self._members
            self._survey(members.known if self._binding.is_in_outage else [*self._given, members.current.endpoint], {})

    def _answer(self, choice: Choice, identity: ClusterIdentity) -> EndpointAnswer:
        return EndpointAnswer(identity, choice.endpoint in self._given)

    def _answers(self, seen: Mapping[Choice, ClusterIdentity]) -> list[EndpointAnswer]:
        return [self._answer(choice, identity) for choice, identity in seen.items()]

    def _identify(self, choice: Choice, deadline: float) -> ClusterIdentity:
        """Asks a member without credentials, because it may be a stranger's."""
        attempt = Attempt(choice, "", deadline)
        for method, parse in ((IDENTIFY, _parse_identity), (SITES_STATUS, _parse_sites)):
            try:
                return parse(self._transport.exchange(attempt, method, {}))
            except Unknown as error:
                raise NotProposed(error.message, error.code or "UNAVAILABLE") from None
            except Error as error:
                # Release 0.4 lacks the first method, and may want a login for the second.
                if is_temporary(error) and not needs_login(error):
                    raise
        return ClusterIdentity()


class _Survey:
    """Asks several members at once."""

    def __init__(self, choices: Iterable[Choice], identify: Callable[[Choice], ClusterIdentity]) -> None:
        self.outcomes = {choice: Outcome[ClusterIdentity]() for choice in choices}
        self._changed = Signal()
        for choice, outcome in self.outcomes.items():
            outcome.subscribe(self._changed.set)
            _in_background("identify", functools.partial(identify, choice), outcome)

    def identities(self) -> dict[Choice, ClusterIdentity]:
        identities = {}
        for choice, outcome in self.outcomes.items():
            if outcome.is_set:
                with contextlib.suppress(Error):
                    identities[choice] = outcome.result()
        return identities

    def wait(self, deadline: float, is_enough: Callable[[dict[Choice, ClusterIdentity]], bool]) -> None:
        while now() < deadline:
            self._changed.clear()
            if all(outcome.is_set for outcome in self.outcomes.values()) or is_enough(self.identities()):
                return
            self._changed.wait(deadline - now())


def _parse_identity(response: Json) -> ClusterIdentity:
    return ClusterIdentity(
        lineage=str(response.get("lineage", "")),
        origin=get_int(response, "origin"),
        timeline=get_int(response, "timeline"),
        cluster_id=get_int(response, "cluster_id"),
        revision=get_int(response, "revision"),
        has_leader=bool(response.get("has_leader")),
        members=get_int(response, "members"),
    )


def _parse_sites(response: Json) -> ClusterIdentity:
    """Takes the identity of a member of release 0.4 from its `Sites.Status`."""
    breaks = response.get("breaks")
    is_settled = "order" not in response and "successor" not in response
    return ClusterIdentity(
        origin=get_int(breaks[0], "cluster_id") if breaks else cluster_of(response),
        timeline=get_int(response, "timeline"),
        cluster_id=cluster_of(response),
        revision=revision_of(response),
        has_leader=get_int(response, "leader_id") != 0 and is_settled,
        members=len(response.get("members", [])),
    )
