"""Plays a case, and checks the four rules.

1. No process of the job works after another holder has begun. The wrapper names one that it cannot stop, and releases nothing.
2. The job gets each request to stop once, and its whole grace period.
3. The calling script sees what it would see with `flock`, or `timeout`, except where docs/command-line.md names the difference.
4. Oarlock's own messages never block or end the work. Each case checks that, because it must hold the others with any output.
"""

import contextlib
import functools
import json
import os
import re
import shlex
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from members import WaitTimeout, wait_until
from wrapper_cases import EARLY_SUSPENSION, JOBS, RUNBOOK, SWITCHING_JOBS, WRAPPERS, WrapperCase
from wrapper_terminal import UserTerminal, WrapperTestbed, process_state

# Times in seconds. A runbook's step has a fixed grace.
GRACE = 5
RUNBOOK_GRACE = 2
MAX_TIME = 5
SHORT_TTL = 15
# Age at which the wrapper certainly knows a daemon. Nothing shows when it has found one.
DAEMON_AGE = 3

# Events after which the session expires.
EXPIRIES = {"Ctrl-Z", "SIGKILL to the wrapper", "SIGKILL to the group"}
# Events that a command may take as a request to reload.
RELOADS = {f"{name} to the {target}" for name in ["SIGHUP", "SIGUSR1"] for target in ["wrapper", "group", "program"]}
# Wrappers that have succeeded if they have given their work back.
WORKERS = {"queue run", "pool join"}


def require(condition: object, rule: int, fault: str) -> None:
    if not condition:
        raise AssertionError(f"rule {rule}: {fault}")


class JobRun:
    """A job under a wrapper, or under `flock` or `timeout`."""

    def __init__(self, terminal: UserTerminal, case: WrapperCase, line: str) -> None:
        self.terminal = terminal
        self.case = case
        terminal.write("work", f'#!/bin/sh\nexec /usr/bin/python3 -IS {terminal.testbed.folder}/wrapped_job.py "$@"\n')
        # Only Oarlock's messages meet a broken output. Those of `su` or a shell would block or end the job under `flock`, too.
        quiet = "" if case.output in ["terminal", "file"] else ">/dev/null 2>&1"
        first = ""
        if case.event == EARLY_SUSPENSION:
            # A member of a pool has no work before its first shard.
            first = "until read line && [ -z \"${line##*assigned*}\" ]; do :; done\n" if case.command == "pool join" else ""
            first += "read wrapper <called.pid; kill -STOP $wrapper\n"
        terminal.write("job", f"#!/bin/sh\n{first}echo $OARLOCK_SESSION >session\nexec {JOBS[case.job]} {quiet}\n")

        self.wrapper = terminal.call(line, case.output)
        if case.job == "reader":
            terminal.wait(lambda: "reading" in self.notes(), "the job's question")
            terminal.type("answer\n")
        self.worker = int(terminal.wait(lambda: re.search(r"started (\d+)", terminal.read("notes")), "the job's start")[1])

    def notes(self) -> list[str]:
        return self.terminal.read("notes").splitlines()

    def is_working(self) -> bool:
        return bool(process_state(self.worker))

    def finish(self) -> None:
        self.terminal.write("finish", "")

    def cause_event(self) -> None:
        """Causes the events that need no cluster."""
        event = self.case.event
        if event == "end":
            self.finish()
        elif event == "Ctrl-C":
            self.terminal.type("\x03")
        elif event == "Ctrl-Z":
            self.terminal.type("\x1a")
            self.terminal.wait(lambda: process_state(self.wrapper) == "T" and "Stopped" in self.terminal.screen, "the suspension")
        elif event == "closed terminal":
            self.terminal.hang_up()
        elif event.endswith("to the wrapper"):
            os.kill(self.wrapper, signal.Signals[event.split()[0]])
        elif event.endswith("to the group"):
            os.killpg(self.terminal.caller(), signal.Signals[event.split()[0]])
        elif event.endswith("to the unit"):
            # With its default KillMode, systemd signals the main process, and then each of the others.
            for pid in self.processes():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGTERM)
        elif event.endswith("to the program"):
            for pid in self.processes_of_program():
                os.kill(pid, signal.Signals[event.split()[0]])
        elif event == "killed keeper":
            os.kill(self.processes_of_program()[-1], signal.SIGKILL)

    def processes(self) -> list[int]:
        """Returns the wrapper and the processes below it, parents before their children."""
        parents = {}
        for pid in self.terminal.processes():
            with contextlib.suppress(OSError):
                parents[pid] = int(Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1].split()[1])
        found = [self.wrapper]
        for pid in found:
            found += [child for child, parent in parents.items() if parent == pid]
        return found

    def processes_of_program(self) -> list[int]:
        """Returns those of `processes` that run the same file as the wrapper. The keeper is the last."""
        found = []
        for pid in self.processes():
            with contextlib.suppress(OSError):
                if os.path.samefile(f"/proc/{pid}/exe", f"/proc/{self.wrapper}/exe"):
                    found.append(pid)
        return found


