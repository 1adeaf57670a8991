"""The part of ZooKeeper's protocol that scenarios need: sessions that create and read one znode."""

import socket
import struct

CREATE = 1
GET_DATA = 4
ALL_PERMISSIONS = 31
SESSION_TIMEOUT_MS = 30_000


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def call(port: int, opcode: int, body: bytes) -> None:
    """Sends one request in a new session, and reads the whole reply. Raises OSError if the request fails."""
    with socket.create_connection(("127.0.0.1", port), timeout=10) as connection, connection.makefile("rb") as replies:

        def exchange(frame: bytes) -> bytes:
            connection.sendall(sized(frame))
            reply = replies.read(int.from_bytes(replies.read(4), "big"))
            if not reply:
                raise OSError("the member has closed the connection")
            return reply

        exchange(struct.pack(">iqiq", 0, 0, SESSION_TIMEOUT_MS, 0) + sized(bytes(16)))
        _xid, _zxid, error = struct.unpack_from(">iqi", exchange(struct.pack(">ii", 1, opcode) + body))
        if error:
            raise OSError(f"request {opcode} failed with error {error}")


def create(port: int, path: bytes, data: bytes) -> None:
    """Creates a persistent znode that is open to everybody."""
    acl = struct.pack(">ii", 1, ALL_PERMISSIONS) + sized(b"world") + sized(b"anyone")
    call(port, CREATE, sized(path) + sized(data) + acl + struct.pack(">i", 0))


def read(port: int, path: bytes) -> None:
    call(port, GET_DATA, sized(path) + b"\0")
