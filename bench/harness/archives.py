"""Runs archivers, and restores their archives."""

import hashlib
import json
import os
import shutil
import socket
import subprocess
import time
from contextlib import contextmanager

from .runs import Running
from .servers import Trouble

# Limit in seconds for an archiver to catch up, and for a restored member to start.
PATIENCE = 300


class CommandLine:
    """Runs `oarlock` of one build, without the settings file of the user."""

    def __init__(self, binaries):
        self.binaries = binaries

    def command(self, *arguments):
        return list(map(str, [self.binaries / "oarlock", "--config-file", "/dev/null", *arguments]))

    def run(self, *arguments):
        """Returns the lines of JSON that a command prints."""
        done = subprocess.run(self.command("--output", "json", *arguments), capture_output=True, text=True)
        if done.returncode != 0:
            raise Trouble(f"`oarlock {' '.join(map(str, arguments))}` failed: {done.stdout}{done.stderr.strip()}")
        return [json.loads(line) for line in done.stdout.splitlines()]

    def timed(self, *arguments):
        """Returns the seconds and the largest memory use of a command."""
        began = time.monotonic()
        with Running(self.command(*arguments), subprocess.DEVNULL) as process:
            _, status, usage = os.wait4(process.pid, 0)
        if status != 0:
            code = os.waitstatus_to_exitcode(status)
            raise Trouble(f"`oarlock {' '.join(map(str, arguments))}` ended with exit code {code}")
        return {"seconds": time.monotonic() - began, "mib": usage.ru_maxrss / 1024}

    def revision(self, endpoints):
        """Makes a change, and returns its revision."""
        return self.run("--endpoints", endpoints, "put", "/mark", "")[0]["revision"]

    def keys_digest(self, endpoints, *flags):
        """Returns a hash of the keys below /bench/ with their values."""
        digest = hashlib.sha256()
        command = self.command("--endpoints", endpoints, "ls", "/bench/", *flags)
        with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
            while piece := process.stdout.read(1 << 20):
                digest.update(piece)
        if process.returncode != 0:
            raise Trouble(f"the keys of {endpoints} cannot be listed")
        return digest.hexdigest()


class Archiver:
    """`oarlock archive run` on one directory. It is stopped at the end of a `with` block."""

    def __init__(self, oarlock, endpoints, directory, flags=()):
        self.oarlock, self.directory, self.process = oarlock, directory, None
        self.command = oarlock.command("--endpoints", endpoints, "archive", "run", "--to", directory, *flags)

    def __enter__(self):
        return self

    def __exit__(self, *_exception):
        if self.process:
            self.process.terminate()
            try:
                self.process.wait(30)
            finally:
                self.kill()

    def start(self):
        self.process = subprocess.Popen(self.command, stdout=subprocess.DEVNULL)

    def kill(self):
        self.process.kill()
        self.process.wait()
        self.process = None

    def check_running(self):
        if self.process.poll() is not None:
            raise Trouble(f"the archiver has ended by itself, with exit code {self.process.returncode}")

    def files(self):
        return {name for _, _, names in os.walk(self.directory) for name in names}

    def status(self):
        return self.oarlock.run("archive", "status", self.directory)[0]

    def wait_for(self, revision):
        """Waits until the archive can restore this revision or a later one."""
        deadline, seen = time.monotonic() + PATIENCE, None
        while time.monotonic() < deadline:
            self.check_running()
            try:
                seen = self.status()
                if seen["ranges"] and seen["ranges"][-1]["to"]["revision"] >= revision:
                    return
            except Trouble as trouble:
                seen = trouble  # a new archive has no status before its first snapshot
            time.sleep(0.5)
        raise Trouble(f"the archive does not reach revision {revision}: {seen}")


def wait_for_port(url):
    """Waits until a server listens. The command line gives up at once if its connection is refused."""
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", int(url.rpartition(":")[2]))) == 0:
                return
        time.sleep(0.05)
    raise Trouble(f"nothing listens at {url}")


@contextmanager
def restored_member(oarlock, archive, revision, scratch):
    """Restores a cluster of one member, and starts it. Yields its endpoint, and the cost of the restore."""
    data = scratch / "restored"
    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        client, peer = (f"http://127.0.0.1:{listener.getsockname()[1]}" for listener in (first, second))
    member = ["--data-dir", data, "--name", "restored", "--initial-cluster", f"restored={peer}"]
    urls = ["--listen-client-urls", client, "--advertise-client-urls", client]
    urls += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
    try:
        cost = oarlock.timed("snapshot", "restore", archive, "--revision", revision, *member)
        with Running([oarlock.binaries / "oarlockd", *member, *urls], subprocess.DEVNULL):
            wait_for_port(client)
            oarlock.run("--endpoints", client, "--timeout", PATIENCE, "ls", "--limit", 1)
            yield client, cost
    finally:
        shutil.rmtree(data, ignore_errors=True)
