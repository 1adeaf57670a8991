"""Starts and stops `oarlockd` members on loopback, for tests and benchmarks in Python.

A script adds this folder to `sys.path`, and imports `members`. Most tests need only `SteadyCluster`:

    with SteadyCluster(programs, 3) as cluster:
        endpoints = [member.url for member in cluster.members.values()]

Benchmarks that compare Oarlock with etcd or ZooKeeper start all three with tests/conformance/cluster.sh instead.
"""

import atexit
import contextlib
import os
import random
import signal
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Self, TypeVar

HOST = "127.0.0.1"
# Seconds after which a wait or a request counts as hanging. A healthy run on a busy machine stays far below it.
TIMEOUT = 120

Result = TypeVar("Result")
# Flags of `oarlockd` by name, without the leading dashes. The value None omits a flag.
Flags = Mapping[str, str | int | Path | None]

# With this election timeout, a leader stays unless it alone stalls for half a second. A killed one is still replaced at once.
STEADY_ELECTIONS: Flags = {"election-timeout": 10_000}
# The election timeout that users get, for tests about a silent member or a lost quorum.
DEFAULT_ELECTIONS: Flags = {"election-timeout": None}


class WaitTimeout(AssertionError):
    """A condition did not become true in time. Test runners report it as a failed check."""


def wait_until(
    condition: Callable[[], Result | None],
    what: str,
    timeout: float = TIMEOUT,
    interval: float = 0.05,
    retry_on: tuple[type[Exception], ...] = (),
) -> Result:
    """Returns the first true result of `condition`. An exception in `retry_on` counts as false."""
    deadline = time.monotonic() + timeout
    last_error = ""
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except retry_on as error:
            last_error = f"; last error: {error}"
        time.sleep(interval)
    raise WaitTimeout(f"waited {timeout} s for: {what}{last_error}")


def pause_process(pid: int) -> None:
    """Sends SIGSTOP, and waits until the process has stopped.

    The kernel gives the signal to one thread, which stops the others when it next runs. On a busy machine, they answer
    requests until then.
    """
    os.kill(pid, signal.SIGSTOP)
    status = Path(f"/proc/{pid}/status")
    wait_until(lambda: "\nState:\tT" in status.read_text(), f"the stop of process {pid}", interval=0.001)


class ReservedPort:
    """A port that refuses connections while nobody listens on it, and that the kernel assigns to nobody else."""

    def __init__(self, host: str = HOST) -> None:
        self._socket = socket.socket()
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._socket.bind((host, 0))
        self.number: int = self._socket.getsockname()[1]

    def close(self) -> None:
        self._socket.close()


def reserve_port(resources: contextlib.ExitStack) -> int:
    """Returns a TCP port for a server, which no other process gets until `resources` is closed."""
    return resources.enter_context(contextlib.closing(ReservedPort())).number


def free_ports(count: int) -> list[int]:
    """Returns TCP ports for servers, which no other process gets until this one ends."""
    reservations = contextlib.ExitStack()
    atexit.register(reservations.close)
    return [reserve_port(reservations) for _ in range(count)]


def loopback_url(port: int) -> str:
    return f"http://{HOST}:{port}"


