"""The connections of a client: opens them, keeps idle ones, and closes all of them."""

import collections
import contextlib
import os
import socket
import threading
from typing import TYPE_CHECKING, Any

from ._concurrency import Outcome, Workers, now, raise_if_interrupt
from ._errors import Invalid
from ._http import Connection
from ._members import Choice
from ._settings import Endpoint, TlsSettings

if TYPE_CHECKING:
    import ssl

# The server closes a connection that was idle for 30 s.
_IDLE_TIMEOUT = 20.0
_IDLE_MAX = 32
_RESERVED_DESCRIPTORS = 16


def has_reserved_descriptor(connection: Connection) -> bool:
    """Returns whether a connection has one of the process's last descriptors. The system assigns the lowest first."""
    limit = os.sysconf("SC_OPEN_MAX") if hasattr(os, "sysconf") else -1
    return limit > 0 and connection.fileno() >= limit - _RESERVED_DESCRIPTORS


class AddressBook:
    """The addresses of host names, in the order in which the client tries them."""

    def __init__(self) -> None:
        self._mutex = threading.RLock()
        self._resolvers = Workers("resolver", 4)
        self._lookups: dict[Endpoint, Outcome[list[Any]]] = {}
        self._orders: dict[Endpoint, list[Any]] = {}

    def resolve(self, endpoint: Endpoint, deadline: float) -> list[Any]:
        """Returns the current addresses. Known ones keep their order, whatever that of the DNS server is."""
        found = self._look_up(endpoint, deadline)
        with self._mutex:
            known = [address for address in self._orders.get(endpoint, []) if address in found]
            order = self._orders[endpoint] = list(dict.fromkeys(known + found))
        return order

    def adopt_order(self, other: "AddressBook") -> None:
        self._orders = other._orders.copy()

    def prefer(self, endpoint: Endpoint, address: object) -> None:
        with self._mutex:
            self._orders[endpoint] = sorted(self._orders[endpoint], key=lambda other: other != address)

    def rotate(self, endpoint: Endpoint) -> None:
        """Puts the first address last. A frozen member accepts connections, so it would be chosen again."""
        with self._mutex:
            order = self._orders.get(endpoint, [])
            self._orders[endpoint] = order[1:] + order[:1]

    def close(self) -> None:
        self._resolvers.close()
        for lookup in self._lookups.copy().values():
            lookup.finish(ConnectionError("the client is closed"))

    def abandon(self) -> None:
        self._resolvers.abandon()

    def _look_up(self, endpoint: Endpoint, deadline: float) -> list[Any]:
        for family in (socket.AF_INET, socket.AF_INET6):
            with contextlib.suppress(OSError):
                socket.inet_pton(family, endpoint.host)
                return [(family, (endpoint.host, endpoint.port))]

        def look_up() -> list[Any]:
            return socket.getaddrinfo(endpoint.host, endpoint.port, type=socket.SOCK_STREAM)

        # `getaddrinfo` has no timeout, so it runs in another thread. Callers share a lookup that is under way.
        with self._mutex:
            lookup = self._lookups.get(endpoint)
            if lookup is None or lookup.is_set:
                started = lookup = Outcome[list[Any]]()
                try:
                    self._resolvers.submit(lambda: started.run(look_up))
                except RuntimeError:
                    # The interpreter is exiting, and starts no more threads.
                    return look_up()
                self._lookups[endpoint] = lookup
        if not lookup.wait(deadline - now()):
            raise TimeoutError("its host name was not resolved in time")
        return lookup.result()


