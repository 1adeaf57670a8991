"""The lists from which the cases are generated."""

import itertools
import random
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

RUNBOOK = "runbook run"


@dataclass(frozen=True)
class Wrapper:
    """Arguments of `oarlock`, in which NAME stands for a name that no other case has."""

    words: str
    # Command that must run first.
    setup: str = ""
    # Name of the lock that the wrapper holds, if it holds one.
    lock: str = ""
    # Line of shell that runs CHECK as the next holder.
    successor: str = ""


def holder_of(lock: str, words: str, successor: str = "") -> Wrapper:
    return Wrapper(words, lock=lock, successor=f"oarlock {successor or words} --ttl 1m --timeout 1m -- CHECK")


WRAPPERS = {
    "lock": holder_of("NAME", "lock NAME"),
    "once": holder_of("/oarlock/once/NAME", "once NAME", "lock /oarlock/once/NAME"),
    "semaphore": holder_of("NAME", "semaphore NAME 1"),
    "elect run": holder_of("NAME", "elect run NAME"),
    "ephemeral": holder_of("", "ephemeral NAME v --exclusive"),
    "barrier raise": Wrapper("barrier raise NAME", successor="oarlock barrier wait NAME --timeout 1m && CHECK"),
    "barrier enter": Wrapper("barrier enter NAME --size 1"),
    "queue run": Wrapper("queue run NAME", setup="queue put NAME x"),
    "service register": Wrapper("service register web NAME --address 127.0.0.1 --port 80 --drain 0s"),
    "pool join": Wrapper("pool join NAME --instance i", setup="pool create NAME --slots 1"),
    RUNBOOK: holder_of("/oarlock/runs/NAME", "runbook run steps.toml", "lock /oarlock/runs/NAME"),
}
# Wrappers whose job must end with their session: one for each place that starts a command.
EXCLUSIVE = ["lock", "once", "queue run", "pool join", RUNBOOK]

# Lines of shell. `./work` is wrapped_job.py. Where `exit` follows it, it is a step in the foreground of a script.
JOBS = {
    "plain": "./work",
    "traps": "bash -c 'trap \"sleep 0.3 && echo trapped >>notes\" EXIT; trap \"exit 9\" INT TERM; ./work; exit $?'",
    "pipeline": "bash -o pipefail -c './work | cat'",
    "su": "su -s /bin/sh daemon -c './work; exit $?'",
    "su with a filter": "su -s /bin/bash daemon -c ': > >(exec ./work); until [ -e finish ]; do sleep 0.2; done; exit 3'",
    "runuser": "runuser -s /bin/sh daemon -c './work; exit $?'",
    "sudo": "sudo -u daemon ./work",
    "setsid": "setsid --fork --wait ./work",
    "daemon": "sh -c '(setsid sh -c \"echo \\$\\$ >daemon; exec sleep 1000\" &); exec ./work'",
    "stubborn": "./work stubborn",
    "reader": "./work reads",
}
# Jobs that change the user. Only root can send signals to their processes.
SWITCHING_JOBS = {"su", "su with a filter", "runuser", "sudo"}

