"""Workers of gunicorn and a Go service hold locks while members are killed. Their use of resources must not grow."""

import argparse
import asyncio
import contextlib
import json
import os
import random
import signal
import subprocess
import sys
import time
from collections import defaultdict
from pathlib import Path
from statistics import median

from members import HOST
from suite import drivers
from suite.invariant import Hold, violations
from suite.trace import Json, ScenarioFailure, Trace, eventually, expect, now, within_step

from .checks import check_tokens
from .command_line import argument_parser, run_and_judge
from .faults import ClusterWithFaults, killed

WORKERS = 2
# Flags and concurrent requests of each gunicorn. All of them compete for the same locks.
GUNICORNS = {
    "prefork": (["--preload"], 2),
    "gevent": (["--worker-class=gevent"], 8),
    "gevent-preload": (["--worker-class=gevent", "--preload"], 4),
}
# The Go service starts its goroutines one after the other.
GO_START_SECONDS = 20
# Seconds for which members stay down. The longest outlasts the services' sessions.
DOWN_SECONDS = (0.5, 2, 8)
# Growth that counts as noise: the larger of an amount and a share. Tasks are goroutines, or the threads of `threading`.
TOLERANCE = {"tasks": (4, 0.05), "threads": (4, 0), "descriptors": (4, 0), "MiB": (2, 0.15)}


