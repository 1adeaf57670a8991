"""The clusters on which scenarios play, and an operator's access to them."""

import asyncio
import http.client
import json
import os
import ssl
import subprocess
import tarfile
import tempfile
import tomllib
from pathlib import Path

from members import HOST, TIMEOUT, Member, Processes, loopback_url, wait_until

from .proxy import ReservedPort
from .trace import Json, ScenarioFailure

# Long enough that a loaded machine causes no election.
TIMING_FLAGS = {"election-timeout": 3000, "heartbeat-interval": 500}


class ApiError(ScenarioFailure):
    """A call of the runner itself has failed."""


class Cluster:
    """Three members without TLS and users. `start`, `stop` and `oarlock` block, so the runner calls them in a thread."""

    scheme = "http"
    # The requirement of tests/skip without which the cluster cannot start, if it is missing.
    missing_requirement: str | None = None

    def __init__(self, programs: Path) -> None:
        self.programs = programs
        self.members: dict[str, Member] = {}
        self._temporary = tempfile.TemporaryDirectory(prefix="oarlock-clients-")
        self.folder = Path(self._temporary.name)
        # Variables of the caller must not point the programs at another cluster.
        self._environment = {name: value for name, value in os.environ.items() if not name.startswith(("OARLOCK_", "ETCD"))}
        self._processes = Processes(logs=self.folder, environment=self._environment)
        self._ports: list[ReservedPort] = []
        self._config_file = Path(os.devnull)
        self._tls: ssl.SSLContext | None = None

    def start(self) -> None:
        self._found(self._add_members("n1", "n2", "n3"))
        self._wait_for_release_level()

    def stop(self) -> None:
        self._processes.kill_all()
        for port in self._ports:
            port.close()
        self._temporary.cleanup()

    def login(self) -> Json:
        """Returns the fields of `connect` with which an ordinary application logs in."""
        return {}

    def oarlock(self, *arguments: str | Path) -> str:
        running = [member for member in self.members.values() if member.process and member.process.poll() is None]
        endpoints = ",".join(f"{self.scheme}://{HOST}:{member.port}" for member in running)
        options = [f"--config-file={self._config_file}", f"--timeout={TIMEOUT}s", f"--endpoints={endpoints}"]
        return self._run(self.programs / "oarlock", *options, *arguments)

    async def request(self, path: str, body: Json) -> Json:
        """Posts JSON to the first member that accepts it."""
        return await asyncio.to_thread(self._request, path, body)

    def _request(self, path: str, body: Json) -> Json:
        failure = ""
        for member in self.members.values():
            connection = (
                http.client.HTTPSConnection(HOST, member.port, timeout=TIMEOUT, context=self._tls)
                if self._tls
                else http.client.HTTPConnection(HOST, member.port, timeout=TIMEOUT)
            )
            try:
                connection.request("POST", path, json.dumps(body))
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

    def _reserve_port(self) -> int:
        self._ports.append(ReservedPort())
        return self._ports[-1].number

    def _add_members(self, *names: str) -> list[Member]:
        for name in names:
            member = Member(self._processes, self.programs, name, self.folder / name, self._reserve_port(), self._reserve_port())
            member.flags = TIMING_FLAGS
            self.members[name] = member
        return [self.members[name] for name in names]

    def _found(self, founders: list[Member]) -> None:
        for member in founders:
            member.founders = founders
            member.start()
        wait_until(lambda: all(member.is_ready() for member in founders), "the members")

    def restore(self, *options: str) -> None:
        """Replaces the only member's data by a snapshot of it."""
        (member,) = self.members.values()
        snapshot = self.folder / "snapshot"
        self.oarlock("snapshot", "save", snapshot)
        member.kill()
        member.data = self.folder / "restored"
        flags = [f"--{name}={member.default_flags()[name]}" for name in ("name", "data-dir", "initial-cluster")]
        self._run(self.programs / "oarlock", "snapshot", "restore", snapshot, "--initial-cluster-token=new", *flags, *options)
        self._found([member])

    def _wait_for_release_level(self) -> None:
        wait_until(lambda: "the highest" in self.oarlock("upgrade"), "the release level", interval=0.3, retry_on=(ApiError,))