SIGNAL_EVENTS = [
    f"{name} to the {target}"
    for name in ["SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGUSR1", "SIGKILL"]
    for target in ["wrapper", "group"]
]
# `killall /usr/bin/oarlock` reaches each process that runs the program: the wrapper and its helpers, but not the job.
SIGNAL_EVENTS += ["SIGTERM to the program", "SIGHUP to the program", "SIGTERM to the unit"]
EVENTS = ["end", "Ctrl-C", "Ctrl-Z", "closed terminal", "lost lock", "max-time", "killed keeper", *SIGNAL_EVENTS]
OUTPUTS = ["terminal", "file", "full disk", "closed pipe", "full pipe"]
# Commands without a job, for which only the output and the user vary.
FOLLOWERS = ["render", "agent", "pool join without a command", "archive run"]
# Events that are played once, outside of the pairs.
IGNORED_SIGCHLD = "SIGTERM with SIGCHLD ignored"
FOREIGN_PROC = "SIGTERM with the /proc of another namespace"
SIGNALLED_HELPERS = "SIGTERM after one to the wrapper's child"
SURROUNDINGS = [IGNORED_SIGCHLD, FOREIGN_PROC, SIGNALLED_HELPERS]
# The job's first act is to suspend the wrapper, which has had no time to tell the keeper anything.
EARLY_SUSPENSION = "SIGSTOP to the wrapper at the start"
END_IN_OUTAGE = "end while the cluster is down"
EXPIRY_IN_OUTAGE = "expiry while the cluster is down"
# Events around the item of `queue run`, which must be neither lost nor done twice.
FINISH_IN_DRAIN = "end after SIGTERM to the wrapper"
GIVE_UP_AFTER_DRAIN = "exit code 0 for the SIGTERM after --drain"
GIVE_UP_IN_DRAIN = [f"exit code 0 for {event}" for event in ["Ctrl-C", "SIGTERM to the group", "SIGTERM to the unit"]]
PENDING_RESULT = "end of an item while the cluster is down"
ITEM_EVENTS = [FINISH_IN_DRAIN, GIVE_UP_AFTER_DRAIN, *GIVE_UP_IN_DRAIN, PENDING_RESULT]


class WrapperCase(NamedTuple):
    command: str
    job: str
    event: str
    output: str
    user: str

    def __str__(self) -> str:
        return " / ".join(part for part in self if part)

    def is_possible(self) -> bool:
        return not (
            (self.job == "runuser" and self.user != "root")
            # A service and a member of a pool outlive their session.
            or (self.command in ["service register", "pool join"] and self.event == "lost lock")
            # A member of a pool runs in the background, so that Ctrl-C leaves it time to hand its shards over.
            or (self.command == "pool join" and self.job == "reader")
            # Only the keeper knows the daemons, and only a lock shows an early release.
            or (self.event == "killed keeper" and (self.job == "daemon" or not WRAPPERS[self.command].lock))
        )

    def pairs(self) -> set[tuple[tuple[int, str], ...]]:
        return set(itertools.combinations(enumerate(self), 2))


def all_pairs(seed: int, jobs: Sequence[str], users: Sequence[str]) -> list[WrapperCase]:
    """Returns cases in which each possible pair of values occurs, in an order that the seed decides."""
    candidates = [WrapperCase(*values) for values in itertools.product(WRAPPERS, jobs, EVENTS, OUTPUTS, users)]
    chooser = random.Random(seed)
    chooser.shuffle(candidates)
    pairs = {case: case.pairs() for case in candidates if case.is_possible()}

    # Each pass takes the cases that add so many new pairs.
    covered: set[tuple[tuple[int, str], ...]] = set()
    cases = []
    for gain in range(10, 0, -1):
        for case, its_pairs in pairs.items():
            if len(its_pairs - covered) >= gain:
                covered |= its_pairs
                cases.append(case)

    cases += [WrapperCase(command, "", "", *rest) for command, *rest in itertools.product(FOLLOWERS, OUTPUTS, users)]
    cases += [WrapperCase("lock", "plain", event, "file", users[0]) for event in SURROUNDINGS if event != FOREIGN_PROC]
    cases += [WrapperCase(command, "plain", EARLY_SUSPENSION, "file", users[0]) for command in EXCLUSIVE]
    cases += [WrapperCase(command, "plain", END_IN_OUTAGE, "file", users[0]) for command in ["lock", "elect run", "ephemeral"]]
    cases += [WrapperCase(command, "plain", EXPIRY_IN_OUTAGE, "file", users[0]) for command in ["lock", RUNBOOK]]
    cases += [WrapperCase("queue run", "plain", event, "file", users[0]) for event in ITEM_EVENTS]
    # A shell runs its trap after any deadly signal, and a runbook passes none on.
    cases.append(WrapperCase(RUNBOOK, "traps", "SIGUSR1 to the group", "terminal", users[0]))
    if "su" in jobs:
        # These need root: a namespace, and a process that the wrapper may not kill.
        cases.append(WrapperCase("lock", "plain", FOREIGN_PROC, "file", "root"))
        cases.append(WrapperCase("lock", "su", "killed keeper", "file", "nobody"))
    chooser.shuffle(cases)
    return cases
