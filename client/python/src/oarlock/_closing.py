"""The last steps of a closed client: waits for the program's work, and then closes the session."""

import contextlib
import threading
from collections.abc import Callable, Mapping, Sequence

from ._call import Call
from ._concurrency import Signal, logger, now
from ._errors import Error, Rejected
from ._session import Session
from ._transport import Transport

# Seconds that the cluster gets for closing the session, even if no time is left.
_SHORTEST_CALL = 1.0


class SessionCloser:
    def __init__(
        self,
        transport: Transport,
        session: Session | None,
        work: Mapping[Signal, object],
        releases: Sequence[Callable[[Call], object]],
    ) -> None:
        self._closed_transport = transport
        self._settings = transport.settings
        self._session = session
        self._work = work
        self._releases = releases

    def run(self, timeout: float | None, caller: object) -> None:
        deadline = now() + (self._settings.timeout if timeout is None else timeout)
        if caller not in self._work.values():
            self._finish(deadline)
            return
        # The caller cannot wait for its own end. The program's exit waits for this thread.
        with contextlib.suppress(RuntimeError):
            threading.Thread(target=self._finish, args=[deadline], name="oarlock-close", daemon=False).start()

    def _finish(self, deadline: float) -> None:
        session = self._session
        transport = self._closed_transport.successor()
        try:
            if not self._wait_for_work(transport, deadline):
                # Closing the session would hand its locks and shards to others at once.
                logger.warning("work is still running at the end of close, so the session is left to expire")
            elif session:
                # Soon after its validity, the session expires anyway.
                left = min(deadline, session.valid_until + _SHORTEST_CALL) - now()
                call = transport.call(min(self._settings.timeout, max(left, _SHORTEST_CALL)))
                # The end of the session would count as a failed attempt of each item that is still claimed.
                for release in self._releases:
                    with contextlib.suppress(Rejected):
                        release(call)
                session.close(call)
        except Error as error:
            logger.debug("the session is left to expire: %s", error)
        finally:
            transport.close()

    def _wait_for_work(self, transport: Transport, deadline: float) -> bool:
        """Keeps the session alive meanwhile, because the wait may be longer than its timeout."""
        interval = self._settings.session_timeout / 6
        due = now() + interval
        for ended in self._work:
            while not ended.wait(min(due, deadline) - now()):
                if now() >= deadline:
                    return False
                due = now() + interval
                if self._session:
                    with contextlib.suppress(Error):
                        call = transport.call(min(interval, deadline - now())).require(self._session.check_generation)
                        call.repeatable("Sessions/KeepAlive", {"session": str(self._session.id)})
        return True
