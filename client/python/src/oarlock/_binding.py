"""The cluster to which a client is bound, and the rules for changing it. They use no clock and no network.

`docs/internals/client-libraries.md` has the rules, and `tests/clients/binding_vectors.json` the cases that
all clients pass.
"""

from collections.abc import Sequence
from typing import Literal, NamedTuple, TypeAlias

ChangeKind: TypeAlias = Literal["failover", "recovery", "replacement"]

# Seconds for which the own cluster must fail before a client follows a recovery or a replacement.
_OUTAGE_MIN = 5.0


class ClusterIdentity(NamedTuple):
    """The response of `Identity.Identify`. A member of release 0.4 that tells nothing has the cluster id 0."""

    lineage: str = ""
    origin: int = 0
    timeline: int = 0
    cluster_id: int = 0
    revision: int = 0
    has_leader: bool = True
    members: int = 0

    def __str__(self) -> str:
        if self.is_unknown:
            return "an unknown cluster"
        return f"lineage {self.lineage or 'none'}, origin {self.origin:x}, timeline {self.timeline}"

    @property
    def is_unknown(self) -> bool:
        return self.cluster_id == 0

    def may_be_same_cluster(self, other: "ClusterIdentity") -> bool:
        """A member that is behind may lack the lineage, and takes the cluster id for the origin."""
        if self.is_unknown or other.is_unknown:
            return self.lineage == other.lineage
        may_have_same_lineage = self.lineage == other.lineage or not self.lineage or not other.lineage
        return may_have_same_lineage and (self.origin == other.origin or self.cluster_id == other.cluster_id)

    def is_later_than(self, other: "ClusterIdentity") -> bool:
        # Two groups that cannot hear each other may begin the same timeline, and then the higher cluster id wins.
        # Without a leader, a member with another id may only be on its way to the next timeline.
        wins_tie = self.has_leader and self.cluster_id > other.cluster_id
        return self.timeline > other.timeline or (self.timeline == other.timeline and wins_tie)


class EndpointAnswer(NamedTuple):
    identity: ClusterIdentity
    # Whether the endpoint is from the client's settings, and not discovered.
    is_given: bool


