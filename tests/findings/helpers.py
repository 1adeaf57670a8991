"""Servers that scenarios need beside the cluster: a network with faults, HTTP services, and PostgreSQL."""

import contextlib
import glob
import json
import socket
import socketserver
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from stage import free_port, http, wait_for

# `Handshake.Purpose` in proto/oarlock/internal/peer.proto.
MESSAGES = 0


def serve(server):
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()


def protobuf_fields(message):
    """Returns the numbers and strings of a Protobuf message by their tags."""
    rest, fields = iter(message), {}

    def number(byte):
        return byte if byte < 0x80 else byte & 0x7F | number(next(rest)) << 7

    for byte in rest:
        key, value = number(byte), number(next(rest))
        fields[key >> 3] = bytes(next(rest) for _ in range(value)).decode() if key & 7 == 2 else value
    return fields


class PeerNetwork:
    """Proxies in front of the members' peer ports, which can block connections by sender, receiver and purpose."""

    def __init__(self, members):
        self.members, self.is_blocked, self.open = members, lambda *_: False, {}
        for member in members:
            port = free_port()
            member.peer_url = f"http://127.0.0.1:{port}"
            handle = lambda incoming, *_, to=member: self.forward(incoming, to)
            serve(socketserver.ThreadingTCPServer(("127.0.0.1", port), handle))

    def block(self, is_blocked):
        self.is_blocked = is_blocked
        for connection, about in list(self.open.items()):
            if is_blocked(*about):
                with contextlib.suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)

    def heal(self):
        self.block(lambda *_: False)

    def forward(self, incoming, to):
        with contextlib.suppress(OSError):
            header = incoming.recv(8, socket.MSG_WAITALL)
            handshake = incoming.recv(int.from_bytes(header[:4], "little"), socket.MSG_WAITALL)
            fields = protobuf_fields(handshake)
            sender = next((member for member in self.members if member.peer_url == fields.get(8)), None)
            self.open[incoming] = (sender, to, fields.get(6, MESSAGES))
            if not self.is_blocked(*self.open[incoming]):
                with socket.create_connection(("127.0.0.1", to.peer_port)) as outgoing:
                    outgoing.sendall(header + handshake)
                    threading.Thread(target=copy, args=(outgoing, incoming), daemon=True).start()
                    copy(incoming, outgoing)
        self.open.pop(incoming, None)


def copy(source, target):
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def service(answer):
    """Starts an HTTP service, and returns its URL. If `answer` returns None for a request, it gets no response."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            response = answer(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            if response is not None:
                self.send_response(200)
                self.end_headers()
                self.wfile.write(json.dumps(response).encode())

        def log_message(self, *_):
            pass

    port = free_port()
    serve(ThreadingHTTPServer(("127.0.0.1", port), Handler))
    return f"http://127.0.0.1:{port}"


class Bank:
    """PostgreSQL, and an agent that coordinates and resolves its transactions as the user `app`."""

    ROOT = "/atomic/shop"

    def __init__(self, stage):
        self.port, self.agent = free_port(), f"127.0.0.1:{free_port()}"
        programs = sorted(glob.glob("/usr/lib/postgresql/*/bin"))[-1]
        # PostgreSQL refuses to run as root.
        as_user = ["unshare", "--map-user=1000", "--map-group=1000"]
        assert stage.spawn("initdb", [*as_user, f"{programs}/initdb", "-N", "-U", "admin", "-A", "trust", "db"]).wait() == 0
        settings = [f"--port={self.port}", "--max_prepared_transactions=10", "--unix_socket_directories="]
        stage.spawn("postgres", [*as_user, f"{programs}/postgres", "-D", "db", *settings])
        wait_for("PostgreSQL runs", lambda: self.sql("CREATE ROLE app LOGIN; GRANT ALL ON SCHEMA public TO app"))
        (stage.folder / "agent.toml").write_text(
            f'http = "{self.agent}"\natomic_root = "{self.ROOT}"\n'
            f'[[resource]]\nname = "bank"\nurl = "postgres://app@127.0.0.1:{self.port}/postgres"\n'
        )
        stage.oarlock("atomic", "init", "--config=agent.toml")
        stage.spawn("agent", stage.command("agent", "--config=agent.toml"))
        self.begin()
        wait_for("the resolver reports", lambda: "in-doubt/" in stage.oarlock("ls", f"{self.ROOT}/"))
        wait_for("nothing is unchecked", lambda: not stage.diagnosis()["unchecked"])

    def sql(self, *statements, user="admin"):
        address = f"postgres://{user}@127.0.0.1:{self.port}/postgres"
        commands = [f"--command={statement}" for statement in statements]
        done = subprocess.run(["psql", "-X", "-v", "ON_ERROR_STOP=1", address, *commands], capture_output=True, text=True)
        if done.returncode:
            raise OSError(done.stderr)
        return True

    def begin(self):
        begin = lambda: http(f"http://{self.agent}/v1/atomic", {"branches": ["bank"]})
        return json.loads(wait_for("the agent begins a transaction", begin))

    def prepare(self, user):
        """Prepares a transaction as this user, and returns its id."""
        transaction = self.begin()
        self.sql(*transaction["branches"]["bank"]["begin"], *transaction["branches"]["bank"]["prepare"], user=user)
        return transaction["id"]
