"""The checks of a long run, beside `suite.invariant`, which looks for two holders at one time."""

import enum
import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from suite.invariant import Hold

# Each addition has an octal digit of a counter to itself. The digit shows how often the addition has happened, and the
# sum that an addition returns shows which others came before it.
DIGITS = 20


class WriteOutcome(enum.Enum):
    DONE = "done"
    FENCED = "fenced"
    NOT_DONE = "not done"
    UNKNOWN = "unknown"


@dataclass
class Addition:
    client: str
    key: str
    digit: int
    guard: Hold | None
    sent_at: int
    answered_at: float = math.inf
    outcome: WriteOutcome = WriteOutcome.UNKNOWN
    returned_sum: int = 0

    @property
    def delta(self) -> int:
        return 1 << (3 * self.digit)

    def times_in(self, counter: int) -> int:
        return counter // self.delta % 8


def check_exactly_once(additions: Iterable[Addition], stored: Mapping[str, int]) -> Iterator[str]:
    """Every addition has happened as often as its client said, and has returned a sum that its counter really had."""
    allowed = {WriteOutcome.DONE: (1,), WriteOutcome.UNKNOWN: (0, 1)}
    for addition in additions:
        counter = stored[addition.key]
        if addition.times_in(counter) not in allowed.get(addition.outcome, (0,)):
            yield f"reported as {addition.outcome.value}, but happened {addition.times_in(counter)} times: {addition}"
        is_earlier_value = addition.times_in(addition.returned_sum) == 1 and not addition.returned_sum & ~counter
        if addition.outcome is WriteOutcome.DONE and not is_earlier_value:
            yield f"returned {addition.returned_sum:#o}, which is no earlier value of {counter:#o}: {addition}"


def check_tokens(holds: Iterable[Hold]) -> Iterator[str]:
    """No token is given twice. Only the work on a shard may start again with the same one, under the same label."""
    first: dict[tuple[str, int], Hold] = {}
    for hold in holds:
        other = first.setdefault((hold.resource, hold.token), hold)
        if other.label != hold.label:
            yield f"one token for two holders: {other} and {hold}"


def check_fencing(holds: Sequence[Hold], additions: Iterable[Addition], stored: Mapping[str, int]) -> Iterator[str]:
    """A guarded addition happens only before those with higher tokens, and is fenced only after its hold has ended."""
    superseded_at: dict[tuple[str, int], float] = {}
    earliest: dict[str, float] = defaultdict(lambda: math.inf)
    for hold in sorted(holds, key=lambda hold: -hold.token):
        superseded_at.setdefault((hold.resource, hold.token), earliest[hold.resource])
        earliest[hold.resource] = min(earliest[hold.resource], hold.granted_at or math.inf)

    happened = defaultdict(list)
    for addition in additions:
        guard = addition.guard
        if guard is None:
            continue
        if addition.outcome is WriteOutcome.FENCED and guard.valid_at > addition.answered_at:
            yield f"a check succeeded after the token was fenced: {addition}"
        if addition.times_in(stored[addition.key]):
            happened[addition.key].append((guard.token, addition))
            if addition.sent_at > superseded_at[guard.resource, guard.token]:
                yield f"sent after a successor's grant, and not fenced: {addition}"
    for same_key in happened.values():
        for token, addition in same_key:
            for other_token, other in same_key:
                if other_token > token and other.times_in(addition.returned_sum):
                    yield f"happened after an addition with the token {other_token}: {addition}"


def check_items(holds: Iterable[Hold], puts: Mapping[str, WriteOutcome]) -> Iterator[str]:
    """Work begins only on items whose put may have happened."""
    for hold in holds:
        if puts.get(hold.resource) not in (WriteOutcome.DONE, WriteOutcome.UNKNOWN):
            yield f"work on an item that was not put: {hold}"


def check_runs(holds: Iterable[Hold], successes: Mapping[str, Sequence[int]]) -> Iterator[str]:
    """A run succeeds at most once, and does not begin again afterwards."""
    for run, times in successes.items():
        if len(times) > 1:
            yield f"{run} has succeeded {len(times)} times"
    for hold in holds:
        if any(time < (hold.granted_at or 0) for time in successes.get(hold.resource, ())):
            yield f"began after its run had succeeded: {hold}"
