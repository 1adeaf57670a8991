"""Shared parts of the scripts that keep and check the unfinished work of applications."""

import argparse
import contextlib
import json
import os
import socket
import subprocess
import sys
import tempfile
import threading
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, TypeVar

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "cluster"))

import members
from members import Member, Processes, wait_until

HOST = members.HOST
# Seconds after which a wait counts as a hang.
PATIENCE = 120

Result = TypeVar("Result")
# Takes a POST's path, headers and body. Returns status and body, or None to close the connection without a response.
Responder = Callable[[str, Message, bytes], tuple[int, str] | None]


def wait_for(what: str, condition: Callable[[], Result | None]) -> Result:
    return wait_until(condition, what, PATIENCE, interval=0.2, retry_on=(OSError,))


def expect_equal(what: str, found: object, expected: object) -> None:
    assert found == expected, f"{what}:\n  expected {expected!r}\n  found    {found!r}"
    print(f"  ok    {what}", flush=True)


def write_json(path: Path, value: object) -> None:
    path.write_text(json.dumps(value, indent=1, sort_keys=True) + "\n")


def request(method: str, url: str, body: object = None, headers: dict[str, str] | None = None) -> tuple[int, Any]:
    """Sends JSON, and returns the response's status and JSON."""
    data = None if body is None else json.dumps(body).encode()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        response = opener.open(urllib.request.Request(url, data, headers or {}, method=method), timeout=PATIENCE)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, json.loads(response.read() or "null")


def serve(port: int, respond: Responder) -> str:
    """Starts an HTTP server that runs until this process ends, and returns its URL."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"] or 0))
            if response := respond(self.path, self.headers, body):
                status, text = response
                # The caller may have been killed meanwhile.
                with contextlib.suppress(OSError):
                    self.send_response(status)
                    self.send_header("Content-Length", str(len(text.encode())))
                    self.end_headers()
                    self.wfile.write(text.encode())

        def log_message(self, *_arguments: object) -> None:
            pass

    server = ThreadingHTTPServer((HOST, port), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://{HOST}:{server.server_port}"


class Workspace:
    """A temporary folder, in which a single member and other programs run."""

    def __init__(self, programs: Path, folder: Path, processes: Processes, first_port: int) -> None:
        self.programs = programs
        self.folder = folder
        self.processes = processes
        self.member = Member(processes, programs, "n1", folder / "n1", first_port + 1, first_port + 2)
        self.member.flags = {"log-segment-bytes": 1048576}

    def start_member(self) -> None:
        self.member.start()
        wait_for("the member serves", self.member.is_ready)

    def command(self, *arguments: str) -> list[str | Path]:
        return [self.programs / "oarlock", f"--endpoints={self.member.url}", f"--timeout={PATIENCE}s", *arguments]

    def run(self, *command: str | Path) -> str:
        """Runs a program that must succeed, and returns its output."""
        environment = self.processes.environment
        done = subprocess.run(
            command, cwd=self.folder, env=environment, capture_output=True, text=True, timeout=2 * PATIENCE, check=False
        )
        assert done.returncode == 0, f"{command}: exit code {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    def oarlock(self, *arguments: str) -> str:
        return self.run(*self.command(*arguments)).rstrip("\n")

    def oarlock_json(self, *arguments: str) -> list[Any]:
        """Runs `oarlock`, and returns the JSON document of each line."""
        return [json.loads(line) for line in self.oarlock("--output=json", *arguments).splitlines()]

    def values(self, prefix: str) -> dict[str, str]:
        return {record["key"]: record["value"] for record in self.oarlock_json("ls", prefix)}

    def start_agent(self, name: str, settings: str) -> subprocess.Popen[bytes]:
        (self.folder / f"{name}.toml").write_text(settings)
        return self.processes.spawn(name, self.command("agent", f"--config={name}.toml"))

    def pack(self, archive: Path, *directories: str) -> None:
        self.run("tar", "--sort=name", "--owner=0", "--group=0", "-czf", archive, *directories)

    def unpack(self, archive: Path) -> None:
        self.run("tar", "--no-same-owner", "-xzf", archive)


def kill(*processes: subprocess.Popen[bytes]) -> None:
    for process in processes:
        process.kill()
    for process in processes:
        process.wait()


@contextlib.contextmanager
def open_workspace(programs: Path, first_port: int) -> Iterator[Workspace]:
    """Kept data contains addresses, so the ports are fixed. Two runs take turns: each binds `first_port` as its lock."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("OARLOCK_")}
    environment["OARLOCK_CONFIG"] = os.devnull

    with socket.socket() as lock, tempfile.TemporaryDirectory(prefix="oarlock-kept-") as name:

        def take_lock() -> bool:
            lock.bind((HOST, first_port))
            return True

        wait_for(f"port {first_port} is free", take_lock)
        folder = Path(name)
        try:
            with Processes(logs=folder, cwd=folder, environment=environment) as processes:
                yield Workspace(programs, folder, processes, first_port)
        except Exception:
            for log in sorted(folder.glob("*.log")):
                print(f"-- {log.name}", *log.read_text().splitlines()[-8:], sep="\n", file=sys.stderr)
            raise


def argument_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("action", choices=["keep", "check"])
    parser.add_argument("programs", type=lambda text: Path(text).resolve(), help="the folder with oarlockd and oarlock")
    parser.add_argument("folder", type=lambda text: Path(text).resolve(), help="the folder of a release")
    return parser


def refuse_to_replace(path: Path) -> None:
    if path.exists():
        sys.exit(f"{path} exists; what was kept is never made anew")
    path.parent.mkdir(parents=True, exist_ok=True)
