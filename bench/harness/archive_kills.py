"""Kills archiver, members and the whole machine at random while clients write, and then checks the archive."""

import base64
import bisect
import http.client
import json
import os
import random
import signal
import socket
import threading
import time
from collections import Counter
from pathlib import Path
from urllib.parse import urlsplit

from .archives import Archiver, CommandLine, restored_member
from .runs import say
from .servers import Cluster, Clusters, Trouble

WRITERS = 4
KEYS_PER_WRITER = 100
# Files and snapshots are written much more often than by default, so that more kills hit one that is half written.
ARCHIVER_FLAGS = ["--file-every", "1s", "--snapshot-every", "1m"]


class Writer(threading.Thread):
    """Puts and deletes keys of its own, and records what it is told. After a write without an answer it never uses
    that key again, so each key has at most one write with an unknown outcome: its last."""

    def __init__(self, number, endpoints, stop):
        super().__init__(daemon=True)
        self.prefix, self.endpoints, self.stop = f"/kills/{number}/", endpoints, stop
        # For each key, its acknowledged changes as (revision, value). The value of a deletion is None.
        self.changes = {}
        # For each abandoned key, the value of its unanswered write.
        self.unanswered = {}
        self.connection = None

    def run(self):
        keys = [f"{self.prefix}{number}" for number in range(KEYS_PER_WRITER)]
        count = KEYS_PER_WRITER
        while not self.stop.wait(0.01):
            count += 1
            slot = random.randrange(len(keys))
            changes = self.changes.setdefault(keys[slot], [])
            exists = changes and changes[-1][1] is not None
            value = None if exists and random.random() < 0.2 else f"{count}-{os.urandom(40).hex()}"
            if not self.connect():
                continue
            try:
                changes.append((self.write(keys[slot], value), value))
            except (OSError, http.client.HTTPException):
                self.unanswered[keys[slot]] = value
                keys[slot] = f"{self.prefix}{count}"
                self.connection.close()
                self.connection = None
                time.sleep(0.2)

    def connect(self):
        if not self.connection:
            connection = http.client.HTTPConnection(urlsplit(random.choice(self.endpoints)).netloc, timeout=5)
            try:
                connection.connect()
            except OSError:
                return False
            self.connection = connection
        return True

    def write(self, key, value):
        fields = {"key": key} if value is None else {"key": key, "value": value}
        body = json.dumps({name: base64.b64encode(text.encode()).decode() for name, text in fields.items()})
        self.connection.request("POST", "/v3/kv/deleterange" if value is None else "/v3/kv/put", body)
        response = self.connection.getresponse()
        answer = response.read()
        if response.status != 200:
            raise OSError(answer)
        return int(json.loads(answer)["header"]["revision"])


def differences(changes, unanswered, revision, restored):
    """Returns the keys whose restored values are not those that clients were told at this revision."""
    wrong = []
    for key in changes.keys() | restored.keys():
        known = changes.get(key, [])
        count = bisect.bisect_right(known, revision, key=lambda change: change[0])
        allowed = [known[count - 1][1] if count else None]
        if count == len(known) and key in unanswered:
            allowed.append(unanswered[key])
        if restored.get(key) not in allowed:
            wrong.append(key)
    return sorted(wrong)


