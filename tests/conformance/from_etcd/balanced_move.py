"""The operator's steps from etcd to Oarlock and back, behind HAProxy, and what the scripts of `make etcd-move` share."""

import argparse
import contextlib
import json
import os
import re
import shlex
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

from members import HOST, Flags, Processes, free_ports, wait_until

from from_etcd.servers import CHECKOUT, ENVIRONMENT, Etcd, Oarlock, ServerError, exit_on_signals, restore_member, run

# The folder into which deploy/setup.sh installs.
INSTALLED = Path(os.environ.get("OARLOCK_SERVERS", Path.home() / ".cache/oarlock/servers"))
# Seconds for which writes may pause on the way to Oarlock.
PAUSE_MAX = 5
# Seconds for a step whose duration grows with the data.
STEP_TIMEOUT = 1800

# The balancer's configuration and script, as the manual recommends them.
EXAMPLES = CHECKOUT / "deploy/etcd-move"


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
    """Three members of etcd and three of Oarlock behind one address. The end of the `with` block kills them."""

    def __init__(
        self, programs: Path, folder: Path, certificates: Path | None = None, flags: Flags | None = None, version: str = "3.6"
    ) -> None:
        super().__init__()
        self.etcd = self.enter_context(Etcd(version, folder / "etcd", 3, certificates, flags))
        self.oarlock = self.enter_context(Oarlock(programs, folder / "oarlock", 3, certificates, flags))
        self.port = free_ports(1)[0]
        self._folder = folder / "move"
        self._folder.mkdir()
        self._processes = self.enter_context(Processes(logs=self._folder, environment=ENVIRONMENT))
        self._route_command = ["env", f"HAPROXY_SOCKET={self._folder}/admin.sock", str(EXAMPLES / "route")]

    def start_etcd(self) -> None:
        """Starts etcd and the balancer."""
        self.etcd.start()

        configuration = self._folder / "haproxy.cfg"
        configuration.write_text(self._haproxy_configuration())
        self._processes.spawn("haproxy", ["/usr/sbin/haproxy", "-db", "-f", configuration])
        wait_until(lambda: self._route("etcd"), "HAProxy", retry_on=(ServerError,))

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
        flags = ["--route", shlex.join(self._route_command), "--stop-etcd", stop, "--output=json"]
        flags += ["--etcd-wal", self.etcd.wal_command()]
        with timed("switch"):
            result = json.loads(run(self.oarlock.command("etcd", "switch", *self.etcd.source_flags(), *flags), STEP_TIMEOUT))
        report(f"switch reports a pause of {result['paused_ms']} ms")
        assert self.follower.wait(60) == 0, f"follow has failed:\n{self._log('follow')}"
        wait_until(lambda: not self.etcd.pids, "the end of etcd's processes", 5)

    def move_back(self) -> None:
        """Replaces Oarlock by a new etcd at the addresses of the old one."""
        snapshot = self._folder / "frozen.oar"
        exported = self._folder / "etcd.db"
        verify = self.oarlock.command("etcd", "verify", exported, "--way-back")
        for member in self.etcd.members:
            shutil.rmtree(member.data)

        with timed("back: freeze and save"):
            run(self.oarlock.command("etcd", "freeze", "--oarlock"))
            self.oarlock.save(snapshot)
        with timed("back: export"):
            run(self.oarlock.command("etcd", "export", snapshot, "--to", exported))
        with timed("back: verify, and stop Oarlock"):
            run(verify)
            self.oarlock.kill()

        # Writes are waiting, so all members restore at once.
        with timed("back: restore three members, and start them"), ThreadPoolExecutor() as pool:
            list(pool.map(lambda member: restore_member(self.etcd.restore_tool, member, exported), self.etcd.members))
            self.etcd.start()
        with timed("back: verify etcd"):
            run([*verify, *self.etcd.source_flags()])
        self._route("etcd")

    def _route(self, cluster: str) -> bool:
        run([*self._route_command, cluster])
        return True

    def _haproxy_configuration(self) -> str:
        """Returns the example with this test's addresses. With certificates, it takes the lines for Kubernetes."""
        text = (EXAMPLES / "haproxy.cfg").read_text()
        if certificates := self.etcd.certificates:
            text = re.sub(r"(?m)^    (mode|bind|default-server) .*\n", "", text)
            text = re.sub(r"(?m)^    #(?=\w)", "    ", text).replace("/etc/haproxy", str(certificates))
            for name in ("server", "client"):
                parts = [(certificates / f"{name}.{ending}").read_text() for ending in ("crt", "key")]
                (certificates / f"{name}.pem").write_text("".join(parts))

        for network, cluster in (("10.0.1", self.etcd), ("10.0.0", self.oarlock)):
            for number, member in enumerate(cluster.members, 1):
                address = f"{HOST}:{member.port} port {urlsplit(member.metrics_url or '').port}"
                text = text.replace(f"{network}.{number}:2379", address)
        text = text.replace("bind :2379", f"bind {HOST}:{self.port}").replace("127.0.0.1:1 ", f"{HOST}:{free_ports(1)[0]} ")
        return text.replace("/run/haproxy", str(self._folder))

    def _is_following(self) -> bool:
        assert self.follower.poll() is None, f"follow has ended early:\n{self._log('follow')}"
        return True

    def _log(self, name: str) -> str:
        return (self._folder / f"{name}.log").read_text(errors="replace")
