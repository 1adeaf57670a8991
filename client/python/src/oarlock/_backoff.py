"""The growing pause between retries, which all calls and streams of a client share."""

import contextlib
import itertools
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
_RESUMING_MAX = 8


class _Outage:
    def __init__(self) -> None:
        self.began = self.failed_at = self.next_turn = now()
        self.pause = _FIRST_PAUSE
        self.causes: dict[Endpoint, str] = {}
        self.ended = Signal()


class Backoff:
    """From a failure until a majority's next answer, retries take turns. That answer lets all of them go on."""

    def __init__(self) -> None:
        self._mutex = threading.RLock()
        self._outage: _Outage | None = None
        self._slots = itertools.cycle([threading.RLock() for _ in range(_RESUMING_MAX)])

    @property
    def is_active(self) -> bool:
        return self._outage is not None

    def run_limited(self, resume: Callable[[], None], is_wanted: Callable[[], bool]) -> None:
        """Lets few streams resume at a time. If all did, some would time out, and the client would move again."""
        slot = next(self._slots)
        try:
            while is_wanted():
                if slot.acquire(timeout=random_between(WAIT_SLICE / 2, WAIT_SLICE)):
                    resume()
                    return
        finally:
            # Unlike a semaphore, this lock knows whether an interrupt came before or after it was acquired.
            with contextlib.suppress(RuntimeError):
                slot.release()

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
        while outage and outage is self._outage and is_wanted():
            with self._mutex:
                left = outage.next_turn - now()
                if left <= 0:
                    outage.next_turn = now() + random_between(outage.pause, outage.pause * _JITTER)
                    outage.pause = min(outage.pause * _GROWTH, _LONGEST_PAUSE)
                    return
            outage.ended.wait(min(left, deadline - now()))