class ConnectionPool:
    def __init__(self, tls: TlsSettings, addresses: AddressBook) -> None:
        self._addresses = addresses
        self._tls = tls
        self._context: tuple[object, ssl.SSLContext] | None = None
        self._mutex = threading.RLock()
        self._all: set[Connection] = set()
        # Idle connections with the time of their last use, the oldest first.
        self._idle: collections.deque[tuple[Choice, Connection, float]] = collections.deque()
        self._is_closed = False

    def take(self, choice: Choice, deadline: float) -> Connection:
        """Returns an idle or new connection. Raises `OSError` if there is none."""
        while connection := self._take_idle(choice):
            with connection:
                if connection.is_quiet():
                    return connection
            self.discard(connection)
        endpoint = choice.endpoint
        addresses = self._addresses.resolve(endpoint, deadline)
        for index, address in enumerate(addresses):
            # An address that is silent must leave time for the others.
            share = (deadline - now()) / (len(addresses) - index)
            try:
                connection = self._connect(endpoint, address[0], address[-1], now() + share)
            except OSError as error:
                raise_if_interrupt(error)
                if index == len(addresses) - 1:
                    raise
                continue
            if index:
                self._addresses.prefer(endpoint, address)
            return connection
        raise OSError("its host name has no address")

    def put_back(self, choice: Choice, connection: Connection) -> None:
        """Keeps a connection until its choice ends. Behind a load balancer, it leads to the member that has failed."""
        if not connection.is_reusable() or len(self._idle) >= _IDLE_MAX:
            self.discard(connection)
            return
        with self._mutex:
            self._idle.append((choice, connection, now()))
        choice.ended.subscribe(self._discard_ended)

    def keep(self, choice: Choice, connection: Connection) -> None:
        """Keeps a connection that has just worked, even after its choice has ended. It replaces those of others."""
        with self._mutex:
            for entry in [entry for entry in self._idle if entry[0] is not choice]:
                self._idle.remove(entry)
                self.discard(entry[1])
            if connection.is_reusable() and len(self._idle) < _IDLE_MAX:
                self._idle.append((choice, connection, now()))
            else:
                self.discard(connection)

    def kept_choice(self) -> Choice | None:
        """Returns the choice whose connection is idle and open, if there is one."""
        with self._mutex:
            if not self._idle or now() - self._idle[-1][2] > _IDLE_TIMEOUT:
                return None
            choice, connection, _ = self._idle[-1]
            with connection:
                return choice if connection.is_quiet() else None

    def discard(self, connection: Connection) -> None:
        connection.close()
        self._all.discard(connection)

    def close(self) -> None:
        self._is_closed = True
        for connection in self._all.copy():
            self.discard(connection)

    def abandon(self) -> None:
        self._is_closed = True
        for connection in self._all.copy():
            connection.abandon()

    def _discard_ended(self) -> None:
        with self._mutex:
            for entry in [entry for entry in self._idle if entry[0].ended.is_set]:
                self._idle.remove(entry)
                self.discard(entry[1])

    def _take_idle(self, choice: Choice) -> Connection | None:
        with self._mutex:
            while self._idle and now() - self._idle[0][2] > _IDLE_TIMEOUT:
                self.discard(self._idle.popleft()[1])
            for entry in reversed(self._idle):
                if entry[0] is choice:
                    self._idle.remove(entry)
                    return entry[1]
        return None

    def _connect(self, endpoint: Endpoint, family: int, address: tuple[object, ...], deadline: float) -> Connection:
        context = self._tls_context() if endpoint.is_secure else None
        connection = Connection(family)
        try:
            self._all.add(connection)
            if self._is_closed:
                raise ConnectionError("the client is closed")
            with connection:
                connection.connect(address, deadline)
                if context:
                    connection.start_tls(context, endpoint.host, deadline)
        except BaseException:
            self.discard(connection)
            raise
        return connection

    def _tls_context(self) -> "ssl.SSLContext":
        """Returns the context for the files as they are now."""
        try:
            version = [(stat.st_ino, stat.st_mtime_ns, stat.st_size) for stat in map(os.stat, self._tls.files)]
            if self._context is None or self._context[0] != version:
                self._context = (version, self._tls.load())
        except (OSError, Invalid) as error:
            # While files are being replaced, a certificate and its key may not match for a moment.
            if self._context is None:
                raise OSError(str(error)) from None
        return self._context[1]
