"""The client for asyncio. It has the calls of `oarlock.Client`, and uses the records and exceptions of `oarlock`.

::

    import oarlock.aio

    async with oarlock.aio.Client() as client, client.lock("report") as lock:
        await client.put("/report/state", "done", guard=lock)

A loss cancels the ``async with`` block of a lock, which then raises `oarlock.NotHeld`.
"""

from ._client import Client
from ._handles import Cache, Ephemeral, Lease, Membership, Observation, Registration, Resolver, Routes, Watch
from ._holds import Hold, Lock, Run, Shard
from ._queue import Queue, QueueItem
from ._waiting import Opening

__all__ = [
    "Cache",
    "Client",
    "Ephemeral",
    "Hold",
    "Lease",
    "Lock",
    "Membership",
    "Observation",
    "Opening",
    "Queue",
    "QueueItem",
    "Registration",
    "Resolver",
    "Routes",
    "Run",
    "Shard",
    "Watch",
]

for _name in __all__:
    globals()[_name].__module__ = __name__
