"""A real member for your tests, which can take locks, leads and shards away from your program.

With pytest, ``pytest_plugins = ["oarlock.testing"]`` provides the fixture ``oarlock_cluster``. With unittest, use
``self.enterContext(Cluster())``. Both need the program ``oarlock`` on the ``PATH``.

Importing this module protects the cluster that the environment names. A client that takes its endpoints from there,
even one that exists already, uses the newest open `Cluster`, or raises `Invalid`. Child processes get the same
through their variables. To reach another cluster on purpose, pass ``endpoints`` from a variable of your own.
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

from . import _test_target
from ._client import Client
from ._errors import Invalid
from ._kv import holders
from ._runtime import redirect_clients
from ._settings import FilePath
from ._wire import Data, encode

__all__ = ["Cluster", "oarlock_cluster"]

_Result = TypeVar("_Result")
_POLL_INTERVAL = 0.02
_ANNOUNCEMENT = "export OARLOCK_ENDPOINTS="
# The variables that belong to the cluster in OARLOCK_ENDPOINTS.
_CLUSTER_VARIABLES = (
    *("CONTEXT", "LINEAGE", "CACERT", "CERT", "CERT_KEY", "INSECURE_SKIP_TLS_VERIFY"),
    *("USER", "PASSWORD", "PASSWORD_FILE", "AUTH_JWT_TOKEN", "TOKEN_FILE"),
)
# The endpoints of the open clusters, the newest last.
_open_endpoints: list[str] = []


def _redirect_to_newest() -> None:
    endpoint = _open_endpoints[-1] if _open_endpoints else _test_target.NO_CLUSTER
    for name in _CLUSTER_VARIABLES:
        os.environ.pop(f"OARLOCK_{name}", None)
    os.environ.update(OARLOCK_ENDPOINTS=endpoint, OARLOCK_CONFIG=os.devnull)
    if endpoint != _test_target.endpoint:
        redirect_clients(endpoint)


class Cluster:
    """An empty cluster of one member on a free loopback port. Leaving its ``with`` block stops and deletes it.

    While it is the newest open one, ``Client()`` connects to it, also in child processes.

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
            _open_endpoints.append(self.endpoint)
            self._cleanup.callback(_redirect_to_newest)
            self._cleanup.callback(_open_endpoints.remove, self.endpoint)
            _redirect_to_newest()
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
        for holder in self._wait(lambda: holders(self._operator._core.call(), name)[0], f"a holder of {name!r}"):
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
    """A new `Cluster` for each test. ``Client()`` connects to it, even if the client is older than the test."""
    for name in [name for name in os.environ if name.startswith("OARLOCK_")]:
        monkeypatch.delenv(name)
    with Cluster() as cluster:
        yield cluster


_redirect_to_newest()

# The package does not depend on pytest.
if _pytest := sys.modules.get("pytest"):
    oarlock_cluster = _pytest.fixture(oarlock_cluster)
