"""The record of a play, and the ways in which it waits and fails."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

Result = TypeVar("Result")
Json = dict[str, Any]

# Seconds after which a step counts as hanging. A long session lasts longer, so its end cannot hide a forgotten claim.
STEP_TIMEOUT = 50.0
LINE_LENGTH_MAX = 220


class ScenarioFailure(Exception):
    """A client did not do what the scenario expects."""


def now() -> int:
    """Returns the time on the drivers' clock, in nanoseconds."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


def expect(condition: bool, what: str) -> None:
    if not condition:
        raise ScenarioFailure(f"expected: {what}")


async def within_step(awaitable: Awaitable[Result], what: str) -> Result:
    try:
        # `wait_for` of Python 3.11 loses a cancellation that comes together with the result.
        async with asyncio.timeout(STEP_TIMEOUT):
            return await awaitable
    except TimeoutError:
        raise ScenarioFailure(f"waited {STEP_TIMEOUT:.0f} s for {what}") from None


async def eventually(condition: Callable[[], Awaitable[Result | None]], what: str) -> Result:
    """Returns the first true result of `condition`."""

    async def poll() -> Result:
        pause = 0.03
        while not (result := await condition()):
            await asyncio.sleep(pause)
            pause = min(pause * 1.5, 0.3)
        return result

    return await within_step(poll(), what)


class Trace:
    """The calls, answers, notices and faults of one play."""

    def __init__(self) -> None:
        self._began = now()
        self._lines: list[str] = []

    def seconds(self, at: int) -> float:
        return (at - self._began) / 1e9

    def add(self, who: str, text: str) -> None:
        shortened = text if len(text) <= LINE_LENGTH_MAX else text[:LINE_LENGTH_MAX] + "…"
        self._lines.append(f"{self.seconds(now()):8.3f}  {who:8} {shortened}")

    def tail(self, count: int) -> list[str]:
        return self._lines[-count:]
