#!/usr/bin/env python3
"""Runs the suites of the Java client on ZooKeeper or on Oarlock.

client-tests  ZooKeeper's own tests, as listed in client-tests.toml
curator       Curator's recipes on three members
leader-kills  LeaderLatch and InterProcessMutex through kills of the leader and a rolling restart

Prints `ok NAME` or `FAIL NAME: why` for each check, and finally `1..N` with their number. Jars, classes and the clients'
logs are below ~/.cache/oarlock/conformance/zookeeper-java.
"""

import argparse
import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import tomllib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent))

from servers import JAVA, KINDS, Ensemble, Settings, exit_on_signals

CACHE = Path(os.environ.get("OARLOCK_CONFORMANCE_CACHE", Path.home() / ".cache/oarlock/conformance")) / "zookeeper-java"
SUITES = ("client-tests", "curator", "leader-kills")
# The logins and the limits of sessions that ZooKeeper's tests expect of their server.
SETTINGS = Settings(
    super_password="test",
    sasl_users={"super": "test", "myuser": "mypassword"},
    min_session_timeout_ms=6000,
    max_session_timeout_ms=60000,
)
# A client that prints nothing for so many seconds is killed. It is longer than the timeout of a single test.
SILENCE_TIMEOUT = 240


@dataclass(frozen=True)
class Result:
    name: str
    # None if the check passed.
    failure: str | None


def build(pom: Path, sources: Sequence[Path], cache: Path) -> None:
    """Downloads the jars and compiles the classes, unless that was done for the same sources."""
    version = hashlib.sha256(b"".join(path.read_bytes() for path in [pom, *sources])).hexdigest()
    (cache / "logs").mkdir(parents=True, exist_ok=True)
    with (cache / "version").open("a+") as stamp:
        fcntl.flock(stamp, fcntl.LOCK_EX)
        stamp.seek(0)
        if stamp.read() == version:
            return
        stamp.truncate(0)
        for folder in ("lib", "classes"):
            shutil.rmtree(cache / folder, ignore_errors=True)
        download = ["mvn", "-q", "-B", f"-Dbuild={cache}", "dependency:copy-dependencies", f"-DoutputDirectory={cache / 'lib'}"]
        subprocess.run(download, cwd=pom.parent, stdout=sys.stderr, check=True)
        subprocess.run(["javac", "-proc:none", "-d", cache / "classes", "-cp", f"{cache}/lib/*", *sources], check=True)
        stamp.write(version)


def control(ensemble: Ensemble, command: str) -> None:
    """Carries out a command of Servers.java, which numbers the members from 0."""
    match command.split():
        case ["kill", member]:
            ensemble.kill(int(member) + 1)
        case ["stop", member]:
            ensemble.stop(int(member) + 1)
        case ["start"]:
            for number in ensemble.members:
                ensemble.start(number)
        case _:
            raise ValueError(f"unknown command: {command}")


def exited_members(ensemble: Ensemble, name: str) -> Iterator[Result]:
    """Reports members that have ended by themselves, which the next test would otherwise start unnoticed."""
    for number, member in ensemble.members.items():
        if member.process and not member.is_running:
            yield Result(f"{name}, {member.name} keeps running", " ".join(ensemble.log(number)[-600:].split()))
            ensemble.kill(number)


def run_java(ensemble: Ensemble, name: str, arguments: Sequence[str]) -> Iterator[Result]:
    """Runs a main class against the ensemble, and carries out its commands."""
    log_path = CACHE / "logs" / f"{ensemble.kind}-{name}.log"
    with tempfile.TemporaryDirectory(prefix="oarlock-java-") as scratch, log_path.open("w") as log:
        properties = [f"-Dconformance.servers={ensemble.connect_string}", f"-Djava.io.tmpdir={scratch}"]
        properties += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-Dorg.slf4j.simpleLogger.showDateTime=true"]
        # The classes come first, because some replace classes in the jar of ZooKeeper's tests.
        command = [*JAVA, "-ea", "-Xmx1g", *properties, "-cp", f"{CACHE}/classes:{CACHE}/lib/*", *arguments]
        with subprocess.Popen(command, cwd=scratch, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True) as java:
            assert java.stdin
            try:
                while (line := read_line(java)) not in ("finished", None):
                    yield from exited_members(ensemble, name)
                    kind, _, text = str(line).partition(" ")
                    if kind == "command":
                        control(ensemble, text)
                        print("done", file=java.stdin, flush=True)
                    elif kind in ("ok", "FAIL"):
                        check, _, failure = text.partition(": ")
                        yield Result(check, failure if kind == "FAIL" else None)
                    elif kind == "#":
                        print(line, flush=True)
                    else:
                        print(line, file=sys.stderr)
            finally:
                java.kill()
    if line is None:
        yield Result(name, f"the client hung or ended early; see {log_path}")


