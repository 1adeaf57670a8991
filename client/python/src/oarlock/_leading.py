"""The rule by which `lead` decides whether to campaign again."""

import contextlib
from typing import Self

from . import _kv
from ._call import Call
from ._claims import Grant
from ._concurrency import logger
from ._errors import Error, NotHeld
from ._runtime import Core


class Term:
    """One campaign with its lead. Its block swallows the errors that a loss, or closing the client, explains."""

    def __init__(self, core: Core) -> None:
        self._core = core
        self.grant: Grant | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, exc_type: object, error: BaseException | None, traceback: object) -> bool:
        # A task group wraps the errors of its tasks.
        is_own = error.split(Error)[1] is None if isinstance(error, ExceptionGroup) else isinstance(error, Error)
        if not is_own or self._core.is_closed:
            return is_own
        # Without a grant, the lead was lost before the function began, or an operator has removed the candidate.
        loss = self.grant.loss() if self.grant else error
        # A process that the function has forked must not become a candidate.
        if not isinstance(loss, NotHeld) or loss.cause == "forked":
            return False
        logger.warning("%s; campaigning again", loss)
        return True

    def check(self, call: Call) -> None:
        """Asks the cluster, because a guarded write can learn of a loss before the session's stream does."""
        assert self.grant, "only a leader checks its term"
        state = self.grant.state
        with contextlib.suppress(Error):
            if state.valid_for() and not _kv.check_token(call, state.guard):
                with state.runtime.locked():
                    state.lose("unobserved")
