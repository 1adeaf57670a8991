"""The clusters on which scenarios play, and an operator's access to them."""

import asyncio
import contextlib
import http.client
import json
import os
import re
import shutil
import ssl
import subprocess
import tarfile
import tempfile
import tomllib
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Protocol, TypeVar

from members import HOST, STEADY_ELECTIONS, TIMEOUT, Flags, Member, Processes, ReservedPort, loopback_url, wait_until

from .obstacles import DNS_NAME
from .trace import Json, ScenarioFailure

MEMBER_FLAGS = {"heartbeat-interval": 500, "bcrypt-cost": 4}
# For scenarios that wait until a member counts as silent, or for an election after a lost quorum.
SHORT_ELECTIONS: Flags = {"election-timeout": 3000}


class Closeable(Protocol):
    def close(self) -> None: ...


Resource = TypeVar("Resource", bound=Closeable)
Neighbor = TypeVar("Neighbor", bound="Cluster")


class ApiError(ScenarioFailure):
    """A call of the runner itself has failed."""


class Cluster:
    """Three members without TLS and users. `start`, `stop` and `oarlock` block, so the runner calls them in a thread."""

    scheme = "http"
    # The requirement of tests/skip without which the cluster cannot start.
    requirement: str | None = None
    # The reason why the cluster cannot be put into another place than `direct`.
    fixed_place: str | None = None
    elections = STEADY_ELECTIONS
    PASSWORD = "pässword with: spaces"

    def __init__(self, programs: Path) -> None:
        self.programs = programs
        self.members: dict[str, Member] = {}
        self._temporary = tempfile.TemporaryDirectory(prefix="oarlock-clients-")
        self.folder = Path(self._temporary.name)
        # Variables of the caller must not point the programs at another cluster.
        self._environment = {name: value for name, value in os.environ.items() if not name.startswith(("OARLOCK_", "ETCD"))}
        self._processes = Processes(logs=self.folder, environment=self._environment)
        # Is called once for each member. If it returns no ports, the member advertises its own.
        self.advertised_ports: Callable[[], Sequence[int]] = list
        self._resources = contextlib.ExitStack()
        self._password_login: Json = {}
        self._headers: dict[str, str] = {}
        self._config_file = Path(os.devnull)
        self._tls: ssl.SSLContext | None = None

    def start(self) -> None:
        self.found(self.add_members("n1", "n2", "n3"))
        self.wait_for_release_level()

    def stop(self) -> None:
        self._processes.kill_all()
        self._resources.close()
        self._temporary.cleanup()

    def own(self, resource: Resource) -> Resource:
        """Closes a resource when the cluster stops."""
        self._resources.callback(resource.close)
        return resource

    def add_neighbor(self, kind: type[Neighbor]) -> Neighbor:
        """Returns another cluster, which the caller starts, and which stops with this one."""
        neighbor = kind(self.programs)
        self._resources.callback(neighbor.stop)
        return neighbor

    @property
    def only_member(self) -> Member:
        (member,) = self.members.values()
        return member

    def login(self) -> Json:
        """Returns the fields of `connect` with which an ordinary application logs in."""
        return self._password_login

    def oarlock(self, *arguments: str | Path, at: Sequence[Member] = ()) -> str:
        """Runs the command line with the addresses of the members `at`, or of all that run."""
        running = [member for member in self.members.values() if member.process and member.process.poll() is None]
        endpoints = ",".join(f"{self.scheme}://{HOST}:{member.port}" for member in at or running)
        options = [f"--config-file={self._config_file}", f"--timeout={TIMEOUT}s", f"--endpoints={endpoints}"]
        return self._run(self.programs / "oarlock", *options, *arguments)

    async def request(self, path: str, body: Json, at: Sequence[Member] = ()) -> Json:
        """Posts JSON to the first member that accepts it, of those in `at`, or of all."""
        return await asyncio.to_thread(self._request, path, body, at)

    async def identity(self) -> Json:
        return await self.request("/v1/api/Identity/Identify", {})

    def _request(self, path: str, body: Json, at: Sequence[Member] = ()) -> Json:
        failure = ""
        for member in at or self.members.values():
            connection = (
                http.client.HTTPSConnection(HOST, member.port, timeout=TIMEOUT, context=self._tls)
                if self._tls
                else http.client.HTTPConnection(HOST, member.port, timeout=TIMEOUT)
            )
            try:
                connection.request("POST", path, json.dumps(body), self._headers)
                response = connection.getresponse()
                text = response.read().decode()
                if response.status == http.HTTPStatus.OK:
                    result: Json = json.loads(text)
                    return result
                failure = text
                if response.status < http.HTTPStatus.INTERNAL_SERVER_ERROR:
                    break  # Every member would refuse it.
            except (OSError, http.client.HTTPException) as error:
                failure = repr(error)
            finally:
                connection.close()
        raise ApiError(f"the runner's call {path} failed: {failure}")

    def _run(self, *command: str | Path) -> str:
        done = subprocess.run(
            command, env=self._environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
        )
        if done.returncode != 0:
            raise ApiError(f"{' '.join(map(str, command))} failed: {done.stderr}")
        return done.stdout

    def reserve_port(self) -> int:
        return self.own(ReservedPort()).number

    def add_members(self, *names: str) -> list[Member]:
        """Returns the members with these names. New ones get ports, but do not start."""
        for name in names:
            if name in self.members:
                continue
            member = Member(self._processes, self.programs, name, self.folder / name, self.reserve_port(), self.reserve_port())
            member.flags = {**MEMBER_FLAGS, **self.elections}
            if ports := self.advertised_ports():
                urls = ",".join(f"{self.scheme}://{HOST}:{port}" for port in ports)
                member.flags = {**member.flags, "advertise-client-urls": urls}
            self.members[name] = member
        return [self.members[name] for name in names]

    def found(self, founders: list[Member]) -> None:
        for member in founders:
            member.founders = founders
            member.start()
        wait_until(lambda: all(member.is_ready() for member in founders), "the members")

    def found_anew(self) -> None:
        """Deletes the only member's data, and starts it with the same flags."""
        self.only_member.kill()
        shutil.rmtree(self.only_member.data)
        self.found([self.only_member])

    def join_site_b(self, name: str) -> Member:
        (follower,) = self.add_members(name)
        add = ("member", "add", name, "--site=b", f"--peer-urls={follower.peer_url}")
        wait_until(lambda: self.oarlock(*add) is not None, "the addition", interval=0.3, retry_on=(ApiError,))
        follower.founders = list(self.members.values())
        follower.flags = {**follower.flags, "initial-cluster-state": "existing"}
        follower.start()
        wait_until(follower.is_ready, "the member of site b")
        # Until a new member has caught up once, writes count as covered without it.
        wait_until(lambda: "catching up" not in self.oarlock("site", "status"), "site b", interval=0.3, retry_on=(ApiError,))
        return follower

    def save_backup(self) -> Path:
        backup = self.folder / "snapshot"
        self.oarlock("snapshot", "save", backup)
        return backup

    def start_from(self, backup: Path, *options: str) -> None:
        """Restores a backup for the only member, which does not run, and starts it."""
        member = self.only_member
        member.data = self.folder / "restored"
        flags = [f"--{name}={member.default_flags()[name]}" for name in ("name", "data-dir", "initial-cluster")]
        self._run(self.programs / "oarlock", "snapshot", "restore", backup, "--initial-cluster-token=new", *flags, *options)
        self.found([member])

    def restore(self, *options: str) -> None:
        """Replaces the only member's data by a snapshot of it."""
        backup = self.save_backup()
        self.only_member.kill()
        self.start_from(backup, *options)

    def require_passwords(self) -> None:
        """Turns authentication on, without TLS. The runner and the clients then log in as root."""
        password_file = self.folder / "password"
        password_file.write_text(self.PASSWORD)
        self.oarlock("auth", "add", "root", "--role=root", "--new-password-file", password_file)
        self.oarlock("auth", "enable")
        self._config_file = self.folder / "root.toml"
        endpoints = [member.url for member in self.members.values()]
        self._config_file.write_text(f'endpoints = {json.dumps(endpoints)}\nuser = "root"\npassword-file = "password"\n')
        self._password_login = {"user": "root", "password": self.PASSWORD}
        token = self._request("/v1/api/Auth/Login", {"name": "root", "password": self.PASSWORD})["token"]
        self._headers = {"Authorization": token}

    def wait_for_release_level(self) -> None:
        wait_until(lambda: "the highest" in self.oarlock("upgrade"), "the release level", interval=0.3, retry_on=(ApiError,))