def read_line(java: subprocess.Popen[str]) -> str | None:
    """Returns the client's next line, or None if it has ended or was killed for its silence."""
    assert java.stdout
    watchdog = threading.Timer(SILENCE_TIMEOUT, java.kill)
    watchdog.start()
    try:
        return java.stdout.readline().rstrip("\n") or None
    finally:
        watchdog.cancel()


def client_tests(kind: str, programs: Path | None, quick: bool, only: Sequence[str] = (), members: int = 1) -> Iterator[Result]:
    """Runs the classes in `only`, or all. Tests for a single server use the first of `members` members."""
    classes = tomllib.loads((HERE / "client-tests.toml").read_text())
    if unknown := set(only) - set(classes):
        raise ValueError(f"client-tests.toml does not have {', '.join(sorted(unknown))}")
    names = only or [name for name, options in classes.items() if options.get("quick") or not quick]
    for name in names:
        options = classes[name]
        isolated = options.get("isolated", [])
        selections = {name: ["except", *isolated, *options.get("left_out", {})]}
        selections |= {f"{name}.{method}": ["only", method] for method in isolated}
        for label, selection in selections.items():
            # Each class gets new servers, so that no session of an earlier class counts in its four-letter words.
            with Ensemble(kind, programs, options.get("members", members), SETTINGS) as ensemble:
                yield from run_java(ensemble, label, ["conformance.ClientTests", name, *selection])


def curator(kind: str, programs: Path | None) -> Iterator[Result]:
    with Ensemble(kind, programs, 3, SETTINGS) as ensemble:
        yield from run_java(ensemble, "curator", ["conformance.Recipes"])


def leader_kills(kind: str, programs: Path | None, kills: int) -> Iterator[Result]:
    with Ensemble(kind, programs, 3, SETTINGS) as ensemble:
        yield from run_java(ensemble, "leader-kills", ["conformance.LeaderKills", str(kills)])


def report(results: Iterator[Result]) -> None:
    """Prints the results as they arrive, and exits."""
    failures = []
    for result in results:
        print(f"ok {result.name}" if result.failure is None else f"FAIL {result.name}: {result.failure}", flush=True)
        failures.append(result.failure is not None)
    print(f"1..{len(failures)}")
    sys.exit(1 if any(failures) else 0)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("suite", choices=SUITES)
    parser.add_argument("kind", choices=KINDS)
    parser.add_argument("programs", type=Path, nargs="?", metavar="BIN", help="the folder of oarlockd")
    parser.add_argument("--prepare", action="store_true", help="only download the jars and compile the classes")
    parser.add_argument("--quick", action="store_true", help="only the quick classes, and 3 kills instead of 50")
    parser.add_argument("--only", action="append", default=[], metavar="CLASS", help="a class of client-tests; may be repeated")
    parser.add_argument("--members", type=int, choices=(1, 3), default=1, help="ensemble for the tests of a single server")
    arguments = parser.parse_intermixed_args()
    exit_on_signals()
    build(HERE / "pom.xml", sorted((HERE / "src").rglob("*.java")), CACHE)
    if arguments.prepare:
        return
    if arguments.suite == "client-tests":
        results = client_tests(arguments.kind, arguments.programs, arguments.quick, arguments.only, arguments.members)
    elif arguments.suite == "curator":
        results = curator(arguments.kind, arguments.programs)
    else:
        results = leader_kills(arguments.kind, arguments.programs, 3 if arguments.quick else 50)
    report(results)


if __name__ == "__main__":
    main()
