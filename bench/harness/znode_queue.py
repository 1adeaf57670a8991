"""A queue of sequential znodes. Requests are sent in batches without a library, so that a million cycles take minutes."""

import socket
import struct
import time
from typing import BinaryIO

from .servers import Trouble

PARENT = b"/queue"
# Items that are added at once, and then taken one by one. In a short queue, removed items weigh most.
BATCH_ITEMS = 15
TIMEOUT_SECONDS = 30
# Numbers of ZooKeeper's protocol.
CREATE, DELETE, GET_CHILDREN = 1, 2, 8
PERSISTENT, SEQUENTIAL = 0, 2
ALL_PERMISSIONS = 31
NODE_EXISTS = -110


def number(value: int) -> bytes:
    return struct.pack(">i", value)


def with_length(data: bytes) -> bytes:
    return number(len(data)) + data


def request(operation: int, path: bytes, rest: bytes) -> bytes:
    return with_length(number(1) + number(operation) + with_length(path) + rest)


def create(path: bytes, mode: int) -> bytes:
    acl = number(1) + number(ALL_PERMISSIONS) + with_length(b"world") + with_length(b"anyone")
    return request(CREATE, path, with_length(b"item") + acl + number(mode))


def read_frame(answers: BinaryIO) -> bytes:
    if len(head := answers.read(4)) < 4:
        raise Trouble("the server has closed the queue's connection")
    return answers.read(int.from_bytes(head, "big"))


def read_answer(answers: BinaryIO) -> bytes:
    frame = read_frame(answers)
    _, _, error = struct.unpack_from(">iqi", frame)
    if error not in (0, NODE_EXISTS):
        raise Trouble(f"a request of the queue has failed with ZooKeeper's error {error}")
    return frame[16:]


def run(port: int, seconds: float) -> int:
    """Returns the number of cycles. Each creates an item, lists the queue, and deletes the first item."""
    with socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS) as connection, connection.makefile("rb") as answers:
        connection.sendall(with_length(struct.pack(">iqiq", 0, 0, TIMEOUT_SECONDS * 1000, 0) + with_length(bytes(16))))
        read_frame(answers)
        connection.sendall(create(PARENT, PERSISTENT))
        read_answer(answers)

        cycles = 0
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            connection.sendall(create(PARENT + b"/item-", SEQUENTIAL) * BATCH_ITEMS)
            paths = [read_answer(answers)[4:] for _ in range(BATCH_ITEMS)]
            takes = [request(GET_CHILDREN, PARENT, b"\0") + request(DELETE, path, number(-1)) for path in paths]
            connection.sendall(b"".join(takes))
            for _ in range(2 * BATCH_ITEMS):
                read_answer(answers)
            cycles += BATCH_ITEMS
        return cycles