class WrapperCheck:
    """Runs one case under Oarlock. Rule 3 gets the reference's result from `reference`."""

    def __init__(self, terminal: UserTerminal, case: WrapperCase, reference: Callable[[WrapperCase], int | None]) -> None:
        self.terminal = terminal
        self.case = case
        self.reference = reference
        self.wrapper = WRAPPERS[case.command]
        self.grace = RUNBOOK_GRACE if case.command == RUNBOOK else GRACE
        self.expires = case.event in EXPIRIES and bool(self.wrapper.successor)
        self.is_foreign = case.job in SWITCHING_JOBS and case.user != "root"

    def oarlock(self, words: str) -> str:
        return self.terminal.testbed.oarlock(words.replace("NAME", self.terminal.name))

    def run(self) -> None:
        case = self.case
        if self.wrapper.setup:
            self.oarlock(self.wrapper.setup)
        started = time.monotonic()
        run = JobRun(self.terminal, case, self.command_line())
        successor = self.start_successor()
        if case.event == EARLY_SUSPENSION:
            self.wait_for_end(run, has_survived=False)
            if successor:
                successor.wait()
                require(self.terminal.read("successor") == "alone\n", 1, "the job worked beside the next holder")
            return
        if case.job == "daemon" and case.event not in ["end", "max-time"]:
            time.sleep(DAEMON_AGE)

        stopped = started + MAX_TIME if case.event == "max-time" else time.monotonic()
        if case.event == "lost lock":
            self.take_lock_away()
        run.cause_event()
        if case.event == "Ctrl-Z" and not self.expires:
            self.terminal.type("fg\n")
            run.finish()
        # Nothing more is asked of a job that has taken the signal for a reload.
        if case.event in RELOADS and not self.is_foreign:
            self.terminal.wait(lambda: any(note.startswith("SIG") for note in run.notes()), "rule 2: the signal")
            run.finish()

        has_survived = self.is_foreign and self.check_survivor(run)
        self.wait_for_end(run, has_survived)
        lasted = time.monotonic() - stopped
        if case.event == "Ctrl-Z" and self.expires:
            self.terminal.wait(lambda: self.terminal.read("successor"), "the next holder")
            self.terminal.type("fg\n")
        self.terminal.wait(lambda: not process_state(run.wrapper), "the wrapper's end")

        if successor:
            found = self.terminal.wait(lambda: self.terminal.read("successor"), "the next holder")
            successor.wait()
            is_exempt = case.event == "lost lock" or (has_survived and self.expires)
            require(found == "alone\n" or is_exempt, 1, "the job worked beside the next holder")
        if case.job == "daemon" and case.event != "SIGTERM to the unit":
            require(process_state(int(self.terminal.read("daemon"))), 1, "the daemon was stopped")
        self.check_requests(run.notes(), lasted, has_survived)
        self.check_status()

    def command_line(self) -> str:
        words = self.wrapper.words.replace("NAME", self.terminal.name)
        # A wrapper learns of a closed session with its next keep-alive.
        is_short = self.expires or (self.case.event == "lost lock" and not self.wrapper.lock)
        is_short |= self.case.event == EARLY_SUSPENSION
        line = f"oarlock {words} --timeout 1m --ttl {SHORT_TTL if is_short else 120}s"
        max_time = MAX_TIME if self.case.event == "max-time" else 3600
        if self.case.command != RUNBOOK:
            return f"{line} --grace {GRACE}s --max-time {max_time}s -- ./job"
        steps = f'name = "{self.terminal.name}"\n[[step]]\nname = "job"\nrun = "exec ./job"\ntimeout = "{max_time}s"\n'
        self.terminal.write("steps.toml", steps)
        return line

    def start_successor(self) -> subprocess.Popen[bytes] | None:
        if not self.wrapper.successor:
            return None
        check = shlex.join(["sh", "-c", "{ flock -n working echo alone || echo beside; } >successor"])
        line = self.wrapper.successor.replace("NAME", self.terminal.name).replace("CHECK", check)
        silent = subprocess.DEVNULL
        environment = self.terminal.testbed.environment
        return subprocess.Popen(["sh", "-c", line], cwd=self.terminal.folder, env=environment, stdout=silent, stderr=silent)

    def take_lock_away(self) -> None:
        if self.wrapper.lock:
            claim = json.loads(self.oarlock(f"lock why {self.wrapper.lock} -o json"))["holders"][0]["claim"]
            self.oarlock(f"lock revoke {self.wrapper.lock} {claim}")
        else:
            self.oarlock(f"session close {self.terminal.read('session')}")

    def check_survivor(self, run: JobRun) -> bool:
        """Returns whether a process of another user has outlasted the stop. If so, checks rule 1, and lets it finish."""

        def is_named() -> bool:
            return bool(re.search(rf"cannot stop.*\b{run.worker}\b", self.terminal.messages()))

        # A reload, and a message that nobody can read, leave nothing to wait for.
        is_readable = self.case.output == "file" or (self.case.output == "terminal" and self.case.event != "closed terminal")
        if is_readable and self.case.event not in RELOADS:
            self.terminal.wait(lambda: is_named() or not run.is_working(), "rule 1: the name of the process that goes on")
        else:
            with contextlib.suppress(WaitTimeout):
                wait_until(lambda: not run.is_working(), "the job's end", MAX_TIME + 2 * GRACE, interval=0.1)

        has_ended = not process_state(run.wrapper) and not self.case.event.startswith("SIGKILL")
        if not run.is_working():
            return False
        require(not has_ended, 1, "the wrapper has ended before a process that it cannot stop")
        run.finish()
        return True

    def wait_for_end(self, run: JobRun, has_survived: bool) -> None:
        def has_ended() -> bool:
            is_wrapper_gone = not process_state(run.wrapper) and not self.case.event.startswith("SIGKILL")
            require(not (is_wrapper_gone and run.is_working()), 1, "the job has outlived the wrapper")
            is_replaced = self.terminal.read("successor") and self.case.event != "lost lock" and not has_survived
            require(not (is_replaced and run.is_working()), 1, "the job works beside the next holder")
            return not run.is_working()

        self.terminal.wait(has_ended, "rule 1: the job's end")

    def check_requests(self, notes: list[str], lasted: float, has_survived: bool) -> None:
        case = self.case
        requests = [note for note in notes if note.startswith("SIG") and note != "SIGUSR1"]
        if case.event == "closed terminal":
            # The shell and the kernel each send a SIGHUP.
            requests = requests[:1] + [request for request in requests[1:] if request != "SIGHUP"]
        if requests == ["SIGHUP", "SIGTERM"] and case.job == "stubborn" and lasted >= 2 * self.grace:
            # The job has taken SIGHUP for a reload. It got SIGTERM after its grace, and another grace for that.
            requests.pop()
        # These programs pass on a signal that their child has got anyway. The helper of a killed sudo sends its own signals.
        is_relayed = case.job in SWITCHING_JOBS and case.event == "SIGTERM to the unit"
        is_relayed |= case.job == "sudo" and case.event in ["SIGKILL to the group", "killed keeper", "Ctrl-Z"]
        require(len(requests) <= 1 or is_relayed, 2, f"the job got {requests}")
        require(notes.count("SIGUSR1") <= 1, 2, "the job got SIGUSR1 twice")

        is_killed = case.event in ["SIGKILL to the group", "killed keeper"] or (case.event == "Ctrl-Z" and self.expires)
        if is_killed or has_survived or is_relayed or case.event == "lost lock":
            return
        if case.event in ["end", "Ctrl-Z"]:
            require(not requests, 2, f"the job got {requests} for no reason")
        elif case.event not in RELOADS:
            require(requests, 2, "the job was not asked to stop")
        if case.job == "stubborn" and "cleaned" not in notes:
            require(lasted >= self.grace, 2, f"the job was killed after {lasted:.1f} s")
        elif not (requests and "finishing" in notes[: notes.index(requests[0])]):
            # After a reload that has killed its shell, the first request may find the job in its last step.
            require("cleaned" in notes, 2, "the job's clean-up was cut off")
        if case.job == "traps":
            self.terminal.wait(lambda: "trapped" in self.terminal.read("notes"), "rule 2: the end of the shell's trap")

    def check_status(self) -> None:
        case = self.case
        status = self.terminal.status()
        if case.event in ["lost lock", "killed keeper"] or (case.event == "Ctrl-Z" and self.expires):
            require(status not in [0, None], 3, f"the script saw {status} after the loss of the lock or the keeper")
            return

        if (case.command, case.event) == ("pool join", "SIGINT to the group"):
            # Its command has a group of its own, so this signal is the same as one to the wrapper.
            case = case._replace(event="SIGINT to the wrapper")
        if case.command in ["pool join", "queue run", RUNBOOK] and (case.job, case.event) == ("sudo", "Ctrl-C"):
            # Only if the terminal is its input does sudo take it over, and keep Ctrl-C from the script.
            case = case._replace(job="plain")

        expected = self.reference(case)
        seen = f"the script saw {status}, and {expected} with the reference"
        require((status is None) == (expected is None), 3, seen)
        if status == expected:
            return
        if case.command == RUNBOOK:
            require(status == 4, 3, seen)
        elif case.event == "max-time":
            # `timeout` has another exit code if it needs SIGKILL.
            require(status == 124 and expected == 128 + signal.SIGKILL, 3, seen)
        elif case.event in ["end", "Ctrl-Z"] or case.event.startswith("SIGKILL"):
            require(False, 3, seen)
        elif case.command not in WORKERS:
            # `flock` dies of a signal. A wrapper waits for the command, and has its exit code.
            own_codes = {128 + signal.SIGTERM} if case.job == "plain" and case.event not in RELOADS else range(1, 256)
            require(status in own_codes, 3, seen)


def reference_of(testbed: WrapperTestbed) -> Callable[[WrapperCase], int | None]:
    """Returns a function that plays a case with `flock` or `timeout`, and returns what the calling script has seen."""

    @functools.cache
    def play(case: WrapperCase) -> int | None:
        foreground = "--foreground" if case.job == "reader" else ""
        line = f"timeout {foreground} -k {GRACE} {MAX_TIME} ./job" if case.event == "max-time" else "flock lock ./job"
        with UserTerminal(testbed, case.user) as terminal:
            run = JobRun(terminal, case, line)
            run.cause_event()
            if case.event == "Ctrl-Z":
                terminal.type("fg\n")
                run.finish()
            return terminal.status()

    return lambda case: play(case._replace(command="", output="file"))
