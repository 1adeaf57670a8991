"""Calls to the cluster: attempts, the move to another member, login and discovery."""

import contextlib
import errno
import json
import math
import os
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TypeVar

from ._attempts import LogClock, WriteAttempts
from ._backoff import Backoff
from ._concurrency import RetryLog, Signal, Workers, logger, now, raise_if_interrupt, random_between, retry_pause
from ._connections import ConnectionPool, has_reserved_descriptor
from ._errors import (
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
from ._http import Connection
from ._login import Login
from ._members import Choice, Members
from ._requests import CANCELLED, NO_API, Attempt, lost_connection, parse_json, read_message, send_request
from ._settings import Endpoint, Settings
from ._wire import Json, cluster_of, encode, get_int

_Result = TypeVar("_Result")

# Seconds between attempts during the pause after a failover or a recovery, which an operator may end early.
PAUSED_RETRY = 0.25
_FIRST_ATTEMPT = 1.0
# The size for which a write's attempt gets another second. A write that is cut off would have an unknown outcome.
_BYTES_PER_SECOND = 1 << 20
# An attempt with less time would turn "nothing happened" into "unknown".
_SHORTEST_ATTEMPT = 0.25
_LOGINS_MAX = 4
# Seconds of pause after a member was too busy for a login. Quick retries of a fleet would keep it busy.
_FIRST_BUSY_PAUSE = 0.2
_LONGEST_BUSY_PAUSE = 2.0
_DISCOVERY_INTERVAL = 30.0
_SITE_CHECK_INTERVAL = 5.0
_LIST_MEMBERS = "Cluster/ListMembers"
_LOCAL_READ = {"options": {"consistency": "SERIALIZABLE"}}
_KEEP_ALIVE = "Sessions/KeepAlive"
_KEEP_ALIVE_PAUSED = "no promise during the pause"
_SESSION_STREAMS = ("Locks/FollowSession", "Pools/FollowMember")
# The code of a failure for which no member is to blame.
_NO_DESCRIPTOR = "TOO_MANY_OPEN_FILES"


@dataclass(frozen=True, slots=True)
class OpenStream:
    connection: Connection
    choice: Choice
    first_message: Json


class Transport:
    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.members = Members(settings.endpoints)
        self.connections = ConnectionPool(settings.tls)
        # Keep-alives have their own connection, which no stream can take over.
        self._keep_alive_connections = ConnectionPool(settings.tls)
        self.backoff = Backoff()
        self.login = Login(settings.login, lambda request: self.call().log_in(request))
        self.log_clock = LogClock()
        self.closed = Signal()
        self.retry_log = RetryLog()
        # The message of the latest failed attempt, if no call has succeeded since.
        self.last_failure = ""
        # The time at which a call was last refused because of a pause.
        self.paused_at = -math.inf
        self._pid = os.getpid()
        self._logins = Workers("login", 1)
        self._discovery = Workers("discovery", 1)
        self._discovering = threading.Lock()
        self._next_discovery = 0.0

    @property
    def is_inherited(self) -> bool:
        return self._pid != os.getpid()

    def call(self, timeout: float | None = None, cancelled: Signal | None = None) -> "Call":
        return Call(self, self.settings.timeout if timeout is None else timeout, cancelled)

    def close(self) -> None:
        self.closed.set()
        self.backoff.reset()
        self.connections.close()
        self._keep_alive_connections.close()
        self._logins.close()
        self._discovery.close()

    def abandon(self) -> None:
        self._logins.abandon()
        self._discovery.abandon()
        self.connections.abandon()
        self._keep_alive_connections.abandon()
        self.closed.set()

    def successor(self) -> "Transport":
        """Returns a new transport for the last call of a closed client."""
        successor = Transport(self.settings)
        successor.members = self.members
        successor.login.token = self.login.token
        successor._next_discovery = math.inf
        return successor

    def failed(self, choice: Choice, error: Error) -> None:
        self.last_failure = error.message
        if is_paused(error):
            self.paused_at = now()
            self.backoff.reset()
            return
        if _KEEP_ALIVE_PAUSED in error.message and now() - self.paused_at < _FIRST_ATTEMPT:
            # In release 0.4, a member that is cut off says this, too. But the leader has just confirmed the pause.
            return
        self.backoff.failed(choice.endpoint, error.message)
        if error.code != _NO_DESCRIPTOR and not self.closed.is_set and self.members.failed(choice):
            self._keep_alive_connections.discard_idle()
            self.connections.discard_idle()
            self._next_discovery = min(self._next_discovery, now() + 1)
            logger.debug("moving from %s to another member: %s", choice.endpoint.url, error)

    def why_unreachable(self) -> str:
        return self.backoff.why_unreachable(self.members.known)

    def token_for_call(self) -> str:
        return self.login.token_for_call(self._logins.submit)

    def renew_login(self, refused: str, refusal: Error, deadline: float) -> None:
        renewal = self.login.renew(refused, refusal, self._logins.submit)
        if not renewal.wait(deadline - now()):
            raise NotProposed("the login did not finish in time", "TIMED_OUT")
        renewal.result()

    def exchange(self, attempt: Attempt, method: str, request: Json) -> Json:
        """Makes one attempt of a unary call."""
        pool = self._keep_alive_connections if method == _KEEP_ALIVE else self.connections
        connection = _take_connection(pool, attempt)
        try:
            with connection:
                send_request(connection, attempt, method, request)
                response = parse_json(connection.read_body(attempt.deadline))
        except OSError as error:
            raise_if_interrupt(error)
            raise lost_connection(attempt.endpoint, error) from None
        finally:
            pool.put_back(attempt.endpoint, connection)
        return response

    def begin_stream(self, attempt: Attempt, method: str, request: Json) -> tuple[Connection, Json]:
        """Makes one attempt to open a stream, and returns its first message."""
        connection = _take_connection(self.connections, attempt)
        try:
            if method not in _SESSION_STREAMS and has_reserved_descriptor(connection):
                # The last descriptors are for keeping and releasing locks, also after a move to another member.
                raise NotProposed("too many open files for another watch or view; raise `ulimit -n`", _NO_DESCRIPTOR)
            with connection:
                send_request(connection, attempt, method, request)
                return connection, read_message(connection, attempt.deadline)
        except BaseException as error:
            self.connections.discard(connection)
            if isinstance(error, OSError):
                raise_if_interrupt(error)
                raise lost_connection(attempt.endpoint, error) from None
            raise

    def discover_if_due(self) -> None:
        if self.settings.discover and now() >= self._next_discovery and self._discovering.acquire(blocking=False):
            try:
                self._discovery.submit(self._discover)
            except RuntimeError:
                # No thread can be started. The caller's own call has succeeded, and must not fail because of that.
                self._discovering.release()

    def learn_members(self, response: Json) -> None:
        if self.settings.discover:
            self.members.learn(response)
            self._next_discovery = now() + (_SITE_CHECK_INTERVAL if self.members.nearer() else _DISCOVERY_INTERVAL)

    def _discover(self) -> None:
        self._next_discovery = now() + _SITE_CHECK_INTERVAL
        try:
            self._return_to_own_site(cluster_of(self.call().list_members()))
        except Error as error:
            logger.debug("cannot list the members: %s", error)
            self._next_discovery = now() + _DISCOVERY_INTERVAL
        finally:
            self._discovering.release()

    def _return_to_own_site(self, cluster: int) -> None:
        for endpoint in self.members.nearer():
            try:
                # A linearizable read shows that the member reaches a leader.
                response = self.exchange(Attempt(endpoint, self.login.token, now() + _FIRST_ATTEMPT), _LIST_MEMBERS, {})
            except Error:
                continue
            if cluster_of(response) == cluster:
                self.members.move_to(endpoint)
                return


def _take_connection(pool: ConnectionPool, attempt: Attempt) -> Connection:
    try:
        return pool.take(attempt.endpoint, attempt.deadline)
    except OSError as error:
        raise_if_interrupt(error)
        code = _NO_DESCRIPTOR if error.errno in (errno.EMFILE, errno.ENFILE) else "UNAVAILABLE"
        raise NotProposed(f"cannot connect to {attempt.endpoint.url}: {error}", code) from None


class Call:
    """One call of the program or of a background job, with its deadline. After `cancelled`, no attempt begins."""

    def __init__(self, transport: Transport, timeout: float, cancelled: Signal | None) -> None:
        self.transport = transport
        self.timeout = timeout
        self.deadline = now() + timeout
        # Whether each refusal because of a pause restarts the timeout.
        self.outlasts_pause = False
        self._cancelled = cancelled
        # The endpoint of the latest attempt.
        self._endpoint = transport.members.current.endpoint

    def renewed(self) -> "Call":
        """Returns the same call with its whole timeout."""
        return Call(self.transport, self.timeout, self._cancelled)

    def resume_stream(self, method: str, start: Callable[[], None]) -> None:
        """Calls `start` when the cluster works again, unless the call's time is over first."""
        backoff = self.transport.backoff

        def resume() -> None:
            self._wait_for_turn()
            if backoff.is_active:
                # A member accepts a watch even without a majority, so a linearizable read has to end the outage.
                with contextlib.suppress(Rejected, Invalid):
                    self.read(_LIST_MEMBERS, {})
            start()

        if method in _SESSION_STREAMS:
            # Locks and shards do not queue behind views.
            resume()
        else:
            backoff.run_limited(resume, lambda: self._has_time_for(0))

    def read(self, method: str, request: Json) -> Json:
        def send(attempt: Attempt, _: Choice) -> Json:
            options = {"timeout_ms": attempt.server_timeout_ms}
            return self.transport.exchange(attempt, method, {**request, "options": options})

        response = self._without_effect(send)
        if "header" in response:
            # This saves the client's first write a call.
            self.transport.log_clock.set_first(get_int(response["header"], "log_time_ms"))
        return self._succeeded(response)

    def repeatable(self, method: str, request: Json) -> Json:
        """Makes a call whose repetition does no harm."""
        response = self._without_effect(lambda attempt, _: self.transport.exchange(attempt, method, request))
        return self._succeeded(response)

    def once(self, method: str, request: Json) -> Json:
        """Makes one attempt, which may take all of the call's time. It is repeated only after a login."""

        def send(attempt: Attempt, _: Choice) -> Json:
            return self.transport.exchange(Attempt(attempt.endpoint, attempt.token, self.deadline), method, request)

        return self._succeeded(self._repeat(send, may_continue=lambda error: False))

    def write(self, method: str, request: Json, key: bytes | None = None, guards: Sequence[Json] = ()) -> Json:
        """Makes a write that happens at most once."""
        clock = self.transport.log_clock
        if not clock.is_known:
            self._ask_for_log_time()
        retain_ms = math.ceil(max(60, 2 * self.transport.settings.timeout) * 1000)
        idempotency = {"key": encode(key or os.urandom(16)), "retain_ms": str(retain_ms)}
        attempts = WriteAttempts()

        def send(attempt: Attempt, _: Choice) -> Json:
            options = {
                "idempotency": idempotency,
                "guards": guards,
                "timeout_ms": attempt.server_timeout_ms,
                "not_after_ms": str(attempts.begin_copy(clock.estimate_ms(), self.deadline - now())),
            }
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
            final = attempts.final_error(error)
            raise final from final.__cause__
        clock.set(get_int(response.get("header", {}), "log_time_ms"))
        return self._succeeded(response)

    def open_stream(self, method: str, request: Json) -> OpenStream:
        def send(attempt: Attempt, choice: Choice) -> OpenStream:
            connection, first_message = self.transport.begin_stream(attempt, method, request)
            return OpenStream(connection, choice, first_message)

        stream = self._without_effect(send)
        self.transport.discover_if_due()
        return stream

    def log_in(self, request: Json) -> Json:
        busy_pause = _FIRST_BUSY_PAUSE

        def send(attempt: Attempt, _: Choice) -> Json:
            nonlocal busy_pause
            try:
                return self.transport.exchange(Attempt(attempt.endpoint, "", attempt.deadline), "Auth/Login", request)
            except Error as error:
                # Otherwise this login would wait for itself.
                error._details.pop("needs_login", None)
                if error.code == "BUSY":
                    self.transport.closed.wait(min(random_between(busy_pause / 2, busy_pause), self.deadline - now()))
                    busy_pause = min(2 * busy_pause, _LONGEST_BUSY_PAUSE)
                raise

        return self._without_effect(send)

    def list_members(self) -> Json:
        response = self._without_effect(lambda attempt, _: self.transport.exchange(attempt, _LIST_MEMBERS, _LOCAL_READ))
        self.transport.log_clock.set_first(get_int(response.get("header", {}), "log_time_ms"))
        self.transport.learn_members(response)
        return response

    def _ask_for_log_time(self) -> None:
        try:
            self.list_members()
        except Error as error:
            # The write itself tells best why this caller is refused.
            if error.code != "PERMISSION_DENIED":
                raise

    def _succeeded(self, response: Json) -> Json:
        self.transport.members.succeeded(self._endpoint)
        self.transport.last_failure = ""
        self.transport.backoff.reset()
        self.transport.discover_if_due()
        return response

    def _without_effect(self, send: Callable[[Attempt, Choice], _Result]) -> _Result:
        try:
            return self._repeat(send, may_continue=lambda error: True)
        except Unknown as error:
            raise NotProposed(error.message, error.code or "UNAVAILABLE") from None

    def _repeat(
        self, send: Callable[[Attempt, Choice], _Result], may_continue: Callable[[Error], bool], extra_time: float = 0
    ) -> _Result:
        transport = self.transport
        limit = _FIRST_ATTEMPT + extra_time
        logins = 0
        without_api: set[Endpoint] = set()
        failure: Error = NotProposed(f"the call could not be sent within {self.timeout:g} s", "TIMED_OUT")
        shortest_attempt = 0.0
        while self._has_time_for(shortest_attempt):
            choice = transport.members.current
            self._endpoint = choice.endpoint
            started = now()
            deadline = min(started + limit, self.deadline)
            attempt = Attempt(choice.endpoint, transport.token_for_call(), deadline, self._cancelled)
            try:
                return send(attempt, choice)
            except Error as error:
                failure = error
            if failure.code == CANCELLED or (transport.closed.is_set and is_temporary(failure)):
                break
            if needs_login(failure) and logins < _LOGINS_MAX:
                # A member may learn of a new token a moment after the one that issued it.
                transport.closed.wait(logins * retry_pause())
                logins += 1
                transport.renew_login(attempt.token, failure, self.deadline)
                continue
            if not is_temporary(failure):
                transport.backoff.reset()
                break
            transport.failed(choice, failure)
            if cause := transport.why_unreachable():
                transport.retry_log.write("cannot reach the cluster: %s", cause)
            if failure.code == NO_API:
                without_api.add(choice.endpoint)
                if without_api.issuperset(transport.members.known):
                    raise Invalid(failure.message, NO_API)
            if not may_continue(failure):
                break
            # A member that fails at once says nothing about the time that the next one needs.
            if now() - started >= limit / 2:
                limit *= 2
            shortest_attempt = min(_SHORTEST_ATTEMPT, self.timeout / 4)
            self._wait_before_retry(failure)
        if transport.closed.is_set and is_temporary(failure):
            raise closed_error()
        raise failure

    def _wait_before_retry(self, failure: Error) -> None:
        wait = PAUSED_RETRY if is_paused(failure) else retry_pause()
        if is_paused(failure) and self.outlasts_pause:
            self.deadline = now() + wait + self.timeout
        self.transport.closed.wait(min(wait, self.deadline - now()))
        self._wait_for_turn()

    def _wait_for_turn(self) -> None:
        self.transport.backoff.wait_for_turn(self.deadline, lambda: self._has_time_for(0))

    def _has_time_for(self, seconds: float) -> bool:
        is_cancelled = self.transport.closed.is_set or (self._cancelled is not None and self._cancelled.is_set)
        return not is_cancelled and self.deadline - now() > seconds