class Processes:
    """Child processes, which are killed by `kill_all` or at the end of a `with` block.

    Without `logs`, their output is discarded. Without `cwd` or `environment`, they inherit those of this process.
    """

    def __init__(self, logs: Path | None = None, cwd: Path | None = None, environment: Mapping[str, str] | None = None) -> None:
        self.logs = logs
        self.cwd = cwd
        self.environment = os.environ if environment is None else environment
        self._started: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.kill_all()

    def spawn(
        self, name: str, command: Sequence[str | Path], extra_environment: Mapping[str, str] | None = None
    ) -> subprocess.Popen[bytes]:
        """Starts a process, which appends its output to `<name>.log`."""
        environment = {**self.environment, **(extra_environment or {})}
        with open(self.logs / f"{name}.log" if self.logs else os.devnull, "ab") as log:
            process = subprocess.Popen(command, env=environment, cwd=self.cwd, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            self._started.append(process)
        return process

    def kill_all(self) -> None:
        for process in self._started:
            process.kill()
            process.wait()


class Member:
    """The settings of a member, which a test may change before each start, and its process."""

    def __init__(self, processes: Processes, programs: Path, name: str, data: Path, port: int, peer_port: int) -> None:
        self.processes = processes
        self.programs = programs
        self.name = name
        self.data = data
        self.port = port
        self.peer_port = peer_port
        self.url = loopback_url(port)
        # Advertised address. A test may point it at a proxy: the member still listens on `peer_port`.
        self.peer_url = loopback_url(peer_port)
        self.metrics_url: str | None = None
        # Members in `--initial-cluster`.
        self.founders: Sequence[Member] = [self]
        self.command: list[str | Path] = [programs / "oarlockd"]
        # Flags that extend or override `default_flags`.
        self.flags: Flags = {}
        self.environment: Mapping[str, str] = {}
        self.process: subprocess.Popen[bytes] | None = None

    def default_flags(self) -> Flags:
        return {
            "name": self.name,
            "data-dir": self.data,
            "listen-client-urls": self.url,
            "advertise-client-urls": self.url,
            "listen-metrics-urls": self.metrics_url,
            "listen-peer-urls": loopback_url(self.peer_port),
            "initial-advertise-peer-urls": self.peer_url,
            "initial-cluster": ",".join(f"{member.name}={member.peer_url}" for member in self.founders),
            "runtime": self._runtime(),
        }

    def _runtime(self) -> str | None:
        """Returns the arrangement of threads that TEST_RUNTIME names or TEST_SEED decides, or else None for the default."""
        if runtime := os.environ.get("TEST_RUNTIME"):
            return runtime
        if seed := os.environ.get("TEST_SEED"):
            return random.Random(f"{seed} {self.name}").choice(["compact", "spread"])
        return None

    def start(self) -> None:
        """Starts the process, and does not wait: a member becomes ready only when a majority runs."""
        flags = {**self.default_flags(), **self.flags}
        arguments = [f"--{flag}={value}" for flag, value in flags.items() if value is not None]
        self.process = self.processes.spawn(self.name, [*self.command, *arguments], self.environment)

    def kill(self) -> None:
        """Sends SIGKILL, and waits until the process has ended."""
        assert self.process, f"{self.name} was never started"
        self.process.kill()
        self.process.wait()

    def terminate(self) -> None:
        """Sends SIGTERM, and waits until the process has ended."""
        assert self.process, f"{self.name} was never started"
        self.process.terminate()
        self.process.wait()

    def is_listening(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((HOST, self.port)) == 0

    def check_ready(self, timeout: float = TIMEOUT) -> bool:
        """Returns true if `/readyz` responds with 200. Raises OSError for a failed connection or an error status.

        A member whose clients use TLS needs a `metrics_url` for this check.
        """
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"{self.metrics_url or self.url}/readyz", timeout=timeout) as response:
            return bool(response.status == 200)

    def is_ready(self) -> bool:
        try:
            return self.check_ready()
        except OSError:
            return False

    def has_risen(self) -> bool:
        """Returns whether the member works at the release level of its program. Needs access without TLS and login."""
        command = [str(self.programs / "oarlock"), f"--config-file={os.devnull}", f"--endpoints={self.url}", "upgrade"]
        return "the highest" in subprocess.run(command, env={}, capture_output=True, text=True, check=False).stdout


class LocalCluster:
    """Members n1, n2, ... on free ports. They are ready inside a `with` block, and killed and deleted at its end."""

    def __init__(self, programs: str | Path, count: int, flags: Flags | None = None) -> None:
        self.programs = Path(programs)
        self._temporary = tempfile.TemporaryDirectory(prefix="oarlock-cluster-")
        self.folder = Path(self._temporary.name)
        self.processes = Processes(logs=self.folder)
        self.members: dict[str, Member] = {}
        ports = free_ports(2 * count)
        for index in range(count):
            name = f"n{index + 1}"
            data = self.folder / name
            self.members[name] = Member(self.processes, self.programs, name, data, ports[index], ports[count + index])
        for member in self.members.values():
            member.founders = list(self.members.values())
            member.flags = dict(flags or {})

    def __enter__(self) -> Self:
        try:
            for member in self.members.values():
                member.start()
            self.wait_until_ready()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_exception: object) -> None:
        self.processes.kill_all()
        self._temporary.cleanup()

    def wait_until_ready(self) -> None:
        wait_until(lambda: all(member.is_ready() for member in self.members.values()), "the members")


class SteadyCluster(LocalCluster):
    """A cluster that is at its release level inside a `with` block. Its leader stays, unless `flags` has DEFAULT_ELECTIONS."""

    def __init__(self, programs: str | Path, count: int, flags: Flags | None = None) -> None:
        super().__init__(programs, count, {**STEADY_ELECTIONS, **(flags or {})})

    def wait_until_ready(self) -> None:
        super().wait_until_ready()
        wait_until(lambda: all(member.has_risen() for member in self.members.values()), "the release level")
