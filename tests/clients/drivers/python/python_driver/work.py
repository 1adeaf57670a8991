"""The work on a shard, a term, an item or a run, without the waiting and writing in which the drivers differ."""

import math
import time

import oarlock

from . import protocol
from .protocol import Failed, Hold, Json, emit


class Work:
    def __init__(self, name: str, hold: Hold, request: Json) -> None:
        self.name = name
        self.hold = hold
        self.key = request.get("key")
        self.lock = request.get("lock")
        self.error: Exception | None = None
        self._request = request
        self._end = time.monotonic() + request.get("seconds", math.inf)
        self._has_seen_stop = False
        self._has_seen_loss = False
        attempt = {"attempt": hold.attempt} if hasattr(hold, "attempt") else {}
        emit({"notice": "started", "hold": name, "token": hold.guard.token, **attempt})

    def begin_round(self) -> bool:
        """Reports the signals and the validity. Returns false after a loss."""
        if self.hold.stop.is_set() and not self._has_seen_stop:
            self._has_seen_stop = True
            emit({"notice": "stop", "hold": self.name})
            if "seconds" not in self._request:
                self._end = time.monotonic() + self._request.get("linger", 0)
        if self._report_loss():
            return False
        protocol.report_validity(self.name, self.hold)
        return True

    def is_over(self) -> bool:
        return self.error is not None or time.monotonic() >= self._end

    def finish(self) -> Exception | None:
        """Returns the error that the work passes to the library."""
        self._report_loss()
        cause = self.hold.cause
        error = self.error or (Failed("the work was told to fail") if self._request.get("fail") else None)
        emit({"notice": "stopped", "hold": self.name, "cause": cause, "error": error and protocol.describe(error)["error"]})
        return error or (oarlock.NotHeld(self.hold.name, cause) if cause else None)

    def _report_loss(self) -> bool:
        if self.hold.lost.is_set() and not self._has_seen_loss:
            self._has_seen_loss = True
            emit({"notice": "lost", "hold": self.name, "cause": self.hold.cause})
        return self._has_seen_loss
