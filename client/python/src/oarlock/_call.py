"""One call to the cluster: its attempts, their limits, and what its error says about the outcome."""

import contextlib
import dataclasses
import json
import math
import os
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Self, TypeVar

from ._attempts import WriteAttempts
from ._concurrency import Signal, now, random_between, retry_pause
from ._errors import (
    WRONG_CLUSTER,
    Error,
    Invalid,
    NotProposed,
    Rejected,
    Unknown,
    closed_error,
    is_paused,
    is_temporary,
    needs_login,
)
from ._events import CallEnded
from ._http import Connection
from ._members import Choice, Generation
from ._requests import CANCELLED, NO_API, Attempt
from ._settings import Endpoint
from ._wire import Json, encode, get_int

if TYPE_CHECKING:
    from ._transport import Transport

_Result = TypeVar("_Result")

# Seconds between attempts during the pause after a failover or a recovery, which an operator may end early.
PAUSED_RETRY = 0.25
FIRST_ATTEMPT = 1.0
# Lets a call for which nobody waits stay with a busy member, instead of causing a failover.
BACKGROUND_EXTRA_TIME = 4.0
# Seconds for which a member waits for news in one long poll, at most.
LONGEST_SERVER_WAIT = 5.0
# The release level with the calls for queues, jobs, registrations, departures and leaders.
_THIN_CLIENT_LEVEL = 6
# Seconds after which the client asks again whether a lower level has risen.
_LEVEL_INTERVAL = 5.0
_GET_FEATURES = "Features/Get"
LIST_MEMBERS = "Cluster/ListMembers"
SESSION_STREAMS = ("Locks/FollowSession", "Pools/FollowMember")
# The size for which a write's attempt gets another second. A write that is cut off would have an unknown outcome.
_BYTES_PER_SECOND = 1 << 20
# An attempt with less time would turn "nothing happened" into "unknown".
_SHORTEST_ATTEMPT = 0.25
_LOGINS_MAX = 4
# Seconds of pause after a member was too busy for a login. Quick retries of a fleet would keep it busy.
_FIRST_BUSY_PAUSE = 0.2
_LONGEST_BUSY_PAUSE = 2.0
LOCAL_READ = {"options": {"consistency": "SERIALIZABLE"}}


class GenerationEnded(Rejected):
    """A request was not sent, because it refers to the cluster before a recovery or a replacement."""

    def __init__(self) -> None:
        super().__init__("the cluster was restored or replaced", WRONG_CLUSTER)


@dataclasses.dataclass(frozen=True, slots=True)
class OpenStream:
    connection: Connection
    choice: Choice
    first_message: Json


