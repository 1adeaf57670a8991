"""Scenes of bench/tail. Each disturbs the cluster while the latency of writes is measured."""

import json
import signal
import ssl
import sys
import time
import urllib.request
from base64 import b64encode
from contextlib import contextmanager

from .servers import Trouble

# Seconds of the measured time before the disturbance.
BEGINS = 4
# Number of keys that `oarlock bench fill` writes by default.
KEYS = 10_000
# Number of log entries after which a member that is behind needs a snapshot, in tests of that. Oarlock deletes its log
# in whole files, so the files are small there.
SHORT_LOG = 2000
SHORT_LOG_FLAGS = {
    "etcd": (f"--snapshot-count={SHORT_LOG}",),
    "oarlock": (f"--snapshot-count={SHORT_LOG}", "--log-segment-bytes=4194304"),
}


class Scene:
    """No disturbance: the baseline for the others."""

    name = "quiet"
    title = "nothing else"
    # True if the servers' CPU time and memory are measured, which needs servers that run all the time.
    is_accounted = True
    # Seconds of preparation, besides the start and the first keys.
    prepares = {"oarlock": 0, "etcd": 0}

    def __init__(self, quick=False):
        self.quick = quick

    def flags(self, _server):
        return ()

    @contextmanager
    def happening(self, _bench, _cluster):
        """Prepares the disturbance, and yields the function that starts it."""
        yield lambda: None


class Compaction(Scene):
    name = "compaction"
    prepares = {"oarlock": 10, "etcd": 35}

    def __init__(self, quick=False):
        super().__init__(quick)
        self.fills = 3 if quick else 10
        self.title = f"history of {self.fills * KEYS:,} changes is compacted"

    @contextmanager
    def happening(self, bench, cluster):
        for _ in range(self.fills):
            bench.run(cluster, ["fill", "--api", "etcd", "--clients", 256])
        yield lambda: compact(cluster)


class Snapshots(Scene):
    """Saves snapshots like an operator who makes backups. Snapshots for other members are tested by `CatchUp`."""

    name = "snapshots"
    saved = 5
    title = f"{saved} snapshots are saved, one after the other"

    @contextmanager
    def happening(self, _bench, cluster):
        yield lambda: [save_snapshot(cluster) for _ in range(self.saved)]


class Flushes(Scene):
    name = "flushes"
    title = "changes go from memory to disk at each MiB; etcd: ten times a second, as always"

    def flags(self, server):
        return ("--overlay-bytes=1048576",) if server == "oarlock" else ()


class CatchUp(Scene):
    """A follower restarts after it was down for longer than the log reaches back."""

    name = "catch-up"
    title = "a follower that was away gets a snapshot and catches up"
    is_accounted = False
    prepares = {"oarlock": 8, "etcd": 25}

    def flags(self, server):
        return SHORT_LOG_FLAGS[server]

    @contextmanager
    def happening(self, bench, cluster):
        follower = cluster.leader() % cluster.nodes + 1
        cluster.kill(follower)
        cluster.asked = [node for node in range(1, cluster.nodes + 1) if node != follower]
        bench.run(cluster, ["fill", "--api", "etcd", "--clients", 256, "--keys", 50_000])
        yield lambda: cluster.restart(follower)


class Storm(Scene):
    """The client that held the sessions is killed. Then another member becomes the leader and gives every session its
    whole timeout again, so that all of them expire at the same moment, among the writes."""

    name = "session-storm"

    def __init__(self, quick=False):
        super().__init__(quick)
        self.counts = {"oarlock": 10_000, "etcd": 1_000} if quick else {"oarlock": 100_000, "etcd": 10_000}
        # Session timeouts in seconds, longer than the time to open the sessions.
        self.timeouts = {"oarlock": 20, "etcd": 15} if quick else {"oarlock": 90, "etcd": 30}
        self.prepares = {server: timeout + 15 for server, timeout in self.timeouts.items()}
        self.title = f"{self.counts['oarlock']:,} sessions (etcd: {self.counts['etcd']:,} leases) expire at once"

    @contextmanager
    def happening(self, bench, cluster):
        api = "native" if cluster.kind == "oarlock" else "etcd"
        count, timeout = self.counts[cluster.kind], self.timeouts[cluster.kind]
        hold = ["sessions", "--api", api, "--count", count, "--timeout-ms", timeout * 1000, "--seconds", 600]
        with bench.begin(cluster, hold) as holder:
            wait_for_sessions(cluster, count)
            holder.send_signal(signal.SIGKILL)
            move_leader(cluster)
            time.sleep(timeout - BEGINS - 2)
            yield lambda: None
        if left := len(ask(cluster, "/v3/lease/leases", {}).get("leases", [])):
            print(f"{left} of {count} sessions of {cluster.kind} were still there at the end", file=sys.stderr)


