"""The promise that every play checks: a program never believes that it has what the cluster has given to another."""

from dataclasses import dataclass

from .trace import Json, Trace

# Capacity of a read/write lock: a reader takes 1, and a writer all of it.
READERS_MAX = 4096


@dataclass
class Hold:
    """A lock, a lead, or one run of the work on a shard. Times are those of the drivers."""

    label: str
    resource: str
    weight: int = 1
    capacity: int = 1
    token: int = 0
    granted_at: int | None = None
    # Start of the last check that succeeded.
    valid_at: int = 0
    # Time at which the program was first told that it does not have the hold.
    ended_at: int | None = None
    # An operator or a preempting candidate may take the hold away. Its program can learn of that only afterwards.
    may_be_taken: bool = False

    @classmethod
    def requested_by(cls, label: str, request: Json) -> "Hold":
        hold = cls(label, request["name"])
        match request["call"]:
            case "semaphore":
                hold.weight = request["weight"]
                hold.capacity = request["capacity"]
            case "read_lock":
                hold.capacity = READERS_MAX
            case "write_lock":
                hold.weight = hold.capacity = READERS_MAX
        return hold

    def record_valid(self, at: int) -> None:
        self.valid_at = max(self.valid_at, at)

    def record_end(self, at: int) -> None:
        self.ended_at = min(self.ended_at or at, at)


def violations(holds: list[Hold], trace: Trace) -> list[str]:
    """Describes every successful check that began after the hold's end, or after the grant to a successor."""
    found = [
        f"{hold.label} ended at {trace.seconds(hold.ended_at):.3f}, but passed a check at {trace.seconds(hold.valid_at):.3f}"
        for hold in holds
        if hold.ended_at is not None and hold.valid_at > hold.ended_at
    ]
    predecessors: dict[str, list[Hold]] = {}
    for hold in sorted(holds, key=lambda hold: (hold.token, hold.granted_at or 0)):
        if hold.granted_at is None:
            continue
        earlier = predecessors.setdefault(hold.resource, [])
        overlapping = [other for other in earlier if other.valid_at > hold.granted_at and not other.may_be_taken]
        if hold.weight + sum(other.weight for other in overlapping) > hold.capacity:
            checks = ", ".join(f"{other.label} passed a check at {trace.seconds(other.valid_at):.3f}" for other in overlapping)
            found.append(f"{hold.label} was granted at {trace.seconds(hold.granted_at):.3f}, but {checks}")
        earlier.append(hold)
    return found
