"""Starts a cluster of etcd 3.4 to 3.7, or of Oarlock, on free loopback ports.

A script adds tests/conformance to `sys.path`, and imports `from_etcd.servers`:

    with Etcd("3.6", folder / "etcd", size=3) as etcd, Oarlock(programs, folder / "oarlock", size=3) as oarlock:
        etcd.start()
        etcd.save(folder / "etcd.db")
        ...
        oarlock.restore(folder / "moved.oar", "--continue")
        oarlock.start()

Addresses are known before the start. The end of the `with` block kills the members. The caller deletes the folder.
"""

import contextlib
import functools
import os
import re
import shlex
import signal
import ssl
import subprocess
import sys
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Self

CHECKOUT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(CHECKOUT / "tests/cluster"))

from members import HOST, Flags, Member, Processes, loopback_url, reserve_port, wait_until

ETCD_VERSIONS = ("3.4", "3.5", "3.6", "3.7")
# Without the variables that would point a server or a command at another cluster.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("OARLOCK_", "ETCD"))}


class ServerError(Exception):
    """A server or one of its tools has failed."""


def run(command: Sequence[str | Path], timeout: float = 600) -> str:
    """Returns the standard output of a command that must succeed."""
    done = subprocess.run(
        command, env=ENVIRONMENT, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout, check=False
    )
    if done.returncode != 0:
        raise ServerError(f"{shlex.join(map(str, command))} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def exit_on_signals() -> None:
    """Turns signals into SystemExit, so that `with` blocks stop their servers."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda received, _frame: sys.exit(128 + received))


@functools.cache
def etcd_programs(version: str) -> Path:
    """Returns the folder of etcd and its tools, which the first call on a machine installs."""
    printed = subprocess.check_output([CHECKOUT / "tests/conformance/peers.sh", f"etcd-{version}"], text=True)
    return Path(shlex.split(printed)[0].partition("=")[2])


def make_certificates(folder: Path) -> Path:
    """Writes ca.crt, server.crt, client.crt and their keys into a new folder, and returns it.

    They have no common name, so they name no user. etcd's JSON gateway refuses others when authentication is enabled.
    """
    folder.mkdir()
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
    signed = ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=critical,CA:FALSE"]
    signed += ["-addext", f"subjectAltName=IP:{HOST},DNS:localhost", "-addext", "extendedKeyUsage=serverAuth,clientAuth"]
    for name, options in (("ca", ["-addext", "keyUsage=critical,keyCertSign"]), ("server", signed), ("client", signed)):
        files = ["-subj", f"/O=Conformance/OU={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt"]
        subprocess.run([*request, *files, *options], cwd=folder, capture_output=True, check=True)
    return folder


class Cluster:
    """Members n1, n2, ... with their data directories and logs in `folder`.

    With the folder of `make_certificates`, clients and peers use TLS and must present a certificate. Methods that take
    members act on all of them if they get none.
    """

    def __init__(self, server: Path, folder: Path, size: int, certificates: Path | None, flags: Flags) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.programs = server.parent
        self.folder = folder
        self.certificates = certificates
        # NAME:PASSWORD for `client_flags`. Set it after you have enabled authentication.
        self.user: str | None = None
        self._resources = contextlib.ExitStack()
        self._processes = self._resources.enter_context(Processes(logs=folder, environment=ENVIRONMENT))
        self.members = [self._new_member(server, f"n{index + 1}", flags) for index in range(size)]
        for member in self.members:
            member.founders = self.members

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self._resources.close()

    @property
    def endpoints(self) -> str:
        return ",".join(member.url for member in self.members)

    @property
    def pids(self) -> list[int]:
        return [member.process.pid for member in self.members if member.process and is_running(member)]

    @functools.cached_property
    def tls_context(self) -> ssl.SSLContext | None:
        if not self.certificates:
            return None
        context = ssl.create_default_context(cafile=self.certificates / "ca.crt")
        context.load_cert_chain(self.certificates / "client.crt", self.certificates / "client.key")
        return context

    def client_flags(self, member: Member | None = None) -> list[str]:
        """Returns the flags with which `etcdctl` or `oarlock` reaches this cluster, or one member."""
        flags = [f"--endpoints={member.url if member else self.endpoints}", *self._tls_flags("--")]
        return [*flags, f"--user={self.user}"] if self.user else flags

    def start(self, *members: Member) -> None:
        """Starts the members that do not run, and waits until they know a leader. A majority must run for that."""
        for member in members or self.members:
            if not is_running(member):
                member.start()
        for member in members or self.members:
            wait_until(functools.partial(self._serves, member), f"the start of {member.data}", 180, retry_on=(OSError,))

    def stop(self, *members: Member) -> None:
        """Sends SIGTERM to one member after the other, and waits until each has ended."""
        for member in filter(is_running, members or self.members):
            member.terminate()

    def kill(self, *members: Member) -> None:
        """Sends SIGKILL, and waits until the processes have ended."""
        for member in filter(is_running, members or self.members):
            member.kill()

    def restart(self, *members: Member) -> None:
        self.stop(*members)
        self.start(*members)

    def leader(self) -> Member:
        """Returns the leader, and waits for an election if necessary."""

        def find() -> Member | None:
            running = filter(is_running, self.members)
            return next((member for member in running if "\netcd_server_is_leader 1" in self.metrics(member)), None)

        return wait_until(find, f"a leader in {self.folder}", retry_on=(OSError,))

    def metrics(self, member: Member) -> str:
        return self._get(f"{member.metrics_url}/metrics")

    def log(self, member: Member) -> str:
        return (self.folder / f"{member.name}.log").read_text(errors="replace")

    def _restore(self, tool: Path, snapshot: Path, flags: Sequence[str]) -> None:
        for member in self.members:
            restore_member(tool, member, snapshot, *flags)

    def _tls_flags(self, prefix: str) -> list[str]:
        files = {"cacert": "ca.crt", "cert": "client.crt", "key": "client.key"}
        return [f"{prefix}{flag}={self.certificates / name}" for flag, name in files.items() if self.certificates]

    def _get(self, url: str) -> str:
        handlers = (urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls_context))
        with urllib.request.build_opener(*handlers).open(url, timeout=5) as response:
            return str(response.read().decode())

    def _serves(self, member: Member) -> bool:
        if not is_running(member):
            raise ServerError(f"{member.data} has exited; its log ends with:\n{self.log(member)[-1500:]}")
        # /health and /readyz fail while a cluster is frozen.
        return "\netcd_server_has_leader 1" in self.metrics(member) and bool(self._get(f"{member.url}/version"))

    def _port(self) -> int:
        return reserve_port(self._resources)

    def _new_member(self, server: Path, name: str, flags: Flags) -> Member:
        member = Member(self._processes, self.programs, name, self.folder / name, self._port(), self._port())
        member.command = [server]
        member.metrics_url = loopback_url(self._port())

        tls: dict[str, str | Path] = {}
        if self.certificates:
            member.url = f"https://{HOST}:{member.port}"
            member.peer_url = f"https://{HOST}:{member.peer_port}"
            tls["listen-peer-urls"] = member.peer_url
            for side in ("", "peer-"):
                tls[f"{side}cert-file"] = self.certificates / "server.crt"
                tls[f"{side}key-file"] = self.certificates / "server.key"
                tls[f"{side}trusted-ca-file"] = self.certificates / "ca.crt"
                tls[f"{side}client-cert-auth"] = "true"
        member.flags = {**tls, **flags}
        return member


def restore_member(tool: Path, member: Member, snapshot: Path, *flags: str) -> None:
    names = ("name", "data-dir", "initial-cluster", "initial-advertise-peer-urls")
    identity = [f"--{name}={member.default_flags()[name]}" for name in names]
    run([tool, "snapshot", "restore", snapshot, *identity, *flags])


def is_running(member: Member) -> bool:
    return member.process is not None and member.process.poll() is None


class Etcd(Cluster):
    """A cluster of one of `ETCD_VERSIONS`."""

    def __init__(
        self, version: str, folder: Path, size: int = 1, certificates: Path | None = None, flags: Flags | None = None
    ) -> None:
        super().__init__(etcd_programs(version) / "etcd", folder, size, certificates, {"runtime": None, **(flags or {})})
        self.version = version

    def etcdctl(self, *arguments: str | Path, member: Member | None = None) -> str:
        timeouts = ["--dial-timeout=30s", "--command-timeout=300s"]
        return run([self.programs / "etcdctl", *self.client_flags(member), *timeouts, *arguments])

    def save(self, snapshot: Path) -> None:
        self.etcdctl("snapshot", "save", snapshot, member=self.leader())

    @property
    def restore_tool(self) -> Path:
        return self.programs / ("etcdctl" if self.version in ("3.4", "3.5") else "etcdutl")

    def restore(self, snapshot: Path, *flags: str) -> None:
        """Creates the data directories with this version's own tool."""
        self._restore(self.restore_tool, snapshot, flags)

    def wal_command(self) -> str:
        """Returns the command for `oarlock etcd switch --etcd-wal`, which runs the manual's in a member's data directory."""
        printed = re.findall(r"`ssh -C root@\$1 '(.*)'`", (CHECKOUT / "docs/from-etcd.md").read_text())[0]
        script = self.folder / "etcd-wal"
        cases = "".join(f"{member.port}) cd {shlex.quote(str(member.data))} || exit ;;\n" for member in self.members)
        script.write_text(f"#!/bin/sh\ncase $2 in\n{cases}esac\nexec {printed.replace('/var/lib/etcd/', '')}\n")
        script.chmod(0o755)
        return str(script)

    def source_flags(self, *members: Member) -> list[str]:
        """Returns the flags that name this cluster as the source of `oarlock etcd`."""
        endpoints = ",".join(member.url for member in members or self.members)
        flags = [f"--etcd-endpoints={endpoints}", *self._tls_flags("--etcd-")]
        if self.user:
            name, _, password = self.user.partition(":")
            password_file = self.folder / f"{name}.password"
            if not password_file.exists() or password_file.read_text() != password:
                password_file.touch(mode=0o600)
                password_file.write_text(password)
            flags += [f"--etcd-user={name}", f"--etcd-password-file={password_file}"]
        return flags


class Oarlock(Cluster):
    """A cluster of Oarlock. `programs` contains oarlock and oarlockd."""

    def __init__(
        self, programs: Path, folder: Path, size: int = 1, certificates: Path | None = None, flags: Flags | None = None
    ) -> None:
        super().__init__(programs / "oarlockd", folder, size, certificates, flags or {})

    def command(self, *arguments: str | Path) -> list[str | Path]:
        """Returns a command line of `oarlock` for this cluster."""
        return [self.programs / "oarlock", *self.client_flags(), *arguments]

    def save(self, snapshot: Path) -> None:
        run(self.command("snapshot", "save", snapshot))

    def restore(self, snapshot: Path, *flags: str) -> None:
        """Creates the data directories. The flag --continue keeps the revisions of an import."""
        self._restore(self.programs / "oarlock", snapshot, flags)
