"""The list of scenarios, which the decorator `scenario` fills."""

import enum
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from .clusters import Cluster
from .drivers import MAIN_DRIVERS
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


SCENARIOS: list[Scenario] = []


def scenario(
    cluster: type[Cluster] = Cluster,
    sharing: Sharing = Sharing.SHARED_CLUSTER,
    drivers: tuple[str, ...] = MAIN_DRIVERS,
    *,
    is_slow: bool = False,
) -> Callable[[Steps], Steps]:
    """Registers a scenario as `FILE::FUNCTION`. Slow ones start first, so that the run does not end with waiting for them."""

    def register(steps: Steps) -> Steps:
        name = f"{steps.__module__.rpartition('.')[2]}::{steps.__name__}"
        SCENARIOS.append(Scenario(name, steps, cluster, sharing, drivers, is_slow))
        return steps

    return register
