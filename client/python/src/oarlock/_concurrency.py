"""The clock, signals and background threads.

No mutex exists at module level, and `threading`, `socket` and `time` are used through their attributes. So gevent may
patch them after this package was imported, and a forked process inherits nothing that it must lock.
"""

import collections
import contextlib
import inspect
import logging
import math
import random
import threading
import time
from collections.abc import Callable, Sequence
from types import FrameType
from typing import Generic, TypeVar

from ._errors import Error

logger = logging.getLogger("oarlock")

_Value = TypeVar("_Value")
# `time.monotonic` stops while the machine sleeps, but sessions expire meanwhile. The clock that continues is
# CLOCK_BOOTTIME on Linux, and CLOCK_MONOTONIC on macOS.
_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
# Longest single wait. The timeouts of locks and sockets use the monotonic clock, so waits read `now` again.
WAIT_SLICE = 1.0
_IDLE_TIMEOUT = 20.0
# The program's seed must neither affect this package nor be consumed by it.
_random = random.SystemRandom()


def now() -> float:
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


def retry_pause() -> float:
    return _random.uniform(0.025, 0.075)


def random_between(lowest: float, highest: float) -> float:
    return _random.uniform(lowest, highest)


def weighted_choice(items: Sequence[_Value], weights: Sequence[int]) -> _Value:
    """If all weights are 0, all items are equally likely."""
    return _random.choices(items, weights if any(weights) else None)[0]


def raise_if_interrupt(error: OSError) -> None:
    """Raises an error again if it comes from a signal handler, such as an alarm's `TimeoutError`, and not a socket."""
    entry = error.__traceback__
    while entry and entry.tb_next:
        caller = entry.tb_frame
        entry = entry.tb_next
        if _is_signal_handler(entry.tb_frame, caller):
            raise error


def is_in_signal_handler() -> bool:
    frame = inspect.currentframe()
    while frame and frame.f_back:
        if _is_signal_handler(frame, frame.f_back):
            return True
        frame = frame.f_back
    return False


def _is_signal_handler(frame: FrameType, caller: FrameType) -> bool:
    """Recognizes a handler by its argument, the frame that it has interrupted."""
    values = list(frame.f_locals.values())
    return any(value is caller or (type(value) is tuple and any(item is caller for item in value)) for value in values)


class RetryLog:
    """A log for work that is repeated until it succeeds. It writes the same message about once a minute."""

    def __init__(self) -> None:
        self._written: set[str] = set()
        self._forget_at = 0.0

    def write(self, message: str, *arguments: object, level: int = logging.WARNING) -> None:
        if now() >= self._forget_at:
            self._written = set()
            self._forget_at = now() + 60
        text = message % arguments
        if text not in self._written:
            self._written.add(text)
            logger.log(level, message, *arguments)


class Signal:
    """An event with callbacks, for which both threads and tasks can wait.

    It needs no mutex, because removing an item from a dict is atomic. So it works in signal handlers, in finalizers and
    after a fork. A callback runs in any thread, and must not wait. It runs once, unless an interrupt ends `set`: then
    the next call runs it again.
    """

    __slots__ = ("_callbacks", "is_set")

    def __init__(self) -> None:
        self.is_set = False
        self._callbacks: dict[Callable[[], object], None] = {}

    def set(self) -> None:
        self.is_set = True
        for callback in reversed(self._callbacks.copy()):
            try:
                if self.unsubscribe(callback):
                    callback()
            except BaseException:
                self._callbacks[callback] = None
                raise

    def clear(self) -> None:
        """Resets a signal that has one waiter. The waiter calls this before it looks at the state."""
        self.is_set = False

    def subscribe(self, callback: Callable[[], object]) -> None:
        self._callbacks[callback] = None
        if self.is_set and self.unsubscribe(callback):
            callback()

    def unsubscribe(self, callback: Callable[[], object]) -> bool:
        """Returns false if the callback was already taken to be called."""
        return self._callbacks.pop(callback, False) is None

    def wait(self, timeout: float | None = None) -> bool:
        if self.is_set:
            return True
        deadline = math.inf if timeout is None else now() + timeout
        waiter = threading.Lock()
        waiter.acquire()

        def wake() -> None:
            with contextlib.suppress(RuntimeError):
                waiter.release()

        try:
            self.subscribe(wake)
            while not self.is_set and (left := deadline - now()) > 0:
                if waiter.acquire(timeout=min(left, WAIT_SLICE)):
                    break
            return self.is_set
        finally:
            self.unsubscribe(wake)


