"""Keys that belong to the client's session, and are written again under the next one."""

import dataclasses
import os

from . import _kv
from ._concurrency import Outcome, Signal, logger, retry_pause
from ._errors import Error, NotProposed, Rejected, Unknown, closed_error, is_temporary
from ._registry import Health, Instance, encode_instance, parse_instance
from ._runtime import Runtime
from ._session import ERROR_PAUSE, SESSION_NOT_FOUND, Session
from ._types import Record
from ._wire import Data, Json, encode, get_int, key_range, to_bytes


class EphemeralKey:
    """One key. At most one background job at a time brings the cluster in line with the wanted value."""

    def __init__(self, runtime: Runtime, key: Data, value: Data) -> None:
        self._runtime = runtime
        self.timeout = runtime.settings.timeout
        self.key = to_bytes(key)
        self._value = to_bytes(value)
        # The callers that wait for `_value`, or for a value that it has replaced.
        self._waiters: list[Outcome[None]] = []
        self._is_due = True
        self._has_job = False
        self._has_started = False
        # The session of the last attempt, and all sessions that may own the key because of this object.
        self._session: Session | None = None
        self._owners: set[int] = set()
        # The session of the last successful write, and the values that the key may have because of this object.
        self._written_under: Session | None = None
        self._sent_values: set[bytes] = set()
        # The reason why no more values are written.
        self._end: Error | None = None
        self._must_delete = False
        self._finished = Signal()

    def start(self) -> Outcome[None]:
        runtime = self._runtime
        written = Outcome[None]()
        with runtime.locked():
            runtime.attach(self)
            self._waiters.append(written)
            previous = runtime.ephemeral_keys.get(self.key)
            runtime.ephemeral_keys[self.key] = self
            if previous is None:
                self._schedule()
                return written
            # Both objects have the same session, so the cluster cannot tell whose key it is. The older one yields.
            self._has_job = True
            previous._finished.subscribe(lambda: runtime.background.submit(self._run))
            previous._stop(self._taken_over())
        if not previous._finished.is_set:
            runtime.background.submit(lambda: self._limit_wait_for(previous))
        return written

    def set(self, value: Data) -> Outcome[None]:
        data = to_bytes(value)
        written = Outcome[None]()
        with self._runtime.locked():
            if self._end:
                raise self._end._copy()
            self._value = data
            self._waiters.append(written)
            self._schedule()
        return written

    def check_written(self, written: Outcome[None]) -> None:
        if not written.is_set:
            raise Unknown(f"{self.key!r} is not written after {self.timeout:g} s; the client keeps trying")
        written.result()

    def close(self) -> Signal:
        """Begins to delete the key, and returns the signal of the end."""
        with self._runtime.locked():
            if self._end is None:
                self._must_delete = True
                self._stop(closed_error("ephemeral key"))
        return self._finished

    def client_closed(self) -> None:
        self._must_delete = False
        self._stop(closed_error())
        self._finish()

    def _limit_wait_for(self, previous: "EphemeralKey") -> None:
        if not previous._finished.wait(self.timeout):
            self._failed(Unknown(f"an earlier write of {self.key!r} has no outcome yet"))

    def _taken_over(self) -> Rejected:
        return Rejected(f"somebody else has taken over {self.key!r}", "KEY_EXISTS")

    def _stop(self, reason: Error) -> None:
        self._end = self._end or reason
        self._answer(len(self._waiters), reason)
        self._schedule()

    def _answer(self, count: int, error: Error | None) -> None:
        for waiter in self._waiters[:count]:
            waiter.finish(error)
        del self._waiters[:count]

    def _finish(self) -> None:
        if self._session:
            self._session.ended.unsubscribe(self._schedule)
        if self._runtime.ephemeral_keys.get(self.key) is self:
            del self._runtime.ephemeral_keys[self.key]
        self._runtime.detach(self)
        self._finished.set()

    def _schedule(self) -> None:
        self._is_due = True
        if not self._has_job and not self._runtime.closed.is_set:
            self._has_job = True
            self._runtime.background.submit(self._run)

    def _run(self) -> None:
        runtime = self._runtime
        try:
            if self._end is None:
                self._write()
            else:
                self._delete()
                with runtime.mutex:
                    self._finish()
                return
        except Error as error:
            self._is_due = True
            if error.code != SESSION_NOT_FOUND:
                self._failed(error)
            runtime.closed.wait(retry_pause() if is_temporary(error) or not self._has_started else ERROR_PAUSE)
        with runtime.mutex:
            self._has_job = False
            if self._is_due:
                self._schedule()

    def _failed(self, error: Error) -> None:
        with self._runtime.mutex:
            # The first write is the program's own call, so it reports an outage, too.
            if not self._has_started or not is_temporary(error):
                self._answer(len(self._waiters), error)
            if not self._has_started:
                self.close()
        if self._has_started and not self._runtime.closed.is_set:
            self._runtime.transport.retry_log.write(
                "cannot write or delete %r, and will try again: %s", self.key, error
            )

    def _write(self) -> None:
        runtime = self._runtime
        session = runtime.session()
        with runtime.mutex:
            if self._end:
                return
            self._is_due = False
            value = self._value
            waiters = len(self._waiters)
            self._session = session
            self._owners.add(session.id)
            session.ended.subscribe(self._schedule)
        txn: Json = {}
        if self._has_started:
            # The first write replaces an earlier run of the program. Later ones never replace a successor.
            current = _kv.get(runtime.transport.call(), self.key)
            if current and current.owner not in self._owners:
                logger.warning("somebody else has taken over %r", self.key)
                with runtime.mutex:
                    self._stop(self._taken_over())
                return
            merged = self._merge(session, current, value)
            if isinstance(merged, Error):
                with runtime.mutex:
                    self._stop(merged)
                return
            value = merged
            txn["compare"] = [
                {"range": key_range(self.key), "mod_revision": str(current.mod_revision if current else 0)}
            ]
        txn["then"] = [{"put": {"key": encode(self.key), "value": encode(value), "owner": str(session.id)}}]
        self._sent_values.add(value)
        response = session.write_until_decided("Kv/Txn", {"txn": txn}, self._failed)
        with runtime.mutex:
            if not response.get("result", {}).get("succeeded"):
                self._is_due = True
                return
            self._has_started = True
            self._owners = {session.id}
            self._sent_values = {value}
            self._written_under = session
            self._answer(waiters, None)

    def _merge(self, session: Session, current: Record | None, value: bytes) -> bytes | Error:
        """Returns the value that replaces the current record, or the reason why no more values are written."""
        return value

    def _delete(self) -> None:
        if not self._must_delete:
            return
        keys = key_range(self.key)
        for owner in self._owners:
            txn = {"compare": [{"range": keys, "owner": str(owner)}], "then": [{"delete": {"range": keys}}]}
            name = os.urandom(16)
            while True:
                try:
                    self._runtime.transport.call().write("Kv/Txn", {"txn": txn}, name)
                    break
                except Error as error:
                    if self._session is None or self._session.ended.is_set:
                        # The key ends with its session.
                        return
                    if not is_temporary(error):
                        if self._has_started:
                            raise
                        return
                    self._runtime.closed.wait(retry_pause())


