"""The session: its keep-alives, the time for which it is certainly alive, and what depends on that.

Methods that change state need the runtime's mutex, unless they take it themselves.
"""

import contextlib
import logging
import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Self

from ._attempts import WriteAttempts
from ._call import FIRST_ATTEMPT, PAUSED_RETRY, Call
from ._concurrency import Outcome, Signal, Workers, logger, now, retry_pause, start_thread
from ._errors import Error, Rejected, Unknown, is_temporary
from ._events import SessionChanged
from ._members import Choice, Generation
from ._types import Guard
from ._wire import Json, cluster_of, get_int, milliseconds

if TYPE_CHECKING:
    from ._runtime import Runtime

SESSION_NOT_FOUND = "SESSION_NOT_FOUND"
# Seconds between attempts after an error that only an operator can repair, such as a missing permission.
ERROR_PAUSE = 1.0
# Longest sleep of the timer. It is the delay with which a loss is reported after the machine has slept.
_TIMER_SLICE = 0.25


class Session:
    def __init__(self, runtime: "Runtime", opened: Json, generation: Generation) -> None:
        self.generation = generation
        self.runtime = runtime
        self.id = get_int(opened, "session")
        self.secret = str(opened.get("secret", ""))
        self._timeout = get_int(opened, "timeout_ms") / 1000
        self._cluster = cluster_of(opened)
        # Only a keep-alive gives validity, because after a failover the cluster promises nothing for a while.
        self.valid_until = 0.0
        self._was_valid = False
        self.holds: set[HoldState] = set()
        # Called under the mutex when validity returns.
        self.on_valid: set[Callable[[], None]] = set()
        self.ended = Signal()

    @classmethod
    def open(cls, runtime: "Runtime") -> Self:
        # If a response is lost, its session owns nothing and expires.
        request = {"timeout_ms": milliseconds("session_timeout", runtime.settings.session_timeout)}
        call = runtime.transport.call()
        opened = call.repeatable("Sessions/Open", request)
        return cls(runtime, opened, call.generation)

    def check_generation(self, generation: Generation) -> None:
        """Keeps the session's id from a restored or new cluster, where it may be another client's."""
        if generation is not self.generation:
            raise Rejected("the session has ended, because the cluster was restored or replaced", SESSION_NOT_FOUND)

    def call(self, timeout: float | None = None, cancelled: Signal | None = None) -> Call:
        """Returns a call that may name this session."""
        return self.runtime.transport.call(timeout, cancelled).require(self.check_generation)

    def start(self) -> None:
        try:
            start_thread("timer", self._report_losses)
            start_thread("keep-alive", self._keep_alive)
        except RuntimeError:
            self.end("closed")
            raise

    def close(self, call: Call) -> None:
        call.require(self.check_generation).repeatable(
            "Sessions/Close", {"session": str(self.id), "secret": self.secret}
        )

    def valid_for(self) -> float:
        """Reads the clock, and returns the seconds for which the session is certainly alive."""
        if self.ended.is_set:
            return 0
        left = self.valid_until - now()
        if left > 0:
            return left
        if self._was_valid:
            self._was_valid = False
            self._lose_holds("unconfirmed")
            self.runtime.transport.events.queue(SessionChanged(self.id, "unconfirmed"))
            self.warn("the cluster has not confirmed session %d in time; its locks and shards count as lost", self.id)
        return 0

    def end(self, cause: str) -> None:
        with self.runtime.mutex:
            if self.ended.is_set:
                return
            self._lose_holds(cause)
            self.ended.set()
            self.runtime.transport.events.queue(SessionChanged(self.id, "expired" if cause == "expired" else "closed"))
            if cause == "expired":
                self.warn("session %d has expired", self.id)

    def check_cluster(self, message: Json) -> None:
        """Ends the session if a message comes from another site's timeline, which may lack the session's locks."""
        if cluster_of(message) not in (0, self._cluster):
            self.end("expired")

    def check_error(self, error: Error) -> None:
        if error.code == SESSION_NOT_FOUND:
            self.end("expired")

    def write(self, method: str, request: Json, key: bytes, cancelled: Signal) -> Json:
        """Makes a write that names this session. Nothing is sent after it has raised."""
        call = self.call(cancelled=cancelled)
        call.outlasts_pause = self.runtime.settings.is_timeout_default
        try:
            return call.write(method, request, key)
        except Error as error:
            self.check_error(error)
            raise

    def write_until_decided(self, method: str, request: Json, key: bytes | None = None) -> Json:
        """Repeats a write until it succeeds, fails for good, or the session ends.

        All copies have one idempotency key, so none can take effect after this has returned or was rejected.
        """
        key = key or os.urandom(16)
        attempts = WriteAttempts()
        while True:
            attempts.begin_copy(log_time_ms=0, time_left=0)
            try:
                return self.write(method, request, key, self.ended)
            except Error as error:
                attempts.copy_failed(error)
                if self.ended.is_set or not is_temporary(error):
                    raise attempts.final_error(error) from None
            self.ended.wait(retry_pause())

    def _lose_holds(self, cause: str) -> None:
        for hold in self.holds.copy():
            hold.lose(cause)

    def warn(self, message: str, *arguments: object) -> None:
        # Log handlers are the program's code, and may block.
        self.runtime.background.submit(lambda: logger.log(logging.WARNING, message, *arguments))

    def _report_losses(self) -> None:
        while not self.ended.is_set:
            with self.runtime.mutex:
                for check in self.runtime.periodic_checks.copy():
                    # If no thread can be started now, the next round tries again.
                    with contextlib.suppress(RuntimeError):
                        check()
                left = self.valid_for()
            self.ended.wait(min(left or _TIMER_SLICE, _TIMER_SLICE))

    def _keep_alive(self) -> None:
        # A request lasts at most one timeout. Within that time, at most ten attempts begin, with two requests each.
        senders = Workers("keep-alive-sender", 20)
        due = now()
        was_silent = False
        while not self.ended.is_set:
            if now() < due:
                self.ended.wait(min(due - now(), _TIMER_SLICE))
                continue
            sent = now()
            if sent - due > self._timeout / 6:
                reason = "the process was paused, or a thread or greenlet did not yield"
                self.warn("a keep-alive starts %.1f s late: %s", sent - due, reason)

            outcome = self._attempt_keep_alive(senders, sent, was_silent=was_silent)
            was_silent = not outcome.is_set
            if was_silent:
                due = now()
            elif outcome.result():
                due = max(sent + self._timeout / 3, now())
            elif self.runtime.transport.paused_at >= sent:
                # A lock that is granted after the pause is held back until the session is valid.
                due = now() + min(self._timeout / 20, PAUSED_RETRY)
            else:
                due = now() + self._timeout / 20
        senders.close()

    def _attempt_keep_alive(self, senders: Workers, sent: float, *, was_silent: bool) -> Outcome[bool]:
        """Waits only briefly. A later response still counts, so that slow members cost no lock."""
        transport = self.runtime.transport
        choice = transport.keep_alive_choice()
        confirmed = Outcome[bool]()

        def send_on_new_connection() -> None:
            if self._send_keep_alive(sent, Choice(transport.members.current.endpoint, is_for_keep_alives=True)):
                confirmed.finish(True)

        try:
            senders.submit(lambda: confirmed.run(lambda: self._send_keep_alive(sent, choice)))
            if was_silent and choice.endpoint in transport.settings.endpoints:
                # Behind a load balancer, each new connection may lead to the frozen member again. This request needs
                # only one: it follows its own `Identify` on the same connection.
                senders.submit(send_on_new_connection)
        except RuntimeError:
            # No thread can be started now.
            confirmed.finish(False)

        limit = max(self._timeout / 10, min(self._timeout / 6, FIRST_ATTEMPT))
        if not confirmed.wait(limit) and not self.ended.is_set:
            transport.failed(choice, Unknown("a keep-alive has no response yet"))
        return confirmed

    def _send_keep_alive(self, sent: float, choice: Choice) -> bool:
        try:
            call = self.call(self._timeout, self.ended)
            call.first_choice = choice
            response = call.once("Sessions/KeepAlive", {"session": str(self.id)})
        except Error as error:
            self.check_error(error)
            return False
        self.check_cluster(response)
        valid_for = get_int(response, "valid_for_ms") / 1000
        with self.runtime.mutex:
            # If validity has run out before this response, holds are lost, even if the timer has not noticed yet.
            self.valid_for()
            self.valid_until = max(self.valid_until, sent + valid_for)
            if not self._was_valid and self.valid_until > now() and not self.ended.is_set:
                self._was_valid = True
                self.runtime.transport.events.queue(SessionChanged(self.id, "valid"))
                for callback in self.on_valid.copy():
                    callback()
        return valid_for > 0


class HoldState:
    """Whether a lock, lead or shard is held. Create it under the mutex, while the session is valid."""

    def __init__(self, session: Session, guard: Guard) -> None:
        self.runtime = session.runtime
        self._session = session
        self.generation = session.generation
        self.guard = guard
        self.cause: str | None = None
        # Asks the work to end. Until `lost`, it may still write.
        self.stop = Signal()
        self.lost = Signal()
        session.holds.add(self)

    def valid_for(self) -> float:
        self.runtime.check_process()
        # The usual case needs no mutex, if it reads in this order: after a gap in its validity, the session loses its
        # holds before it extends `valid_until`.
        left = self._session.valid_until - now()
        if left > 0 and self.cause is None and not self._session.ended.is_set:
            return left
        with self.runtime.mutex:
            left = self._session.valid_for()
            if not left:
                # The session has reported this already, unless an interrupt or a fork has cut that short.
                self.lose("forked" if self.runtime.is_abandoned else "unconfirmed")
            return 0 if self.cause else left

    def lose(self, cause: str) -> None:
        if self.cause is None:
            self.cause = cause
        self._session.holds.discard(self)
        self.lost.set()
        self.stop.set()
