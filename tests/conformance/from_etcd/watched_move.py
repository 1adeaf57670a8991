"""A move with TLS and users, during which one client keeps writing to etcd and another to Oarlock."""

import contextlib
import itertools
import re
import shlex
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from from_etcd.json_client import JsonClient, RequestFailed
from from_etcd.sample_data import APP, QUICK, ROOT, enable_auth, write_randomly
from from_etcd.servers import ENVIRONMENT, Cluster, Etcd, Oarlock, make_certificates

# Limit in seconds for one step of a move.
STEP_TIMEOUT = 90
LEASE_SECONDS = 3600


@dataclass(frozen=True)
class AcknowledgedWrite:
    key: bytes
    revision: int
    lease: int
    sent: float
    answered: float


class SteadyWriter(threading.Thread):
    """Writes new keys as the user `app`, some with a new lease, and goes on after every failure."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(daemon=True)
        self.cluster = cluster
        self.writes: list[AcknowledgedWrite] = []
        self._has_written = threading.Event()
        self._must_stop = threading.Event()
        self._last_error = ""

    def run(self) -> None:
        client = JsonClient(self.cluster, APP, timeout=3)
        for number in itertools.count(1):
            if self._must_stop.wait(0.01):
                return
            key = f"/app/{self.cluster.folder.name}/{number}".encode()
            try:
                lease = int(client.call("lease/grant", TTL=LEASE_SECONDS)["ID"]) if number % 25 == 0 else 0
                sent = time.monotonic()
                revision = client.put(key, b"value", lease)
            except RequestFailed as error:
                self._last_error = str(error)
                self._must_stop.wait(0.1)
            else:
                self.writes.append(AcknowledgedWrite(key, revision, lease, sent, time.monotonic()))
                self._has_written.set()

    def wait_for_write(self) -> None:
        """Waits until a write that is sent from now on has succeeded."""
        began = time.monotonic()
        while not self.writes or self.writes[-1].sent < began:
            assert self._has_written.wait(STEP_TIMEOUT), f"{self.cluster.folder.name} takes no writes: {self._last_error}"
            self._has_written.clear()

    def stop(self) -> None:
        self._must_stop.set()
        self.join()


class RunningCommand:
    """A process whose output is collected while it runs."""

    def __init__(self, command: Sequence[str | Path], programs: Path) -> None:
        # The commands that a switch prints leave out the program's folder and the password.
        environment = {**ENVIRONMENT, "PATH": f"{programs}:{ENVIRONMENT['PATH']}", "OARLOCK_PASSWORD": ROOT.partition(":")[2]}
        self.process = subprocess.Popen(
            command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        self.output = ""
        self._has_ended = False
        self._changed = threading.Condition()
        threading.Thread(target=self._collect, daemon=True).start()

    def prints(self, text: str) -> bool:
        """Waits for this text. Returns false if the process ends without it."""
        with self._changed:
            is_decided = self._changed.wait_for(lambda: text in self.output or self._has_ended, STEP_TIMEOUT)
        assert is_decided, f"the command hangs before {text!r}:\n{self.output}"
        return text in self.output

    def wait_for(self, text: str) -> None:
        assert self.prints(text), f"expected {text!r} in:\n{self.output}"

    def wait(self) -> int:
        """Waits until the process and its children have ended, and returns its exit code."""
        with self._changed:
            assert self._changed.wait_for(lambda: self._has_ended, STEP_TIMEOUT), f"the command does not end:\n{self.output}"
        assert "panicked" not in self.output, self.output
        return self.process.wait()

    def expect_success(self) -> None:
        assert self.wait() == 0, f"{self.process.args!r} has failed:\n{self.output}"

    def expect_failure(self, cause: str) -> None:
        assert self.wait() > 0 and cause in self.output, f"expected a failure with {cause!r}:\n{self.output}"

    def interrupt(self, how: signal.Signals = signal.SIGKILL) -> None:
        self.process.send_signal(how)
        self.wait()

    def advice(self, purpose: str) -> list[str]:
        """Returns the command that a switch has printed for this purpose, or an empty list."""
        line = re.search(rf"^  {purpose}[^:]*: (.*)\n", self.output, re.MULTILINE)
        return shlex.split(line[1]) if line else []

    def _collect(self) -> None:
        assert self.process.stdout
        for line in itertools.chain(self.process.stdout, [""]):
            with self._changed:
                self.output += line
                self._has_ended = not line
                self._changed.notify_all()


class WatchedMove:
    """Both clusters and their writers. At first only etcd runs."""

    def __init__(self, resources: contextlib.ExitStack, programs: Path, version: str, size: int) -> None:
        self._resources = resources
        self.folder = Path(resources.enter_context(tempfile.TemporaryDirectory(prefix="oarlock-etcd-move-")))
        self.file = self.folder / "output/moved.oar"
        self.file.parent.mkdir()

        # Each side has its own CA, so that no flag of one can stand in for a flag of the other.
        etcd_tls = make_certificates(self.folder / "etcd-tls")
        oarlock_tls = make_certificates(self.folder / "oarlock-tls")
        self.etcd = resources.enter_context(Etcd(version, self.folder / "etcd", size, etcd_tls, QUICK))
        self.oarlock = resources.enter_context(Oarlock(programs, self.folder / "oarlock", size, oarlock_tls, QUICK))
        self.etcd.start()
        write_randomly(self.etcd, "before the move", 30)
        enable_auth(self.etcd)

        self.etcd_writer = SteadyWriter(self.etcd)
        self.oarlock_writer = SteadyWriter(self.oarlock)
        for writer in (self.etcd_writer, self.oarlock_writer):
            writer.start()
            resources.callback(writer.stop)

    def spawn(self, command: Sequence[str | Path]) -> RunningCommand:
        running = RunningCommand(command, self.oarlock.programs)
        self._resources.callback(running.interrupt)
        return running

    def start(self, verb: str, *flags: str | Path) -> RunningCommand:
        """Starts `oarlock etcd VERB` for both clusters."""
        return self.spawn(self.oarlock.command("--user=root", "etcd", verb, *self.etcd.source_flags(), *flags))

    def follow(self) -> RunningCommand:
        return self.start("follow", "--to", self.file)

    def start_oarlock(self) -> None:
        self.oarlock.restore(self.file, "--continue")
        self.oarlock.start()

    def begin(self) -> RunningCommand:
        """Imports etcd, starts Oarlock, and returns the `follow` that feeds it."""
        follow = self.follow()
        follow.wait_for("waiting for Oarlock")
        self.start_oarlock()
        follow.wait_for("following etcd from")
        return follow

    def check_only_etcd_writes(self) -> None:
        self.etcd_writer.wait_for_write()
        assert not self.oarlock_writer.writes, "Oarlock takes writes before it has opened"

    def check_neither_writes(self) -> None:
        assert not takes_write(self.etcd) and not takes_write(self.oarlock)

    def check_moved(self) -> int:
        """Checks that Oarlock has taken over for good with all acknowledged writes, and returns their number."""
        self.oarlock_writer.wait_for_write()

        # A supervisor or an operator may start the old cluster again.
        self.etcd.kill()
        self.etcd.start()
        self.start("cancel").expect_failure("Oarlock has opened")
        assert not takes_write(self.etcd), "etcd takes writes after Oarlock has opened"
        self.etcd_writer.stop()
        self.oarlock_writer.stop()
        assert self.etcd_writer.writes[-1].sent < self.oarlock_writer.writes[0].answered, "both sides have taken writes"

        old = JsonClient(self.etcd)
        new = JsonClient(self.oarlock, ROOT)
        assert new.keys(old.revision()) == old.keys(), "the keys differ at etcd's last revision"
        keys = new.keys()
        leases = new.leases()
        writes = self.etcd_writer.writes + self.oarlock_writer.writes
        for write in writes:
            record = keys.get(write.key, {})
            assert (int(record.get("mod_revision", 0)), int(record.get("lease", 0))) == (write.revision, write.lease), write
            assert not write.lease or leases.get(write.lease) == LEASE_SECONDS, f"the lease of {write} is lost"
        return len(writes)


def takes_write(cluster: Cluster) -> bool:
    """Returns true if any member accepts a put, even from root."""
    client = JsonClient(cluster, ROOT, timeout=5)
    for _ in cluster.members:
        with contextlib.suppress(RequestFailed):
            client.put(b"/probe")
            return True
    return False


@contextlib.contextmanager
def watched_move(programs: Path, version: str, size: int) -> Iterator[WatchedMove]:
    """Starts etcd and the writers. The end of the `with` block ends all processes, and deletes all files."""
    with contextlib.ExitStack() as resources:
        yield WatchedMove(resources, programs, version, size)