class Call:
    """One call of the program or of a background job, with its deadline. After `cancelled`, no attempt begins."""

    def __init__(self, transport: "Transport", timeout: float, cancelled: Signal | None) -> None:
        self.transport = transport
        self.timeout = timeout
        self.deadline = now() + timeout
        # Whether each refusal because of a pause restarts the timeout.
        self.outlasts_pause = False
        # Whether reads take the member's own state, which needs no majority.
        self.is_stale = False
        # Seconds for which the member may wait before it answers. Such an attempt ends at once when it is cancelled.
        self.server_wait = 0.0
        # The member for the first attempt, if it is not the one in use.
        self.first_choice: Choice | None = None
        self._cancelled = cancelled
        # Each runs before each attempt, and raises if the request must not go to that generation of the cluster.
        self._checks: tuple[Callable[[Generation], None], ...] = ()
        # The member and the generation of the latest attempt.
        self._choice = transport.members.current
        self.generation = transport.generation

    @property
    def is_cancelled(self) -> bool:
        return self.transport.closed.is_set or (self._cancelled is not None and self._cancelled.is_set)

    def needs_fallback(self) -> bool:
        """Returns whether a member may lack the calls of release 0.6. To try one could leave its outcome unknown."""
        transport = self.transport
        level, asked_at = transport.generation.levels.get(transport.tracker.cluster_id, (0, -math.inf))
        if level < _THIN_CLIENT_LEVEL and now() - asked_at >= _LEVEL_INTERVAL:
            level = self._ask_for_level()
            self.generation.levels[transport.tracker.cluster_id] = (level, now())
        return level < _THIN_CLIENT_LEVEL

    def renewed(self) -> "Call":
        """Returns the same call with its whole timeout."""
        call = Call(self.transport, self.timeout, self._cancelled)
        call.is_stale = self.is_stale
        call.server_wait = self.server_wait
        call._checks = self._checks
        return call

    def require(self, check: Callable[[Generation], None]) -> Self:
        self._checks += (check,)
        return self

    def only_in(self, generation: Generation) -> "Call":
        """Returns a call with the same deadline that raises `GenerationEnded` instead of going to a later cluster."""

        def check(current: Generation) -> None:
            if current is not generation:
                raise GenerationEnded

        call = self.renewed().require(check)
        call.deadline = self.deadline
        call.outlasts_pause = self.outlasts_pause
        return call

    def resume_stream(self, method: str, start: Callable[[], None]) -> None:
        """Calls `start` when the cluster works again, unless the call's time is over first."""
        backoff = self.transport.backoff

        def resume() -> None:
            self._wait_for_turn()
            if backoff.is_active:
                # A member accepts a watch even without a majority, so a linearizable read has to end the outage.
                with contextlib.suppress(Rejected, Invalid):
                    self.read(LIST_MEMBERS, {})
            start()

        if method in SESSION_STREAMS:
            # Locks and shards do not queue behind views.
            resume()
        else:
            backoff.run_limited(resume, lambda: self._has_time_for(0))

    def read(self, method: str, request: Json) -> Json:
        consistency = {"consistency": "SERIALIZABLE"} if self.is_stale else {}

        def send(attempt: Attempt) -> Json:
            options = {"timeout_ms": attempt.server_timeout_ms, **consistency}
            return self.transport.exchange(attempt, method, {**request, "options": options})

        response = self._without_effect(method, send)
        if self.is_stale:
            # The answer does not show that an outage is over.
            self.transport.discover_if_due()
            return response
        if "header" in response:
            # This saves the client's first write a call.
            self.generation.log_clock.set_first(get_int(response["header"], "log_time_ms"))
        return self._succeeded(response)

    def repeatable(self, method: str, request: Json, *, has_effect: bool = False) -> Json:
        """Makes a call whose repetition does no harm. With `has_effect`, a lost response means `Unknown`."""
        attempts = WriteAttempts()

        def send(attempt: Attempt) -> Json:
            attempts.begin_copy(log_time_ms=0, time_left=0)
            try:
                return self.transport.exchange(attempt, method, request)
            except Error as error:
                attempts.copy_failed(error)
                raise

        try:
            return self._succeeded(self._without_effect(method, send))
        except Error as error:
            raise (attempts.final_error(error) if has_effect else error) from None

    def once(self, method: str, request: Json) -> Json:
        """Makes one attempt, which may take all of the call's time. Only a new login or identity repeats it."""

        def may_continue(error: Error) -> bool:
            return error.code == WRONG_CLUSTER and bool(error._details)

        def attempt_once() -> Json:
            return self._repeat(lambda one: self.transport.exchange(one, method, request), may_continue, math.inf)

        # A slow hook must not delay a keep-alive.
        return self._succeeded(self._reported(method, attempt_once, self.transport.events.queue))

    def write(
        self,
        method: str,
        request: Json,
        key: bytes | None = None,
        guards: Sequence[Json] = (),
        *,
        detect_reuse: bool = False,
    ) -> Json:
        """Makes a write that happens at most once."""
        retain_ms = math.ceil(max(60, 2 * self.transport.settings.timeout, 2 * self.timeout) * 1000)
        idempotency = {"key": encode(key or os.urandom(16)), "retain_ms": str(retain_ms)}
        options = {"guards": guards, "idempotency": idempotency}

        def write_in_any_generation() -> Json:
            while True:
                call = self.only_in(self.transport.generation)
                try:
                    response = call._write(method, request, options, detect_reuse=detect_reuse)
                except GenerationEnded:
                    # No copy has had an effect, or the error would be `Unknown`.
                    self._check(self.transport.generation)
                    continue
                self.generation = call.generation
                return response

        return self._reported(method, write_in_any_generation, self.transport.events.call_hook)

    def _write(self, method: str, request: Json, fixed_options: Json, *, detect_reuse: bool) -> Json:
        generation = self.transport.generation
        clock = generation.log_clock
        if not clock.is_known:
            self._ask_for_log_time()
        attempts = WriteAttempts()

        def send(attempt: Attempt) -> Json:
            options = {
                **fixed_options,
                "timeout_ms": attempt.server_timeout_ms,
                "not_after_ms": str(attempts.begin_copy(clock.estimate_ms(), self.deadline - now())),
            }
            if detect_reuse:
                attempt = dataclasses.replace(attempt, detect_reuse=True)
            try:
                return self.transport.exchange(attempt, method, {**request, "options": options})
            except Error as error:
                attempts.copy_failed(error)
                if log_time_ms := get_int(error._details, "log_time_ms"):
                    clock.set(log_time_ms)
                raise

        def may_continue(error: Error) -> bool:
            # The deadline has passed, and cannot move while an earlier copy may have had an effect.
            return not (attempts.may_have_effect and "log_time_ms" in error._details)

        try:
            response = self._repeat(send, may_continue, extra_time=len(json.dumps(request)) / _BYTES_PER_SECOND)
        except Error as error:
            if attempts.may_have_effect and self.transport.generation is not generation:
                # The new cluster cannot know the outcome of an earlier copy.
                raise Unknown("the write may have happened before the cluster was restored or replaced") from None
            final = attempts.final_error(error)
            raise final from final.__cause__
        clock.set(get_int(response.get("header", {}), "log_time_ms"))
        return self._succeeded(response)

    def open_stream(self, method: str, request: Json) -> OpenStream:
        def send(attempt: Attempt) -> OpenStream:
            connection, first_message = self.transport.begin_stream(attempt, method, request)
            return OpenStream(connection, attempt.choice, first_message)

        stream = self._without_effect(method, send)
        self.transport.note_sites(stream.first_message)
        self.transport.discover_if_due()
        return stream

    def log_in(self, request: Json, extra_time: float) -> Json:
        busy_pause = _FIRST_BUSY_PAUSE

        def send(attempt: Attempt) -> Json:
            nonlocal busy_pause
            try:
                return self.transport.exchange(dataclasses.replace(attempt, token=""), "Auth/Login", request)
            except Error as error:
                # Otherwise this login would wait for itself.
                error._details.pop("needs_login", None)
                if error.code == "BUSY":
                    self.transport.closed.wait(min(random_between(busy_pause / 2, busy_pause), self.deadline - now()))
                    busy_pause = min(2 * busy_pause, _LONGEST_BUSY_PAUSE)
                raise

        return self._without_effect("Auth/Login", send, extra_time)

    def list_members(self, extra_time: float = 0) -> Json:
        transport = self.transport

        def send(attempt: Attempt) -> Json:
            return transport.exchange(attempt, LIST_MEMBERS, LOCAL_READ)

        response = self._without_effect(LIST_MEMBERS, send, extra_time)
        self.generation.log_clock.set_first(get_int(response.get("header", {}), "log_time_ms"))
        if self.generation is transport.generation:
            transport.learn_members(response)
        return response

    def _ask_for_log_time(self) -> None:
        try:
            self.list_members()
        except Error as error:
            # The write itself tells best why this caller is refused.
            if error.code != "PERMISSION_DENIED":
                raise

    def _ask_for_level(self) -> int:
        def send(attempt: Attempt) -> int:
            try:
                return get_int(self.transport.exchange(attempt, _GET_FEATURES, {}), "release_level")
            except Error as error:
                # A member before release 0.6 lacks the call, and has not failed.
                if error.code != NO_API:
                    raise
                return 0

        return self._without_effect(_GET_FEATURES, send)

    def _succeeded(self, response: Json) -> Json:
        transport = self.transport
        transport.members.succeeded(self._choice.endpoint)
        transport.last_failure = ""
        transport.unanswered_since = math.inf
        transport.backoff.reset()
        transport.note_sites(response)
        transport.discover_if_due()
        return response

    def _reported(self, method: str, function: Callable[[], _Result], report: Callable[[CallEnded], None]) -> _Result:
        if self.transport.settings.on_event is None:
            return function()
        started = now()
        try:
            result = function()
        except GenerationEnded:
            # The caller begins again.
            raise
        except Error as error:
            report(CallEnded(method, now() - started, error._copy()))
            raise
        report(CallEnded(method, now() - started, None))
        return result

    def _without_effect(self, method: str, send: Callable[[Attempt], _Result], extra_time: float = 0) -> _Result:
        def repeat() -> _Result:
            try:
                return self._repeat(send, may_continue=lambda error: True, extra_time=extra_time)
            except Unknown as error:
                raise NotProposed(error.message, error.code or "UNAVAILABLE") from None

        return self._reported(method, repeat, self.transport.events.call_hook)

    def _repeat(
        self, send: Callable[[Attempt], _Result], may_continue: Callable[[Error], bool], extra_time: float = 0
    ) -> _Result:
        transport = self.transport
        limit = FIRST_ATTEMPT + extra_time + (BACKGROUND_EXTRA_TIME if self.server_wait else 0)
        logins = 0
        without_api: set[Endpoint] = set()
        failure: Error = NotProposed(f"the call could not be sent within {self.timeout:g} s", "TIMED_OUT")
        shortest_attempt = 0.0
        while self._has_time_for(shortest_attempt):
            started = now()
            token = transport.token_for_call()
            try:
                attempt = self._begin_attempt(token, limit)
            except Error as error:
                failure = error
            else:
                self._check(self.generation)
                try:
                    return send(attempt)
                except Error as error:
                    failure = error
            if failure.code == CANCELLED or (transport.closed.is_set and is_temporary(failure)):
                break
            if needs_login(failure) and logins < _LOGINS_MAX:
                # A member may learn of a new token a moment after the one that issued it.
                transport.closed.wait(logins * retry_pause())
                logins += 1
                transport.renew_login(token, failure, self.deadline)
                continue
            if not is_temporary(failure):
                transport.backoff.reset()
                break
            self._attempt_failed(failure, started)
            if failure.code == NO_API:
                without_api.add(self._choice.endpoint)
                if without_api.issuperset(transport.members.known):
                    raise Invalid(failure.message, NO_API)
            if not may_continue(failure):
                break
            # A member that fails at once says nothing about the time that the next one needs.
            if now() - started >= limit / 2:
                limit *= 2
            shortest_attempt = min(_SHORTEST_ATTEMPT, self.timeout / 4)
            self._wait_before_retry(failure)
        raise self._final_error(failure)

    def _begin_attempt(self, token: str, limit: float) -> Attempt:
        """Waits until the member in use is known to belong to the client's cluster."""
        tracker = self.transport.tracker
        while True:
            self._choice = self.first_choice or self.transport.members.current
            self.first_choice = None
            link = tracker.link(self._choice, min(now() + limit, self.deadline))
            if not tracker.is_outdated(link):
                break
            self.transport.members.renew(link.choice)
        self._choice = link.choice
        self.generation = link.generation
        tracker.report_member(link)
        deadline = min(now() + limit, self.deadline) + self.server_wait
        return Attempt(link.choice, token, deadline, self._cancelled, link.expected_cluster, self.server_wait)

    def _check(self, generation: Generation) -> None:
        for check in self._checks:
            check(generation)

    def _attempt_failed(self, failure: Error, started: float) -> None:
        transport = self.transport
        is_hurried = self.timeout < min(FIRST_ATTEMPT, transport.settings.timeout)
        if is_hurried and now() - started >= (self.deadline - started) / 2:
            # One call with a short timeout must not cost the others their connections to a healthy member.
            transport.unanswered_since = min(transport.unanswered_since, started)
            if now() - transport.unanswered_since < FIRST_ATTEMPT:
                return
            transport.unanswered_since = math.inf
        transport.failed(self._choice, failure)
        if cause := transport.why_unreachable():
            transport.retry_log.write("cannot reach the cluster: %s", cause)

    def _final_error(self, failure: Error) -> Error:
        if self.transport.closed.is_set and is_temporary(failure):
            return closed_error()
        refusal = self.transport.tracker.refusal
        if refusal and isinstance(failure, NotProposed) and failure.code in ("UNAVAILABLE", "TIMED_OUT"):
            # No member of the client's cluster has answered since a stranger has.
            return refusal._copy()
        return failure

    def _wait_before_retry(self, failure: Error) -> None:
        wait = PAUSED_RETRY if is_paused(failure) else retry_pause()
        if is_paused(failure) and self.outlasts_pause:
            self.deadline = now() + wait + self.timeout
        self.transport.closed.wait(min(wait, self.deadline - now()))
        self._wait_for_turn()

    def _wait_for_turn(self) -> None:
        self.transport.backoff.wait_for_turn(self.deadline, lambda: self._has_time_for(0))

    def _has_time_for(self, seconds: float) -> bool:
        return not self.is_cancelled and self.deadline - now() > seconds
