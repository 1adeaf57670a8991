"""The growing pause between retries, which all calls and streams of a client share."""

import threading
from collections.abc import Callable, Sequence

from ._concurrency import WAIT_SLICE, Signal, now, random_between
from ._settings import Endpoint

# Seconds between two turns. Together with keep-alives, a client makes fewer than ten attempts a second.
_FIRST_PAUSE = 0.125
_LONGEST_PAUSE = 0.6
_GROWTH = 1.15
_JITTER = 1.5
# Seconds of failures after which the cluster counts as unreachable. An election takes less.
_UNREACHABLE_AFTER = 2.0


class _Outage:
    def __init__(self) -> None:
        self.began = self.failed_at = self.next_turn = now()
        self.pause = _FIRST_PAUSE
        self.causes: dict[Endpoint, str] = {}
        self.ended = Signal()


class Backoff:
    """From a failure until the cluster's next answer, retries take turns. That answer lets all of them go on."""

    def __init__(self) -> None:
        self._mutex = threading.RLock()
        self._outage: _Outage | None = None

    def failed(self, endpoint: Endpoint, cause: str) -> None:
        with self._mutex:
            outage = self._outage = self._outage or _Outage()
            outage.failed_at = now()
            outage.causes[endpoint] = cause

    def reset(self) -> None:
        outage, self._outage = self._outage, None
        if outage:
            outage.ended.set()

    def why_unreachable(self, endpoints: Sequence[Endpoint]) -> str:
        """Returns the causes if all endpoints have been failing for a while, and otherwise an empty string."""
        outage = self._outage
        if outage is None or outage.failed_at - outage.began < _UNREACHABLE_AFTER:
            return ""
        causes = [outage.causes.get(endpoint, "") for endpoint in endpoints]
        return "; ".join(dict.fromkeys(causes)) if all(causes) else ""

    def wait_for_turn(self, deadline: float, is_wanted: Callable[[], bool]) -> None:
        outage = self._outage
        began = now()
        while outage and outage is self._outage and is_wanted():
            with self._mutex:
                left = outage.next_turn - now()
                if left <= 0:
                    outage.next_turn = now() + random_between(outage.pause, outage.pause * _JITTER)
                    outage.pause = min(outage.pause * _GROWTH, _LONGEST_PAUSE)
                    return
            # Those who keep missing their turn look less often, so that a thousand threads do not wake for each one.
            outage.ended.wait(min(max(left, now() - began), WAIT_SLICE, deadline - now()))
