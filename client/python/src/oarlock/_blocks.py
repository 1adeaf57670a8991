"""Notices the end of a ``with`` block whose ``__exit__`` an interrupt has prevented.

A signal handler can raise as ``__enter__`` or ``__exit__`` begins, where no ``try`` helps. But the ``with`` statement
looks ``__exit__`` up first, and keeps the result exactly as long as the block lasts. So it gets an object that nobody
else has, and a weak reference shows the block's end. The lookup runs no Python code, so it cannot be interrupted.
"""

import functools
import operator
import weakref
from collections.abc import Callable
from typing import TypeVar, cast

_Method = TypeVar("_Method", bound=Callable[..., None])


class BlockTracker:
    """The block of one context manager, which stores `take_exit` as ``_take_exit``. `leave` must not refer to it."""

    def __init__(self, manager: object, leave: Callable[..., None]) -> None:
        self._manager = weakref.ref(manager)
        self._untaken: dict[str, Callable[..., None]] = {"exit": functools.partial(leave)}
        self._exit = weakref.ref(self._untaken["exit"])
        self._is_tracked = False
        self.take_exit = functools.partial(self._untaken.pop, "exit", leave)

    def enter(self) -> None:
        # `ExitStack` does not take the object, and a debugger may have taken and dropped it.
        self._is_tracked = not self._untaken and self._exit() is not None

    def has_ended(self) -> bool:
        return self._exit() is None and (self._is_tracked or self._manager() is None)


def tracked_exit(method: _Method) -> _Method:
    """Decorates ``__exit__``. The method itself serves callers that look it up in the class, such as `ExitStack`."""

    class Exit(property):
        def __call__(self, *arguments: object) -> None:
            method(*arguments)

    return cast(_Method, Exit(operator.methodcaller("_take_exit")))
