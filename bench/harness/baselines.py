"""Starts the servers of bench/baseline, which show what the clients and the machine allow."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

# A server that stores nothing, and three processes that only pass a write on, sync it and answer.
EMPTY, BARE = "empty", "bare"


@dataclass(frozen=True)
class Baseline:
    """Running processes, with the part of a `Cluster` that load needs."""

    processes: tuple[int, ...]
    address: str
    certificates: str = ""
    user: str = ""

    def endpoints(self, _api: str = "etcd") -> str:
        return f"http://{self.address}"

    def pids(self) -> str:
        return ",".join(map(str, self.processes))


@contextmanager
def started(binaries: Path, directory: Path) -> Iterator[dict[str, Baseline]]:
    """Yields the baselines by name; none if their program is missing. Their logs are in `directory`."""
    program = binaries / "baseline-server"
    if not program.is_file():
        print(f"the baselines are left out: there is no {program}; `make measure` builds it", file=sys.stderr)
        yield {}
        return
    with ExitStack() as stack:

        def start(*arguments: str | Path) -> tuple[int, str]:
            process = stack.enter_context(subprocess.Popen([program, *arguments], stdout=subprocess.PIPE, text=True))
            stack.callback(process.kill)
            if not process.stdout or not (address := process.stdout.readline().strip()):
                sys.exit(f"{program.name} {arguments[0]} has ended at its start")
            return process.pid, address

        empty_pid, empty_address = start("empty")
        followers = dict(start("follower", directory / f"follower-{number}.log") for number in (1, 2))
        leader_pid, leader_address = start("leader", directory / "leader.log", *followers.values())
        yield {EMPTY: Baseline((empty_pid,), empty_address), BARE: Baseline((leader_pid, *followers), leader_address)}
