"""`Registry.Register` by an ephemeral key, and a watch for the changes of operators."""

import collections
import dataclasses
from typing import NamedTuple

from .._call import Call
from .._concurrency import Outcome, Signal, logger, start_thread
from .._ephemeral import EphemeralKey
from .._errors import Error, NotProposed, Rejected, Unknown
from .._registry import Health, Instance, as_draining, encode_instance, parse_instance
from .._runtime import Runtime
from .._session import ERROR_PAUSE, Session
from .._types import Record, parse_event, parse_record
from .._watch import WatchStream
from .._wire import Data, Json, get_int, key_range

# Seconds for which a write waits for the watch to report a change. This outlasts a silent member.
_CATCH_UP_TIMEOUT = 10.0


class _Change(NamedTuple):
    revision: int
    # None if the key is absent.
    record: Record | None
    # The cause of a deletion. None if the key was only found missing, as after a compaction.
    cause: str | None = None


class _RecordStream(WatchStream[_Change]):
    def __init__(self, session: Session, key: bytes, after: int) -> None:
        super().__init__(lambda: session.runtime.transport, {"range": key_range(key), "resync": True})
        self.generation = session.generation
        self.next_revision = after + 1
        self._resync: Record | None = None

    def restart(self) -> None:
        # The session has ended, too. Under the next one, the key is read and watched again.
        self.close()

    def request(self, call: Call) -> Json:
        self._resync = None
        return super().request(call)

    def handle(self, message: Json) -> None:
        page = message.get("frame", {}).get("resync")
        if page is None:
            super().handle(message)
            return
        for record in page.get("records", []):
            self._resync = parse_record(record)
        if page.get("last"):
            self.items.append(_Change(get_int(page, "revision"), self._resync))
            self._resync = None
            self.next_revision = get_int(page, "revision") + 1

    def handle_events(self, events: Json) -> None:
        for event in map(parse_event, events.get("events", [])):
            if event.deleted:
                self.items.append(_Change(event.revision, None, event.cause))
            else:
                self.items.append(_Change(event.revision, event.record))


