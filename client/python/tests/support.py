"""One member that all tests share, and programs that run in a process of their own."""

import atexit
import functools
import os
import signal
import subprocess
import sys
import tempfile
import textwrap
import unittest
from pathlib import Path

import members
from members import SteadyCluster, wait_until

import oarlock

from . import PROJECT

# Timeout of calls and sessions. It equals that of `wait_until`, so the end of a session cannot satisfy a wait.
TIMEOUT = members.TIMEOUT
if "TEST_PROGRAMS" not in os.environ:
    raise RuntimeError("these tests need a member: run `make test-clients`, or set TEST_PROGRAMS to oarlockd's folder")
PROGRAMS = Path(os.environ["TEST_PROGRAMS"])


@functools.cache
def endpoint() -> str:
    cluster = SteadyCluster(PROGRAMS, 1).__enter__()
    atexit.register(cluster.__exit__)
    return cluster.members["n1"].url


@functools.cache
def environment() -> dict[str, str]:
    bytecode = tempfile.TemporaryDirectory(prefix="oarlock-bytecode-")
    atexit.register(bytecode.cleanup)
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("OARLOCK_", "PYTHON"))}
    return {**inherited, "PYTHONPATH": str(PROJECT / "src"), "PYTHONPYCACHEPREFIX": bytecode.name}


def run_python(program: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", textwrap.dedent(program), *arguments]
    return subprocess.run(command, env=environment(), capture_output=True, text=True, timeout=2 * TIMEOUT, check=False)


def run_with_packages(program: str, *arguments: str) -> str:
    """Runs a program that needs xxhash or OpenTelemetry, and returns its output."""
    python = Path(os.environ.get("OARLOCK_SERVERS", Path.home() / ".cache/oarlock/servers"), "python-gevent/bin/python")
    assert python.exists(), f"{python} is missing; deploy/setup.sh --clients installs it"
    # With its own folder for bytecode, Python would compile all of the packages.
    variables = {name: value for name, value in environment().items() if name != "PYTHONPYCACHEPREFIX"}
    command = [str(python), "-B", "-c", textwrap.dedent(program), *arguments]
    done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=2 * TIMEOUT, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def run_oarlock(url: str, *arguments: str, user: str = "", stdin: str = "") -> str:
    variables = {"OARLOCK_ENDPOINTS": url, "OARLOCK_CONFIG": os.devnull} | ({"OARLOCK_USER": user} if user else {})
    command = [str(PROGRAMS / "oarlock"), f"--timeout={TIMEOUT}s", *arguments]
    done = subprocess.run(
        command, env=environment() | variables, input=stdin, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


class ClientTest(unittest.TestCase):
    """A test with a client, and a name of its own for keys and locks."""

    def endpoint(self) -> str:
        return endpoint()

    def setUp(self) -> None:
        self.name = f"/{self.id()}"
        self.client = self.new_client()

    def new_client(self) -> oarlock.Client:
        return self.enterContext(oarlock.Client(self.endpoint(), timeout=TIMEOUT, session_timeout=TIMEOUT))


class OutageTest(unittest.TestCase):
    """A test with a member of its own, which it may stop."""

    def setUp(self) -> None:
        self.member = self.enterContext(SteadyCluster(PROGRAMS, 1)).members["n1"]
        self.client = self.new_client()

    def new_client(self, session_timeout: float = TIMEOUT) -> oarlock.Client:
        return self.enterContext(oarlock.Client(self.member.url, timeout=TIMEOUT, session_timeout=session_timeout))

    def freeze(self) -> None:
        assert self.member.process
        self.member.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.member.process.pid, os.WUNTRACED)

    def restart(self) -> None:
        self.member.kill()
        self.member.start()
        wait_until(self.member.is_ready, "the member")


def expire_session(client: oarlock.Client | oarlock.aio.Client) -> None:
    """Ends a client's session in the cluster, without the client's knowledge."""
    client._core.runtime().session().close(client._core.call())


def set_timeout(client: oarlock.Client | oarlock.aio.Client, timeout: float) -> None:
    """Changes a client's timeout, so that only the calls that must fail have a short one."""
    runtime = client._core.runtime()
    runtime.settings = runtime.transport.settings = runtime.settings._replace(timeout=timeout)
