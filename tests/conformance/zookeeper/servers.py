#!/usr/bin/env python3
"""Starts an ensemble of ZooKeeper or of Oarlock on free loopback ports, with the same settings on both.

As a module:

    with Ensemble("oarlock", programs, size=3, settings=Settings(tls=True)) as ensemble:
        connect(ensemble.connect_string)
        ensemble.kill(ensemble.leader())

As a command, it prints one line of JSON with addresses and files when all members serve. It then reads commands from
standard input, one per line: `leader`, `stop N`, `kill N`, `start N`, `restart N` and `wait`. Each gets one line,
`ok [RESULT]` or `error REASON`. Members count from 1. The end of input stops all members and deletes their data.
"""

import argparse
import base64
import contextlib
import functools
import hashlib
import json
import os
import shlex
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

CHECKOUT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(CHECKOUT / "tests/cluster"))

from members import HOST, Flags, Member, Processes, WaitTimeout, loopback_url, reserve_port, wait_until

KINDS = ("zookeeper", "oarlock")
# Options that let a short-lived JVM start with little processor time.
JAVA = ("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
START_TIMEOUT = 180
# The beginning of an entry in a JAAS file, for DIGEST-MD5.
DIGEST_LOGIN = "org.apache.zookeeper.server.auth.DigestLoginModule required"


class ServerError(Exception):
    """An ensemble cannot be started or controlled."""


# The exceptions of an `Ensemble` whose members do not start or serve.
ENSEMBLE_ERRORS = (ServerError, WaitTimeout)


@dataclass(frozen=True)
class KerberosSettings:
    """Settings for logins by Kerberos. `Kdc.server_settings` makes them."""

    krb5_conf: Path
    keytab: Path
    # Only Oarlock has a default.
    principal: str | None
    # The parts that the server removes from a client's name: `host`, `realm` or both.
    remove: Sequence[str] = ()
    # Rules in the syntax of `auth_to_local`.
    rules: str | None = None
    # Only for Oarlock: the realm to which the rule DEFAULT applies.
    realm: str | None = None


@dataclass(frozen=True)
class Settings:
    """Settings of both kinds of server. Containers, TTL znodes and all four-letter words are always enabled."""

    # Password of the digest user `super`.
    super_password: str = "test"
    # Passwords by name, for DIGEST-MD5.
    sasl_users: Mapping[str, str] = field(default_factory=dict)
    # ZooKeeper then ignores `sasl_users`.
    kerberos: KerberosSettings | None = None
    require_sasl: bool = False
    allow_failed_sasl: bool = False
    sasl_super_users: Sequence[str] = ()
    # Opens a second port with TLS, which requires a client certificate.
    tls: bool = False
    min_session_timeout_ms: int = 4000
    max_session_timeout_ms: int = 40000
    max_request_bytes: int | None = None
    # Only for ZooKeeper: ticks after which the leader drops a follower that does not answer.
    sync_limit: int = 50
    # Only for Oarlock.
    memory_limit_bytes: int | None = None


@dataclass
class Server:
    """The ports and the process of one member."""

    number: int
    port: int
    secure_port: int
    peer_port: int
    # ZooKeeper's port for elections, or Oarlock's client port.
    other_port: int
    metrics_port: int
    process: subprocess.Popen[bytes] | None = None

    @property
    def name(self) -> str:
        return f"n{self.number}"

    @property
    def address(self) -> str:
        return f"{HOST}:{self.port}"

    @property
    def secure_address(self) -> str:
        return f"{HOST}:{self.secure_port}"

    @property
    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def four_letter_word(self, word: str) -> str:
        with socket.create_connection((HOST, self.port), timeout=10) as connection:
            connection.sendall(word.encode())
            return connection.makefile(encoding="utf-8").read()

    def mode(self) -> str | None:
        """Returns `leader`, `follower` or `standalone`, or None while the member does not serve."""
        try:
            lines = self.four_letter_word("srvr").splitlines()
        except OSError:
            return None
        return next((line.removeprefix("Mode: ") for line in lines if line.startswith("Mode: ")), None)


@functools.cache
def zookeeper_jars() -> Path:
    """Returns the folder of ZooKeeper's and Curator's jars, which the first call on a machine downloads."""
    done = subprocess.run([CHECKOUT / "tests/conformance/peers.sh", "zookeeper"], stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        raise ServerError("ZooKeeper cannot be installed")
    return Path(shlex.split(done.stdout)[0].removeprefix("ZOOKEEPER_JARS="))


def digest(user: str, password: str) -> str:
    """Returns the identity of a login with the scheme `digest`."""
    return f"{user}:{base64.b64encode(hashlib.sha1(f'{user}:{password}'.encode()).digest()).decode()}"


def keytab_login(principal: str, keytab: Path) -> str:
    """Returns the entry of a JAAS file for a login by Kerberos."""
    options = f'useKeyTab=true storeKey=true doNotPrompt=true keyTab="{keytab}" principal="{principal}"'
    return f"com.sun.security.auth.module.Krb5LoginModule required {options}"


def make_certificates(folder: Path) -> None:
    """Writes ca.crt, and for `server` and `client` a .crt, a .key, and a .pem with both, which Java reads as a key store."""
    folder.mkdir()
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
    signed = ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=critical,CA:FALSE"]
    signed += ["-addext", f"subjectAltName=IP:{HOST},DNS:localhost", "-addext", "extendedKeyUsage=serverAuth,clientAuth"]
    for name, options in (("ca", ["-addext", "keyUsage=critical,keyCertSign"]), ("server", signed), ("client", signed)):
        files = ["-subj", f"/O=Conformance/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt"]
        subprocess.run([*request, *files, *options], cwd=folder, capture_output=True, check=True)
        if name != "ca":
            (folder / f"{name}.pem").write_text((folder / f"{name}.key").read_text() + (folder / f"{name}.crt").read_text())


def exit_on_signals() -> None:
    """Turns signals into SystemExit, so that `with` blocks stop their servers."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, lambda received, _frame: sys.exit(128 + received))


class Ensemble:
    """Members that serve inside a `with` block, and are killed and deleted at its end. `programs` contains oarlockd."""

    def __init__(self, kind: str, programs: Path | None = None, size: int = 1, settings: Settings | None = None) -> None:
        if kind not in KINDS:
            raise ServerError(f"{kind} is none of {', '.join(KINDS)}")
        if kind == "oarlock" and not (programs and (programs / "oarlockd").exists()):
            raise ServerError(f"{programs} has no oarlockd")
        self.kind = kind
        self.programs = programs
        self.settings = settings or Settings()
        self._resources = contextlib.ExitStack()
        # Data, settings, and the logs n1.log, n2.log, ...
        self.folder = Path(self._resources.enter_context(tempfile.TemporaryDirectory(prefix="oarlock-ensemble-")))
        # With `Settings.tls`, the files of `make_certificates`.
        self.certificates = self.folder / "certificates"
        environment = {name: value for name, value in os.environ.items() if not name.startswith(("OARLOCK_", "ETCD"))}
        self._processes = self._resources.enter_context(Processes(logs=self.folder, environment=environment))
        self.members = {
            number: Server(number, self._port(), self._port(), self._port(), self._port(), self._port())
            for number in range(1, size + 1)
        }

    def __enter__(self) -> Self:
        try:
            if self.settings.tls:
                make_certificates(self.certificates)
            for number in self.members:
                self.start(number)
            self.wait()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_exception: object) -> None:
        self._resources.close()

    @property
    def connect_string(self) -> str:
        return ",".join(member.address for member in self.members.values())

    @property
    def secure_connect_string(self) -> str:
        return ",".join(member.secure_address for member in self.members.values())

    def start(self, number: int) -> None:
        """Starts a member unless it runs, and does not wait: it serves only when a majority runs."""
        member = self.members[number]
        if not member.is_running:
            member.process = self._start_zookeeper(member) if self.kind == "zookeeper" else self._start_oarlock(member)

    def stop(self, number: int) -> None:
        """Sends SIGTERM, and waits until the process has ended."""
        self._end(number, signal.SIGTERM)

    def kill(self, number: int) -> None:
        """Sends SIGKILL, and waits until the process has ended."""
        self._end(number, signal.SIGKILL)

    def restart(self, number: int) -> None:
        """Stops a member if it runs, starts it, and waits until all running members serve."""
        self.stop(number)
        self.start(number)
        self.wait()

    def wait(self) -> None:
        """Waits until every member that was started, and not stopped since, serves."""
        for member in self.members.values():
            if member.process:
                wait_until(functools.partial(self._serves, member), f"{self.kind} {member.name}", START_TIMEOUT, interval=0.1)

    def leader(self) -> int:
        """Returns the number of the leader, and waits for an election if necessary."""

        def find() -> int | None:
            return next((number for number, member in self.members.items() if member.mode() in ("leader", "standalone")), None)

        return wait_until(find, f"a leader of {self.kind}", interval=0.1)

    def log(self, number: int) -> str:
        return (self.folder / f"{self.members[number].name}.log").read_text(errors="replace")

    def describe(self) -> dict[str, object]:
        """Returns what a client in another process needs."""
        return {
            "connect": self.connect_string,
            "secure_connect": self.secure_connect_string if self.settings.tls else None,
            "certificates": str(self.certificates) if self.settings.tls else None,
            "super_password": self.settings.super_password,
            "folder": str(self.folder),
        }

    def _port(self) -> int:
        return reserve_port(self._resources)

    def _write(self, name: str, text: str) -> Path:
        path = self.folder / name
        if not path.exists():
            path.touch(mode=0o600)
            path.write_text(text)
        return path

    def _end(self, number: int, how: signal.Signals) -> None:
        member = self.members[number]
        if member.process:
            member.process.send_signal(how)
            member.process.wait()
            member.process = None

    def _serves(self, member: Server) -> bool:
        if not member.is_running:
            raise ServerError(f"{self.kind} {member.name} has exited; its log ends with:\n{self.log(member.number)[-1500:]}")
        return member.mode() is not None

    def _start_zookeeper(self, member: Server) -> subprocess.Popen[bytes]:
        settings = self.settings
        (self.folder / member.name).mkdir(exist_ok=True)
        self._write(f"{member.name}/myid", f"{member.number}\n")
        # ZooKeeper expires sessions at multiples of its tick, and its default minimum is two ticks.
        tick_ms = min(2000, settings.min_session_timeout_ms // 2)
        # A leader whose followers have not come tries again after initLimit, which must be well before the test gives up.
        init_limit = min(100, START_TIMEOUT * 1000 // 2 // tick_ms)
        lines = [f"tickTime={tick_ms}", f"initLimit={init_limit}", f"syncLimit={settings.sync_limit}"]
        lines += [f"minSessionTimeout={settings.min_session_timeout_ms}", f"maxSessionTimeout={settings.max_session_timeout_ms}"]
        lines += [f"dataDir={self.folder / member.name}", f"clientPort={member.port}", f"clientPortAddress={HOST}"]
        lines += ["admin.enableServer=false", "maxClientCnxns=0", "4lw.commands.whitelist=*", "extendedTypesEnabled=true"]
        lines += [f"DigestAuthenticationProvider.superDigest={digest('super', settings.super_password)}"]
        if len(self.members) > 1:
            lines += [f"server.{peer.number}={HOST}:{peer.peer_port}:{peer.other_port}" for peer in self.members.values()]
        # By default, empty containers and expired TTL znodes stay for up to a minute.
        properties = ["-Dznode.container.checkIntervalMs=100"]
        if settings.max_request_bytes:
            properties += [f"-Djute.maxbuffer={settings.max_request_bytes}"]
        if settings.sasl_users or settings.kerberos:
            properties += self._sasl_properties()
            lines += ["authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider", "fips-mode=false"]
        if settings.tls:
            lines += [f"secureClientPort={member.secure_port}", f"secureClientPortAddress={HOST}"]
            lines += ["serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory"]
            lines += [f"ssl.keyStore.location={self.certificates / 'server.pem'}", "ssl.keyStore.type=PEM"]
            lines += [f"ssl.trustStore.location={self.certificates / 'ca.crt'}", "ssl.trustStore.type=PEM"]
        config = self._write(f"{member.name}.cfg", "\n".join(lines) + "\n")
        main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        return self._processes.spawn(member.name, [*JAVA, "-Xmx512m", *properties, "-cp", f"{zookeeper_jars()}/*", main, config])

    def _sasl_properties(self) -> list[str]:
        settings = self.settings
        properties: dict[str, str | Path] = {
            "zookeeper.sessionRequireClientSASLAuth": str(settings.require_sasl).lower(),
            "zookeeper.allowSaslFailedClients": str(settings.allow_failed_sasl).lower(),
            **{f"zookeeper.superUser.{index}": name for index, name in enumerate(settings.sasl_super_users)},
        }

        if kerberos := settings.kerberos:
            assert kerberos.principal
            module = f"{keytab_login(kerberos.principal, kerberos.keytab)} isInitiator=false"
            properties["java.security.krb5.conf"] = kerberos.krb5_conf
            properties |= {f"zookeeper.kerberos.remove{part.title()}FromPrincipal": "true" for part in kerberos.remove}
            if kerberos.rules:
                properties["zookeeper.security.auth_to_local"] = kerberos.rules
        else:
            users = " ".join(f'user_{name}="{password}"' for name, password in settings.sasl_users.items())
            module = f"{DIGEST_LOGIN} {users}"

        properties["java.security.auth.login.config"] = self._write("jaas.conf", f"Server {{ {module}; }};\n")
        return [f"-D{name}={value}" for name, value in properties.items()]

    def _sasl_flags(self) -> Flags:
        settings = self.settings
        flags: dict[str, str | Path | None] = {
            "zookeeper-require-login": "sasl" if settings.require_sasl else None,
            "zookeeper-allow-failed-sasl": "true" if settings.allow_failed_sasl else None,
            "zookeeper-sasl-super-users": ",".join(settings.sasl_super_users) or None,
        }
        if settings.sasl_users:
            users = "".join(f"{name}:{password}\n" for name, password in settings.sasl_users.items())
            flags["zookeeper-sasl-users-file"] = self._write("sasl-users", users)
        if kerberos := settings.kerberos:
            flags["zookeeper-keytab"] = kerberos.keytab
            flags["zookeeper-kerberos-principal"] = kerberos.principal
            flags["zookeeper-kerberos-realm"] = kerberos.realm
            flags["zookeeper-kerberos-remove"] = ",".join(kerberos.remove) or None
            flags["zookeeper-kerberos-rules"] = kerberos.rules
        return flags

    def _start_oarlock(self, member: Server) -> subprocess.Popen[bytes] | None:
        assert self.programs
        settings = self.settings
        founders = {
            number: Member(self._processes, self.programs, peer.name, self.folder / peer.name, peer.other_port, peer.peer_port)
            for number, peer in self.members.items()
        }
        oarlockd = founders[member.number]
        oarlockd.founders = list(founders.values())
        oarlockd.metrics_url = loopback_url(member.metrics_port)
        flags: dict[str, str | int | Path | None] = {
            "zookeeper-listen": member.address,
            "zookeeper-min-session-timeout": f"{settings.min_session_timeout_ms}ms",
            "zookeeper-max-session-timeout": f"{settings.max_session_timeout_ms}ms",
            "zookeeper-max-request-bytes": settings.max_request_bytes,
            "memory-limit-bytes": settings.memory_limit_bytes,
            "zookeeper-4lw-whitelist": "*",
            "zookeeper-super-digest-file": self._write("super-digest", digest("super", settings.super_password) + "\n"),
            **self._sasl_flags(),
        }
        if settings.kerberos:
            # Each start gets an empty replay cache, as in a new container. By default, a machine's processes share one.
            replay_cache = tempfile.mkdtemp(prefix="replay-cache-", dir=self.folder)
            oarlockd.environment = {"KRB5_CONFIG": str(settings.kerberos.krb5_conf), "KRB5RCACHEDIR": replay_cache}
        if settings.tls:
            oarlockd.url = f"https://{HOST}:{member.other_port}"
            flags["zookeeper-secure-listen"] = member.secure_address
            flags["cert-file"] = self.certificates / "server.crt"
            flags["key-file"] = self.certificates / "server.key"
            flags["trusted-ca-file"] = self.certificates / "ca.crt"
            flags["client-cert-auth"] = "true"
        oarlockd.flags = flags
        oarlockd.start()
        return oarlockd.process


def execute(ensemble: Ensemble, command: str) -> str:
    """Runs one line of the command's input, and returns the reply."""
    actions = {"stop": ensemble.stop, "kill": ensemble.kill, "start": ensemble.start, "restart": ensemble.restart}
    try:
        match command.split():
            case ["leader"]:
                return f"ok {ensemble.leader()}"
            case ["wait"]:
                ensemble.wait()
            case [action, number] if action in actions and number in map(str, ensemble.members):
                actions[action](int(number))
            case _:
                return f"error unknown command or member: {command.strip()}"
    except ENSEMBLE_ERRORS as error:
        return f"error {' '.join(str(error).split())}"
    return "ok"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("kind", choices=KINDS)
    parser.add_argument("programs", type=Path, nargs="?", metavar="BIN", help="the folder of oarlockd")
    parser.add_argument("--size", type=int, choices=(1, 3), default=1)
    parser.add_argument("--tls", action="store_true", help="also open a port with TLS")
    parser.add_argument("--sasl-user", action="append", default=[], metavar="NAME:PASSWORD", help="may be repeated")
    parser.add_argument("--super-password", default=Settings.super_password)
    parser.add_argument("--min-session-timeout-ms", type=int, default=Settings.min_session_timeout_ms)
    parser.add_argument("--max-session-timeout-ms", type=int, default=Settings.max_session_timeout_ms)
    parser.add_argument("--max-request-bytes", type=int)
    arguments = parser.parse_intermixed_args()
    if not all(":" in user for user in arguments.sasl_user):
        parser.error("write --sasl-user NAME:PASSWORD")
    settings = Settings(
        super_password=arguments.super_password,
        sasl_users=dict(user.split(":", 1) for user in arguments.sasl_user),
        tls=arguments.tls,
        min_session_timeout_ms=arguments.min_session_timeout_ms,
        max_session_timeout_ms=arguments.max_session_timeout_ms,
        max_request_bytes=arguments.max_request_bytes,
    )
    exit_on_signals()
    try:
        with Ensemble(arguments.kind, arguments.programs, arguments.size, settings) as ensemble:
            print(json.dumps(ensemble.describe()), flush=True)
            for line in sys.stdin:
                print(execute(ensemble, line), flush=True)
    except ENSEMBLE_ERRORS as error:
        sys.exit(f"servers.py: {error}")


if __name__ == "__main__":
    main()
