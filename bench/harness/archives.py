"""Runs archivers, and restores their archives."""

import hashlib
import json
import os
import shutil
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests/cluster"))
from members import Member, Processes, WaitTimeout, free_ports, wait_until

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


def wait_for_port(member):
    """Waits until a member listens. The command line gives up at once if its connection is refused."""
    try:
        wait_until(member.is_listening, f"{member.name} listens", PATIENCE)
    except WaitTimeout:
        raise Trouble(f"nothing listens at {member.url}") from None


@contextmanager
def restored_member(oarlock, archive, revision, scratch):
    """Restores a cluster of one member, and starts it. Yields its endpoint, and the cost of the restore."""
    processes = Processes()
    member = Member(processes, oarlock.binaries, "restored", scratch / "restored", *free_ports(2))
    flags = ["--data-dir", member.data, "--name", member.name, "--initial-cluster", f"{member.name}={member.peer_url}"]
    try:
        cost = oarlock.timed("snapshot", "restore", archive, "--revision", revision, *flags)
        with processes:
            member.start()
            wait_for_port(member)
            oarlock.run("--endpoints", member.url, "--timeout", PATIENCE, "ls", "--limit", 1)
            yield member.url, cost
    finally:
        shutil.rmtree(member.data, ignore_errors=True)
