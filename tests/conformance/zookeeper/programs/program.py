"""The interface between move_program.py and the programs, and helpers that they share."""

import abc
import contextlib
import http.client
import os
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TypeVar

from members import HOST, Processes, reserve_port, wait_until

HERE = Path(__file__).resolve().parent
# The timeout of all sessions, in seconds. Patroni accepts no shorter one.
SESSION_TIMEOUT = 20
# Seconds for a program to start, or to finish one batch.
TIMEOUT = 180
# Records in one batch.
BATCH_SIZE = 100
JAVA = ("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx384m", "-Djava.net.preferIPv4Stack=true")

Result = TypeVar("Result")


class ProgramError(Exception):
    """A program has refused a request, or returned wrong data."""


class Program(abc.ABC):
    """A small cluster of a program that keeps its state in ZooKeeper."""

    # Regular expression for the ephemeral znodes by which the nodes register, and the number of those nodes.
    registrations: str
    nodes = 2
    # False if a node exits when its session expires, so that the operator stops it for the move.
    survives_expiry = True
    # False if the program's client opens a new session whenever its connection breaks.
    resumes_sessions = True
    # True if the run ends with the way back to ZooKeeper.
    moves_back = False
    # Znodes that get new sequential children when the nodes register or write a batch.
    sequences: Sequence[str] = ()

    def __init__(self, installation: Path, folder: Path, logs: Path, connect_string: str, resources: contextlib.ExitStack):
        self.installation = installation
        self.folder = folder
        self.logs = logs
        self.connect_string = connect_string
        self.resources = resources
        self.processes = resources.enter_context(Processes(logs=logs, cwd=folder))

    @abc.abstractmethod
    def start(self) -> None:
        """Starts the nodes, and returns when `write` may be called."""

    @abc.abstractmethod
    def write(self, batch: int) -> None:
        """Stores a batch in a way that needs ZooKeeper. After an error it is called again with the same number."""

    @abc.abstractmethod
    def check(self, batches: int) -> None:
        """Raises ProgramError unless the program returns the data of all batches below `batches`."""

    def stop(self) -> None:
        """Stops the nodes, and keeps their data."""
        self.processes.kill_all()

    def port(self) -> int:
        return reserve_port(self.resources)

    def write_file(self, name: str, text: str) -> Path:
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path


class JavaClient:
    """A client in one source file of this folder. It answers each line of input with `ok` or `error REASON`."""

    def __init__(self, program: Program, options: Sequence[str], source: str, *arguments: str) -> None:
        with (program.logs / "client.log").open("a") as log:
            command = [*JAVA, *options, str(HERE / source), *arguments]
            pipe = subprocess.PIPE
            self._process = subprocess.Popen(command, cwd=program.folder, stdin=pipe, stdout=pipe, stderr=log, text=True)
        program.resources.callback(self.close)

    def call(self, command: str) -> None:
        assert self._process.stdout
        print(command, file=self._process.stdin, flush=True)
        reply = self._process.stdout.readline().strip()
        if reply != "ok":
            raise ProgramError(f"{command}: {reply or 'the client has exited'}")

    def close(self) -> None:
        self._process.kill()
        self._process.wait()


def request(port: int, path: str, body: str | None = None, method: str | None = None) -> str:
    """Sends an HTTP request to a node, and returns the body of a successful response."""
    headers = {"Content-Type": "application/json"} if body else {}
    message = urllib.request.Request(f"http://{HOST}:{port}{path}", body.encode() if body else None, headers, method=method)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(message, timeout=60) as response:
            return str(response.read().decode())
    except urllib.error.HTTPError as error:
        raise ProgramError(f"{path}: {error.code} {' '.join(error.read().decode().split())[:400]}") from None
    except (OSError, http.client.HTTPException) as error:
        raise ProgramError(f"{path}: {error}") from None


def run(*command: str | Path) -> str:
    """Runs a command without the settings of the user's own clusters, and returns its output."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("OARLOCK_", "ETCD", "PG"))}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    if done.returncode != 0:
        raise ProgramError(f"{Path(command[0]).name} has failed: {(done.stdout + done.stderr)[-600:]}")
    return done.stdout


def retry(action: Callable[[], object], what: str) -> None:
    """Repeats an action until it raises no ProgramError, and logs each error."""

    def attempt() -> bool:
        try:
            action()
        except ProgramError as error:
            print(f"{what}: {error}", file=sys.stderr)
            raise
        return True

    wait_until(attempt, what, TIMEOUT, interval=1, retry_on=(ProgramError,))


def expect(found: Result, expected: Result, what: str) -> None:
    if found != expected:
        raise ProgramError(f"{what}: expected {str(expected)[:200]}, found {str(found)[:200]}")


def records(first_batch: int, end_batch: int) -> list[int]:
    """Returns the numbers of the records in a range of batches."""
    return list(range(first_batch * BATCH_SIZE, end_batch * BATCH_SIZE))