class InstanceKey(EphemeralKey):
    """A key whose writes respect an operator's override of the health, or deregistration.

    A thread watches the key, and queues its changes. The background job takes them in, and writes only on the condition
    that it has seen the latest one.

    If another process takes the key, the instance returns when the key is free. A caller who tries to write meanwhile
    is told that the registration has ended, and then it does not return.
    """

    def __init__(self, runtime: Runtime, key: Data, value: Data) -> None:
        super().__init__(runtime, key, value)
        self._changes: collections.deque[_Change] = collections.deque()
        self._stream: _RecordStream | None = None
        # Set by a change, and by the end of the registration.
        self._wake = Signal()
        # The state of the key at the revision `_seen`.
        self._known: Record | None = None
        self._seen = 0
        # The owners and values of the writes since then that may have succeeded without a response.
        self._unconfirmed: set[tuple[int, bytes]] = set()
        # The session that owned the key before it was found missing for an unknown reason.
        self._missing_owner: int | None = None
        # The record as an operator has written it. Only its health and reason count.
        self._override: Instance | None = None
        self._is_replaced = False
        self._must_read = False

    @property
    def is_registered(self) -> bool:
        with self._runtime.locked():
            session = self._session
            known = self._known
            return bool(not self._end and session and not session.ended.is_set and known and known.owner == session.id)

    def start(self) -> Outcome[None]:
        self._runtime.attach_work(self)
        return super().start()

    def client_stopping(self, deadline: float) -> None:
        self._schedule()

    def _stop(self, reason: Error) -> None:
        super()._stop(reason)
        self._wake.set()

    def _resume(self, failed: EphemeralKey) -> None:
        # That value is no operator's override.
        self._unconfirmed.update((owner, failed._value) for owner in failed._owners)
        super()._resume(failed)

    def _cluster_changed(self, is_replaced: bool) -> None:
        super()._cluster_changed(is_replaced)
        self._stop_watch()
        self._must_read = True
        if is_replaced:
            self._known = self._missing_owner = None
            self._seen = 0
            self._unconfirmed.clear()

    def _stop_watch(self) -> None:
        if self._stream:
            self._finished.unsubscribe(self._stream.close)
            self._stream.close()
        self._changes.clear()

    def _start_watch(self, session: Session) -> None:
        with self._runtime.mutex:
            self._stop_watch()
            stream = self._stream = _RecordStream(session, self.key, self._seen)
            self._finished.subscribe(stream.close)
        try:
            start_thread("registration", lambda: self._watch(stream))
        except RuntimeError as error:
            raise Unknown(f"cannot watch {self.key!r}: {error}") from error

    def _watch(self, stream: _RecordStream) -> None:
        while not stream.closed.is_set:
            try:
                for change in stream:
                    with self._runtime.mutex:
                        if self._end is None and not stream.closed.is_set:
                            self._changes.append(change)
                            self._wake.set()
                            self._schedule()
            except Error as error:
                if not stream.closed.wait(ERROR_PAUSE):
                    self._runtime.transport.retry_log.write("cannot watch %r, and will try again: %s", self.key, error)

    def _rewrite(self, session: Session, value: bytes) -> bool:
        if self._must_read:
            self._read_again(session)
            self._must_read = False
        self._wake.clear()
        while self._changes:
            if reason := self._apply(self._changes.popleft()):
                self._give_up(reason)
                return False
        if self._is_replaced:
            if self._waiters:
                self._give_up(self._taken_over())
            return False
        if self._missing_owner == session.id:
            # Only a deregistration explains that a session outlives its key.
            self._confirm(session)
            self._give_up(self._deregistered())
            return False
        if self._end is None and self._write_known(session, self._lowered(value)):
            return True
        self._is_due = True
        if self._end is None and not self._wake.wait(_CATCH_UP_TIMEOUT):
            self._read_again(session)
        return False

    def _deregistered(self) -> Rejected:
        return Rejected(f"an operator has deregistered {self.key!r}", "KEY_NOT_FOUND")

    def _confirm(self, session: Session) -> None:
        """Raises if the key may be missing because its session has expired, or because of a failover."""
        try:
            response = session.call().repeatable("Sessions/KeepAlive", {"session": str(session.id)})
        except Error as error:
            session.check_error(error)
            raise
        session.check_cluster(response)
        if session.ended.is_set or not get_int(response, "valid_for_ms"):
            raise NotProposed("the cluster has not confirmed the session", "UNAVAILABLE")

    def _write_known(self, session: Session, wanted: Instance) -> bool:
        """Writes the record, unless the key has a change that was not taken in."""
        known = self._known
        if known and known.owner == session.id and parse_instance(known) == wanted:
            # An unchanged record causes no event. For a caller, the transaction still confirms what is known.
            return not self._waiters or self._if_unchanged(session, known.mod_revision, []) is not None
        value = encode_instance(wanted)
        try:
            revision = self._if_unchanged(session, known.mod_revision if known else 0, self._put(session, value))
        except Error:
            self._unconfirmed.add((session.id, value))
            raise
        if revision is None:
            return False
        self._note_written(session, value, revision)
        return True

    def _read_again(self, session: Session) -> None:
        """Finds a change that is not in the watch's history, for example because the cluster was founded anew."""
        response = session.call().read("Kv/Range", {"range": key_range(self.key)})
        revision = get_int(response["header"], "revision")
        if revision <= self._seen:
            self._known = None
            self._seen = 0
        if reason := self._apply(_Change(revision, next(map(parse_record, response.get("records", [])), None))):
            self._give_up(reason)
        else:
            self._start_watch(session)

    def _note_written(self, session: Session, value: bytes, revision: int) -> None:
        # A cluster that was founded anew has lower revisions.
        needs_watch = not self._has_started or revision <= self._seen
        self._known = Record(self.key, value, mod_revision=revision, owner=session.id)
        self._seen = revision
        self._unconfirmed.clear()
        if needs_watch:
            self._start_watch(session)

    def _apply(self, change: _Change) -> Error | None:
        """Takes a change in. Returns the reason if it ends the registration."""
        if change.revision <= self._seen:
            return None
        if change.cause == "request" and not self._is_replaced:
            return self._deregistered()
        record = change.record
        known = self._known
        if known and record is None and change.cause is None:
            self._missing_owner = known.owner
        if record is None or record.owner in self._owners:
            self._is_replaced = False
        # A resync may show an old record, because a failover has lost later writes.
        if record and record.mod_revision > self._seen and (record.owner, record.value) not in self._unconfirmed:
            # An operator's change keeps the owner.
            if known is None or record.owner != known.owner:
                self._is_replaced = True
                logger.warning("another process has registered %r; this one returns when the key is free", self.key)
            elif not self._is_replaced:
                self._override = parse_instance(record)
        if (record and record.mod_revision) != (known and known.mod_revision):
            self._unconfirmed.clear()
        self._known = record
        self._seen = change.revision
        return None

    def _lowered(self, value: bytes) -> Instance:
        """Returns the instance's own record, with the operator's health if that is worse."""
        own = parse_instance(Record(self.key, as_draining(self.key, value) if self._runtime.stopping.is_set else value))
        assert own, "a registration writes only valid instances"
        override = self._override
        best_first = list(Health)
        if override is None or best_first.index(override.health) <= best_first.index(own.health):
            return own
        return dataclasses.replace(own, health=override.health, health_reason=override.health_reason)
