"""Starts clusters on loopback, and stops them in any case, so that no server is left behind."""

import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CLUSTER = ROOT / "tests/conformance/cluster.sh"
PEERS = ROOT / "tests/conformance/peers.sh"

# Settings that differ from the defaults of the servers, for the reports.
SETTINGS = {
    "etcd": "defaults, but `--log-level=error` and a quota of 8 GiB",
    "oarlock": "defaults",
    "zookeeper": "the times of its sample configuration (tickTime 2000, initLimit 10, syncLimit 5), the heap of"
    " its start script (1000 MB), `admin.enableServer=false`, `maxClientCnxns=0`; `forceSync` is on by default",
}
FLAGS = {
    "etcd": ["--logger=zap", "--log-level=error", f"--quota-backend-bytes={8 << 30}"],
    "oarlock": [],
    "zookeeper": ["maxClientCnxns=0"],
}
# Oarlock's flag for ZooKeeper's clients. Each node chooses a free port, and logs it.
ZOOKEEPER_LISTEN = "--zookeeper-listen=127.0.0.1:0"
ZOOKEEPER_PORT_LOGGED = re.compile(r"serving ZooKeeper clients.*?127\.0\.0\.1:(\d+)")


class Trouble(Exception):
    """An error that ends a benchmark with a message for the user."""


def find(servers, binaries):
    """Finds or installs servers. Returns those that can run, and reports the others."""
    for program in ("oarlockd", "oarlock"):
        if not (binaries / program).is_file():
            raise Trouble(f"there is no {program} in {binaries}: build it with `make build`")
    environment = {"OARLOCKD": str(binaries / "oarlockd")}
    found = []
    for server in servers:
        if server != "oarlock":
            done = subprocess.run([PEERS, server], stdout=subprocess.PIPE, text=True)
            if done.returncode != 0:
                print(f"{server} is left out: it could not be found or installed", file=sys.stderr)
                continue
            environment.update(word.split("=", 1) for word in shlex.split(done.stdout))
        found.append(server)
    os.environ.update(environment)
    return found


def stop_on_signals():
    """Turns signals into exceptions, so that everything is cleaned up."""

    def end(number, _frame):
        raise SystemExit(128 + number)

    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, end)


def control(action, directory, *arguments, nodes=3, certificates=""):
    """Runs cluster.sh and returns what it prints."""
    command = [CLUSTER, action, *arguments]
    # The servers outlive the script, so they must not inherit its standard output.
    environment = {**os.environ, "NODES": str(nodes), "CERTIFICATES": str(certificates)}
    process = subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE, text=True, env=environment)
    try:
        out, _ = process.communicate()
    finally:
        # The script is not killed, because it must first store the ids of the processes that it has started.
        process.terminate()
        process.wait()
    if process.returncode != 0:
        raise Trouble(f"cluster.sh {action} failed for {directory}")
    return out.strip()


def serves_zookeeper(port: int) -> bool:
    """Returns whether a port on loopback accepts ZooKeeper's sessions."""
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=2) as connection, connection.makefile("rb") as answer:
            connection.sendall(b"srvr")
            return b"Mode:" in answer.read()
    except OSError:
        return False


class Cluster:
    """A new cluster of one kind of server."""

    def __init__(self, kind, directory, nodes=3, flags=(), certificates=""):
        self.kind = kind
        # Directory of the certificates, if all connections use TLS.
        self.certificates = certificates
        # Name of the user who sends the load, which is also the password; empty without authentication.
        self.user = ""
        self.directory = directory
        self.nodes = nodes
        self.flags = [*FLAGS[kind], *flags]
        # Numbers of the nodes whose addresses clients get.
        self.asked = list(range(1, nodes + 1))

    def start(self):
        control("start", self.directory, self.kind, self.directory, *self.flags, nodes=self.nodes,
                certificates=self.certificates)
        if ZOOKEEPER_LISTEN in self.flags:
            self.wait_for_zookeeper_ports()

    def zookeeper_ports(self) -> list[int]:
        """Returns the ports at which the asked nodes of Oarlock listen for ZooKeeper's clients since their last start."""
        logged = [ZOOKEEPER_PORT_LOGGED.findall((self.directory / f"n{node}.log").read_text()) for node in self.asked]
        if not all(logged):
            raise Trouble(f"a node in {self.directory} has logged no port for ZooKeeper's clients")
        return [int(ports[-1]) for ports in logged]

    def wait_for_zookeeper_ports(self) -> None:
        """Waits until the release level of a new cluster allows ZooKeeper's sessions."""
        deadline = time.monotonic() + 60
        while not all(map(serves_zookeeper, self.zookeeper_ports())):
            if time.monotonic() > deadline:
                raise Trouble(f"the nodes in {self.directory} do not serve ZooKeeper's clients")
            time.sleep(0.2)

    def stop(self):
        # Without this file, no server was started.
        if (self.directory / "flags").exists():
            control("stop", self.directory, self.directory)
        shutil.rmtree(self.directory, ignore_errors=True)

    def endpoints(self, api: str = "native") -> str:
        """Returns the URLs at which the asked nodes serve an API, joined by commas."""
        if (self.kind, api) == ("oarlock", "zookeeper"):
            return ",".join(f"http://127.0.0.1:{port}" for port in self.zookeeper_ports())
        every = control("endpoints", self.directory, self.directory).split(",")
        return ",".join(every[node - 1] for node in self.asked)

    def pids(self):
        return control("pids", self.directory, self.directory)

    def leader(self):
        return int(control("leader", self.directory, self.directory))

    def kill(self, node):
        control("kill", self.directory, self.directory, node)

    def restart(self, node):
        control("restart", self.directory, self.directory, node)

    def restart_all(self):
        control("restart-all", self.directory, self.directory)

    def data_bytes(self):
        """Returns the bytes on disk of all nodes."""
        done = subprocess.run(["du", "-s", "-B1", self.directory], stdout=subprocess.PIPE, text=True)
        return int(done.stdout.split()[0]) if done.stdout else 0


class Clusters:
    """Clusters that are stopped at the end of a `with` block. Each has its own directory, which is then removed."""

    def __init__(self):
        self.base = Path(tempfile.mkdtemp(prefix="oarlock-bench-"))
        self.running = {}

    def __enter__(self):
        return self

    def __exit__(self, *_exception):
        for name in list(self.running):
            self.stop(name)
        shutil.rmtree(self.base, ignore_errors=True)

    def start(self, kind, name=None, nodes=3, flags=(), certificates=""):
        """Starts a new cluster. An earlier one with the same name is stopped first, and its data is removed."""
        name = name or kind
        self.stop(name)
        cluster = self.running[name] = Cluster(kind, self.base / name, nodes, flags, certificates)
        cluster.start()
        return cluster

    def stop(self, name):
        if cluster := self.running.pop(name, None):
            cluster.stop()
