"""Clients that write all the time, through etcd's API or ZooKeeper's protocol."""

import contextlib
import itertools
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from from_etcd.json_client import JsonClient, RequestFailed
from from_etcd.sample_data import APP, ROOT
from from_etcd.servers import Cluster
from members import wait_until
from wire_session import Op, WireSession

CLIENT_ERRORS = (OSError, RequestFailed)


class StoreClient(Protocol):
    """A client of one cluster. After a failure it tries the next member."""

    def write(self, name: str) -> None: ...

    def names(self) -> set[str]: ...


class KeyClient:
    def __init__(self, cluster: Cluster) -> None:
        self._writer = JsonClient(cluster, APP, timeout=5)
        self._reader = JsonClient(cluster, ROOT)

    def write(self, name: str) -> None:
        self._writer.put(f"/app/{name}".encode())

    def names(self) -> set[str]:
        records = self._reader.keys()
        return {key.decode().removeprefix("/app/") for key in records}


class ZnodeClient:
    def __init__(self, addresses: Sequence[str]) -> None:
        self._addresses = itertools.cycle(addresses)
        self._session: WireSession | None = None

    def write(self, name: str) -> None:
        session = self._session or WireSession(next(self._addresses))
        self._session = None
        session.create(f"/{name}")
        self._session = session

    def names(self) -> set[str]:
        with WireSession(next(self._addresses)) as session:
            session.call(Op.SYNC, "/")
            reply = session.call(Op.GET_CHILDREN2, "/", False)
            return {reply.text() for _ in range(reply.number())}


@dataclass(frozen=True)
class TimedWrite:
    name: str
    sent: float
    answered: float


class SideWriter(threading.Thread):
    """Writes new names to one side of a move, whenever `is_routed` is true."""

    def __init__(self, side: str, client: StoreClient, is_routed: Callable[[], bool]) -> None:
        super().__init__(daemon=True)
        self.writes: list[TimedWrite] = []
        self._side = side
        self._client = client
        self._is_routed = is_routed
        self._last_failed = 0.0
        self._must_stop = threading.Event()

    def run(self) -> None:
        for number in itertools.count():
            if self._must_stop.wait(0.05):
                return
            if not self._is_routed():
                continue

            name = f"{self._side}-{number}"
            sent = time.monotonic()
            try:
                self._client.write(name)
                self.writes.append(TimedWrite(name, sent, time.monotonic()))
            except CLIENT_ERRORS:
                self._last_failed = sent
                self._must_stop.wait(0.05)

    def wait_for_write(self) -> None:
        began = time.monotonic()
        wait_until(lambda: self._has_written_since(began), f"a write to the {self._side}")

    def gets_through(self, members: int) -> bool:
        """Returns true if a write that is sent from now on succeeds, with one attempt for each member."""
        return any(self._next_attempt_succeeds() for _ in range(members))

    def stop(self) -> None:
        self._must_stop.set()
        with contextlib.suppress(RuntimeError):
            self.join()

    def _next_attempt_succeeds(self) -> bool:
        began = time.monotonic()
        wait_until(lambda: self._has_written_since(began) or self._last_failed > began, f"an answer of the {self._side}")
        return self._has_written_since(began)

    def _has_written_since(self, moment: float) -> bool:
        return bool(self.writes) and self.writes[-1].sent > moment


def check_has_writes(side: str, client: StoreClient, writers: Sequence[SideWriter]) -> None:
    acknowledged = {write.name for writer in writers for write in writer.writes}
    lost = acknowledged - wait_until(client.names, f"a read of the {side}", retry_on=CLIENT_ERRORS)
    assert not lost, f"the {side} lacks {len(lost)} of {len(acknowledged)} acknowledged writes"
