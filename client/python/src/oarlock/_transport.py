"""Calls to the cluster: attempts, the move to another member, login and discovery."""

import json
import math
import os
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TypeVar

from ._attempts import LogClock, WriteAttempts
from ._concurrency import RetryLog, Signal, Workers, logger, now, random_between, retry_pause
from ._connections import ConnectionPool
from ._errors import (
    Error,
    Invalid,
    NotProposed,
    Unknown,
    closed_error,
    from_status,
    is_paused,
    is_temporary,
    needs_login,
)
from ._http import Connection, ProtocolError
from ._login import Login
from ._members import Choice, Members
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
# The server's share of an attempt's time. The rest is for its answer, which says whether anything happened.
_SERVER_SHARE = 0.75
_LOGINS_MAX = 4
# Seconds of pause after a member was too busy for a login. Quick retries of a fleet would keep it busy.
_FIRST_BUSY_PAUSE = 0.2
_LONGEST_BUSY_PAUSE = 2.0
_DISCOVERY_INTERVAL = 30.0
_SITE_CHECK_INTERVAL = 5.0
_LIST_MEMBERS = "Cluster/ListMembers"
_LOCAL_READ = {"options": {"consistency": "SERIALIZABLE"}}
_NO_API = "UNIMPLEMENTED"
_CANCELLED = "CANCELLED"


@dataclass(frozen=True, slots=True)
class Attempt:
    endpoint: Endpoint
    # Error trackers record the repr of local variables.
    token: str = field(repr=False)
    deadline: float
    cancelled: Signal | None = None

    @property
    def server_timeout_ms(self) -> int:
        return max(int(min(self.deadline - now(), 60) * _SERVER_SHARE * 1000), 1)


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
        self.connections.close()
        self._logins.close()
        self._discovery.close()

    def abandon(self) -> None:
        self._logins.abandon()
        self._discovery.abandon()
        self.connections.abandon()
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
        elif not self.closed.is_set and self.members.failed(choice):
            self.connections.discard_idle()
            self._next_discovery = min(self._next_discovery, now() + 1)
            logger.debug("moving from %s to another member: %s", choice.endpoint.url, error)

    def token_for_call(self) -> str:
        return self.login.token_for_call(self._logins.submit)

    def renew_login(self, refused: str, refusal: Error, deadline: float) -> None:
        renewal = self.login.renew(refused, refusal, self._logins.submit)
        if not renewal.wait(deadline - now()):
            raise NotProposed("the login did not finish in time", "TIMED_OUT")
        renewal.result()

    def exchange(self, attempt: Attempt, method: str, request: Json) -> Json:
        """Makes one attempt of a unary call."""
        connection = self._take_connection(attempt)
        try:
            with connection:
                _send_request(connection, attempt, method, request)
                response = parse_json(connection.read_body(attempt.deadline))
        except OSError as error:
            raise lost_connection(attempt.endpoint, error) from None
        finally:
            self.connections.put_back(attempt.endpoint, connection)
        return response

    def begin_stream(self, attempt: Attempt, method: str, request: Json) -> tuple[Connection, Json]:
        """Makes one attempt to open a stream, and returns its first message."""
        connection = self._take_connection(attempt)
        try:
            with connection:
                _send_request(connection, attempt, method, request)
                return connection, read_message(connection, attempt.deadline)
        except BaseException as error:
            self.connections.discard(connection)
            if isinstance(error, OSError):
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

    def _take_connection(self, attempt: Attempt) -> Connection:
        try:
            return self.connections.take(attempt.endpoint, attempt.deadline)
        except OSError as error:
            raise NotProposed(f"cannot connect to {attempt.endpoint.url}: {error}", "UNAVAILABLE") from None