class ClusterBinding:
    def __init__(self, given_count: int, pinned_lineage: str | None) -> None:
        self._given_count = given_count
        self.pinned_lineage = pinned_lineage
        self.own: ClusterIdentity | None = None
        # The first failure since a member of the own cluster has answered, and since one has shown a leader.
        self._silent_since: float | None = None
        self._leaderless_since: float | None = None

    @property
    def is_in_outage(self) -> bool:
        """If true, the client must ask again soon, or a much later failure would count as part of the same outage."""
        return self._leaderless_since is not None

    def note_failure(self, now: float) -> None:
        if self.own is None:
            return
        if self._silent_since is None:
            self._silent_since = now
        if self._leaderless_since is None:
            self._leaderless_since = now

    def check(self, answer: EndpointAnswer) -> Literal["use", "skip", "failover"]:
        """Decides about one member. Recoveries and replacements need `choose`."""
        seen, own = answer.identity, self.own
        # A member without the lineage may only be behind, but a new cluster with equal settings looks the same.
        if own is None or (own.lineage and seen.lineage != own.lineage):
            return "skip"

        verdict: Literal["use", "failover"] = "use"
        if seen.is_unknown or own.is_unknown:
            # Nothing can be compared. Only the settings can say which cluster is meant.
            if own.is_unknown and answer.is_given:
                self.own = seen
        elif seen.cluster_id == own.cluster_id:
            # The member may be behind, so no number goes back.
            self.own = seen if seen.revision >= own.revision else own._replace(lineage=seen.lineage)
        elif seen.origin == own.origin and seen.is_later_than(own):
            self.own = seen
            verdict = "failover"
        else:
            return "skip"

        self._silent_since = None
        if seen.has_leader:
            self._leaderless_since = None
        return verdict

    def choose(self, answers: Sequence[EndpointAnswer], now: float) -> tuple[int, ChangeKind | None] | None:
        """Decides after a survey. Returns the position of the member to use, and the change that this means."""
        if self.own is None:
            first = self._most_frequent(answers)
            if first is None:
                return None
            self.own = answers[first].identity
            return first, None

        # The survey counts as a failure, until an answer of the own cluster takes that back.
        self.note_failure(now)
        verdicts = [self.check(answer) for answer in answers]
        if failovers := [position for position, verdict in enumerate(verdicts) if verdict == "failover"]:
            return failovers[-1], "failover"

        # Members of earlier timelines are of no use, but they show that the client's data has not been replaced.
        own = self.own
        if any((seen.lineage, seen.origin) == (own.lineage, own.origin) for seen, _ in answers):
            self._silent_since = None

        for position, answer in enumerate(answers):
            seen = answer.identity
            may_follow = answer.is_given and seen.has_leader
            if may_follow and (self._is_recovery(own, seen, now) or self._is_replacement(own, answer, answers, now)):
                self.own = seen
                self._silent_since = self._leaderless_since = None
                return position, "replacement" if own.lineage and seen.lineage != own.lineage else "recovery"
        return (verdicts.index("use"), None) if "use" in verdicts else None

    def has_majority(self, answers: Sequence[EndpointAnswer]) -> bool:
        """Returns whether more than half of the given endpoints have shown one cluster that the client may use."""
        return any(2 * self._support(answer, answers) > self._given_count for answer in answers)

    def _most_frequent(self, answers: Sequence[EndpointAnswer]) -> int | None:
        """Returns the most advanced member of the cluster that the given endpoints show most often; None for a tie."""
        supports = [self._support(answer, answers) for answer in answers]
        most = max(supports, default=0)
        winners = {position: answers[position].identity for position, count in enumerate(supports) if count == most}
        if not most or not all(a.may_be_same_cluster(b) for a in winners.values() for b in winners.values()):
            return None

        def rank(position: int) -> tuple[int, bool, bool, bool]:
            seen = winners[position]
            return seen.timeline, bool(seen.lineage), not seen.is_unknown, seen.has_leader

        return max(winners, key=rank)

    def _support(self, answer: EndpointAnswer, answers: Sequence[EndpointAnswer]) -> int:
        """Returns the number of given endpoints that agree with an answer, or 0 if the client may not move to it."""

        def counts(one: EndpointAnswer) -> bool:
            return one.is_given and self.pinned_lineage in (None, one.identity.lineage)

        if not counts(answer):
            return 0
        return sum(counts(other) and answer.identity.may_be_same_cluster(other.identity) for other in answers)

    def _is_recovery(self, own: ClusterIdentity, seen: ClusterIdentity, now: float) -> bool:
        has_same_data = own.lineage in ("", seen.lineage)
        is_ahead = seen.origin != own.origin and seen.revision > own.revision
        return has_same_data and is_ahead and _has_lasted(self._leaderless_since, now)

    def _is_replacement(
        self, own: ClusterIdentity, answer: EndpointAnswer, answers: Sequence[EndpointAnswer], now: float
    ) -> bool:
        # A single member shows no lineage for a moment after its start, while it applies its log.
        may_be_own = answer.identity.cluster_id == own.cluster_id and not answer.identity.lineage
        support = self._support(answer, answers)
        # If a given endpoint is only silent, the member may be restarting there.
        is_overwritten = own.members == 1 and support == self._given_count and not may_be_own
        is_gone = _has_lasted(self._silent_since, now) or (self._silent_since is not None and is_overwritten)
        return self.pinned_lineage is None and is_gone and 2 * support > self._given_count


def _has_lasted(since: float | None, now: float) -> bool:
    return since is not None and now - since >= _OUTAGE_MIN
