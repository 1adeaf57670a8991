"""The registration of an instance: a thread that calls `Registry.Register` in a loop, and deregisters at its end."""

import os
from typing import TypeAlias

from ._call import LONGEST_SERVER_WAIT, Call
from ._concurrency import Outcome, Signal, logger, retry_pause, start_thread
from ._errors import Error, Rejected, Unknown, closed_error, is_temporary
from ._fallback.instance_key import InstanceKey
from ._registry import Instance, as_draining, encode_instance, instance_key, warn_if_unreachable
from ._runtime import Runtime
from ._session import ERROR_PAUSE, SESSION_NOT_FOUND, Session
from ._wire import Data, Json, to_bytes

_REGISTER = "Registry/Register"


class InstanceRegistration:
    """One instance. If another process takes its key, it returns when the key is free, unless a caller was told."""

    needs_session = True

    def __init__(self, runtime: Runtime, service: str, instance: Instance) -> None:
        self._runtime = runtime
        self.timeout = runtime.settings.timeout
        self.key = instance_key(service, instance.name).encode()
        number = int.from_bytes(os.urandom(8)) or 1
        self._names = {"service": service, "instance": instance.name, "registration": str(number)}
        # The record that is kept while no call waits. A refused record never gets here.
        self._value = encode_instance(instance)
        # The calls of the program that wait for their record to be written, or for a later one.
        self._waiters: dict[Outcome[None], bytes] = {}
        self._sent = b""
        # The number of the latest record, and of the latest one whose call was answered.
        self._sequence = 0
        self._answered = 0
        # The state and the status of the last response, and the session of that call.
        self._state = ""
        self._status = ""
        self._session: Session | None = None
        self._has_started = False
        self._has_thread = False
        # Whether the next call replaces any other record, as the first one does.
        self._must_take_over = False
        # Ends the call that waits for news.
        self._changed = Signal()
        # The reason why no more records are written.
        self._end: Error | None = None
        self._stopped = Signal()
        self._finished = Signal()

    @property
    def is_registered(self) -> bool:
        with self._runtime.locked():
            is_alive = self._session is not None and not self._session.ended.is_set
            return is_alive and self._status == "REGISTERED" and self._end is None

    def start(self) -> Outcome[None]:
        self._runtime.attach_work(self)
        written = self.set(self._value)
        start_thread("registration", self._run)
        return written

    def set(self, value: Data) -> Outcome[None]:
        written = Outcome[None]()
        with self._runtime.locked():
            if self._end:
                raise self._end._copy()
            self._waiters[written] = to_bytes(value)
            self._changed.set()
        return written

    def check_written(self, written: Outcome[None]) -> None:
        written.finish(Unknown(f"{self.key!r} is not written after {self.timeout:g} s; the client keeps trying"))
        written.result()

    def close(self) -> Signal:
        """Begins to deregister, and returns the signal of the end."""
        with self._runtime.locked():
            self._stop(closed_error("registration"))
            if not self._has_thread:
                self._finish()
        return self._finished

    def superseded(self) -> None:
        self._stop(Rejected(f"somebody else has taken over {self.key!r}", "KEY_EXISTS"))

    def client_stopping(self, deadline: float) -> None:
        self._changed.set()

    def client_closed(self) -> None:
        self._stop(closed_error())
        self._refuse_waiters(Unknown(f"{self.key!r} may have changed: the client is closed"))
        self._finish()

    def _stop(self, reason: Error) -> None:
        self._end = self._end or reason
        self._stopped.set()
        self._changed.set()

    def _finish(self) -> None:
        for written in self._waiters:
            written.finish(self._end or Error(f"the thread that registers {self.key!r} has failed"))
        if self._runtime.registrations.get(self.key) is self:
            del self._runtime.registrations[self.key]
        self._runtime.detach(self)
        self._finished.set()

    def _run(self) -> None:
        runtime = self._runtime
        with runtime.mutex:
            self._has_thread = True
        try:
            while self._end is None:
                try:
                    self._register(runtime.session())
                except Error as error:
                    self._failed(error)
            self._hand_back()
            self._deregister()
        finally:
            with runtime.mutex:
                self._finish()

    def _register(self, session: Session) -> None:
        with self._runtime.mutex:
            if self._end:
                return
            changed = self._changed = Signal()
            waiters = self._waiters.copy()
            value = next(reversed(waiters.values()), self._value)
            request = self._request(session, value)
            has_news = bool(waiters) or self._answered != self._sequence or session is not self._session

        response = self._send(session, request) if has_news else self._await_news(session, request, changed)
        session.check_cluster(response)
        with self._runtime.mutex:
            self._session = session
            self._answered = self._sequence
            self._take_response(response, value, list(waiters))

    def _request(self, session: Session, value: bytes) -> Json:
        # After a replacement, the state names revisions and sessions of the former cluster.
        is_replaced = self._session and self._session.generation.replacements != session.generation.replacements
        if is_replaced or self._must_take_over:
            self._state = ""
            self._must_take_over = False
        record = as_draining(self.key, value) if self._runtime.stopping.is_set else value
        if record != self._sent:
            self._sent = record
            self._sequence += 1
        fields = {"record": record.decode(), "sequence": str(self._sequence), "state": self._state}
        return {**self._names, "session": str(session.id), **fields}

    def _send(self, session: Session, request: Json) -> Json:
        key = os.urandom(16)
        try:
            return session.write(_REGISTER, request, key, self._stopped)
        except Unknown as error:
            if not self._has_started:
                self._failed(error)
        return self._settle(session, request, key)

    def _await_news(self, session: Session, request: Json, changed: Signal) -> Json:
        key = os.urandom(16)
        call = session.call(cancelled=changed)
        call.server_wait = LONGEST_SERVER_WAIT
        session.ended.subscribe(changed.set)
        try:
            return call.write(_REGISTER, {**request, "wait_ms": int(LONGEST_SERVER_WAIT * 1000)}, key)
        except Error as error:
            session.check_error(error)
            # Only the call of a replaced instance can create the record.
            if not isinstance(error, Unknown) or self._status != "REPLACED":
                raise
        finally:
            session.ended.unsubscribe(changed.set)
        return self._settle(session, request, key)

    def _settle(self, session: Session, request: Json, key: bytes) -> Json:
        """Repeats a call until it has an outcome. Otherwise a delayed copy could arrive after `Deregister`."""
        try:
            return session.write_until_decided(_REGISTER, request, key)
        except Unknown as error:
            if self._end or not session.ended.is_set:
                # No later call decides, so the callers must learn that the record may have changed.
                self._session = session
                self._refuse_waiters(error)
            raise

    def _take_response(self, response: Json, value: bytes, waiters: list[Outcome[None]]) -> None:
        status = response.get("status", "")
        if status == "REPLACED" and self._status != status:
            logger.warning("another process has registered %r; this one returns when the key is free", self.key)
        self._status = status
        self._state = response.get("state", "")

        if status == "DEREGISTERED":
            if self._end is None:
                logger.warning("an operator has deregistered %r", self.key)
            self._stop(Rejected(f"an operator has deregistered {self.key!r}", "KEY_NOT_FOUND"))
        elif status == "REPLACED":
            if waiters:
                self.superseded()
        else:
            if not self._has_started and self._end is None:
                self._end_earlier_registration()
                self._has_started = True
            self._value = value
            for written in waiters:
                written.finish(None)
                self._waiters.pop(written, None)

    def _end_earlier_registration(self) -> None:
        runtime = self._runtime
        if earlier := runtime.registrations.get(self.key) or runtime.ephemeral_keys.get(self.key):
            earlier.superseded()
        runtime.registrations[self.key] = self

    def _refuse_waiters(self, error: Error) -> None:
        with self._runtime.mutex:
            for written, value in self._waiters.items():
                if written.is_set:
                    # The caller has got `Unknown` at its timeout, so the client keeps trying.
                    self._value = value
                written.finish(error)
            self._waiters = {}

    def _failed(self, error: Error) -> None:
        if error.code == SESSION_NOT_FOUND:
            self._stopped.wait(retry_pause())
        elif not self._has_started:
            # The first call is the program's own, so it reports an outage, too.
            with self._runtime.mutex:
                self._refuse_waiters(error)
                self._stop(error)
        elif is_temporary(error):
            self._stopped.wait(retry_pause())
        elif self._waiters:
            self._refuse_waiters(error)
        elif self._end is None:
            self._runtime.transport.retry_log.write("cannot register %r, and will try again: %s", self.key, error)
            self._stopped.wait(ERROR_PAUSE)

    def _hand_back(self) -> None:
        """Restores this client's earlier registration, if this one has failed and may have replaced it."""
        with self._runtime.mutex:
            earlier = self._runtime.registrations.get(self.key)
            if self._has_started or self._session is None or earlier is None or earlier._end:
                return
            earlier._must_take_over = True
            written = earlier.set(next(reversed(earlier._waiters.values()), earlier._value))
        written.wait()

    def _deregister(self) -> None:
        session = self._session
        # The record ends with its session.
        while session and not session.ended.is_set and self._status != "DEREGISTERED":
            try:
                request = {**self._names, "session": str(session.id)}
                session.call(cancelled=session.ended).repeatable("Registry/Deregister", request)
                return
            except Error as error:
                session.check_error(error)
                if not session.ended.wait(ERROR_PAUSE):
                    log = self._runtime.transport.retry_log
                    log.write("cannot deregister %r, and will try again: %s", self.key, error)


RegisteredKey: TypeAlias = InstanceRegistration | InstanceKey


def prepare_registration(runtime: Runtime, call: Call, service: str, instance: Instance) -> RegisteredKey:
    """Checks the arguments, and chooses the way to register. The instance keeps that way when the level rises."""
    registration = InstanceRegistration(runtime, service, instance)
    warn_if_unreachable(instance)
    return InstanceKey(runtime, registration.key, encode_instance(instance)) if call.needs_fallback() else registration
