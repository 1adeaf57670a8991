"""The rules by which a write is repeated, without I/O.

A call may send several copies of its write, and a copy can wait for any time in the network or in a paused member.
While a copy may have an effect, all further copies get its deadline. The cluster remembers the write's outcome until
then, and refuses the write from then on. So the write happens at most once.
"""

from ._concurrency import now
from ._errors import Error, Rejected, Unknown

# Seconds that a deadline allows for an estimate of the log time that is too low.
_MARGIN = 5.0
_VALIDITY_MAX = 3600.0


class LogClock:
    """The client's estimate of the cluster's log time. A cluster with members before release 0.4 reports 0."""

    def __init__(self) -> None:
        self._reading: tuple[int, float] | None = None

    @property
    def is_known(self) -> bool:
        return self._reading is not None

    def set(self, log_time_ms: int) -> None:
        """Records a time that is current. It may be below the estimate: log time stands still without a leader."""
        self._reading = (log_time_ms, now())

    def set_first(self, log_time_ms: int) -> None:
        """Records the time of a member that may be behind, unless a time is known."""
        if self._reading is None or self._reading[0] == 0:
            self.set(log_time_ms)

    def estimate_ms(self) -> int:
        log_time_ms, received = self._reading or (0, 0.0)
        return log_time_ms and log_time_ms + int((now() - received) * 1000)


class WriteAttempts:
    """The copies of one write that may have an effect, and their deadline."""

    def __init__(self) -> None:
        self._undecided = 0
        self._not_after_ms = 0
        # The reason why the first copy without an outcome has none.
        self._doubt = ""

    @property
    def may_have_effect(self) -> bool:
        return self._undecided > 0

    def begin_copy(self, log_time_ms: int, time_left: float) -> int:
        """Records that a copy is sent, and returns its deadline in log time; 0 for none."""
        if not self.may_have_effect:
            self._not_after_ms = log_time_ms and log_time_ms + int((min(time_left, _VALIDITY_MAX) + _MARGIN) * 1000)
        self._undecided += 1
        return self._not_after_ms

    def copy_failed(self, error: Error) -> None:
        assert self._undecided > 0, "only a copy that was sent can fail"
        if isinstance(error, Unknown):
            self._doubt = self._doubt or error.message
        else:
            self._undecided -= 1

    def final_error(self, error: Error) -> Error:
        """Returns the error of the whole call, given that of its last copy."""
        # The cluster stores a rejection as the write's outcome, so all copies get it. But it checks some permissions
        # before it looks the outcome up.
        is_outcome = isinstance(error, Rejected) and error.code != "PERMISSION_DENIED"
        if is_outcome or not self.may_have_effect:
            return error
        if isinstance(error, Unknown):
            return error if error.code else Unknown(f"{error}; the write may have happened")
        unknown = Unknown(
            f"the write may have happened: an attempt got no outcome ({self._doubt}), and a later one failed ({error})"
        )
        unknown.__cause__ = error
        return unknown
