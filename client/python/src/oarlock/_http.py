"""One HTTP/1.1 connection.

`http.client` limits each read, so a peer that trickles bytes can block it forever. Here each operation has a deadline.
A read that times out can be repeated, so an event loop can poll a stream. Any thread may close the connection.
"""

import contextlib
import os
import socket
import sys
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Self, TypeVar

from ._concurrency import WAIT_SLICE, now, raise_if_interrupt

if TYPE_CHECKING:
    import ssl

_Result = TypeVar("_Result")
_READ_BYTES = 1 << 16
_HEAD_BYTES_MAX = 1 << 16
_MESSAGE_BYTES_MAX = 128 << 20
_METADATA_PREFIX = "grpc-metadata-"


class ProtocolError(OSError):
    """The peer does not speak HTTP/1.1."""


class Connection:
    """A connection. Use it inside ``with``, which keeps `close` in another thread from freeing its descriptor."""

    def __init__(self, family: int) -> None:
        self._pid = os.getpid()
        self._mutex = threading.RLock()
        self._users = 0
        self.is_closed = False
        self._socket = socket.socket(family, socket.SOCK_STREAM)
        self._tls: _TlsLayer | None = None
        # Bytes that were received and not parsed, and bytes of the body that were parsed and not returned.
        self._received = bytearray()
        self._body = bytearray()
        # The body has no line break before this offset.
        self._scanned = 0
        self._is_chunked = False
        # Bytes left in the body or in its current chunk; None if the body ends with the connection.
        self._bytes_left: int | None = 0
        self._is_last_chunk = False
        self._is_complete = True
        self._keeps_alive = True
        self.content_type = ""
        # The gRPC metadata in the head of the latest response.
        self.metadata: dict[str, str] = {}

    def __enter__(self) -> Self:
        with self._mutex:
            self._users += 1
        return self

    def __exit__(self, *exc_info: object) -> None:
        if self._pid != os.getpid():
            return
        with self._mutex:
            self._users -= 1
            if self.is_closed and not self._users:
                self._socket.close()

    def close(self) -> None:
        """Closes the connection, and wakes a thread that waits in it."""
        if self._pid != os.getpid() or sys.is_finalizing():
            # A thread that no longer runs may hold the mutex, and a parent process still uses the connection.
            self.abandon()
            return
        with self._mutex:
            self.is_closed = True
            with contextlib.suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)
            if not self._users:
                self._socket.close()

    def abandon(self) -> None:
        """Frees the descriptor, without a mutex and without a word to the peer."""
        self.is_closed = True
        with contextlib.suppress(OSError):
            self._socket.close()

    def fileno(self) -> int:
        return self._socket.fileno()

    def connect(self, address: tuple[object, ...], deadline: float) -> None:
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._check_open()
        self._socket.settimeout(max(deadline - now(), 0.001))
        self._socket.connect(address)

    def start_tls(self, context: "ssl.SSLContext", host: str, deadline: float) -> None:
        self._tls = _TlsLayer(context, host)
        while not self._tls.continue_handshake():
            self._send_raw(self._tls.outgoing.read(), deadline)
            data = self._wait(lambda: self._socket.recv(_READ_BYTES), deadline)
            if not data:
                raise ConnectionError("the connection was closed during the TLS handshake")
            self._tls.incoming.write(data)
            self._check_deadline(deadline)

    def send(self, request: bytes, deadline: float) -> None:
        """Sends a request. After an error, the peer has not received all of it."""
        self._is_complete = False
        self._send_raw(self._tls.encrypt(request) if self._tls else request, deadline)

    def read_head(self, deadline: float) -> int:
        """Reads the head of a response, and returns its status."""
        while (end := self._received.find(b"\r\n\r\n")) < 0:
            if len(self._received) > _HEAD_BYTES_MAX or not b"HTTP/1.".startswith(self._received[:7]):
                raise ProtocolError("the response is not HTTP/1.1; does the member expect https://?")
            self._check_deadline(deadline)
            if not self._receive(deadline):
                raise ConnectionError("the connection was closed before a response")
        status_line, *lines = self._received[:end].decode("latin-1").lower().split("\r\n")
        del self._received[: end + 4]
        headers = {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
        self.content_type = headers.get("content-type", "")
        self.metadata = {
            name.removeprefix(_METADATA_PREFIX): value
            for name, value in headers.items()
            if name.startswith(_METADATA_PREFIX)
        }
        self._keeps_alive = status_line.startswith("http/1.1") and "close" not in headers.get("connection", "")
        self._is_chunked = "chunked" in headers.get("transfer-encoding", "")
        self._is_last_chunk = False
        length = "0" if self._is_chunked else headers.get("content-length")
        self._bytes_left = None if length is None else _parse_number(length, 10)
        return _parse_number(status_line[9:12], 10)

    def read_body(self, deadline: float) -> bytearray:
        self._parse_body()
        while not self._is_complete:
            self._check_deadline(deadline)
            self._receive_body(deadline)
        body, self._body = self._body, bytearray()
        return body

    def read_line(self, deadline: float) -> bytearray:
        """Returns the next line of a streamed body. After the deadline, it still takes the bytes that have arrived."""
        self._parse_body()
        while (end := self._body.find(b"\n", self._scanned)) < 0:
            self._scanned = len(self._body)
            if self._is_complete:
                raise ConnectionError("the stream has ended")
            self._receive_body(deadline)
        line = self._body[:end]
        del self._body[: end + 1]
        self._scanned = 0
        return line

    def is_reusable(self) -> bool:
        return self._is_complete and self._keeps_alive and not self._received and not self.is_closed

    def is_quiet(self) -> bool:
        """Returns false if the peer has closed an idle connection. A write on it would have an unknown outcome."""
        try:
            self._receive(0)
        except OSError as error:
            raise_if_interrupt(error)
            return isinstance(error, TimeoutError)
        return False

    def _receive_body(self, deadline: float) -> None:
        if self._receive(deadline):
            self._parse_body()
        elif self._bytes_left is None:
            self._is_complete = True
            self._keeps_alive = False
        else:
            raise ConnectionError("the connection was closed during a response")
        if len(self._body) > _MESSAGE_BYTES_MAX:
            raise ProtocolError("the response is too large")

    def _parse_body(self) -> None:
        """Moves the received bytes to the body, without the framing of chunks."""
        while not self._is_complete:
            data = self._received[: self._bytes_left]
            self._body += data
            del self._received[: len(data)]
            if self._bytes_left is None:
                return
            self._bytes_left -= len(data)
            if self._bytes_left:
                return
            if not self._is_chunked:
                self._is_complete = True
            elif not self._parse_chunk_line():
                return

    def _parse_chunk_line(self) -> bool:
        end = self._received.find(b"\r\n")
        if end < 0:
            if len(self._received) > _HEAD_BYTES_MAX:
                raise ProtocolError("the response has a malformed chunk")
            return False
        line = self._received[:end].decode("latin-1")
        del self._received[: end + 2]
        if self._is_last_chunk:
            # Trailers may follow the last chunk, and then an empty line.
            self._is_complete = not line
        elif line:
            self._bytes_left = _parse_number(line.partition(";")[0].strip(), 16)
            self._is_last_chunk = self._bytes_left == 0
        return True

    def _receive(self, deadline: float) -> bool:
        """Receives some bytes. Returns false at the end of the connection."""
        while data := self._wait(lambda: self._socket.recv(_READ_BYTES), deadline):
            if self._tls:
                data = self._tls.decrypt(data)
            if data:
                self._received += data
                return True
        return False

    def _send_raw(self, data: bytes, deadline: float) -> None:
        rest = memoryview(data)
        while rest:
            rest = rest[self._wait(lambda: self._socket.send(rest), deadline) :]  # noqa: B023
            if rest:
                self._check_deadline(deadline)

    def _wait(self, operation: Callable[[], _Result], deadline: float) -> _Result:
        while True:
            self._check_open()
            self._socket.settimeout(min(max(deadline - now(), 0), WAIT_SLICE))
            try:
                return operation()
            except (TimeoutError, BlockingIOError) as error:
                raise_if_interrupt(error)
                self._check_deadline(deadline)

    def _check_open(self) -> None:
        if self.is_closed or self._pid != os.getpid():
            raise ConnectionError("the client has closed the connection")

    @staticmethod
    def _check_deadline(deadline: float) -> None:
        if now() >= deadline:
            raise TimeoutError("no response in time")


def _parse_number(text: str, base: int) -> int:
    if text.isalnum():
        with contextlib.suppress(ValueError):
            return int(text, base)
    raise ProtocolError("the response is not HTTP/1.1")


class _TlsLayer:
    """TLS in memory, so that deadlines, `Connection.close` and gevent only deal with a plain socket."""

    def __init__(self, context: "ssl.SSLContext", host: str) -> None:
        import ssl

        self._needs_input = ssl.SSLWantReadError
        self.incoming = ssl.MemoryBIO()
        self.outgoing = ssl.MemoryBIO()
        self._object = context.wrap_bio(self.incoming, self.outgoing, server_hostname=host)

    def continue_handshake(self) -> bool:
        try:
            self._object.do_handshake()
        except self._needs_input:
            return False
        return True

    def encrypt(self, data: bytes) -> bytes:
        rest = memoryview(data)
        while rest:
            rest = rest[self._object.write(rest) :]
        return self.outgoing.read()

    def decrypt(self, data: bytes) -> bytes:
        self.incoming.write(data)
        parts = []
        with contextlib.suppress(self._needs_input):
            while part := self._object.read(_READ_BYTES):
                parts.append(part)
        return b"".join(parts)
