"""The list of scenarios, which the decorator `scenario` fills."""

import enum
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from .clusters import Cluster, Installation
from .drivers import MAIN_DRIVERS
from .places import AtFollowingSite, Place
from .play import Play

Steps = Callable[[Play], Awaitable[None]]


class Sharing(enum.Enum):
    # Plays beside other scenarios, and so must not disturb the cluster.
    SHARED_CLUSTER = enum.auto()
    # Gets a new cluster, on which all drivers play at the same time.
    OWN_CLUSTER = enum.auto()
    # Plays only once, on a shared cluster, and chooses a driver for each actor.
    MIXED_DRIVERS = enum.auto()


@dataclass(frozen=True)
class Scenario:
    name: str
    steps: Steps
    cluster: type[Cluster]
    sharing: Sharing
    drivers: tuple[str, ...]
    is_slow: bool
    # The requirement of tests/skip that the steps or the cluster have.
    requirement: str | None
    # The place in which the scenario always plays, because that is its subject.
    only_in: type[Place] | None
    not_in: Mapping[type[Place], str]

    def why_not_in(self, place: type[Place]) -> str | None:
        """Returns the reason why the scenario cannot play in a place; None if it can."""
        if self.only_in:
            return None if place is self.only_in else f"it is about the place {self.only_in.name}"
        if place is not Place and self.cluster.fixed_place:
            return self.cluster.fixed_place
        if place is AtFollowingSite and self.cluster is Installation:
            return "the planned installation has one site"
        return self.not_in.get(place)

    def cluster_in(self, place: type[Place]) -> type[Cluster]:
        is_indifferent = self.cluster is Cluster and self.sharing is not Sharing.OWN_CLUSTER
        return place.shared_cluster() if is_indifferent else self.cluster


SCENARIOS: list[Scenario] = []


def scenario(
    cluster: type[Cluster] = Cluster,
    sharing: Sharing = Sharing.SHARED_CLUSTER,
    drivers: tuple[str, ...] = MAIN_DRIVERS,
    *,
    is_slow: bool = False,
    requirement: str | None = None,
    only_in: type[Place] | None = None,
    not_in: Mapping[type[Place], str] | None = None,
) -> Callable[[Steps], Steps]:
    """Registers a scenario as `FILE::FUNCTION`. Slow ones start first, so that the run does not end with waiting for them."""

    def register(steps: Steps) -> Steps:
        name = f"{steps.__module__.rpartition('.')[2]}::{steps.__name__}"
        needed = requirement or cluster.requirement or (only_in.requirement if only_in else None)
        SCENARIOS.append(Scenario(name, steps, cluster, sharing, drivers, is_slow, needed, only_in, not_in or {}))
        return steps

    return register
