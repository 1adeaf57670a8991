"""A WSGI application that takes a lock in each request, for workers.py. It prints a line of JSON for each hold."""

import contextlib
import json
import os
import random
import threading
import time
from collections.abc import Iterable
from wsgiref.types import StartResponse, WSGIEnvironment

import oarlock

LOCKS = 4

client = oarlock.Client(session_timeout=5)
# With --preload, the workers inherit a session, threads and connections from the master.
with client.lock(f"start/{os.getpid()}") as start:
    client.put("/started", "yes", guard=start)


def now() -> int:
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def hold_once(name: str) -> None:
    with client.lock(name, wait=10) as lock:
        record = {"pid": os.getpid(), "lock": name, "token": lock.guard.token, "granted_at": now(), "valid_at": 0}
        try:
            for _ in range(random.randint(2, 20)):
                time.sleep(0.05)
                before = now()
                lock.check()
                record["valid_at"] = before
            client.put(f"/{name}", "done", guard=lock)
        finally:
            # Under gevent, the client's threads are greenlets, and only `threading` counts them.
            os.write(1, json.dumps({**record, "tasks": threading.active_count()}).encode() + b"\n")


def application(_environment: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
    """Responds with 200, unless there is an error that no killed member explains."""
    with contextlib.suppress(oarlock.Taken, oarlock.Fenced, oarlock.NotHeld, oarlock.NotProposed, oarlock.Unknown):
        hold_once(f"web/{random.randrange(LOCKS)}")
    start_response("200 OK", [("Content-Length", "0")])
    return []
