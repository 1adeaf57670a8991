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


class ConnectionPool:
    def __init__(self, tls: TlsSettings) -> None:
        self._tls = tls
        self._context: tuple[object, ssl.SSLContext] | None = None
        self._mutex = threading.RLock()
        self._all: set[Connection] = set()
        # Idle connections with the time of their last use, the oldest first.
        self._idle: collections.deque[tuple[Endpoint, Connection, float]] = collections.deque()
        self._resolvers = Workers("resolver", 4)
        self._lookups: dict[Endpoint, Outcome[list[Any]]] = {}
        self._is_closed = False

    def take(self, endpoint: Endpoint, deadline: float) -> Connection:
        """Returns an idle or new connection. Raises `OSError` if there is none."""
        while connection := self._take_idle(endpoint):
            with connection:
                if connection.is_quiet():
                    return connection
            self.discard(connection)
        addresses = self._resolve(endpoint, deadline)
        for index, (family, *_, address) in enumerate(addresses[:-1]):
            # An address that is silent must leave time for the others.
            share = (deadline - now()) / (len(addresses) - index)
            try:
                return self._connect(endpoint, family, address, now() + share)
            except OSError as error:
                raise_if_interrupt(error)
        return self._connect(endpoint, addresses[-1][0], addresses[-1][-1], deadline)

    def put_back(self, endpoint: Endpoint, connection: Connection) -> None:
        if connection.is_reusable():
            with self._mutex:
                if len(self._idle) < _IDLE_MAX:
                    self._idle.append((endpoint, connection, now()))
                    return
        self.discard(connection)

    def discard(self, connection: Connection) -> None:
        connection.close()
        self._all.discard(connection)

    def discard_idle(self) -> None:
        with self._mutex:
            while self._idle:
                self.discard(self._idle.pop()[1])

    def close(self) -> None:
        self._is_closed = True
        self._resolvers.close()
        for connection in self._all.copy():
            self.discard(connection)
        for lookup in self._lookups.copy().values():
            lookup.finish(ConnectionError("the client is closed"))

    def abandon(self) -> None:
        self._is_closed = True
        self._resolvers.abandon()
        for connection in self._all.copy():
            connection.abandon()

    def _take_idle(self, endpoint: Endpoint) -> Connection | None:
        with self._mutex:
            while self._idle and now() - self._idle[0][2] > _IDLE_TIMEOUT:
                self.discard(self._idle.popleft()[1])
            for entry in reversed(self._idle):
                if entry[0] == endpoint:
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

    def _resolve(self, endpoint: Endpoint, deadline: float) -> list[Any]:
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