class SingleMember(Cluster):
    def start(self) -> None:
        self._found(self._add_members("n1"))
        self._wait_for_release_level()


class TwoSites(Cluster):
    """The leading site has the member n1, and the site b has b1."""

    def start(self) -> None:
        self._found(self._add_members("n1"))
        self._wait_for_release_level()
        (follower,) = self._add_members("b1")
        self.oarlock("member", "add", "b1", "--site=b", f"--peer-urls={follower.peer_url}")
        follower.founders = list(self.members.values())
        follower.flags = {**follower.flags, "initial-cluster-state": "existing"}
        follower.start()
        wait_until(follower.is_ready, "the member of site b")


class DuringUpgrade(Cluster):
    """The member n1 still runs the previous release."""

    missing_requirement = None if os.environ.get("OARLOCK_PREVIOUS") else "previous-release"

    def start(self) -> None:
        founders = self._add_members("n1", "n2", "n3")
        founders[0].command = [os.environ["OARLOCK_PREVIOUS"]]
        self._found(founders)


class Installation(Cluster):
    """The recommended installation of docs/install.md: TLS, client certificates and users, but on loopback.

    `app` logs in with a certificate, and `anna` with a password. Both have only the role `application`, and `agent` has
    only the role of that name. The certificate `gateway` belongs to no user.
    """

    scheme = "https"
    PASSWORD = "pässword with: spaces"

    def start(self) -> None:
        self._plan = self.folder / "prod"
        founders = self._add_members("n1", "n2", "n3")
        # `plan` refuses loopback as a member's address, but puts further hosts into its certificate.
        hosts = [f"--member={member.name}={member.name}.invalid,{HOST}" for member in founders]
        users = [f"--user={user}" for user in ("me", "app", "agent", "gateway")]
        self._run(self.programs / "oarlock", f"--config-file={self.folder / 'own.toml'}", "plan", self._plan, *hosts, *users)
        for member in founders:
            self._configure(member)
        self._found(founders)
        self._use_administrator_settings()
        self._wait_for_release_level()
        self._add_users()
        self._tls = ssl.create_default_context(cafile=self._plan / "ca.crt")
        self._tls.load_cert_chain(self._plan / "user-me.crt", self._plan / "user-me.key")

    def login(self) -> Json:
        return self.certificate("app")

    def certificate(self, name: str) -> Json:
        files = {"cacert": "ca.crt", "cert": f"user-{name}.crt", "cert_key": f"user-{name}.key"}
        return {field: str(self._plan / file) for field, file in files.items()}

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
        member.metrics_url = loopback_url(self._reserve_port())
        member.url = f"https://{HOST}:{member.port}"
        member.peer_url = f"https://{HOST}:{member.peer_port}"
        local = member.default_flags()
        kept = {name: str(value).lower() if isinstance(value, bool) else value for name, value in planned.items()}
        member.flags = {
            **{name: value for name, value in kept.items() if name not in local},
            **member.flags,
            "listen-peer-urls": member.peer_url,
            "bcrypt-cost": 4,
        }

    def _use_administrator_settings(self) -> None:
        self._config_file = self._plan / "user-me.toml"
        settings = self._config_file.read_text()
        for member in self.members.values():
            settings = settings.replace(f"https://{member.name}.invalid:2379", member.url)
        assert ".invalid" not in settings, settings
        self._config_file.write_text(settings)

    def _add_users(self) -> None:
        self._environment["PATH"] = f"{self.programs}:{os.environ['PATH']}"
        self._run("sh", self._plan / "roles.sh")
        password_file = self.folder / "password"
        password_file.write_text(self.PASSWORD)
        self.oarlock("auth", "add", "app", "--role=application", "--no-password")
        self.oarlock("auth", "add", "agent", "--role=agent", "--no-password")
        self.oarlock("auth", "add", "anna", "--role=application", "--new-password-file", password_file)
        self.oarlock("auth", "enable")