class Service:
    """A program whose processes print a line of JSON for each hold."""

    def __init__(self, name: str, command: list[str], processes: int, folder: Path, environment: dict[str, str]) -> None:
        self.name = name
        self.processes = processes
        self.records: list[Json] = []
        # Samples by process and figure.
        self.samples: dict[int, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
        self._output = folder / f"{name}-holds.log"
        self._read_bytes = 0
        with open(self._output, "ab") as holds, open(folder / f"{name}.log", "ab") as log:
            self._process = subprocess.Popen(command, env=environment, cwd=folder, stdout=holds, stderr=log, process_group=0)
        self._last_records: dict[int, Json] = {}

    def kill(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()

    def sample(self) -> None:
        with open(self._output, "rb") as output:
            output.seek(self._read_bytes)
            lines = [line for line in output if line.endswith(b"\n")]
        self._read_bytes += sum(map(len, lines))
        for record in map(json.loads, lines):
            self.records.append(record)
            self._last_records[record["pid"]] = record
        expect(self._process.poll() is None, f"{self.name} keeps running")
        for pid, record in self._last_records.items():
            try:
                pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
                self.samples[pid]["threads"].append(len(os.listdir(f"/proc/{pid}/task")))
                self.samples[pid]["descriptors"].append(len(os.listdir(f"/proc/{pid}/fd")))
            except OSError:
                raise ScenarioFailure(f"the process {pid} of {self.name} has ended") from None
            self.samples[pid]["MiB"].append(pages * os.sysconf("SC_PAGE_SIZE") / 2**20)
            self.samples[pid]["tasks"].append(record["tasks"])

    async def wait_for_progress(self, since: int) -> None:
        async def all_have_held() -> bool:
            latest = self._last_records.values()
            return sum(record["valid_at"] > record["granted_at"] > since for record in latest) == self.processes

        await eventually(all_have_held, f"a new lock in every process of {self.name}")

    def holds(self) -> list[Hold]:
        return [
            Hold(f"{self.name}'s hold {number}", r["lock"], token=r["token"], granted_at=r["granted_at"], valid_at=r["valid_at"])
            for number, r in enumerate(self.records)
        ]

    def check_growth(self) -> list[str]:
        """Prints and compares the medians of the second quarter and of the last. The first is the warm-up."""
        problems = []
        for pid, figures in self.samples.items():
            changes = []
            for figure, samples in figures.items():
                quarter = max(1, len(samples) // 4)
                early = median(samples[: 2 * quarter][-quarter:])
                late = median(samples[-quarter:])
                changes.append(f"{figure} {early:.0f} -> {late:.0f}")
                amount, share = TOLERANCE[figure]
                if late - early > max(amount, share * early):
                    problems.append(f"the process {pid} of {self.name} has grown: {changes[-1]}")
            holds = sum(record["pid"] == pid for record in self.records)
            print(f"{self.name:15} {holds:6} holds; {', '.join(changes)}")
        return problems


async def send_requests(name: str, port: int) -> None:
    async def request() -> bytes:
        reader, writer = await asyncio.open_connection(HOST, port)
        with contextlib.closing(writer):
            writer.write(b"GET / HTTP/1.0\r\n\r\n")
            return await reader.read()

    while True:
        await asyncio.sleep(0.2)
        # gunicorn refuses connections until it has started.
        with contextlib.suppress(ConnectionRefusedError):
            response = await within_step(request(), f"a response of {name}")
            expect(response.startswith(b"HTTP/1.0 200"), f"{name} responds with 200; got {response[:40]!r}")


async def keep_sampling(services: list[Service]) -> None:
    while True:
        await asyncio.sleep(1)
        for service in services:
            service.sample()


async def kill_members(cluster: ClusterWithFaults, services: list[Service], arguments: argparse.Namespace) -> None:
    chance = random.Random(arguments.seed)
    began = time.monotonic()
    while time.monotonic() < began + 60 * arguments.minutes:
        length = chance.choice(DOWN_SECONDS)
        async with killed(await cluster.choose(chance)) as description:
            print(f"{time.monotonic() - began:6.1f}  {description}, for {length} s", flush=True)
            await asyncio.sleep(length)
        since = now()
        await asyncio.sleep(5)
        await asyncio.gather(*(service.wait_for_progress(since) for service in services))
        cluster.expect_all_running()


async def hold_locks(cluster: ClusterWithFaults, arguments: argparse.Namespace) -> list[str]:
    checkout = arguments.checkout.resolve()
    go_service = drivers.build_go(checkout / "tests/clients/soak/go_service", cluster.folder)
    python = drivers.prepare(drivers.GEVENT, cluster.programs, checkout, cluster.folder)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("OARLOCK_")}
    environment |= {"PYTHONPATH": python.environment["PYTHONPATH"], "PYTHONDONTWRITEBYTECODE": "1"}
    environment["OARLOCK_ENDPOINTS"] = ",".join(member.url for member in cluster.members.values())
    await asyncio.to_thread(cluster.start)

    trace = Trace()
    problems = []
    services: list[Service] = []
    try:
        async with asyncio.TaskGroup() as tasks:
            background = [tasks.create_task(keep_sampling(services))]
            for name, (flags, requests) in GUNICORNS.items():
                port = cluster.reserve_port()
                settings = [f"--bind={HOST}:{port}", f"--workers={WORKERS}", "--timeout=60", "--no-control-socket", *flags]
                application = [f"--pythonpath={Path(__file__).parent}", "gunicorn_app"]
                command = [python.command[0], "-m", "gunicorn", *settings, *application]
                services.append(Service(name, command, WORKERS, cluster.folder, environment))
                background += [tasks.create_task(send_requests(name, port)) for _ in range(requests)]
            await asyncio.gather(*(service.wait_for_progress(0) for service in services))
            services.append(Service("go", [str(go_service)], 1, cluster.folder, environment))
            await asyncio.sleep(GO_START_SECONDS)
            await kill_members(cluster, services, arguments)
            for task in background:
                task.cancel()
    except* ScenarioFailure as failures:
        problems += [str(failure) for failure in failures.exceptions]
    finally:
        for service in services:
            service.kill()
    holds = [hold for service in services for hold in service.holds()]
    # A run that was cut short may still have been warming up.
    if not problems:
        problems = [problem for service in services for problem in service.check_growth()]
    return [*problems, *violations(holds, trace), *check_tokens(holds)]


if __name__ == "__main__":
    parser = argument_parser(__doc__)
    parser.add_argument("--minutes", type=float, default=10, help="default: 10")
    sys.exit(run_and_judge(hold_locks, parser.parse_args()))
