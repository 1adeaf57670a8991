"""The operator's steps from etcd to Oarlock and back, behind HAProxy, and what the scripts of `make etcd-move` share."""

import argparse
import contextlib
import os
import shutil
import socket
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

from members import HOST, Flags, Member, Processes, free_ports, wait_until

from from_etcd.servers import ENVIRONMENT, Etcd, Oarlock, exit_on_signals, run

# The folder into which deploy/setup.sh installs.
INSTALLED = Path(os.environ.get("OARLOCK_SERVERS", Path.home() / ".cache/oarlock/servers"))
# Seconds for which writes may pause on the way to Oarlock.
PAUSE_MAX = 5
# Seconds for a step whose duration grows with the data.
STEP_TIMEOUT = 1800

# All six members are listed, and nobody has to switch: a frozen etcd and an Oarlock that has not opened fail the check.
# Old connections end with their members. With retries, HAProxy would hold new ones for 3 s at a member that has just ended.
HAPROXY_CONFIGURATION = """\
listen etcd
    bind {address}
    mode tcp
    maxconn 400
    retries 0
    timeout connect 1s
    timeout check 5s
    timeout client 1h
    timeout server 1h
    option httpchk GET /readyz
    default-server check inter 200ms rise 1
"""


def argument_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=lambda text: Path(text).resolve(), metavar="BIN_DIR", help="has oarlock and oarlockd")
    parser.add_argument("--logs", type=Path, metavar="DIR", help="copy all logs into this folder at the end")
    return parser


def report(text: str) -> None:
    print(text, flush=True)


@contextlib.contextmanager
def timed(step: str) -> Iterator[None]:
    began = time.monotonic()
    yield
    report(f"{step}: {time.monotonic() - began:.1f} s (load average {os.getloadavg()[0]:.1f})")


@contextlib.contextmanager
def work_folder(kept_logs: Path | None) -> Iterator[Path]:
    """Yields a temporary folder. Its logs are copied to `kept_logs`, or else their ends are printed after a failure."""
    exit_on_signals()
    with tempfile.TemporaryDirectory(prefix="oarlock-etcd-move-") as name:
        folder = Path(name)
        try:
            yield folder
        except Exception:
            if not kept_logs:
                for log in sorted(folder.glob("*/*.log")):
                    print(f"--- {log.relative_to(folder)}\n{log.read_text(errors='replace')[-1500:]}", file=sys.stderr)
            raise
        finally:
            if kept_logs:
                kept_logs.mkdir(parents=True, exist_ok=True)
                for log in folder.glob("*/*.log"):
                    shutil.copy(log, kept_logs / f"{log.parent.name}-{log.name}")


class BalancedMove(contextlib.ExitStack):
    """Three members of etcd 3.6 and three of Oarlock behind one address. The end of the `with` block kills them."""

    def __init__(self, programs: Path, folder: Path, certificates: Path | None = None, flags: Flags | None = None) -> None:
        super().__init__()
        self.etcd = self.enter_context(Etcd("3.6", folder / "etcd", 3, certificates, flags))
        self.oarlock = self.enter_context(Oarlock(programs, folder / "oarlock", 3, certificates, flags))
        self.port = free_ports(1)[0]
        self._folder = folder / "move"
        self._folder.mkdir()
        self._processes = self.enter_context(Processes(logs=self._folder, environment=ENVIRONMENT))

    def start_etcd(self) -> None:
        """Starts etcd and the balancer."""
        self.etcd.start()

        text = HAPROXY_CONFIGURATION.format(address=f"{HOST}:{self.port}")
        for side, cluster in (("etcd", self.etcd), ("oarlock", self.oarlock)):
            for member in cluster.members:
                text += f"    server {side}-{member.name} {HOST}:{member.port} port {urlsplit(member.metrics_url or '').port}\n"
        configuration = self._folder / "haproxy.cfg"
        configuration.write_text(text)
        self._processes.spawn("haproxy", ["/usr/sbin/haproxy", "-db", "-f", configuration])

        # HAProxy takes every server for healthy until its first check.
        wait_until(lambda: self._log("haproxy").count("is DOWN") >= len(self.oarlock.members), "HAProxy's first checks")
        socket.create_connection((HOST, self.port)).close()

    def follow(self) -> None:
        """Starts Oarlock with etcd's data, and returns when it has caught up."""
        imported = self._folder / "moved.oar"
        command = self.oarlock.command("etcd", "follow", *self.etcd.source_flags(), "--to", imported)
        self.follower = self._processes.spawn("follow", command)
        with timed("follow: save and import"):
            wait_until(lambda: self._is_following() and imported.exists(), "the import", STEP_TIMEOUT)

        with timed("restore three members and start them"):
            self.oarlock.restore(imported, "--continue")
            self.oarlock.start()

        with timed("follow: catch up"):
            wait_until(lambda: self._is_following() and "caught up" in self._log("follow"), "the replay", STEP_TIMEOUT)
        assert not any(member.is_ready() for member in self.oarlock.members), "Oarlock is ready while it follows etcd"

    def verify(self) -> None:
        with timed("verify"):
            run(self.oarlock.command("etcd", "verify", *self.etcd.source_flags()), STEP_TIMEOUT)

    def switch(self) -> None:
        stop = "kill -9 " + " ".join(map(str, self.etcd.pids))
        with timed("switch"):
            run(self.oarlock.command("etcd", "switch", *self.etcd.source_flags(), "--stop-etcd", stop))
        assert self.follower.wait(60) == 0, f"follow has failed:\n{self._log('follow')}"
        wait_until(lambda: not self.etcd.pids, "the end of etcd's processes", 5)

    def move_back(self) -> None:
        """Replaces Oarlock by a new etcd at the addresses of the old one."""
        snapshot = self._folder / "frozen.oar"
        exported = self._folder / "etcd.db"
        for member in self.etcd.members:
            shutil.rmtree(member.data)

        with timed("back: freeze and save"):
            run(self.oarlock.command("etcd", "freeze", "--oarlock"))
            self.oarlock.save(snapshot)
        with timed("back: export"):
            run(self.oarlock.command("etcd", "export", snapshot, "--to", exported))
        # Writes are waiting, so all members restore at once.
        with timed("back: restore three members"), ThreadPoolExecutor() as pool:
            list(pool.map(lambda member: self._restore_etcd(member, exported), self.etcd.members))
        with timed("back: stop Oarlock and start etcd"):
            self.oarlock.kill()
            self.etcd.start()

    def _restore_etcd(self, member: Member, snapshot: Path) -> None:
        names = ("name", "data-dir", "initial-cluster", "initial-advertise-peer-urls")
        flags = [f"--{name}={member.default_flags()[name]}" for name in names]
        run([self.etcd.programs / "etcdutl", "snapshot", "restore", snapshot, *flags])

    def _is_following(self) -> bool:
        assert self.follower.poll() is None, f"follow has ended early:\n{self._log('follow')}"
        return True

    def _log(self, name: str) -> str:
        return (self._folder / f"{name}.log").read_text(errors="replace")