class WithShortElections(Cluster):
    elections = SHORT_ELECTIONS


class SingleMember(Cluster):
    def start(self) -> None:
        self.found(self.add_members("n1"))
        self.wait_for_release_level()


class DuringUpgrade(Cluster):
    """The member n1 still runs the previous release."""

    requirement = "previous-release"

    def start(self) -> None:
        founders = self.add_members("n1", "n2", "n3")
        founders[0].command = [os.environ["OARLOCK_PREVIOUS"]]
        self.found(founders)


class Installation(Cluster):
    """The recommended installation of docs/install.md: TLS, client certificates and users, but on loopback.

    `app` logs in with a certificate, and `anna` with a password. Both have only the role `application`, and `agent` has
    only the role of that name. `replica` has both. The certificate `gateway` belongs to no user.
    """

    scheme = "https"

    def start(self) -> None:
        self._plan = self.folder / "prod"
        founders = self.add_members("n1", "n2", "n3")
        # `plan` refuses loopback as a member's address, but puts further hosts into its certificate.
        hosts = [f"--member={member.name}={member.name}.invalid,{HOST},{DNS_NAME}" for member in founders]
        users = [f"--user={user}" for user in ("me", "app", "agent", "replica", "gateway")]
        self._run(self.programs / "oarlock", f"--config-file={self.folder / 'own.toml'}", "plan", self._plan, *hosts, *users)
        for member in founders:
            self._configure(member)
        self.found(founders)
        # The plan's script for the roles reads the administrator's file, too.
        self._config_file = self.settings_file("me", [member.url for member in founders]).replace(self._plan / "user-me.toml")
        self.wait_for_release_level()
        self._add_users()
        self._tls = ssl.create_default_context(cafile=self._plan / "ca.crt")
        self._tls.load_cert_chain(self._plan / "user-me.crt", self._plan / "user-me.key")

    def login(self) -> Json:
        return self.certificate("app")

    def certificate(self, name: str) -> Json:
        files = {"cacert": "ca.crt", "cert": f"user-{name}.crt", "cert_key": f"user-{name}.key"}
        return {field: str(self._plan / file) for field, file in files.items()}

    def settings_file(self, user: str, endpoints: Sequence[str]) -> Path:
        """Returns a copy of the file that the plan has for a user, with these endpoints."""
        planned = (self._plan / f"user-{user}.toml").read_text()
        settings, count = re.subn(r"(?m)^endpoints = \[[^]]*\]", f"endpoints = {json.dumps(endpoints)}", planned)
        assert count == 1, planned
        descriptor, path = tempfile.mkstemp(".toml", dir=self._plan)
        with open(descriptor, "w") as file:
            file.write(settings)
        return Path(path)

    def _configure(self, member: Member) -> None:
        """Gives a member the settings from its archive, with local addresses and paths."""
        folder = self.folder / f"{member.name}-settings"
        folder.mkdir()
        with tarfile.open(self._plan / f"{member.name}.tar") as archive:
            for entry in archive:
                content = archive.extractfile(entry)
                assert content, f"{entry.name} is a file"
                (folder / entry.name).touch(mode=entry.mode)
                (folder / entry.name).write_bytes(content.read())
        planned = tomllib.loads((folder / "oarlockd.toml").read_text().replace("/etc/oarlock", str(folder)))
        member.metrics_url = loopback_url(self.reserve_port())
        member.url = f"https://{HOST}:{member.port}"
        member.peer_url = f"https://{HOST}:{member.peer_port}"
        local = member.default_flags()
        kept = {name: str(value).lower() if isinstance(value, bool) else value for name, value in planned.items()}
        member.flags = {
            **{name: value for name, value in kept.items() if name not in local},
            **member.flags,
            "listen-peer-urls": member.peer_url,
        }

    def _add_users(self) -> None:
        self._environment["PATH"] = f"{self.programs}:{os.environ['PATH']}"
        self._run("sh", self._plan / "roles.sh")
        password_file = self.folder / "password"
        password_file.write_text(self.PASSWORD)
        self.oarlock("auth", "add", "app", "--role=application", "--no-password")
        self.oarlock("auth", "add", "agent", "--role=agent", "--no-password")
        self.oarlock("auth", "add", "replica", "--role=application", "--role=agent", "--no-password")
        self.oarlock("auth", "add", "anna", "--role=application", "--new-password-file", password_file)
        self.oarlock("auth", "enable")
