"""Streams from the cluster, which resume at another member after a failure or silence."""

import collections
import contextlib
import functools
import math
import os
from collections.abc import Callable
from typing import ClassVar, Generic, Self, TypeVar

from ._call import Call, GenerationEnded, OpenStream
from ._concurrency import Outcome, Signal, now, raise_if_interrupt, retry_pause, start_thread
from ._errors import Error, closed_error, is_temporary, needs_login
from ._http import Connection
from ._members import Generation
from ._requests import lost_connection, read_message
from ._session import Session
from ._transport import Transport
from ._wire import Json

_Item = TypeVar("_Item")

_LOGIN_PAUSE = 1.0


class Stream(Generic[_Item]):
    """An iterator that reads from its connection only when it has no item left. It has no thread of its own.

    One thread or task iterates, and any may call `close`. The iterator raises the first error that is not temporary.
    """

    method: str
    # Seconds without a message after which the member counts as failed.
    silence_limit: ClassVar[float] = 5.0
    # The finalizer needs this even if an interrupt has cut the constructor short.
    _link: "_Link | None" = None

    def __init__(self, current_transport: Callable[[], Transport]) -> None:
        self.current_transport = current_transport
        self.items: collections.deque[_Item] = collections.deque()
        self.closed = Signal()
        self.pause = 0.0
        # Seconds of waiting since the last message. A caller may wait in many short steps.
        self._silence = 0.0
        # An attempt to connect, with the id of its process. It has the stream to itself until it ends.
        self._resuming: tuple[int, Outcome[None]] | None = None
        # The cluster to which the stream's position refers.
        self.generation: Generation | None = None

    def __del__(self) -> None:
        self.disconnect()

    def request(self, call: Call) -> Json:
        """Returns the request with which the stream begins, or resumes after the last message."""
        raise NotImplementedError

    def handle(self, message: Json) -> None:
        """Appends the items of a message, and remembers where to resume."""
        raise NotImplementedError

    def restart(self) -> None:
        """Forgets the position after a recovery or a replacement, or raises if the stream cannot go on."""

    def can_resume(self, error: Error) -> bool:
        return is_temporary(error)

    def close(self) -> None:
        self.closed.set()
        self.disconnect()

    def disconnect(self) -> None:
        link, self._link = self._link, None
        if link:
            link.close()

    @property
    def connection(self) -> Connection | None:
        link = self._link
        if link and link.transport.is_inherited:
            self.disconnect()
            return None
        return link.stream.connection if link else None

    def start(self, call: Call | None = None) -> None:
        """Connects. Raises also a temporary error, when the call's timeout has passed."""
        self.disconnect()
        call = call or self.current_transport().call(cancelled=self.closed)
        link = _Link(call.transport, self._open(call))
        try:
            self.handle(link.stream.first_message)
            self._link = link
        except BaseException:
            link.close()
            raise
        if self.closed.is_set:
            self.disconnect()

    def resume(self, call: Call | None = None) -> None:
        """Connects, or returns without a connection after an error that may pass."""
        self.pause = retry_pause()
        try:
            call = call or self.current_transport().call(cancelled=self.closed)
            call.resume_stream(self.method, lambda: self.start(call))
        except Error as error:
            if self.closed.is_set or self.can_resume(error):
                return
            if not error._awaits_new_file:
                raise
            # A password or token changes in the cluster first, and in its file a little later.
            self.current_transport().retry_log.write("cannot log in, and will try again: %s", error)
            self.pause = _LOGIN_PAUSE

    def receive(self, deadline: float, silent_at: float) -> bool:
        """Handles the next message or failure. Returns false if there was none by the deadline."""
        link = self._link
        if link is None:
            return True
        try:
            try:
                with link.stream.connection as connection:
                    self.handle(read_message(connection, deadline))
            except OSError as error:
                raise_if_interrupt(error)
                if isinstance(error, TimeoutError) and now() < silent_at:
                    return False
                raise lost_connection(link.stream.choice.endpoint, error) from None
        except Error as error:
            self._failed(link, error)
        except BaseException:
            # An interrupt may have left half a message in the connection.
            self.disconnect()
            raise
        return True

    def has_ended(self) -> bool:
        """Returns whether the stream is closed. Raises `Closed` if the client is."""
        if self.closed.is_set:
            return True
        if self.current_transport().closed.is_set:
            raise closed_error()
        return False

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> _Item:
        self.wait(math.inf)
        return self.items.popleft()

    def wait(self, deadline: float) -> bool:
        """Returns whether `items` has one by the deadline. Raises `StopIteration` if the stream is closed."""
        while not self.has_ended():
            if self._resuming and self._resuming[0] == os.getpid():
                outcome = self._resuming[1]
                if not outcome.wait(deadline - now()):
                    return False
                self._resuming = None
                outcome.result()
            elif self.items:
                return True
            elif self.connection:
                started = now()
                silent_at = started + self.silence_limit - self._silence
                has_received = self.receive(min(silent_at, deadline), silent_at)
                self._silence = 0 if has_received else self._silence + now() - started
                if not has_received and now() >= deadline:
                    return False
            elif deadline == math.inf:
                self._resume_after_pause()
            else:
                # Connecting may take longer than the caller waits, and then goes on until its next call.
                resumed = Outcome[None]()
                start_thread("resume", functools.partial(resumed.run, self._resume_after_pause))
                self._resuming = (os.getpid(), resumed)
        raise StopIteration

    def _resume_after_pause(self) -> None:
        self._silence = 0
        if not self.closed.wait(self.pause):
            self.resume()

    def _open(self, call: Call) -> OpenStream:
        while True:
            generation = call.transport.generation
            if self.generation not in (None, generation):
                self.restart()
            self.generation = generation
            with contextlib.suppress(GenerationEnded):
                pinned = call.only_in(generation)
                # The request may choose the method.
                request = self.request(pinned)
                return pinned.open_stream(self.method, request)

    def _failed(self, link: "_Link", error: Error) -> None:
        was_interrupted = link.stream.connection.is_closed
        self.disconnect()
        self.pause = retry_pause()
        # After `needs_login`, the next attempt is refused again, and logs in.
        if was_interrupted or needs_login(error):
            return
        if not self.can_resume(error):
            raise error
        if is_temporary(error):
            link.transport.failed(link.stream.choice, error)


class _Link:
    """The connection of a stream. It is closed when the client moves to another member."""

    def __init__(self, transport: Transport, stream: OpenStream) -> None:
        self.transport = transport
        self.stream = stream
        stream.choice.ended.subscribe(self.close)

    def close(self) -> None:
        self.stream.choice.ended.unsubscribe(self.close)
        self.transport.connections.discard(self.stream.connection)


class MessageStream(Stream[Json]):
    """A stream whose first message has the whole state, so that it always resumes with the same request."""

    def __init__(self, transport: Transport, request: Json) -> None:
        super().__init__(lambda: transport)
        self._request = request

    def request(self, call: Call) -> Json:
        return self._request

    def handle(self, message: Json) -> None:
        self.items.append(message)


class SessionStream(MessageStream):
    """A stream whose request names a session."""

    def __init__(self, session: Session, request: Json) -> None:
        super().__init__(session.runtime.transport, request)
        self._session = session
        self.generation = session.generation

    def restart(self) -> None:
        self._session.check_generation(self.current_transport().generation)
