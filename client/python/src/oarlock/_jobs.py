"""The steps of `once` that both clients share: the decision to run, and the record of the result."""

import contextlib
import math
from collections.abc import Callable
from typing import Self, TypeVar

from . import _lock_specs
from ._call import FIRST_ATTEMPT, Call
from ._concurrency import logger, now, retry_pause
from ._errors import Error, Exhausted, Fenced, Invalid, NotHeld, is_temporary, shutdown_error
from ._fallback.jobs import JobRecordKey
from ._kv import fence_after_replacement
from ._runtime import Runtime
from ._session import HoldState
from ._wire import Json, get_int, integer, milliseconds, positive_seconds, seconds

_Result = TypeVar("_Result")
_NAME_BYTES_MAX = 1010


class _JobCalls:
    def __init__(self, run: Json) -> None:
        self._run = run

    def begin(self, call: Call) -> Json:
        return call.repeatable("Jobs/Begin", {"run": self._run}, has_effect="token" in self._run)

    def end(self, call: Call, result: str) -> None:
        call.repeatable("Jobs/End", {"run": self._run, "result": result}, has_effect=True)


class JobRun:
    """One call of `once`. The caller holds the lock inside this object's block, again and again until `is_decided`."""

    def __init__(self, runtime: Runtime, name: str, slot: str, settings: Json, wait: float | None) -> None:
        if not isinstance(name, str) or not isinstance(slot, str):
            raise TypeError("name and slot must be str")
        self._name = f"{name}/{slot}"
        # Without a slot, the job would run only once in its life.
        if not name or not slot or "/" in slot or len(self._name.encode(errors="replace")) > _NAME_BYTES_MAX:
            raise Invalid(
                f"a run needs a name, and a slot without a slash, with at most {_NAME_BYTES_MAX} bytes in all"
            )
        if runtime.stopping.is_set:
            raise shutdown_error()
        self._runtime = runtime
        self._run = {"name": self._name, **settings}
        self._retry_time = math.inf if wait is None else max(seconds("wait", wait), runtime.settings.session_timeout)
        self.lock_spec = _lock_specs.mutex(f"/oarlock/once/{self._name}", b"", 0)
        self.is_decided = False
        # The number of this process's attempt; 0 if it makes none.
        self.attempt = 0
        self._has_locked = False
        self._is_done = False
        self._record: _JobCalls | JobRecordKey = _JobCalls(self._run)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, exc_type: object, error: BaseException | None, traceback: object) -> bool:
        """Swallows a loss of the lock before the function has begun, or after the run is done."""
        was_held = self._has_locked
        self._has_locked = False
        return was_held and isinstance(error, NotHeld | Fenced) and (self._is_done or not self.is_decided)

    def look(self, call: Call) -> None:
        """Lets replicas that come after the run's end do without the lock, so that they cannot block each other."""
        try:
            self.is_decided = self._record_of(call, self._run).begin(call).get("decision") == "DONE"
        except Error as error:
            # The lock waits through an outage.
            if not is_temporary(error):
                raise

    def begin(self, call: Call, hold: HoldState) -> None:
        self._has_locked = True
        if self._runtime.stopping.is_set:
            raise shutdown_error()
        fence_after_replacement(call, hold)
        self._record = self._record_of(call, {**self._run, "token": str(hold.guard.token)})
        response = self._through_outage(call, self._record.begin)
        decision = response.get("decision")
        if decision == "EXHAUSTED":
            raise Exhausted(
                f"{self._name} has not succeeded, and no attempt is left. "
                f"To run it again, delete the key {self.lock_spec.name}",
                "EXHAUSTED",
            )
        self._is_done = decision == "DONE"
        if decision == "RUN":
            if not hold.valid_for():
                raise NotHeld(hold.guard.name, hold.cause or "unconfirmed")
            self.attempt = get_int(response, "attempt")
        self.is_decided = True

    def succeeded(self, call: Call, hold: HoldState) -> None:
        fence_after_replacement(call, hold)
        self._through_outage(call, lambda renewed: self._record.end(renewed, "DONE"))
        self._is_done = True

    def failed(self, hold: HoldState, error: BaseException) -> None:
        """Makes only one call. Without it, the run counts as crashed, and is repeated all the same."""
        if not hold.valid_for():
            return
        result = "FAILED" if isinstance(error, Exception) and not hold.stop.is_set else "INTERRUPTED"
        call = self._runtime.transport.call(None if isinstance(error, Exception) else FIRST_ATTEMPT)
        fence_after_replacement(call, hold)
        with contextlib.suppress(Error):
            self._record.end(call, result)

    def _record_of(self, call: Call, run: Json) -> _JobCalls | JobRecordKey:
        return JobRecordKey(self.lock_spec.name, run) if call.needs_fallback() else _JobCalls(run)

    def _through_outage(self, call: Call, step: Callable[[Call], _Result]) -> _Result:
        """No session expires without a majority, so the step can succeed even if the lock counts as lost by then."""
        deadline = now() + self._retry_time
        while True:
            try:
                return step(call.renewed())
            except Error as error:
                if not is_temporary(error) or call.is_cancelled or now() >= deadline:
                    raise
                logger.warning("cannot record the run %s, and will try again: %s", self._name, error)
            self._runtime.closed.wait(retry_pause())


def run_settings(attempts: int | None, keep: float | None, expect_every: float | None) -> Json:
    settings = {}
    if attempts is not None:
        settings["attempts"] = integer("attempts", attempts, 1, 2**32 - 1)
    if keep is not None:
        settings["keep_ms"] = (
            str(2**64 - 1) if keep == math.inf else milliseconds("keep", positive_seconds("keep", keep))
        )
    if expect_every is not None:
        settings["expect_every_ms"] = milliseconds("expect_every", positive_seconds("expect_every", expect_every))
    return settings
