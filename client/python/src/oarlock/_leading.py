"""The rule by which `lead` decides whether to campaign again."""

import contextlib
from typing import Self

from . import _kv
from ._call import Call
from ._claims import Grant
from ._concurrency import logger, now
from ._errors import Error, is_mistake
from ._runtime import Core

_FIRST_PAUSE = 0.5
_LONGEST_PAUSE = 30.0


class Candidate:
    """One call of `lead`. Each campaign with its term is a block, which swallows the errors that may pass."""

    def __init__(self, core: Core, name: str) -> None:
        self._core = core
        self._runtime = core.runtime()
        self._title = f"the lead of {name!r}"
        self.stopping = self._runtime.stopping
        # Seconds to wait before the next campaign.
        self.pause = 0.0
        self._grant: Grant | None = None
        self._elected_at = 0.0
        core.failures.pop(self._title, None)

    def __enter__(self) -> Self:
        self._grant = None
        return self

    def __exit__(self, exc_type: object, error: BaseException | None, traceback: object) -> bool:
        # A process that the function has forked must not become a candidate.
        self._runtime.check_process()
        if not isinstance(error, Exception) or self._runtime.is_abandoned:
            return False

        # A task group wraps the errors of its tasks.
        errors = ExceptionGroup("", [error])
        is_ours = errors.split(Error)[1] is None
        if is_ours and self.stopping.is_set:
            return True
        loss = self._grant.loss() if self._grant else None
        if not is_ours or (loss is None and errors.subgroup(is_mistake)):
            self._core.failures[self._title] = f"{self._title} has ended: {error!r}"
            return False

        if self._grant and now() - self._elected_at >= _LONGEST_PAUSE:
            # After a long term, an error is no repetition of the one before.
            self.pause = 0
        self.pause = min(max(2 * self.pause, _FIRST_PAUSE), _LONGEST_PAUSE)
        logger.warning("%s: %s; campaigning again in %g s", self._title, loss or error, self.pause)
        return True

    def elected(self, grant: Grant) -> None:
        self._grant = grant
        self._elected_at = now()

    def check(self, call: Call) -> None:
        """Asks the cluster, because a guarded write can learn of a loss before the session's stream does."""
        assert self._grant, "only a leader checks its term"
        state = self._grant.state
        with contextlib.suppress(Error):
            if not self.stopping.is_set and state.valid_for() and not _kv.check_token(call, state.guard):
                with state.runtime.locked():
                    state.lose("unobserved")