def run(binaries, args, power):
    """Returns the figures. `power` is the directory of `power_cut`, or None without power cuts."""
    oarlock, stop = CommandLine(binaries), threading.Event()
    with Clusters() as clusters:
        disk = power / "disk" if power else clusters.base
        cluster = clusters.running["oarlock"] = Cluster("oarlock", clusters.base / "oarlock")
        # Only the data is on the disk: a power cut must not bring back old files with process ids.
        cluster.directory.mkdir()
        for name in ["n1", "n2", "n3"]:
            (disk / name).mkdir(mode=0o700)
            (cluster.directory / name).symlink_to(disk / name)
        sync(disk)
        cluster.start()
        endpoints = cluster.endpoints()
        writers = [Writer(number, endpoints.split(","), stop) for number in range(WRITERS)]
        with Archiver(oarlock, endpoints, disk / "archive", ARCHIVER_FLAGS) as archiver:
            archiver.start()
            archiver.wait_for(oarlock.revision(endpoints))
            for writer in writers:
                writer.start()
            figures = kill_at_random(cluster, archiver, power, args.minutes)
            stop.set()
            for writer in writers:
                writer.join()
            archiver.wait_for(oarlock.revision(endpoints))
        clusters.stop("oarlock")
        return {**figures, **check(oarlock, archiver, writers, args.restores, clusters.base)}


def sync(path):
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def kill_at_random(cluster, archiver, power, minutes):
    figures = Counter(archiver=0, member=0, machine=0, lost_bytes=0, lost_names=0)
    deadline, victims = time.monotonic() + 60 * minutes, []
    while time.monotonic() < deadline:
        time.sleep(random.uniform(0.5, 6))
        archiver.check_running()
        victims = victims or random.sample(["archiver", "member", "machine"], 3)
        victim = victims.pop()
        figures[victim] += 1
        say(f"killing: {victim}")
        if victim == "machine":
            for pid in cluster.pids().split(","):
                os.kill(int(pid), signal.SIGKILL)
        if victim != "member":
            archiver.kill()
        if victim != "archiver":
            nodes = range(1, cluster.nodes + 1)
            for node in nodes if victim == "machine" else [random.choice(nodes)]:
                cluster.kill(node)
        if victim == "machine" and power:
            figures.update(cut_power(power))
        time.sleep(random.uniform(0, 3))
        if not archiver.process:
            archiver.start()
        cluster.restart_all()
    return figures


def cut_power(directory):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(directory / "power"))
        numbers = connection.makefile().readline().split()
    if not numbers:
        raise Trouble("the power was not cut")
    return dict(zip(["lost_bytes", "lost_names"], map(int, numbers)))


def check(oarlock, archiver, writers, restores, scratch):
    """Checks that each acknowledged write is in the archive or in a recorded gap, and compares restores."""
    changes = {key: known for writer in writers for key, known in writer.changes.items()}
    unanswered = {key: value for writer in writers for key, value in writer.unanswered.items()}
    revisions = sorted(revision for known in changes.values() for revision, _ in known)
    status = archiver.status()
    oarlock.run("archive", "check", archiver.directory, "--deep")
    ranges = [range(one["from"]["revision"], one["to"]["revision"] + 1) for one in status["ranges"]]
    gaps = [range(one["after"]["revision"], one["before"]["revision"]) for one in status["gaps"] if one["recorded"]]
    covered = [revision for revision in revisions if any(revision in one for one in ranges)]
    missing = [revision for revision in revisions if not any(revision in one for one in ranges + gaps)]
    if missing or not covered or len(gaps) < len(status["gaps"]):
        raise Trouble(f"{len(missing)} of {len(revisions)} writes are missing, or a gap is not recorded: {status}")
    chosen = [*random.sample(covered, min(restores, len(covered))), covered[-1]]
    for revision in chosen:
        with restored_member(oarlock, archiver.directory, revision, scratch) as (endpoint, _):
            records = oarlock.run("--endpoints", endpoint, "ls", "/kills/")
        if wrong := differences(changes, unanswered, revision, {one["key"]: one["value"] for one in records}):
            raise Trouble(f"at revision {revision}, {len(wrong)} keys differ from what clients were told: {wrong[:5]}")
    return {
        "writes": len(revisions),
        "unanswered": len(unanswered),
        "gaps": len(gaps),
        "in_gaps": len(revisions) - len(covered),
        "restores": len(chosen),
    }


def stop_children(pid):
    """Asks the processes that this one has started to end."""
    for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
        os.kill(int(child), signal.SIGTERM)
