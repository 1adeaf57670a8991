"""Finds and builds the drivers."""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path

from . import CHECKOUT

SOURCES = CHECKOUT / "tests/clients/drivers"
# Programs of users that a driver cannot stand for.
PROGRAMS = CHECKOUT / "tests/clients/programs"
# The folder into which deploy/setup.sh installs what Debian lacks.
INSTALLED = Path(os.environ.get("OARLOCK_SERVERS", Path.home() / ".cache/oarlock/servers"))

RUST = "rust"
GO = "go"
PYTHON = "python"
ASYNCIO = "asyncio"
GEVENT = "gevent"
TYPESCRIPT = "typescript"
JAVA = "java"
# The drivers whose libraries also work below release level 6.
FALLBACK_DRIVERS = (RUST, GO, PYTHON, ASYNCIO)
LEVEL_6_DRIVERS = (TYPESCRIPT, JAVA)
# The drivers that play every scenario for today's members.
MAIN_DRIVERS = (*FALLBACK_DRIVERS, *LEVEL_6_DRIVERS)
# The drivers that have the call `block`.
EVENT_LOOP_DRIVERS = (ASYNCIO, TYPESCRIPT)
ALL_DRIVERS = (*MAIN_DRIVERS, GEVENT)


class MissingRequirement(Exception):
    """This machine lacks something, which tests/skip knows by the name `requirement`."""

    def __init__(self, requirement: str, reason: str) -> None:
        super().__init__(reason)
        self.requirement = requirement


@dataclass(frozen=True)
class Driver:
    name: str
    command: list[str]
    environment: dict[str, str] = field(default_factory=dict)


def prepare(name: str, programs: Path, checkout: Path, scratch: Path) -> Driver:
    """Returns the driver of `checkout`, which uses the library there. Build output goes into `scratch`."""
    sources = checkout / SOURCES.relative_to(CHECKOUT)
    if name == RUST:
        return Driver(name, [str(programs / "client-driver")])
    if name == GO:
        return Driver(name, [str(build_go(sources / "go", scratch))])
    if name == TYPESCRIPT:
        node = shutil.which("node", path=f"{INSTALLED / 'nodejs-22/bin'}:{os.environ['PATH']}") or "node"
        return Driver(name, [node, str(build_typescript(checkout, scratch))], monotonic_clock_offset())
    if name == JAVA:
        return Driver(name, build_java(checkout, scratch / JAVA), monotonic_clock_offset())
    interpreter = INSTALLED / "python-gevent/bin/python" if name == GEVENT else Path(sys.executable)
    if not interpreter.exists():
        raise MissingRequirement("gevent", f"{interpreter} is missing; deploy/setup.sh --clients installs it")
    # Without cached bytecode, every start would compile the library.
    environment = {"PYTHONPATH": str(checkout / "client/python/src"), "PYTHONDONTWRITEBYTECODE": ""}
    mode = "blocking" if name == PYTHON else name
    return Driver(name, [str(interpreter), str(sources / "python/driver.py"), mode], environment)


def prepare_previous_python(scratch: Path) -> Driver:
    """Returns the previous release's blocking driver for Python, with that release's library. Both come from git's history."""
    (commit,) = re.findall(r"(?m)^commit=(\w+)", (CHECKOUT / "deploy/previous.sh").read_text())
    command = ["git", "archive", commit, "client/python/src", "tests/clients/drivers/python"]
    archive = subprocess.run(command, cwd=CHECKOUT, stdout=subprocess.PIPE, check=True).stdout
    copy = Path(tempfile.mkdtemp(dir=scratch))
    subprocess.run(["tar", "-x"], cwd=copy, input=archive, check=True)
    return prepare(PYTHON, copy, copy, scratch)


def find_go() -> str:
    go = shutil.which("go", path=f"{INSTALLED / 'go-1.26/bin'}:{os.environ['PATH']}")
    if not go:
        raise MissingRequirement("go", "Go is not installed")
    return go


def build_go(module: Path, scratch: Path) -> Path:
    program = scratch / f"{module.name}-program"
    command = [find_go(), "build", "-buildvcs=false", "-o", str(program), "."]
    subprocess.run(command, cwd=module, check=True)
    return program


def build_typescript(checkout: Path, scratch: Path) -> Path:
    if not shutil.which("npm"):
        raise MissingRequirement("node", "Node.js with npm is not installed")
    # `make lint` checks the types.
    subprocess.run([checkout / "client/typescript/workspace.sh", scratch / TYPESCRIPT, "--noCheck"], check=True)
    return scratch / TYPESCRIPT / "build/driver/main.js"


def build_java(checkout: Path, folder: Path) -> list[str]:
    """Returns the driver's command."""
    if not shutil.which("mvn") or not shutil.which("javac"):
        raise MissingRequirement("java", "Maven or the JDK is not installed")
    build = ["--quiet", "--projects=client", "-Dmaven.test.skip", "package"]
    subprocess.run([checkout / "client/java/workspace.sh", folder, *build], check=True)
    (library,) = folder.glob("client/target/oarlock-client-*[0-9].jar")
    subprocess.run(["javac", "-cp", library, "-d", "classes", *folder.glob("driver/*.java")], cwd=folder, check=True)
    subprocess.run(["jar", "cf", "driver.jar", "-C", "classes", "."], cwd=folder, check=True)

    # A run starts hundreds of JVMs. These options, and an archive of the loaded classes, make each start much cheaper.
    options = ["-ea", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xlog:disable", "-Xmx512m"]
    program = [*options, "-cp", f"{library}:{folder / 'driver.jar'}", "driver.Main"]
    archive = folder / "classes.jsa"
    load_classes(["java", f"-XX:ArchiveClassesAtExit={archive}", *program])
    return ["java", f"-XX:SharedArchiveFile={archive}", *program]


def load_classes(command: list[str]) -> None:
    """Lets the driver try a lock at a port that never answers."""
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as driver,
    ):
        assert driver.stdin and driver.stdout
        endpoints = [f"127.0.0.1:{silent.getsockname()[1]}"]
        for call in ({"call": "connect", "endpoints": endpoints, "timeout": 1.5}, {"call": "lock", "name": "any", "wait": 0}):
            print(json.dumps({"id": 1, **call}), file=driver.stdin, flush=True)
            driver.stdout.readline()


def monotonic_clock_offset() -> dict[str, str]:
    """Returns the variable with which a driver that can read only CLOCK_MONOTONIC computes CLOCK_BOOTTIME."""
    readings = (-time.monotonic_ns() + time.clock_gettime_ns(time.CLOCK_BOOTTIME) for _ in range(10))
    return {"BOOTTIME_OFFSET_NS": str(min(readings))}
