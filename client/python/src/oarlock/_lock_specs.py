"""The requests for each kind of lock."""

import os
import socket
from typing import Literal, NamedTuple

from ._wire import Data, Json, encode, flag, integer, milliseconds, to_bytes, to_name


class LockSpec(NamedTuple):
    name: str
    guard_kind: Literal["lock", "election"]
    # The `AcquireRequest` without its claim.
    request: Json


def _request(name: Data, kind: Json, mode: Json, metadata: Data, lock_delay: float) -> Json:
    # An election's metadata is its leader's value, which may be empty.
    if kind.get("kind") != "ELECTION":
        metadata = to_bytes(metadata) or f"{socket.gethostname()} pid {os.getpid()}"
    part = {"name": encode(name), "kind": kind, "mode": mode}
    return {"parts": [part], "metadata": encode(metadata), "lock_delay_ms": milliseconds("lock_delay", lock_delay)}


def mutex(name: Data, metadata: Data, lock_delay: float) -> LockSpec:
    return LockSpec(to_name(name), "lock", _request(name, {}, {}, metadata, lock_delay))


def read_write(name: Data, mode: Literal["SHARED", "EXCLUSIVE"], metadata: Data, lock_delay: float) -> LockSpec:
    return LockSpec(to_name(name), "lock", _request(name, {"kind": "READ_WRITE"}, {"mode": mode}, metadata, lock_delay))


def semaphore(name: Data, capacity: int, weight: int, metadata: Data, lock_delay: float) -> LockSpec:
    kind = {"kind": "SEMAPHORE", "capacity": integer("capacity", capacity, 1, 2**32 - 1)}
    mode = {"mode": "WEIGHT", "weight": integer("weight", weight, 1, capacity)}
    return LockSpec(to_name(name), "lock", _request(name, kind, mode, metadata, lock_delay))


def election(name: Data, value: Data, priority: int, lock_delay: float, *, preempt: bool) -> LockSpec:
    request = _request(name, {"kind": "ELECTION"}, {}, value, lock_delay)
    request.update(priority=int(integer("priority", priority, 0, 2**32 - 1)), preempt=flag("preempt", preempt))
    return LockSpec(to_name(name), "election", request)