class SlowWatchers(Scene):
    """The process with the watches is stopped: its connections stay open, but it does not read them."""

    name = "slow-watchers"
    title = "100 watchers of all keys do not read"

    @contextmanager
    def happening(self, bench, cluster):
        watch = ["watchers", "--api", "etcd", "--count", 100, "--prefix", "/bench/", "--writes", 0.1, "--seconds", 600]
        with bench.begin(cluster, watch, accounted=False) as watchers:
            time.sleep(2)
            watchers.send_signal(signal.SIGSTOP)
            yield lambda: None


class Neighbour(Scene):
    """Two users write at the same time, each with its own login, because a member shares its queues between users."""

    name = "neighbour"
    clients = 64
    title = f"another user puts as fast as {clients} clients can"

    @contextmanager
    def happening(self, bench, cluster):
        log_in(cluster, ["root", "app", "other"])
        cluster.user = "other"
        with bench.begin(cluster, ["put", "--api", "etcd", "--clients", self.clients, "--seconds", 600], accounted=False):
            cluster.user = "app"
            time.sleep(2)
            yield lambda: None


class Flood(Neighbour):
    name = "flood"
    clients = 640
    title = f"another user puts as fast as {clients} clients can"


class Deletion(Scene):
    """One request deletes as many keys as a request may."""

    name = "deletion"
    prepares = {"oarlock": 30, "etcd": 15}

    def __init__(self, quick: bool = False) -> None:
        super().__init__(quick)
        self.counts = {"oarlock": 100_000, "etcd": 10_000} if quick else {"oarlock": 1_000_000, "etcd": 100_000}
        self.title = f"{self.counts['oarlock']:,} keys (etcd: {self.counts['etcd']:,}) are deleted in one request"

    @contextmanager
    def happening(self, bench, cluster):
        bench.fill(cluster, self.counts[cluster.kind], "/deleted/")
        keys = {"key": b64encode(b"/deleted/").decode(), "range_end": b64encode(b"/deleted0").decode()}
        yield lambda: ask(cluster, "/v3/kv/deleterange", keys)


def every(quick=False):
    """Returns all scenes, in full or shortened."""
    return [scene(quick) for scene in ALL]


def compact(cluster):
    revision = ask(cluster, "/v3/kv/range", {"key": "Lw=="})["header"]["revision"]
    ask(cluster, "/v3/kv/compaction", {"revision": revision})


def save_snapshot(cluster):
    url = cluster.endpoints().split(",")[0] + "/v3/maintenance/snapshot"
    with urllib.request.urlopen(url, b"{}", timeout=60) as answer:
        while answer.read(1 << 20):
            pass


def move_leader(cluster):
    leader = ask(cluster, "/v3/maintenance/status", {})["leader"]
    members = [member["ID"] for member in ask(cluster, "/v3/cluster/member/list", {})["members"]]
    target = next(member for member in members if member != leader)
    url = cluster.endpoints().split(",")[cluster.leader() - 1]
    ask(cluster, "/v3/maintenance/transfer-leadership", {"targetID": target}, url)


def log_in(cluster, users):
    """Adds users with all permissions, each with its name as the password, and enables authentication."""
    for user in users:
        ask(cluster, "/v3/auth/user/add", {"name": user, "password": user})
        if user != "root":
            ask(cluster, "/v3/auth/role/add", {"name": user})
            every_key = {"permType": "READWRITE", "key": "AA==", "range_end": "AA=="}
            ask(cluster, "/v3/auth/role/grant", {"name": user, "perm": every_key})
        ask(cluster, "/v3/auth/user/grant", {"user": user, "role": user})
    ask(cluster, "/v3/auth/enable", {})


def wait_for_sessions(cluster, count):
    deadline = time.monotonic() + 300
    while len(ask(cluster, "/v3/lease/leases", {}).get("leases", [])) < count:
        if time.monotonic() > deadline:
            raise Trouble(f"{cluster.kind} did not open {count} sessions in 5 minutes")
        time.sleep(1)


def ask(cluster, path, request, url=None):
    """Sends a request to etcd's API over HTTP, by default to the first node."""
    url = url or cluster.endpoints().split(",")[0]
    tls = ssl.create_default_context(cafile=f"{cluster.certificates}/ca.crt") if cluster.certificates else None
    with urllib.request.urlopen(url + path, json.dumps(request).encode(), timeout=60, context=tls) as answer:
        return json.load(answer)


ALL = [Scene, Compaction, Snapshots, Flushes, CatchUp, Storm, SlowWatchers, Neighbour, Flood, Deletion]
