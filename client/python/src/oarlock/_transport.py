"""The client's way to the cluster: connections, the move to another member, login and discovery."""

import contextlib
import errno
import math
import os
import threading

from ._backoff import Backoff
from ._call import BACKGROUND_EXTRA_TIME, FIRST_ATTEMPT, LIST_MEMBERS, SESSION_STREAMS, Call
from ._concurrency import RetryLog, Signal, Workers, logger, now, raise_if_interrupt
from ._connections import AddressBook, ConnectionPool, has_reserved_descriptor
from ._errors import WRONG_CLUSTER, Error, NotProposed, Unknown, is_paused
from ._events import EventSink
from ._http import Connection
from ._identity import ClusterTracker
from ._login import Login
from ._members import Choice, Generation, Link, Members
from ._requests import CANCELLED, IDENTIFY, Attempt, lost_connection, parse_json, read_message, send_request
from ._settings import Settings
from ._wire import Json, revision_of

_DISCOVERY_INTERVAL = 30.0
_SITE_CHECK_INTERVAL = 5.0
_KEEP_ALIVE = "Sessions/KeepAlive"
_KEEP_ALIVE_PAUSED = "no promise during the pause"
# The code of a failure for which no member is to blame.
_NO_DESCRIPTOR = "TOO_MANY_OPEN_FILES"


class Transport:
    def __init__(self, settings: Settings, predecessor: "Transport | None" = None) -> None:
        """The client stays bound to the cluster of a `predecessor`, whose mutexes a fork may have left locked."""
        self.settings = settings
        self.members: Members = Members(settings.endpoints, predecessor.members if predecessor else None)
        self.tracker: ClusterTracker = ClusterTracker(self, predecessor.tracker if predecessor else None)
        self.events = EventSink(settings.on_event)
        self.addresses = AddressBook()
        self.connections = ConnectionPool(settings.tls, self.addresses)
        # Keep-alives have their own connection, which no stream can take over.
        self._keep_alive_connections = ConnectionPool(settings.tls, self.addresses)
        self.backoff = Backoff()
        self.login = Login(settings.login, lambda request, extra_time: self.call().log_in(request, extra_time))
        self.closed = Signal()
        self.retry_log = RetryLog()
        # The message of the latest failed attempt, if no call has succeeded since.
        self.last_failure = ""
        # The start of the first attempt that a short timeout has cut off, if no call has succeeded since.
        self.unanswered_since = math.inf
        # The time at which a call was last refused because of a pause.
        self.paused_at = -math.inf
        self._pid = os.getpid()
        # An early login may still run when the token is refused.
        self._logins = Workers("login", 2)
        self._discovery = Workers("discovery", 1)
        self._discovering = threading.Lock()
        self._next_discovery = 0.0

    @property
    def is_inherited(self) -> bool:
        return self._pid != os.getpid()

    @property
    def generation(self) -> Generation:
        return self.tracker.generation

    def call(self, timeout: float | None = None, cancelled: Signal | None = None) -> Call:
        return Call(self, self.settings.timeout if timeout is None else timeout, cancelled)

    def close(self) -> None:
        self.closed.set()
        self.backoff.reset()
        self.connections.close()
        self._keep_alive_connections.close()
        self.addresses.close()
        for workers in (self._logins, self._discovery, self.events.thread):
            workers.close()

    def abandon(self) -> None:
        for workers in (self._logins, self._discovery, self.events.thread):
            workers.abandon()
        self.addresses.abandon()
        self.connections.abandon()
        self._keep_alive_connections.abandon()
        self.closed.set()

    def successor(self) -> "Transport":
        """Returns a new transport for the last calls of a closed client."""
        successor = Transport(self.settings._replace(on_event=None), self)
        successor.addresses.adopt_order(self.addresses)
        choice, link = successor.members.current, self.members.current.link
        if link and link.choice.endpoint == choice.endpoint:
            choice.link = Link(choice, link.identity, link.generation)
        successor.login.token = self.login.token
        successor._next_discovery = math.inf
        return successor

    def failed(self, choice: Choice, error: Error) -> None:
        self.last_failure = error.message
        if is_paused(error):
            self.paused_at = now()
            self.backoff.reset()
            return
        if _KEEP_ALIVE_PAUSED in error.message and now() - self.paused_at < FIRST_ATTEMPT:
            # In release 0.4, a member that is cut off says this, too. But the leader has just confirmed the pause.
            return
        if error.code == WRONG_CLUSTER and error._details:
            # The member works, but has another identity now, if only its first lineage.
            self.members.renew(choice)
            return
        self.backoff.failed(choice.endpoint, error.message)
        if error.code == _NO_DESCRIPTOR or self.closed.is_set:
            return
        self.tracker.note_failure()
        if self.members.failed(choice, was_reached=bool(error._details)):
            self.addresses.rotate(choice.endpoint)
            self._next_discovery = min(self._next_discovery, now() + 1)
            logger.debug("leaving %s: %s", choice.endpoint.url, error)

    def note_sites(self, response: Json) -> None:
        if response.get("header", {}).get("several_sites"):
            self.members.has_several_sites = True
            self.tracker.watch_if_needed()

    def why_unreachable(self) -> str:
        return self.backoff.why_unreachable(self.members.known)

    def token_for_call(self) -> str:
        return self.login.token_for_call(self._logins.submit)

    def renew_login(self, refused: str, refusal: Error, deadline: float) -> None:
        renewal = self.login.renew(refused, refusal, self._logins.submit)
        if not renewal.wait(deadline - now()):
            raise NotProposed("the login did not finish in time", "TIMED_OUT")
        renewal.result()

    def keep_alive_choice(self) -> Choice:
        """Prefers the last keep-alive's connection. Behind a load balancer, others may lead to another member."""
        current = self.members.current
        kept = self._keep_alive_connections.kept_choice()
        return kept if kept and kept.link and kept.endpoint == current.endpoint else current

    def exchange(self, attempt: Attempt, method: str, request: Json) -> Json:
        """Makes one attempt of a unary call. Returns the fields of its response, and beside them its metadata."""
        is_for_keep_alive = method == _KEEP_ALIVE or (method == IDENTIFY and attempt.choice.is_for_keep_alives)
        if not is_for_keep_alive:
            connection = _take_connection(self.connections, attempt)
            try:
                return (_long_poll_on if attempt.server_wait else _exchange_on)(connection, attempt, method, request)
            finally:
                self.connections.put_back(attempt.choice, connection)

        connection = _take_connection(self._keep_alive_connections, attempt)
        try:
            response = _exchange_on(connection, attempt, method, request)
        except BaseException:
            # After a refusal, as during a pause, the connection stays only as long as its member is in use.
            if attempt.choice is self.members.current:
                self._keep_alive_connections.put_back(attempt.choice, connection)
            else:
                self._keep_alive_connections.discard(connection)
            raise
        self._keep_alive_connections.keep(attempt.choice, connection)
        return response

    def begin_stream(self, attempt: Attempt, method: str, request: Json) -> tuple[Connection, Json]:
        """Makes one attempt to open a stream, and returns its first message."""
        connection = _take_connection(self.connections, attempt)
        try:
            if method not in SESSION_STREAMS:
                _check_descriptor(connection)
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
        self.members.has_several_sites = False
        self.note_sites(response)

    def _discover(self) -> None:
        self._next_discovery = now() + _SITE_CHECK_INTERVAL
        try:
            self._return_to_own_site(revision_of(self.call().list_members(BACKGROUND_EXTRA_TIME)))
        except Error as error:
            logger.debug("cannot list the members: %s", error)
            self._next_discovery = now() + _DISCOVERY_INTERVAL
        finally:
            self._discovering.release()

    def _return_to_own_site(self, revision: int) -> None:
        for choice in map(Choice, self.members.nearer()):
            with contextlib.suppress(Error):
                if link := self.tracker.link_if_leading(choice):
                    # A linearizable read shows that the member reaches its leader.
                    attempt = Attempt(choice, self.login.token, now() + FIRST_ATTEMPT, None, link.expected_cluster)
                    # Members of release 0.4 do not tell their timeline, but an earlier one has lower revisions.
                    if revision_of(self.exchange(attempt, LIST_MEMBERS, {})) >= revision:
                        self.members.move_to(choice)
            if choice is self.members.current:
                return
            choice.ended.set()


