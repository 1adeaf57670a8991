#!/usr/bin/env python3
"""Checks that a fleet with passwords and old tokens keeps its locks through rolling restarts and the tokens' end."""

import argparse
import contextlib
import functools
import json
import logging
import resource
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

from suite import CHECKOUT, drivers

sys.path.insert(0, str(CHECKOUT / "client/python/src"))

import oarlock
from members import LocalCluster, wait_until

USERS = [f"user{number}" for number in range(10)]
# The libraries of ten clients. Those for Rust need a process each, and those for Python several threads.
LIBRARIES = ["rust", "python", *["go", "clientv3"] * 4]
# Times in seconds. The session timeout is the libraries' default.
SESSION_TIMEOUT = 10
TOKEN_TTL = 10
TOKEN_LIFETIME = 45


def password_of(user: str) -> str:
    return f"password-of-{user}"


def ask(process: subprocess.Popen[str], line: str) -> str:
    assert process.stdin
    assert process.stdout
    print(line, file=process.stdin, flush=True)
    answer: str = process.stdout.readline()
    assert answer, f"{process.args!r} has ended"
    return answer


def driver_succeeds(driver: subprocess.Popen[str], call: str, fields: dict[str, object]) -> bool:
    """Makes a call of the drivers' protocol. The notice of a lost lock counts as a failure, too."""
    return "ok" in json.loads(ask(driver, json.dumps({"id": 1, "call": call, **fields})))


class PasswordFleet:
    """Clients of all libraries, each with its own connections, login, session and lock."""

    def __init__(self, cluster: LocalCluster, programs: Path, cleanup: contextlib.ExitStack) -> None:
        self.endpoints = [member.url for member in cluster.members.values()]
        self.programs = programs
        self.cleanup = cleanup
        self.started = Counter[str]()
        go_fleet = drivers.build_go(CHECKOUT / "tests/clients/soak/go_fleet", cluster.folder)
        self.go = {library: self._spawn(go_fleet, library, *self.endpoints) for library in ("go", "clientv3")}
        self.rust: list[subprocess.Popen[str]] = []
        self.python: list[oarlock.Lock] = []

    def _spawn(self, *command: str | Path) -> subprocess.Popen[str]:
        environment = {"ETCD_CLIENT_DEBUG": "fatal"}
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment, text=True)
        self.cleanup.enter_context(process)
        self.cleanup.callback(process.kill)
        return process

    def add(self, library: str, user: str, lock: str) -> None:
        password = password_of(user)
        self.started[library] += 1
        if library == "python":
            client = self.cleanup.enter_context(oarlock.Client(self.endpoints, user=user, password=password))
            self.python.append(client.lock(lock))
        elif library == "rust":
            driver = self._spawn(self.programs / "client-driver")
            settings = {"endpoints": self.endpoints, "session_timeout": SESSION_TIMEOUT, "timeout": 30, "discover": True}
            assert driver_succeeds(driver, "connect", {**settings, "user": user, "password": password})
            assert driver_succeeds(driver, "lock", {"name": lock, "as": "lock", "unchecked": True})
            self.rust.append(driver)
        else:
            ask(self.go[library], f"{user} {password} {lock}")

    def require_all_locks(self, when: str) -> None:
        held = Counter({library: int(ask(process, "count")) for library, process in self.go.items()})
        held["rust"] = sum(driver_succeeds(driver, "check", {"hold": "lock"}) for driver in self.rust)
        held["python"] = sum(not hold.lost.is_set() for hold in self.python)
        print(f"{when}: {held.total()} of {self.started.total()} locks are held", flush=True)
        if held != self.started:
            sys.exit(f"FAILED: lost locks: {dict(self.started - held)}")


def enable_authentication(cluster: LocalCluster) -> None:
    command = [str(cluster.programs / "oarlock"), "--endpoints", cluster.members["n1"].url, "auth"]
    run = functools.partial(subprocess.run, check=True, text=True, capture_output=True)
    run([*command, "add-role", "app"])
    run([*command, "grant", "app", "readwrite", "/app/", "--prefix"])
    for user in ["root", *USERS]:
        role = "root" if user == "root" else "app"
        run([*command, "add", user, "--role", role, "--new-password-file=-"], input=password_of(user))
    run([*command, "enable"])


def restart_three_times(cluster: LocalCluster, fleet: PasswordFleet) -> None:
    """Restarts with tokens that are older than their time to live, near the end of their lifetime, and beyond it."""
    logged_in = time.monotonic()
    for number, age in enumerate((1.5 * TOKEN_TTL, TOKEN_LIFETIME - 2, 2 * TOKEN_LIFETIME + TOKEN_TTL), start=1):
        time.sleep(max(logged_in + age - time.monotonic(), 0))
        fleet.require_all_locks(f"before rolling restart {number}")
        for member in cluster.members.values():
            member.terminate()
            member.start()
            wait_until(member.is_ready, member.name)
            time.sleep(1)
        time.sleep(SESSION_TIMEOUT + 2)
        fleet.require_all_locks(f"after rolling restart {number}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder of oarlockd, oarlock and client-driver")
    parser.add_argument("--clients", type=int, default=1000, help="default: 1000")
    parser.add_argument("--server", type=Path, metavar="FOLDER", help="take oarlockd and oarlock from this folder")
    arguments = parser.parse_args()
    logging.getLogger("oarlock").setLevel(logging.ERROR)
    # Each thread that waits for the interpreter wakes at this interval. Hundreds of them would take all cores from the members.
    sys.setswitchinterval(0.5)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    server = arguments.server or arguments.programs
    flags = {"auth-token-ttl": TOKEN_TTL}
    # Release 0.4 lacks this flag.
    if b"--auth-token-lifetime" in subprocess.check_output([server / "oarlockd", "--help"]):
        flags["auth-token-lifetime"] = TOKEN_LIFETIME
    print(f"members' flags: {flags}")

    with LocalCluster(server, 3, flags) as cluster, contextlib.ExitStack() as cleanup:
        enable_authentication(cluster)
        fleet = PasswordFleet(cluster, arguments.programs, cleanup)
        for number in range(arguments.clients):
            group, position = divmod(number, len(LIBRARIES))
            fleet.add(LIBRARIES[position], USERS[group % len(USERS)], f"/app/{number}")
        restart_three_times(cluster, fleet)


if __name__ == "__main__":
    main()
