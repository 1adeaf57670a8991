"""A real member for your tests, which can take locks, leads and shards away from your program.

With pytest, ``pytest_plugins = ["oarlock.testing"]`` provides the fixture ``oarlock_cluster``. With unittest, use
``self.enterContext(Cluster())``. Both need the program ``oarlock`` on the ``PATH``.
"""

import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Self, TypeVar

from ._client import Client
from ._errors import Invalid, Rejected
from ._settings import FilePath
from ._wire import Data, Json, encode

__all__ = ["Cluster", "oarlock_cluster"]

_Result = TypeVar("_Result")
_POLL_INTERVAL = 0.02
_ANNOUNCEMENT = "export OARLOCK_ENDPOINTS="


class Cluster:
    """An empty cluster of one member on a free loopback port. Leaving its ``with`` block stops and deletes it.

    Attributes:
        endpoint: The member's URL.
    """

    def __init__(self, program: FilePath = "oarlock", *, timeout: float = 60) -> None:
        """Starts ``oarlock dev``. ``timeout`` limits the start and every later wait."""
        path = shutil.which(program)
        if path is None:
            raise Invalid(f"cannot find the program {os.fspath(program)!r}; install Oarlock, or add it to the PATH")
        self._timeout = timeout
        self._cleanup = contextlib.ExitStack()
        try:
            self.endpoint = self._start(path)
            self._operator = self.client(timeout=timeout)
            self._operator.get("/")
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the clients that `client` has returned, stops the member, and deletes its data."""
        self._cleanup.close()

    def client(self, **settings: Any) -> Client:
        """Returns a new blocking client. For asyncio, pass `endpoint` to `oarlock.aio.Client`."""
        return self._cleanup.enter_context(Client(self.endpoint, **settings))

    def revoke(self, name: Data) -> None:
        """Waits until a lock or an election has holders, and takes it from them. Their cause is ``revoked``."""
        for holder in self._wait(lambda: self._holders(name), f"a holder of {name!r}"):
            self._operator._core.call().write("Locks/Revoke", {"name": encode(name), "claim": holder["claim"]})

    def revoke_shard(self, pool: Data, shard: Data | int) -> None:
        """Waits until a shard has an owner, and takes it away. The cause is ``forced``; the pool assigns it again."""
        with self._operator.routes(pool) as routes:
            self._wait(lambda: routes.owner(shard), f"an owner of shard {shard!r}")
        name = str(shard) if isinstance(shard, int) else shard
        self._operator._core.call().write("Pools/Force", {"pool": encode(pool), "shard": encode(name)})

    def wait_until(self, condition: Callable[[], _Result | None]) -> _Result:
        """Returns the first true result of ``condition``. Raises `TimeoutError` if there is none in time."""
        return self._wait(condition, "the condition")

    def _wait(self, condition: Callable[[], _Result | None], what: str) -> _Result:
        deadline = time.monotonic() + self._timeout
        while not (result := condition()):
            if time.monotonic() >= deadline:
                raise TimeoutError(f"waited {self._timeout:g} s for {what}")
            time.sleep(_POLL_INTERVAL)
        return result

    def _holders(self, name: Data) -> list[Json]:
        try:
            response = self._operator._core.call().read("Locks/Describe", {"name": encode(name)})
        except Rejected as error:
            if error.reason != "NOBODY_HOLDS":
                raise
            return []
        return list(response["described"].get("holders", []))

    def _start(self, program: str) -> str:
        folder = self._cleanup.enter_context(tempfile.TemporaryDirectory(prefix="oarlock-test-"))
        log = Path(folder, "log")
        variables = {name: value for name, value in os.environ.items() if not name.startswith("OARLOCK_")}
        variables.update(TMPDIR=folder, OARLOCK_CONFIG=os.devnull)
        command = [program, "dev", "--nodes=1", "--port=0"]
        with log.open("wb") as output:
            process = subprocess.Popen(command, env=variables, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        self._cleanup.callback(process.wait)
        self._cleanup.callback(process.kill)

        def announced_endpoint() -> str | None:
            if process.poll() is not None:
                raise RuntimeError(f"`oarlock dev` ended with exit code {process.returncode}: {log.read_text()}")
            endpoint, line_end, _ = log.read_text().partition(_ANNOUNCEMENT)[2].partition("\n")
            return endpoint if line_end else None

        return self._wait(announced_endpoint, "the start of `oarlock dev`")


def oarlock_cluster(monkeypatch: Any) -> Iterator[Cluster]:
    """A new `Cluster` for each test. ``Client()`` connects to it, also in child processes."""
    with Cluster() as cluster:
        for name in [name for name in os.environ if name.startswith("OARLOCK_")]:
            monkeypatch.delenv(name)
        monkeypatch.setenv("OARLOCK_ENDPOINTS", cluster.endpoint)
        monkeypatch.setenv("OARLOCK_CONFIG", os.devnull)
        yield cluster


# The package does not depend on pytest.
if _pytest := sys.modules.get("pytest"):
    oarlock_cluster = _pytest.fixture(oarlock_cluster)
