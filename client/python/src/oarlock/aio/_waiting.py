"""The bridge between the client's threads and the event loop."""

import asyncio
import contextlib
import contextvars
import math
from collections.abc import Callable, Coroutine, Generator
from types import TracebackType
from typing import Any, Generic, TypeVar

from .._call import Call
from .._concurrency import Outcome, Signal
from .._runtime import Runtime
from .._wire import positive_seconds

_Result = TypeVar("_Result")
_Context = TypeVar("_Context", bound=contextlib.AbstractAsyncContextManager[Any])


def in_loop(callback: Callable[[], object]) -> Callable[[], None]:
    """Returns a function with which any thread can have the running loop call `callback`."""
    loop = asyncio.get_running_loop()

    def schedule() -> None:
        # The loop may be closed by now.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(callback)

    return schedule


class Alarm:
    """A future that is resolved by `ring`, or after a timeout."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._future: asyncio.Future[None] = self._loop.create_future()

    def ring(self) -> None:
        if not self._future.done():
            self._future.set_result(None)

    async def wait(self, timeout: float | None) -> None:
        timer = None if timeout is None or math.isinf(timeout) else self._loop.call_later(timeout, self.ring)
        try:
            await self._future
        finally:
            if timer:
                timer.cancel()


async def wait(signal: Signal, timeout: float | None = None) -> bool:
    if signal.is_set:
        return True
    alarm = Alarm()
    ring = in_loop(alarm.ring)
    try:
        signal.subscribe(ring)
        await alarm.wait(timeout)
    finally:
        signal.unsubscribe(ring)
    return signal.is_set


async def run_call(runtime: Runtime, function: Callable[[Call], _Result], timeout: float | None = None) -> _Result:
    """Runs a short call in one of the client's threads. After a cancellation, it begins no further attempt."""
    cancelled = Signal()
    call = runtime.transport.call(None if timeout is None else positive_seconds("timeout", timeout), cancelled)
    # The hook for events sees the task's context, and so its span.
    context = contextvars.copy_context()
    outcome = Outcome[_Result]()
    runtime.callers.submit(lambda: outcome.run(lambda: context.run(function, call)))
    try:
        await wait(outcome)
    finally:
        cancelled.set()
    return outcome.result()


class Opening(Coroutine[Any, Any, _Context], Generic[_Context]):
    """A coroutine whose result is a context manager. Use it with ``await``, or directly with ``async with``."""

    def __init__(self, coroutine: Coroutine[Any, Any, _Context]) -> None:
        self._coroutine = coroutine

    def __await__(self) -> Generator[Any, None, _Context]:
        return self._coroutine.__await__()

    def send(self, value: Any) -> Any:
        return self._coroutine.send(value)

    def throw(self, *arguments: Any) -> Any:
        return self._coroutine.throw(*arguments)

    def close(self) -> None:
        self._coroutine.close()

    async def __aenter__(self) -> _Context:
        # No `__aenter__` of this package suspends, so no cancellation can come between the two steps.
        self._context = await self._coroutine
        await self._context.__aenter__()
        return self._context

    async def __aexit__(
        self, exc_type: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self._context.__aexit__(exc_type, error, traceback)