class InstanceKey(EphemeralKey):
    """The key of a registered instance. Its writes respect an operator's override of the health, or deregistration."""

    # The record as an operator has written it. Only its health counts.
    _override: Instance | None = None

    def _merge(self, session: Session, current: Record | None, value: bytes) -> bytes | Error:
        if current is None:
            if session is self._written_under:
                self._confirm(session)
                return Rejected(f"an operator has deregistered {self.key!r}", "KEY_NOT_FOUND")
            # The instance registers again, which ends an override.
            self._override = None
        elif current.value not in self._sent_values:
            self._override = parse_instance(current)
        own = parse_instance(Record(self.key, value))
        assert own, "a registration writes only valid instances"
        override = self._override
        best_first = list(Health)
        if override is None or best_first.index(override.health) <= best_first.index(own.health):
            return value
        lowered = dataclasses.replace(own, health=override.health, health_reason=override.health_reason)
        return encode_instance(lowered)

    def _confirm(self, session: Session) -> None:
        """Raises if the key may be missing because its session has expired, or because of a failover."""
        try:
            response = self._runtime.transport.call().repeatable("Sessions/KeepAlive", {"session": str(session.id)})
        except Error as error:
            session.check_error(error)
            raise
        session.check_cluster(response)
        if session.ended.is_set or not get_int(response, "valid_for_ms"):
            raise NotProposed("the cluster has not confirmed the session", "UNAVAILABLE")
