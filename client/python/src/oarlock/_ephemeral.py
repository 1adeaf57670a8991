"""Keys that belong to the client's session, and are written again under the next one."""

import os
from dataclasses import dataclass, field

from . import _kv
from ._concurrency import Outcome, Signal, logger, retry_pause
from ._errors import Error, NotProposed, Rejected, Unknown, closed_error, is_temporary
from ._runtime import Runtime
from ._session import ERROR_PAUSE, SESSION_NOT_FOUND, Session
from ._wire import Data, Json, encode, get_int, key_range, to_bytes


@dataclass(slots=True)
class _Waiter:
    """A call that waits for its value to be written, or for a later value."""

    value: bytes
    written: Outcome[None] = field(default_factory=Outcome)
    is_being_sent: bool = False
    # Whether the call may have had an effect before the current attempt.
    is_in_doubt: bool = False


class EphemeralKey:
    """One key. At most one background job at a time brings the cluster in line with the wanted value."""

    needs_session = True

    def __init__(self, runtime: Runtime, key: Data, value: Data) -> None:
        self._runtime = runtime
        self.timeout = runtime.settings.timeout
        self.key = to_bytes(key)
        # The value that is kept while no call waits. A refused value never gets here.
        self._value = to_bytes(value)
        self._waiters: list[_Waiter] = []
        self._is_due = True
        self._job: object = None
        self._has_started = False
        # The session of the last attempt, and all sessions that may own the key because of this object.
        self._session: Session | None = None
        self._owners: set[int] = set()
        # The reason why no more values are written.
        self._end: Error | None = None
        self._stopped = Signal()
        # The idempotency key of a first write that has no outcome.
        self._undecided: bytes | None = None
        self._must_delete = False
        self._finished = Signal()
        # Objects for one key take turns, because they share the session, and the cluster cannot tell them apart.
        self._has_turn = Signal()
        self._job_ended = Signal()
        # The earlier object for this key. It rests until the first write succeeds, and goes on if that fails.
        self._previous: EphemeralKey | None = None

    def start(self) -> Outcome[None]:
        runtime = self._runtime
        waiter = _Waiter(self._value)
        with runtime.locked():
            runtime.attach(self)
            self._waiters.append(waiter)
            self._take_turn()
        if not self._has_turn.is_set:
            runtime.background.submit(self._limit_wait_for_turn)
        return waiter.written

    def set(self, value: Data) -> Outcome[None]:
        waiter = _Waiter(to_bytes(value))
        with self._runtime.locked():
            if self._end:
                raise self._end._copy()
            self._waiters.append(waiter)
            self._schedule()
        return waiter.written

    def check_written(self, written: Outcome[None]) -> None:
        with self._runtime.locked():
            written.finish(Unknown(f"{self.key!r} is not written after {self.timeout:g} s; the client keeps trying"))
        written.result()

    def close(self) -> Signal:
        """Begins to delete the key, and returns the signal of the end."""
        with self._runtime.locked():
            if self._end is None:
                self._must_delete = True
            # A second call finishes one that was interrupted.
            self._stop(self._end or closed_error("ephemeral key"))
        return self._finished

    def superseded(self) -> None:
        self._stop(self._taken_over())

    def client_stopping(self, deadline: float) -> None:
        """Keeps the key until the session is closed."""

    def client_closed(self) -> None:
        self._must_delete = False
        self._stop(closed_error())
        self._finish()

    def _take_turn(self) -> None:
        if self._has_turn.is_set:
            return
        if self._end is None:
            current = self._runtime.ephemeral_keys.get(self.key)
            if current and (current._job or current._end or not current._has_started):
                current._job_ended.subscribe(self._take_turn)
                return
            self._previous = current
            self._runtime.ephemeral_keys[self.key] = self
        self._has_turn.set()
        self._schedule()

    def _limit_wait_for_turn(self) -> None:
        self._has_turn.wait(self.timeout)
        with self._runtime.mutex:
            if not self._has_turn.is_set:
                self._stop(NotProposed(f"an earlier write of {self.key!r} has no outcome yet", "TIMED_OUT"))

    def _pass_turn(self) -> None:
        job_ended, self._job_ended = self._job_ended, Signal()
        job_ended.set()

    def _resume(self, failed: "EphemeralKey") -> None:
        """Goes on after a later object has failed. That may have written its value under a newer session."""
        self._runtime.ephemeral_keys[self.key] = self
        if failed._session and self._session and failed._session.generation is self._session.generation:
            self._owners.update(failed._owners)
        self._schedule()

    def _taken_over(self) -> Rejected:
        return Rejected(f"somebody else has taken over {self.key!r}", "KEY_EXISTS")

    def _stop(self, reason: Error) -> None:
        self._end = self._end or reason
        self._stopped.set()
        self._refuse(self._waiters.copy(), reason)
        self._take_turn()
        self._schedule()

    def _refuse(self, waiters: list[_Waiter], error: Error) -> None:
        for waiter in waiters:
            if waiter.is_being_sent or waiter.is_in_doubt or waiter.written.is_set:
                # The caller gets `Unknown`, or has got it at its timeout, so the client may keep trying.
                self._value = waiter.value
                waiter.written.finish(Unknown(f"{self.key!r} may have changed: {error}"))
            else:
                waiter.written.finish(error)
            self._waiters.remove(waiter)

    def _end_attempt(self, error: Error | None = None) -> list[_Waiter]:
        """Returns the calls for which the attempt was made."""
        waiters = [waiter for waiter in self._waiters if waiter.is_being_sent]
        for waiter in waiters:
            waiter.is_being_sent = False
            waiter.is_in_doubt |= isinstance(error, Unknown)
        return waiters

    def _finish(self) -> None:
        if self._session:
            self._session.ended.unsubscribe(self._schedule)
        if self._runtime.ephemeral_keys.get(self.key) is self:
            del self._runtime.ephemeral_keys[self.key]
        previous, self._previous = self._previous, None
        if previous and not previous._finished.is_set:
            previous._resume(self)
        self._runtime.detach(self)
        self._finished.set()
        self._pass_turn()

    def _schedule(self) -> None:
        self._is_due = True
        current = self._runtime.ephemeral_keys.get(self.key)
        is_resting = not self._has_turn.is_set or (current is not None and current._previous is self)
        if not self._job and not is_resting and not self._finished.is_set and not self._runtime.closed.is_set:
            # In this order, an interrupt in between leaves a job that does nothing, instead of a wait for no job.
            job = object()
            self._runtime.background.submit(lambda: self._run(job))
            self._job = job

    def _run(self, job: object) -> None:
        runtime = self._runtime
        with runtime.mutex:
            if self._job is not job:
                return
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
            self._failed(error)
            runtime.closed.wait(retry_pause() if is_temporary(error) or not self._has_started else ERROR_PAUSE)
        with runtime.mutex:
            self._job = None
            self._pass_turn()
            if self._is_due:
                self._schedule()

    def _failed(self, error: Error) -> None:
        with self._runtime.mutex:
            # Without a session, no attempt was made, and the error concerns all calls.
            waiters = self._end_attempt(error) or self._waiters.copy()
            if error.code == SESSION_NOT_FOUND:
                return
            # The first write is the program's own call, so it reports an outage, too.
            if not self._has_started or not is_temporary(error):
                self._refuse(waiters, error)
            if not self._has_started:
                self.close()
        is_dropped = bool(waiters) and not is_temporary(error)
        if self._has_started and not is_dropped and not self._runtime.closed.is_set:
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
            value = self._waiters[-1].value if self._waiters else self._value
            for waiter in self._waiters:
                waiter.is_being_sent = True
            if self._session and self._session.generation is not session.generation:
                self._cluster_changed(self._session.generation.replacements != session.generation.replacements)
            self._session = session
            session.ended.subscribe(self._schedule)
        if self._has_started:
            self._owners.add(session.id)
            if not self._rewrite(session, value):
                return
        else:
            self._write_first(session, value)
        with runtime.mutex:
            self._has_started = True
            self._owners = {session.id}
            self._value = value
            if self._previous and self._end is None:
                self._previous.superseded()
                self._previous._finish()
                self._previous = None
            for waiter in self._end_attempt():
                waiter.written.finish(None)
                self._waiters.remove(waiter)

    def _cluster_changed(self, is_replaced: bool) -> None:
        if is_replaced:
            # The new cluster may give the same ids to other clients.
            self._owners.clear()

    def _write_first(self, session: Session, value: bytes) -> None:
        """Replaces an earlier run of the program. Later writes never replace a successor."""
        name = os.urandom(16)
        try:
            response = session.write("Kv/Txn", {"txn": {"then": self._put(session, value)}}, name, self._stopped)
        except Unknown:
            self._undecided = name
            self._owners.add(session.id)
            raise
        self._owners.add(session.id)
        self._note_written(session, value, get_int(response["header"], "revision"))

    def _note_written(self, session: Session, value: bytes, revision: int) -> None:
        """Tells a subclass of a successful write."""

    def _rewrite(self, session: Session, value: bytes) -> bool:
        """Makes every write but the first. Returns false if the key has changed meanwhile, or is lost."""
        current = _kv.get(session.call(), self.key)
        if current and current.owner not in self._owners:
            self._give_up(self._taken_over())
            return False
        if self._if_unchanged(session, current.mod_revision if current else 0, self._put(session, value)) is None:
            self._is_due = True
            return False
        return True

    def _put(self, session: Session, value: bytes) -> list[Json]:
        return [{"put": {"key": encode(self.key), "value": encode(value), "owner": str(session.id)}}]

    def _if_unchanged(self, session: Session, mod_revision: int, operations: list[Json]) -> int | None:
        """Executes the operations if the key still has that revision. Returns the new revision, or else None."""
        txn = {"compare": [{"range": key_range(self.key), "mod_revision": str(mod_revision)}], "then": operations}
        response = session.write_until_decided("Kv/Txn", {"txn": txn})
        return get_int(response["header"], "revision") if response.get("result", {}).get("succeeded") else None

    def _give_up(self, reason: Error) -> None:
        logger.warning("%s", reason)
        with self._runtime.mutex:
            self._end_attempt()
            self._stop(reason)

    def _delete(self) -> None:
        for owner in self._owners:
            if self._undecided:
                # This uses up the first write's idempotency key, so that a delayed copy has no effect.
                self._delete_if_owned(owner, self._undecided)
            if self._must_delete and not self._previous:
                self._delete_if_owned(owner, os.urandom(16))

    def _delete_if_owned(self, owner: int, idempotency_key: bytes) -> None:
        keys = key_range(self.key)
        conditions = [{"range": keys, "owner": str(owner)}]
        if self._previous:
            # The key is the earlier object's. This condition never holds, so only the idempotency key is used up.
            conditions.append({"range": keys, "op": "LESS", "version": "0"})
        txn = {"compare": conditions, "then": [{"delete": {"range": keys}}]}
        session = self._session
        assert session, "a key has owners only after an attempt"
        while True:
            try:
                session.call().write("Kv/Txn", {"txn": txn}, idempotency_key)
                return
            except Error as error:
                if session.ended.is_set or error.code == SESSION_NOT_FOUND:
                    # The key ends with its session.
                    return
                if not is_temporary(error):
                    if self._has_started:
                        raise
                    return
                self._runtime.closed.wait(retry_pause())
