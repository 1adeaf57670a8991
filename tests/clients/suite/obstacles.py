"""What real networks put between programs: load balancers, firewalls, relays and DNS names."""

import contextlib
import functools
import socket
import socketserver
import subprocess
import threading
from collections.abc import Sequence
from pathlib import Path

from members import HOST, Member, Processes, ReservedPort, wait_until

from .proxy import CHUNK_BYTES, contains

HAPROXY = Path("/usr/sbin/haproxy")
# A name that only drivers under `with_dns_name` can resolve, and its addresses.
DNS_NAME = "members.oarlock.test"
DNS_ADDRESSES = ("127.0.0.11", "127.0.0.12", "127.0.0.13")


class Balancer:
    """HAProxy. `start` and `stop` block. It never repeats a request that it has sent, as the manual demands."""

    name = "haproxy"

    def __init__(self, folder: Path, rules: str) -> None:
        self._port = ReservedPort()
        self.port = self._port.number
        self._processes = Processes(logs=folder)
        self._file = folder / f"haproxy-{self.port}.cfg"
        self._file.write_text(f"""
            global
                nbthread 1
                maxconn 2000
            defaults
                timeout connect 30s
                timeout check 30s
                timeout client 10m
                timeout server 10m
                option redispatch
            frontend clients
                bind {HOST}:{self.port}
                default_backend members
                {rules}
        """.rstrip() + "\n")

    @classmethod
    def of_connections(cls, folder: Path, members: Sequence[Member], backups: Sequence[Member] = ()) -> "Balancer":
        """Returns a balancer in TCP mode that checks `/readyz`. It uses `backups` only while no other member is ready."""
        lines = ["backend members", "balance roundrobin", "option httpchk GET /readyz"]
        for member in (*members, *backups):
            check_port = (member.metrics_url or member.url).rpartition(":")[2]
            role = "backup" if member in backups else ""
            lines.append(f"server {member.name} {HOST}:{member.port} check port {check_port} inter 1s fall 2 rise 1 {role}")
        return cls(folder, "\n".join(lines))

    @classmethod
    def with_default_checks(cls, folder: Path, members: Sequence[Member]) -> "Balancer":
        """Returns a balancer in TCP mode that needs about 12 s to notice a frozen member, as with HAProxy's defaults."""
        lines = ["backend members", "balance roundrobin", "option httpchk GET /readyz", "timeout check 2s"]
        lines += [f"server {member.name} {HOST}:{member.port} check" for member in members]
        return cls(folder, "\n".join(lines))

    @classmethod
    def of_requests(cls, folder: Path, identifying: Member, serving: Member) -> "Balancer":
        """Returns a balancer in HTTP mode that sends `Identify` to one member, and all other calls to another."""
        rules = f"""
                mode http
                use_backend identifying if {{ path_end /Identify }}
            backend identifying
                mode http
                server identifying {HOST}:{identifying.port} proto h2
            backend members
                mode http
                server serving {HOST}:{serving.port} proto h2
        """
        return cls(folder, rules)

    def start(self) -> None:
        process = self._processes.spawn(self._file.stem, [HAPROXY, "-db", "-f", self._file])

        def is_listening() -> bool:
            assert process.poll() is None, self._file.with_suffix(".log").read_text()
            with socket.socket() as probe:
                return probe.connect_ex((HOST, self.port)) == 0

        wait_until(is_listening, "HAProxy")

    def stop(self) -> None:
        self._processes.kill_all()

    def close(self) -> None:
        self.stop()
        self._port.close()


class BlackHole:
    """A port at which connections neither succeed nor fail, as behind a firewall that drops packets."""

    def __init__(self) -> None:
        # The kernel drops further attempts while the queue of a listener is full.
        self._listener = socket.create_server((HOST, 0), backlog=0)
        self.port: int = self._listener.getsockname()[1]
        self._filler = socket.create_connection((HOST, self.port))

    def close(self) -> None:
        self._filler.close()
        self._listener.close()


class Relay(socketserver.ThreadingTCPServer):
    """A TCP proxy that belongs to a cluster, and not to one client. It records what callers send."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, target_port: int) -> None:
        super().__init__((HOST, 0), socketserver.BaseRequestHandler)
        self.port: int = self.socket.getsockname()[1]
        # True after the link is cut: connections stay open, and nothing arrives.
        self.is_dropping = False
        self._target_port = target_port
        self._sent: list[bytearray] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    @property
    def has_had_callers(self) -> bool:
        return any(self._sent)

    def has_seen(self, text: str) -> bool:
        return any(contains(bytes(sent), text) for sent in self._sent)

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    def finish_request(self, request: object, client_address: object) -> None:
        assert isinstance(request, socket.socket)
        sent = bytearray()
        self._sent.append(sent)
        with contextlib.suppress(OSError), socket.create_connection((HOST, self._target_port)) as target:
            responses = threading.Thread(target=self._copy, args=(target, request, bytearray()), daemon=True)
            responses.start()
            self._copy(request, target, sent)
            responses.join()

    def _copy(self, source: socket.socket, target: socket.socket, record: bytearray) -> None:
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(CHUNK_BYTES):
                record += data
                if not self.is_dropping:
                    target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


def with_dns_name(folder: Path) -> list[str]:
    """Returns the words before a command that can resolve `DNS_NAME`. The command keeps its process id.

    Its mount namespace is private, so the machine's files stay as they are. No query leaves the machine.
    """
    hosts = folder / "hosts"
    resolver = folder / "resolv.conf"
    if not hosts.exists():
        hosts.write_text("".join(f"{address} {DNS_NAME}\n" for address in DNS_ADDRESSES))
        resolver.write_text(f"nameserver {DNS_ADDRESSES[0]}\n")
    return with_own_resolver(hosts, resolver)


def with_own_resolver(hosts: Path, resolver: Path) -> list[str]:
    script = 'mount --bind "$1" /etc/hosts && mount --bind "$2" /etc/resolv.conf && shift 2 && exec "$@"'
    return ["unshare", "--user", "--map-root-user", "--mount", "sh", "-c", script, "sh", str(hosts), str(resolver)]


@functools.cache
def has_namespaces() -> bool:
    command = [*with_own_resolver(Path("/etc/hosts"), Path("/etc/resolv.conf")), "true"]
    try:
        return subprocess.run(command, capture_output=True, check=False).returncode == 0
    except FileNotFoundError:
        return False
