"""The promises to an application that is deployed again and again. Times are seconds on the drivers' clock."""

import enum
import itertools
import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass


class WorkKind(enum.Enum):
    TERM = "term"
    SHARD = "shard"
    ITEM = "item"
    RUN = "run"


@dataclass
class InstanceProcess:
    """One start of an instance."""

    label: str
    # Time of the SIGKILL; None for a process that has had time to shut down.
    killed_at: float | None = None
    exit_code: int | None = None


@dataclass
class WorkRecord:
    kind: WorkKind
    resource: str
    process: InstanceProcess
    started_at: float
    # None if the process ended before the work.
    stopped_at: float | None = None
    # The cause of the hold's loss, or the error of a write.
    failure: str | None = None
    # True once the program knows that the cluster has the result: `once` has returned, or the worker has its next item.
    is_confirmed: bool = False

    @property
    def ended_at(self) -> float:
        return self.stopped_at or self.process.killed_at or math.inf


@dataclass(frozen=True)
class DeploymentRecord:
    number: int
    # Time by which every old process had ended, and every new one had got its calls.
    finished_at: float
    is_orderly: bool


def check_exits(processes: Iterable[InstanceProcess]) -> Iterator[str]:
    for process in processes:
        if process.killed_at is None and process.exit_code != 0:
            yield f"{process.label} exited with code {process.exit_code} after SIGTERM"


def check_work_finishes(works: Iterable[WorkRecord]) -> Iterator[str]:
    """Only SIGKILL cuts work off, and no hold ends under running work."""
    for work in works:
        if work.failure:
            yield f"{work.process.label} could not finish {work.resource}: {work.failure}"
        elif work.stopped_at is None and work.process.killed_at is None:
            yield f"{work.process.label} exited during its work on {work.resource}"


def repetitions(works: Iterable[WorkRecord]) -> Iterator[tuple[WorkRecord, WorkRecord]]:
    """Yields each attempt at an item or a run that has a successor, with that successor."""
    attempts = defaultdict(list)
    for work in sorted(works, key=lambda work: work.started_at):
        if work.kind in (WorkKind.ITEM, WorkKind.RUN):
            attempts[work.resource].append(work)
    for of_one_resource in attempts.values():
        yield from itertools.pairwise(of_one_resource)


def check_no_repetition(works: Iterable[WorkRecord]) -> Iterator[str]:
    """An item or a run begins again only after its process was killed before it could report the result."""
    for earlier, later in repetitions(works):
        killed_at = earlier.process.killed_at
        if killed_at is None or killed_at > later.started_at or earlier.is_confirmed:
            yield f"{earlier.resource} was done twice: by {earlier.process.label}, and by {later.process.label}"


def check_nothing_lost(works: Iterable[WorkRecord], due: Iterable[str]) -> Iterator[str]:
    """`due` has the items that the queue has accepted, and the runs that `once` has called done."""
    finished = {work.resource for work in works if work.stopped_at is not None and not work.failure}
    for resource in sorted(set(due) - finished):
        yield f"{resource} was never done"


def vacancies(works: Sequence[WorkRecord], resources: Iterable[str], at: float) -> dict[str, float]:
    """Returns for each shard or election how long after a time it had an owner again; 0 if it had one then."""
    lasting = [work for work in works if work.ended_at > at]
    starts = {name: [work.started_at for work in lasting if work.resource == name] for name in resources}
    return {name: max(min(times, default=math.inf) - at, 0) for name, times in starts.items()}


def check_owners_return(
    works: Sequence[WorkRecord], deployments: Iterable[DeploymentRecord], limits: dict[str, float]
) -> Iterator[str]:
    """`limits` has the longest allowed vacancy after a deployment, for each shard and election."""
    for deployment in deployments:
        for resource, seconds in vacancies(works, limits, deployment.finished_at).items():
            if seconds > limits[resource]:
                yield f"{resource} had no owner for {seconds:.1f} s after deployment {deployment.number}"