class Outcome(Signal, Generic[_Value]):
    """A signal that carries the result of background work. The first result counts."""

    __slots__ = ("_results",)

    def __init__(self) -> None:
        super().__init__()
        self._results: list[_Value | BaseException] = []

    def finish(self, result: _Value | BaseException) -> None:
        if not self._results:
            self._results.append(result)
        self.set()

    def run(self, function: Callable[[], _Value]) -> None:
        try:
            self.finish(function())
        except Exception as error:
            self.finish(error)

    def result(self) -> _Value:
        result = self._results[0]
        if isinstance(result, Error):
            raise result._copy() from result.__cause__
        if isinstance(result, BaseException):
            raise result
        return result


def start_thread(name: str, target: Callable[[], object]) -> None:
    thread = threading.Thread(target=target, name=f"oarlock-{name}", daemon=True)
    # Under gevent, a thread is a greenlet and survives a fork. `threading` has forgotten it then, and would print a
    # traceback when it ends.
    if unregister := getattr(thread, "_delete", None):

        def unregister_quietly() -> None:
            del vars(thread)["_delete"]
            with contextlib.suppress(KeyError):
                unregister()

        vars(thread)["_delete"] = unregister_quietly
    thread.start()


class Workers:
    """A pool of daemon threads. `ThreadPoolExecutor` would delay the program's exit, and never shrinks.

    The last thread stays until `close`, because no thread can be started while `atexit` functions run.
    """

    def __init__(self, name: str, size: int) -> None:
        self._name = name
        self._size = size
        self._mutex = threading.RLock()
        self._jobs: collections.deque[Callable[[], object]] = collections.deque()
        self._idle: list[Signal] = []
        # A token for each thread. Unlike a count, it stays right if an interrupt hides whether a thread started.
        self._threads: set[object] = set()
        self._is_closed = False
        self._is_abandoned = False

    def submit(self, job: Callable[[], object]) -> None:
        if self._is_abandoned:
            return
        token = object()
        try:
            with self._mutex:
                self._jobs.append(job)
                if self._idle:
                    self._idle[-1].set()
                    del self._idle[-1:]
                    return
                if len(self._threads) >= self._size:
                    return
                self._threads.add(token)
            start_thread(self._name, lambda: self._work(token))
        except BaseException as error:
            with self._mutex:
                self._threads.discard(token)
                if not isinstance(error, RuntimeError):
                    raise
                if not self._threads:
                    self._jobs.clear()
                    raise

    def close(self) -> None:
        """Lets each thread end when no job is left."""
        with self._mutex:
            self._is_closed = True
            while self._idle:
                self._idle.pop().set()

    def abandon(self) -> None:
        """Drops all jobs without taking the mutex."""
        self._is_abandoned = True
        self._jobs.clear()

    def _work(self, token: object) -> None:
        while job := self._next_job(token):
            try:
                job()
            except Exception:
                logger.exception("a background job of the client failed")
            # An idle thread must not keep the job's client alive.
            del job

    def _next_job(self, token: object) -> Callable[[], object] | None:
        wake = Signal()
        has_timed_out = False
        while not self._is_abandoned:
            with self._mutex:
                self._threads.add(token)
                with contextlib.suppress(ValueError):
                    self._idle.remove(wake)
                if self._jobs:
                    return self._jobs.popleft()
                if self._is_closed or (has_timed_out and len(self._threads) > 1):
                    self._threads.discard(token)
                    return None
                wake.clear()
                self._idle.append(wake)
            has_timed_out = not wake.wait(_IDLE_TIMEOUT)
        return None
