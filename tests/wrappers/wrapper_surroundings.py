"""Cases that do not combine with the lists: unusual parents of a wrapper, signals that reach only its helpers, and outages."""

import os
import signal
from pathlib import Path

from members import SteadyCluster
from wrapped_job import EXIT_CODE
from wrapper_cases import FOREIGN_PROC, IGNORED_SIGCHLD, RUNBOOK, SIGNALLED_HELPERS, WRAPPERS, WrapperCase
from wrapper_rules import SHORT_TTL, JobRun, require
from wrapper_terminal import UserTerminal

PARENTS = {
    IGNORED_SIGCHLD: "env --ignore-signal=CHLD",
    FOREIGN_PROC: "unshare --pid --fork",
    SIGNALLED_HELPERS: "",
}


def check_surroundings(terminal: UserTerminal, case: WrapperCase) -> None:
    """Checks that SIGTERM to the wrapper stops the job in order, and that the script sees the job's exit code."""
    run = JobRun(terminal, case, f"{PARENTS[case.event]} oarlock lock {terminal.name} --timeout 1m --ttl 2m -- ./job")
    helpers = [pid for pid in run.processes() if os.readlink(f"/proc/{pid}/exe").endswith("/oarlock")]
    wrapper = helpers.pop(0)

    if case.event == SIGNALLED_HELPERS:
        os.kill(helpers[0], signal.SIGTERM)
    os.kill(wrapper, signal.SIGTERM)

    status = terminal.status()
    require(run.notes()[1:] == ["SIGTERM", "cleaned"], 2, "the job was not stopped in order")
    require(status == 128 + signal.SIGTERM, 3, f"the script saw {status}")


def check_end_in_outage(terminal: UserTerminal, case: WrapperCase, programs: Path) -> None:
    """Checks that the script sees the job's exit code, although the wrapper cannot release what it holds."""
    with SteadyCluster(programs, 1) as cluster:
        member = cluster.members["n1"]
        run = JobRun(terminal, case, f"oarlock --endpoints {member.url} {WRAPPERS[case.command].words} --ttl 2m -- ./job")
        member.kill()
        run.finish()
        status = terminal.status()
    require(status == EXIT_CODE, 3, f"the script saw {status}")


def check_expiry_in_outage(terminal: UserTerminal, case: WrapperCase, programs: Path) -> None:
    """Checks that the job is asked to stop before the end of the session kills it."""
    terminal.write("steps.toml", 'name = "steps"\n[[step]]\nname = "job"\nrun = "exec ./job"\n')
    command = "" if case.command == RUNBOOK else "-- ./job"
    with SteadyCluster(programs, 1) as cluster:
        member = cluster.members["n1"]
        line = f"oarlock --endpoints {member.url} {WRAPPERS[case.command].words} --ttl {SHORT_TTL}s {command}"
        run = JobRun(terminal, case, line)
        member.kill()
        terminal.wait(lambda: not run.is_working(), "rule 1: the job's end")
    require(run.notes().count("SIGTERM") == 1, 2, "the job was not asked to stop")