def _send_request(connection: Connection, attempt: Attempt, method: str, request: Json) -> None:
    """Sends a request, and reads the head of its response. Raises the server's error if the call has failed."""
    if attempt.cancelled and attempt.cancelled.is_set:
        # Connecting takes time, and the caller may have reported meanwhile that nothing was done.
        raise NotProposed("the call was cancelled", _CANCELLED)
    url = attempt.endpoint.url
    body = json.dumps(request, separators=(",", ":")).encode()
    authorization = f"Authorization: {attempt.token}\r\n" if attempt.token else ""
    head = (
        f"POST /v1/api/{method} HTTP/1.1\r\nHost: {attempt.endpoint.authority}\r\n{authorization}"
        f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
    )
    try:
        connection.send(head.encode() + body, attempt.deadline)
    except OSError as error:
        try:
            # The server refuses a request that is too large before it has read all of it.
            status = connection.read_head(attempt.deadline)
        except OSError:
            raise NotProposed(f"cannot send to {url}: {error}", "UNAVAILABLE") from None
    else:
        try:
            status = connection.read_head(attempt.deadline)
        except OSError as error:
            # With TLS 1.3, the refusal of a client's certificate arrives only after the client's first request.
            reason = str(getattr(error, "reason", ""))
            if "_ALERT_" in reason and ("CERTIFICATE" in reason or "UNKNOWN_CA" in reason):
                raise NotProposed(f"{url} refuses the client's certificate: {error}", "UNAVAILABLE") from None
            raise
    is_json = connection.content_type.startswith("application/json")
    if status != 200 or not is_json:
        text = connection.read_body(attempt.deadline)
        body_of_error = parse_json(text) if is_json else {"message": text[:200].decode(errors="replace").strip()}
        raise _response_error(url, status, body_of_error)


def _response_error(url: str, status: int, body: Json) -> Error:
    if "details" not in body:
        if status < 400 or status in (404, 405, 415):
            return NotProposed(f"{url} does not have this client's API, which needs Oarlock 0.4 or later", _NO_API)
        if status == 413:
            return Invalid(f"{url} refuses the request as too large", "TOO_LARGE")
        if "code" not in body:
            # A proxy has answered, or a member that expects TLS.
            message = f"{url} answered with HTTP status {status}: {body.get('message', '')!r}"
            if status == 400 and url.startswith("http://"):
                message += "; if the member expects TLS, use https:// and ca_file"
            return Unknown(message) if status >= 500 else NotProposed(message, "UNAVAILABLE")
    return from_status(body)


def parse_json(text: bytearray) -> Json:
    try:
        message = json.loads(text)
    except (ValueError, RecursionError):
        message = None
    if not isinstance(message, dict):
        raise ProtocolError("the response is not a JSON object")
    return message


def read_message(connection: Connection, deadline: float) -> Json:
    """Returns the next message of a stream, or raises the error with which the stream ends."""
    line = parse_json(connection.read_line(deadline))
    if "error" in line:
        raise from_status(line["error"])
    message: Json = line.get("result", {})
    # A watch has its errors inside of its messages.
    if details := message.get("refused") or message.get("frame", {}).get("cancelled", {}).get("error"):
        raise from_status({"details": details})
    return message


def lost_connection(endpoint: Endpoint, error: OSError) -> Unknown:
    return Unknown(f"{endpoint.url} did not answer: {error}")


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
            if transport.closed.is_set and is_temporary(failure):
                break
            if needs_login(failure) and logins < _LOGINS_MAX:
                # A member may learn of a new token a moment after the one that issued it.
                transport.closed.wait(logins * retry_pause())
                logins += 1
                transport.renew_login(attempt.token, failure, self.deadline)
                continue
            if not is_temporary(failure) or failure.code == _CANCELLED:
                break
            transport.failed(choice, failure)
            if failure.code == _NO_API:
                without_api.add(choice.endpoint)
                if without_api.issuperset(transport.members.known):
                    raise Invalid(failure.message, _NO_API)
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

    def _has_time_for(self, seconds: float) -> bool:
        is_cancelled = self.transport.closed.is_set or (self._cancelled is not None and self._cancelled.is_set)
        return not is_cancelled and self.deadline - now() > seconds
