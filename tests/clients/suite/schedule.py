"""Plays scenarios side by side, and prints their outcomes."""

import asyncio
import contextlib
import itertools
import random
import time
import traceback
from dataclasses import dataclass
from pathlib import Path

from .catalog import Scenario, Sharing
from .clusters import ApiError, Cluster
from .drivers import Driver
from .play import Play, Rendezvous, Stage, encode
from .trace import ScenarioFailure

TRACE_LINES = 80
OWN_CLUSTERS_AT_ONCE = 1
DRIVERS_STARTING_AT_ONCE = 3
# More than this many plays run only while a write takes less than FAST_WRITE_SECONDS. A loaded machine then needs longer,
# instead of losing short sessions.
PLAYS_UNDER_LOAD = 6
FAST_WRITE_SECONDS = 0.12


@dataclass(frozen=True)
class Outcome:
    name: str
    seconds: float
    # Empty if the play has passed.
    problems: list[str]
    trace: list[str]

    def summary(self) -> str:
        return f"{'FAILED' if self.problems else 'ok':6} {self.seconds:5.1f} s  {self.name}"

    def details(self) -> str:
        return "\n".join([f"---- {self.name} ----", *self.trace, *(f"error: {problem}" for problem in self.problems), ""])


def explain(error: Exception) -> str:
    """Returns the message of a failure, with the step of the scenario at which it happened."""
    if not isinstance(error, ScenarioFailure):
        return "".join(traceback.format_exception(error))
    steps = [frame for frame in traceback.extract_tb(error.__traceback__) if Path(frame.filename).parent.name == "scenarios"]
    return str(error) + "".join(f"\n  at {Path(step.filename).name}:{step.lineno}: {step.line}" for step in steps)


class Schedule:
    def __init__(self, programs: Path, drivers: dict[str, Driver], seed: int, jobs: int) -> None:
        self.outcomes: list[Outcome] = []
        self._programs = programs
        self._drivers = drivers
        self._seed = seed
        self._numbers = itertools.count(1)
        self._playing = asyncio.Semaphore(jobs)
        self._running = 0
        self._admitting = asyncio.Lock()
        self._starting = asyncio.Semaphore(DRIVERS_STARTING_AT_ONCE)
        self._own_clusters = asyncio.Semaphore(OWN_CLUSTERS_AT_ONCE)
        self._clusters: list[Cluster] = []
        self._shared: dict[type[Cluster], asyncio.Task[Cluster]] = {}

    async def run(self, scenarios: list[Scenario]) -> None:
        shuffled = random.Random(self._seed).sample(scenarios, len(scenarios))
        # Even idle members cost processor time, so the other shared clusters start only when the plain one is nearly done.
        ordered = sorted(shuffled, key=lambda scenario: (scenario.cluster is not Cluster, not scenario.is_slow))
        try:
            await asyncio.gather(*map(self._run_scenario, ordered))
        finally:
            for cluster in self._clusters:
                cluster.stop()

    async def _start_cluster(self, kind: type[Cluster]) -> Cluster:
        cluster = kind(self._programs)
        self._clusters.append(cluster)
        await asyncio.to_thread(cluster.start)
        return cluster

    async def _run_scenario(self, scenario: Scenario) -> None:
        drivers = [name for name in scenario.drivers if name in self._drivers]
        if not drivers:
            return
        if scenario.sharing is Sharing.OWN_CLUSTER:
            async with self._own_clusters:
                cluster = await self._start_cluster(scenario.cluster)
                stage = Stage(cluster, self._drivers, self._starting, self._seed, Rendezvous(len(drivers)))
                await asyncio.gather(*(self._play(scenario, stage, driver) for driver in drivers))
                await asyncio.to_thread(cluster.stop)
            return
        if scenario.sharing is Sharing.MIXED_DRIVERS:
            drivers = drivers[:1]
        await asyncio.gather(*(self._play_in_turn(scenario, driver) for driver in drivers))

    async def _play_in_turn(self, scenario: Scenario, driver: str) -> None:
        async with self._playing:
            if scenario.cluster not in self._shared:
                self._shared[scenario.cluster] = asyncio.create_task(self._start_cluster(scenario.cluster))
            cluster = await self._shared[scenario.cluster]
            await self._wait_for_capacity(cluster)
            self._running += 1
            await self._play(scenario, Stage(cluster, self._drivers, self._starting, self._seed, None), driver)
            self._running -= 1

    async def _wait_for_capacity(self, cluster: Cluster) -> None:
        async with self._admitting:
            while self._running >= PLAYS_UNDER_LOAD:
                began = time.monotonic()
                with contextlib.suppress(ApiError):
                    await cluster.request("/v1/api/Kv/Put", {"key": encode("/probe")})
                if time.monotonic() - began < FAST_WRITE_SECONDS:
                    return
                await asyncio.sleep(0.5)

    async def _play(self, scenario: Scenario, stage: Stage, driver: str) -> None:
        began = time.monotonic()
        play = Play(stage, driver, next(self._numbers))
        problems = []
        try:
            await scenario.steps(play)
        except Exception as error:  # noqa: BLE001 - the other plays go on, and the outcome has the traceback
            problems.append(explain(error))
        finally:
            problems += await play.finish()
        if stage.rendezvous:
            await stage.rendezvous.leave()
        label = "mixed" if scenario.sharing is Sharing.MIXED_DRIVERS else driver
        outcome = Outcome(f"{scenario.name} [{label}]", time.monotonic() - began, problems, play.trace.tail(TRACE_LINES))
        self.outcomes.append(outcome)
        print(outcome.summary(), flush=True)
        if problems:
            print(outcome.details(), flush=True)