def _exchange_on(connection: Connection, attempt: Attempt, method: str, request: Json) -> Json:
    try:
        with connection:
            send_request(connection, attempt, method, request)
            return parse_json(connection.read_body(attempt.deadline)) | connection.metadata
    except OSError as error:
        raise_if_interrupt(error)
        raise lost_connection(attempt.endpoint, error) from None


def _long_poll_on(connection: Connection, attempt: Attempt, method: str, request: Json) -> Json:
    """Ends early when the call is cancelled, or when the client moves to another member."""
    signals = [signal for signal in (attempt.cancelled, attempt.choice.ended) if signal]
    try:
        _check_descriptor(connection)
        for signal in signals:
            signal.subscribe(connection.close)
        return _exchange_on(connection, attempt, method, request)
    except Error as error:
        if not connection.is_closed:
            raise
        # The member is not to blame.
        raise (NotProposed if isinstance(error, NotProposed) else Unknown)(
            "the wait was cut short", CANCELLED
        ) from None
    finally:
        for signal in signals:
            signal.unsubscribe(connection.close)


def _check_descriptor(connection: Connection) -> None:
    """The last descriptors are for keeping and releasing locks, also after a move to another member."""
    if has_reserved_descriptor(connection):
        raise NotProposed("too many open files for another watch or view; raise `ulimit -n`", _NO_DESCRIPTOR)


def _take_connection(pool: ConnectionPool, attempt: Attempt) -> Connection:
    try:
        return pool.take(attempt.choice, attempt.deadline)
    except OSError as error:
        raise_if_interrupt(error)
        code = _NO_DESCRIPTOR if error.errno in (errno.EMFILE, errno.ENFILE) else "UNAVAILABLE"
        raise NotProposed(f"cannot connect to {attempt.endpoint.url}: {error}", code) from None
