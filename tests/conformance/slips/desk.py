"""The operator's shell, with stand-ins for ssh, systemd and the scripts that the manual lets its reader write."""

import contextlib
import os
import shutil
import signal
import socketserver
import subprocess
import threading
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from from_etcd.servers import ENVIRONMENT
from members import HOST, wait_until

TOOLS = Path(__file__).resolve().parent / "tools"
# Seconds after which the operator gives up on a command.
COMMAND_TIMEOUT = 180


class TypedCommand:
    """A line that runs in a shell of its own."""

    def __init__(self, script: str, folder: Path, environment: Mapping[str, str], log: Path) -> None:
        self._log = log
        with log.open("wb") as output:
            self._process = subprocess.Popen(
                ["bash", "-c", script],
                cwd=folder,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )

    @property
    def output(self) -> str:
        return self._log.read_text(errors="replace")

    @property
    def code(self) -> int | None:
        return self._process.poll()

    def wait(self, unless: Callable[[], bool] = lambda: False) -> None:
        """Waits until the command has ended, or `unless` is true."""
        wait_until(lambda: self.code is not None or unless(), f"the end of {self._process.args!r}", COMMAND_TIMEOUT)

    @contextlib.contextmanager
    def suspended(self) -> Iterator[None]:
        os.killpg(self._process.pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.killpg(self._process.pid, signal.SIGCONT)

    def kill(self) -> None:
        if self.code is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()


class Desk:
    """The folder in which the operator types."""

    def __init__(self, resources: contextlib.ExitStack, folder: Path, programs: Path) -> None:
        self.folder = folder / "desk"
        self.folder.mkdir()
        # Lines that each command begins with, such as variables and functions.
        self.prelude = ""
        # The manual's addresses, each with that of this test.
        self.addresses: dict[str, str] = {}
        self.typed: list[tuple[str, TypedCommand]] = []
        self._logs = folder
        self._tools = shutil.copytree(TOOLS, folder / "tools")
        self._handlers: dict[str, Callable[..., object]] = {}
        self._busy = threading.Lock()

        server = resources.enter_context(socketserver.TCPServer((HOST, 0), self._request_handler()))
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        resources.callback(server.shutdown)
        resources.callback(self.close_terminals)
        self.environment = {
            **ENVIRONMENT,
            "PATH": f"{self._tools}:{programs}:{ENVIRONMENT['PATH']}",
            "HOME": str(self.folder),
            "SLIPS_PORT": str(server.server_address[1]),
        }

    def provide(self, name: str, handler: Callable[..., object]) -> None:
        """Makes a command, on the PATH and in this folder, that calls `handler` with its arguments."""
        self._handlers[Path(name).name] = handler
        (self._tools / Path(name).name).symlink_to("harness")
        script = self.folder / name
        script.parent.mkdir(exist_ok=True)
        script.write_text(f'#!/bin/sh\nexec {script.name} "$@"\n')
        script.chmod(0o755)

    def start(self, text: str) -> TypedCommand:
        script = text
        for printed, own in self.addresses.items():
            script = script.replace(printed, own)

        # The request of a killed command may still be in work.
        with self._busy:
            command = TypedCommand(self.prelude + script, self.folder, self.environment, self._logs / f"{len(self.typed)}.log")
        self.typed.append((text, command))
        return command

    def run(self, text: str) -> TypedCommand:
        command = self.start(text)
        command.wait()
        return command

    def run_meanwhile(self, text: str, folder: Path) -> None:
        """Runs a colleague's command. Unlike `run`, it works inside a handler."""
        TypedCommand(text, folder, self.environment, self._logs / "colleague.log").wait()

    def succeed(self, text: str) -> None:
        command = self.run(text)
        assert command.code == 0, f"{text} has failed:\n{command.output}"

    def close_terminals(self) -> None:
        for _, command in self.typed:
            command.kill()

    def transcript(self) -> str:
        return "".join(f"$ {text}\n{command.output[-1200:]}[exit code {command.code}]\n" for text, command in self.typed)

    def _request_handler(self) -> type[socketserver.StreamRequestHandler]:
        handlers = self._handlers
        busy = self._busy

        class HarnessRequest(socketserver.StreamRequestHandler):
            def handle(self) -> None:
                name, *arguments = self.rfile.readline().decode().split() or [""]
                with busy:
                    try:
                        handlers[name](*arguments)
                    except Exception as error:  # noqa: BLE001 - it becomes the command's error message
                        with contextlib.suppress(OSError):
                            self.wfile.write(repr(error).encode())

        return HarnessRequest
