"""A user's terminal with an interactive shell, from which a script calls the command under test."""

import contextlib
import os
import pwd
import shlex
import shutil
import signal
import subprocess
import tempfile
import threading
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Self, TypeVar

from members import wait_until

Result = TypeVar("Result")
REDIRECTIONS = {"terminal": "", "file": ">log 2>&1", "full disk": ">/dev/full 2>&1"}


@dataclass(frozen=True)
class WrapperTestbed:
    """The folders for all cases and of `oarlockd`, the environment of `oarlock`, and the time limit of a wait."""

    folder: Path
    programs: Path
    environment: dict[str, str]
    timeout: float

    def oarlock(self, words: str) -> str:
        """Runs `oarlock`, and returns its output, or nothing if it fails."""
        command = ["oarlock", "--timeout=1m", *shlex.split(words)]
        ran = subprocess.run(command, env=self.environment, capture_output=True, text=True, check=False)
        return ran.stdout if ran.returncode == 0 else ""


def process_state(pid: int) -> str:
    """Returns the letter of a process's state, or nothing if it has ended."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1][0].strip("ZX")
    except (OSError, IndexError):
        return ""


class UserTerminal:
    """A pseudo-terminal and a folder. At the end of a `with` block, all processes that work in the folder are killed."""

    def __init__(self, testbed: WrapperTestbed, user: str) -> None:
        self.testbed = testbed
        self.folder = Path(tempfile.mkdtemp(prefix="n", dir=testbed.folder))
        self.folder.chmod(0o777)
        self.name = self.folder.name.replace("_", "x") + "x"
        self.screen = ""
        self._resources = contextlib.ExitStack()
        for file in ["notes", "working"]:
            self.write(file, "")

        # `script` owns the terminal, so that its end closes the terminal, as the end of an SSH connection does.
        account = pwd.getpwnam(user)
        switch = ["setpriv", f"--reuid={account.pw_uid}", f"--regid={account.pw_gid}", "--clear-groups"]
        shell = ["env", "--default-signal", "script", "-qc", "exec bash --norc -i", "/dev/null"]
        self._script = subprocess.Popen(
            (switch if account.pw_uid != os.getuid() else []) + shell,
            cwd=self.folder,
            env=testbed.environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            bufsize=0,
        )
        threading.Thread(target=self._read_screen, daemon=True).start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        while processes := self.processes():
            for pid in processes:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        self._script.wait()
        self._resources.close()
        shutil.rmtree(self.folder)

    def _read_screen(self) -> None:
        assert self._script.stdout
        while text := self._script.stdout.read(4096):
            self.screen += text.decode(errors="replace")

    def processes(self) -> list[int]:
        found = []
        for pid in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError):
                if os.readlink(f"/proc/{pid}/cwd") == str(self.folder):
                    found.append(int(pid))
        return found

    def write(self, file: str, text: str) -> None:
        (self.folder / file).write_text(text)
        (self.folder / file).chmod(0o777)

    def read(self, file: str) -> str:
        path = self.folder / file
        return path.read_text(errors="replace") if path.exists() else ""

    def messages(self) -> str:
        return self.screen + self.read("log")

    def wait(self, condition: Callable[[], Result | None], what: str) -> Result:
        return wait_until(condition, what, self.testbed.timeout, interval=0.1)

    def type(self, keys: str) -> None:
        assert self._script.stdin
        self._script.stdin.write(keys.encode())

    def hang_up(self) -> None:
        self._script.kill()

    def call(self, line: str, output: str) -> int:
        """Starts a script that runs a line of shell, and then writes the exit code into `status`. Returns the line's process."""
        redirection = REDIRECTIONS[output] if output in REDIRECTIONS else self._pipe(output)
        # The script survives the signals to its group, to report what it has seen. Only for SIGINT, that is the shell's choice.
        self.write(
            "caller",
            f"ulimit -c 0; trap : HUP QUIT TERM USR1; echo $$ >caller.pid\n"
            f"(echo $BASHPID >called.pid; exec {line} {redirection})\n"
            f"echo $? >status\n",
        )
        self.type("bash caller\n")
        return int(self.wait(lambda: self.read("called.pid"), "the start of the script"))

    def caller(self) -> int:
        return int(self.read("caller.pid"))

    def status(self) -> int | None:
        """Waits for the script's end. Returns the exit code that it has seen, or None if it did not go on."""
        self.wait(lambda: not process_state(self.caller()), "the end of the script")
        return int(self.read("status")) if self.read("status") else None

    def _pipe(self, output: str) -> str:
        os.mkfifo(self.folder / "pipe")
        (self.folder / "pipe").chmod(0o666)
        if output == "closed pipe":
            return "3<>pipe >pipe 2>&1 3<&-"
        pipe = os.open(self.folder / "pipe", os.O_RDWR | os.O_NONBLOCK)
        self._resources.callback(os.close, pipe)
        with contextlib.suppress(BlockingIOError):
            while True:
                os.write(pipe, bytes(4096))
        return ">pipe 2>&1"
