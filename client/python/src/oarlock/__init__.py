"""Client for Oarlock: fenced locks, leader election, exactly-once writes, shard pools and service discovery.

::

    import oarlock

    with oarlock.Client("127.0.0.1:2379") as client, client.lock("report") as lock:
        client.put("/report/state", "done", guard=lock)

`oarlock.aio` has the same calls for asyncio. The package logs to the logger ``oarlock``.
"""

from typing import TYPE_CHECKING

from ._client import Client
from ._errors import (
    Cancelled,
    Closed,
    Compacted,
    Error,
    Exhausted,
    Fenced,
    Invalid,
    NotHeld,
    NotProposed,
    Rejected,
    Taken,
    Unknown,
)
from ._events import CallEnded, ClientEvent, ClusterChanged, MemberChanged, SessionChanged
from ._handles import Cache, Ephemeral, Lease, Membership, Observation, Registration, Resolver, Routes, Watch
from ._health import ClientHealth, ViewHealth
from ._holds import Hold, Lock, Run, Shard
from ._lock_queries import LockClaim, LockInfo, ReleaseRequest
from ._pool_setup import PoolPolicy, slot_of
from ._queue import Queue, QueueItem
from ._queue_calls import QueueStats
from ._registry import Health, Instance
from ._txn import Add, Compare, CreateRevision, Delete, Get, ModRevision, Operation, Put, TxnResult, Value, Version
from ._types import CasResult, Event, Guard, Leader, Owner, Record, Records

__version__ = "0.6.0"

__all__ = [
    "Add",
    "Cache",
    "CallEnded",
    "Cancelled",
    "CasResult",
    "Client",
    "ClientEvent",
    "ClientHealth",
    "Closed",
    "ClusterChanged",
    "Compacted",
    "Compare",
    "CreateRevision",
    "Delete",
    "Ephemeral",
    "Error",
    "Event",
    "Exhausted",
    "Fenced",
    "Get",
    "Guard",
    "Health",
    "Hold",
    "Instance",
    "Invalid",
    "Leader",
    "Lease",
    "Lock",
    "LockClaim",
    "LockInfo",
    "MemberChanged",
    "Membership",
    "ModRevision",
    "NotHeld",
    "NotProposed",
    "Observation",
    "Operation",
    "Owner",
    "PoolPolicy",
    "Put",
    "Queue",
    "QueueItem",
    "QueueStats",
    "Record",
    "Records",
    "Registration",
    "Rejected",
    "ReleaseRequest",
    "Resolver",
    "Routes",
    "Run",
    "SessionChanged",
    "Shard",
    "Taken",
    "TxnResult",
    "Unknown",
    "Value",
    "Version",
    "ViewHealth",
    "Watch",
    "slot_of",
]

# Tracebacks and pickles show the public names.
for _name in __all__:
    if isinstance(globals()[_name], type):
        globals()[_name].__module__ = __name__

if TYPE_CHECKING:
    from . import aio as aio
else:

    def __getattr__(name: str) -> object:
        # Importing asyncio takes as long as importing this package, so blocking programs do without it.
        if name == "aio":
            import importlib

            return importlib.import_module(".aio", __name__)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
