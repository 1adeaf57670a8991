"""Clients that keep working in the background, and the pauses that they see."""

import http.client
import itertools
import json
import ssl
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any, Self

from members import HOST, wait_until

from from_etcd.servers import ServerError

REQUEST_ERRORS = (ServerError, OSError, http.client.HTTPException)
CONNECTIONS = 16
# Number of writes that show the undisturbed rate.
QUIET_WRITES = 200


class JsonConnection:
    """A connection to Kubernetes or to etcd's JSON gateway, for one thread. It reconnects after an error."""

    def __init__(self, port: int, tls: ssl.SSLContext | None = None, timeout: float = 120) -> None:
        self._http = http.client.HTTPConnection(HOST, port, timeout=timeout)
        if tls:
            self._http = http.client.HTTPSConnection(HOST, port, timeout=timeout, context=tls)

    def open(self, method: str, path: str, body: object = None, accept: str = "*/*") -> http.client.HTTPResponse:
        """Returns a successful response, whose body the caller must read."""
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        encoded = None if body is None else json.dumps(body).encode()
        try:
            self._http.request(method, path, encoded, {"Content-Type": content_type, "Accept": accept})
            response = self._http.getresponse()
            if response.status >= 300:
                raise ServerError(f"{method} {path}: {response.status} {response.read().decode()[:400]}")
        except REQUEST_ERRORS:
            self._http.close()
            raise
        return response

    def call(self, method: str, path: str, body: object = None, accept: str = "*/*") -> Any:
        return json.load(self.open(method, path, body, accept))


@dataclass(frozen=True)
class AcknowledgedWrite:
    number: int
    revision: int
    time: float
    # Seconds from the request to its response.
    duration: float


def in_parallel(call: Callable[[JsonConnection, int], object], connect: Callable[[], JsonConnection], count: int) -> None:
    """Makes `count` numbered calls on several connections, so that etcd syncs them together."""

    def work(first: int) -> None:
        connection = connect()
        for number in range(first, count, CONNECTIONS):
            call(connection, number)

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        list(pool.map(work, range(CONNECTIONS)))


class BackgroundWriter:
    """Calls `write` with 0, 1, 2, ... during a `with` block. It returns the revision of its write, and may fail."""

    def __init__(self, write: Callable[[int], int], interval: float = 0.02) -> None:
        self.acknowledged: list[AcknowledgedWrite] = []
        self.errors: list[Exception] = []
        self._write = write
        self._interval = interval
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_exception: object) -> None:
        self._stopping.set()
        self._thread.join()

    def wait_for_writes(self, count: int = 2) -> None:
        """Waits for further acknowledgements. The first may belong to a write that began before the call."""
        target = len(self.acknowledged) + count
        try:
            wait_until(lambda: len(self.acknowledged) >= target, f"{count} more writes", 120 + count * self._interval)
        except AssertionError as error:
            error.add_note(f"the last errors: {self.errors[-3:]}")
            raise

    def longest_pause(self, since: float) -> float:
        """Returns the most seconds between two acknowledgements. It first waits for the end of a current pause."""
        self.wait_for_writes()
        assert self.acknowledged[0].time <= since, "no write was acknowledged before the measurement"
        return max(later.time - earlier.time for earlier, later in itertools.pairwise(self.acknowledged) if later.time > since)

    def rate(self, since: float, until: float) -> float:
        """Returns the acknowledgements per second."""
        return sum(since <= write.time < until for write in self.acknowledged) / (until - since)

    def _run(self) -> None:
        for number in itertools.count():
            try:
                sent = time.monotonic()
                revision = self._write(number)
                now = time.monotonic()
                self.acknowledged.append(AcknowledgedWrite(number, revision, now, now - sent))
            except REQUEST_ERRORS as error:
                self.errors.append(error)
            if self._stopping.wait(self._interval):
                return
