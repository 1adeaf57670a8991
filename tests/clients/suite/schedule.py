"""Plays scenarios side by side, and prints their outcomes."""

import asyncio
import collections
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
from .places import Place
from .play import Play, Rendezvous, Stage, encode
from .trace import ScenarioFailure

TRACE_LINES = 80
OWN_CLUSTERS_AT_ONCE = 2
DRIVERS_STARTING_AT_ONCE = 3
# More than this many plays run only while a write takes less than FAST_WRITE_SECONDS. A loaded machine then needs longer,
# instead of losing short sessions.
PLAYS_UNDER_LOAD = 6
FAST_WRITE_SECONDS = 0.12

# A place, and the kind of the cluster in it.
Setting = tuple[type[Place], type[Cluster]]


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


@dataclass(frozen=True)
class Booking:
    """A scenario, with the place in which it plays, and the drivers that play it."""

    scenario: Scenario
    place: type[Place]
    drivers: tuple[str, ...]

    @property
    def setting(self) -> Setting:
        return self.place, self.scenario.cluster_in(self.place)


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
        self._shared: dict[Setting, asyncio.Task[Place]] = {}
        self._unfinished: collections.Counter[Setting] = collections.Counter()

    async def run(self, bookings: list[Booking]) -> None:
        shuffled = random.Random(self._seed).sample(bookings, len(bookings))
        self._unfinished.update(booking.setting for booking in bookings if booking.scenario.sharing is not Sharing.OWN_CLUSTER)
        # Even idle members cost processor time, so a shared cluster starts only when the one before it is nearly done.
        ranks = {setting: rank for rank, (setting, _) in enumerate(self._unfinished.most_common())}
        ordered = sorted(shuffled, key=lambda booking: (ranks.get(booking.setting, 0), not booking.scenario.is_slow))
        try:
            async with asyncio.TaskGroup() as scenarios:
                for booking in ordered:
                    scenarios.create_task(self._run_scenario(booking))
        finally:
            # A thread that still starts a cluster would leave members behind.
            await asyncio.get_running_loop().shutdown_default_executor()
            for cluster in self._clusters:
                cluster.stop()

    async def _start(self, setting: Setting) -> Place:
        place_kind, cluster_kind = setting
        place = place_kind(cluster_kind(self._programs))
        self._clusters.append(place.cluster)
        await asyncio.to_thread(place.start)
        return place

    async def _run_scenario(self, booking: Booking) -> None:
        scenario = booking.scenario
        if scenario.sharing is Sharing.OWN_CLUSTER:
            async with self._own_clusters:
                place = await self._start(booking.setting)
                stage = Stage(place, self._drivers, self._starting, self._seed, Rendezvous(len(booking.drivers)))
                await asyncio.gather(*(self._play(scenario, stage, driver) for driver in booking.drivers))
                await asyncio.to_thread(place.cluster.stop)
            return

        drivers = booking.drivers[:1] if scenario.sharing is Sharing.MIXED_DRIVERS else booking.drivers
        await asyncio.gather(*(self._play_in_turn(booking, driver) for driver in drivers))
        self._unfinished[booking.setting] -= 1
        if not self._unfinished[booking.setting]:
            place = await self._shared.pop(booking.setting)
            await asyncio.to_thread(place.cluster.stop)

    async def _play_in_turn(self, booking: Booking, driver: str) -> None:
        async with self._playing:
            if booking.setting not in self._shared:
                self._shared[booking.setting] = asyncio.create_task(self._start(booking.setting))
            place = await self._shared[booking.setting]
            await self._wait_for_capacity(place.cluster)
            self._running += 1
            await self._play(booking.scenario, Stage(place, self._drivers, self._starting, self._seed, None), driver)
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
        name = f"{scenario.name} [{label}, {stage.place.name}]"
        outcome = Outcome(name, time.monotonic() - began, problems, play.trace.tail(TRACE_LINES))
        self.outcomes.append(outcome)
        print(outcome.summary(), flush=True)
        if problems:
            print(outcome.details(), flush=True)
