"""The membership in a pool: joining, running the program's work on shards, and leaving.

Each shard has at most one activity at a time: a `Job` of the program, or a request to the cluster. When an activity
ends or the stream reports a change, `PoolMember.advance` chooses the next one. So work never runs twice at once, and a
shard is released only after its work has returned.
"""

import enum
import math
import os
from collections.abc import Callable
from typing import Protocol

from ._concurrency import Outcome, Signal, Workers, logger, now, retry_pause, start_thread
from ._errors import (
    Closed,
    Error,
    Fenced,
    Invalid,
    NotHeld,
    Rejected,
    Unknown,
    closed_error,
    is_temporary,
    shutdown_error,
)
from ._fallback import pool as fallback
from ._runtime import Core
from ._session import ERROR_PAUSE, SESSION_NOT_FOUND, HoldState, Session
from ._stream import SessionStream
from ._types import Guard
from ._wire import Data, Json, encode, get_int, get_name, seconds, to_name

DRAIN_TIMEOUT = 30.0
# Seconds before a function of the program is called again, if it has returned or failed although it is still needed.
RESTART_PAUSE = 1.0


class _Role(enum.Enum):
    NONE = enum.auto()
    PREPARING = enum.auto()
    OWNER = enum.auto()


class _Slot:
    """A shard that concerns this member."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.role = _Role.NONE
        self.epoch = 0
        # The highest epoch that was asked to drain, and the highest whose release the cluster has answered.
        self.drained_epoch = 0
        self.released_epoch = 0
        self.owes_ready = False
        self.is_prepared = False
        self.job: Job | None = None
        self.has_request = False


class Job:
    """One call of the program's `work`, or without `hold` of its `prepare`.

    A runner calls `may_begin`, the program's function, and `returned`. If that is true, it waits for `stop` for up to
    `RESTART_PAUSE`. At last it calls `finish`.
    """

    def __init__(self, member: "PoolMember", slot: _Slot, hold: HoldState | None) -> None:
        self._member = member
        self._slot = slot
        self._runtime = member.runtime
        self.shard = slot.name
        self.hold = hold
        self.stop = Signal()
        self.is_prepared = False
        self._returned = Signal()
        if hold:
            hold.lost.subscribe(self.stop.set)
            self.stop.subscribe(hold.stop.set)

    def __str__(self) -> str:
        return f"{'work on' if self.hold else 'preparing for'} shard {self.shard!r} of {self._member.pool!r}"

    def may_begin(self, owner: object) -> bool:
        with self._runtime.locked():
            if self.stop.is_set or (self.hold and not self.hold.valid_for()):
                return False
            if self.hold:
                self._runtime.running_work[self._returned] = owner
            return True

    def is_expected(self, error: Exception) -> bool:
        """Returns whether an exception of the program is just the way in which it noticed the loss."""
        return isinstance(error, NotHeld | Fenced | Closed) and self.stop.is_set

    def returned(self) -> bool:
        """Returns whether the function has ended although it is still needed."""
        with self._runtime.locked():
            is_needed = not self.stop.is_set and not self.is_prepared
            if self.hold:
                self.hold.lost.unsubscribe(self.stop.set)
                self.hold.lose("released")
            self._runtime.running_work.pop(self._returned, None)
            self._returned.set()
            return is_needed

    def finish(self) -> None:
        with self._runtime.locked():
            self._slot.job = None
            self._slot.is_prepared = self.is_prepared and not self.stop.is_set
            self.stop.set()
            self._member.advance(self._slot)


class Runner(Protocol):
    has_prepare: bool

    def start(self, job: Job) -> None:
        """Runs a job elsewhere. Raises `RuntimeError` if that is impossible."""

    def has_ended(self) -> bool:
        """Returns whether no job can run or finish any more, because its event loop is closed."""

    def is_inside_job(self) -> bool:
        """Returns whether the caller is a job, which must not wait for its own end."""


class _MemberStream(SessionStream):
    method = "Pools/FollowMember"


class PoolMember:
    needs_session = True

    def __init__(self, core: Core, pool: Data, instance: Data, address: str, zone: str, runner: Runner) -> None:
        if not isinstance(address, str) or not isinstance(zone, str):
            raise TypeError("address and zone must be str")
        self.runtime = core.runtime()
        self._failures = core.failures
        # Whether `start` waits through an outage.
        self.waits_for_cluster = False
        self.pool = to_name(pool)
        self._instance = to_name(instance)
        self._names = {"pool": encode(pool), "instance": encode(instance)}
        self._properties = {"address": address, "zone": zone}
        self._runner = runner
        # Starting a thousand threads takes too long for the mutex.
        self._starter = Workers("shard-starter", 1)
        self._slots: dict[str, _Slot] = {}
        # The session under which the instance last joined.
        self._session: Session | None = None
        self.is_member = False
        self._started = Outcome[None]()
        self._may_have_joined = False
        self._is_leaving = False
        self._has_follower = self._has_leaver = False
        self._slots_changed = Signal()
        # No job begins any more.
        self._stopped = Signal()
        self._drain_deadline = math.inf
        self._work_ended = Signal()
        self._follower_may_end = Signal()
        self._follower_ended = Signal()
        self._left = Signal()

    def __str__(self) -> str:
        return f"{self._instance!r} in {self.pool!r}"

    def start(self) -> Outcome[None]:
        runtime = self.runtime
        with runtime.locked():
            # The cluster would take both for the same member, because they share the session.
            previous = runtime.pool_members.get((self.pool, self._instance))
            if previous and not previous._is_leaving:
                raise Invalid(f"this client has already joined as {self}")
            runtime.attach_work(self)
            self._failures.pop(str(self), None)
            start_thread("pool", lambda: self._run(previous))
            runtime.pool_members[self.pool, self._instance] = self
            runtime.periodic_checks.add(self._check_runner)
        return self._started

    def leave(self, drain: float) -> tuple[Signal, float]:
        """Begins to leave. Returns the signal of the end, and the time for which the caller should wait for it."""
        seconds("drain", drain)
        with self.runtime.locked():
            # Until the thread runs, each call starts one, because an interrupt may have prevented that.
            if not self._has_leaver and not self.runtime.closed.is_set:
                self._is_leaving = True
                self._drain_deadline = min(self._drain_deadline, now() + drain)
                try:
                    start_thread("pool-leave", self._leave)
                except RuntimeError:
                    # The interpreter is exiting. The instance leaves with its session.
                    self._stop()
                    self._work_ended.set()
                    return self._left, 0
        return self._left, 0 if self._runner.is_inside_job() else drain + 2 * self.runtime.settings.timeout

    def client_stopping(self, deadline: float) -> None:
        self._started.finish(shutdown_error())
        self.runtime.running_work[self._work_ended] = self
        self.runtime.cleanups.add(self._left)
        # The other half of the time is for the work on shards that have not moved by then.
        self._drain_deadline = min(self._drain_deadline, (now() + deadline) / 2)
        self.leave(math.inf)

    def client_closed(self) -> None:
        self._work_ended.set()
        self._is_leaving = True
        self.is_member = False
        self._stop()
        unknown = Unknown(f"the client was closed while {self} was joining")
        self._started.finish(unknown if self._may_have_joined else closed_error())
        if self.runtime.is_abandoned:
            self._starter.abandon()
        else:
            self._starter.close()
        self._left.set()

    # Joining and following

    def _run(self, previous: "PoolMember | None") -> None:
        with self.runtime.mutex:
            if self._has_leaver:
                return
            self._has_follower = True
        try:
            if previous and not previous._left.wait(self.runtime.settings.timeout):
                self._started.finish(None)
                previous._left.wait()
            last_error = ""
            while not self._is_leaving:
                try:
                    self._follow(self._join())
                    last_error = ""
                    self._stopped.wait(retry_pause())
                except Error as error:
                    self._failed(error)
                    if not self._is_leaving and error.message != last_error and error.code != SESSION_NOT_FOUND:
                        logger.warning("%s is not a member, and will try again: %s", self, error)
                    last_error = error.message
                    is_brief = is_temporary(error) or error.code == SESSION_NOT_FOUND
                    self._stopped.wait(retry_pause() if is_brief else ERROR_PAUSE / 2)
        finally:
            self._started.finish(Error(f"{self} could not join"))
            self._follower_ended.set()

    def _failed(self, error: Error) -> None:
        may_pass = self.waits_for_cluster and (is_temporary(error) or error._awaits_new_file)
        if error.reason == "INSTANCE_IN_USE":
            self._started.finish(None)
        elif error.code != SESSION_NOT_FOUND and not may_pass and not self._started.is_set:
            self.leave(0)
            self._started.finish(error)

    def _identity(self, session: Session) -> Json:
        return {**self._names, "session": str(session.id)}

    def _join(self) -> Session:
        session = self.runtime.session()
        session.check_cluster(self._send_join(session))
        with self.runtime.mutex:
            self._session = session
            self.is_member = not session.ended.is_set
        self._started.finish(None)
        return session

    def _send_join(self, session: Session) -> Json:
        request = self._identity(session) | self._properties
        key = os.urandom(16)
        self._may_have_joined = True
        try:
            return session.write("Pools/Join", request, key, self._stopped)
        except Unknown as error:
            self._failed(error)
        # The instance can leave only when no copy of this request can take effect any more.
        return session.write_until_decided("Pools/Join", request, key)

    def _follow(self, session: Session) -> None:
        """Applies the stream, until the instance is no longer a member under this session."""
        stream = _MemberStream(session, self._identity(session))
        with self.runtime.mutex:
            session.on_valid.add(self._advance_all)
        session.ended.subscribe(stream.close)
        self._follower_may_end.subscribe(stream.close)
        try:
            for message in stream:
                session.check_cluster(message)
                with self.runtime.mutex:
                    self._handle(message)
                if not message.get("is_member"):
                    return
        except Error as error:
            session.check_error(error)
            raise
        finally:
            stream.close()
            session.ended.unsubscribe(stream.close)
            self._follower_may_end.unsubscribe(stream.close)
            with self.runtime.mutex:
                session.on_valid.discard(self._advance_all)
                self.is_member = False
                self._handle({"whole": True})

    def _handle(self, message: Json) -> None:
        reports = [(get_name(report, "shard"), report) for report in message.get("shards", [])]
        if message.get("whole"):
            reports += [(name, {"lost": "UNOBSERVED"}) for name in self._slots.keys() - {name for name, _ in reports}]
        # All reports are noted first, so that no work begins on a shard that the same message takes away again.
        for name, report in reports:
            if name not in self._slots:
                self._slots[name] = _Slot(name)
            self._note(self._slots[name], report)
        for name, _ in reports:
            if slot := self._slots.get(name):
                self.advance(slot)

    def _note(self, slot: _Slot, report: Json) -> None:
        slot.epoch = get_int(report, "owned_epoch") or get_int(report, "draining_epoch")
        slot.role = _Role.OWNER if slot.epoch else _Role.PREPARING if "preparing" in report else _Role.NONE
        slot.owes_ready = slot.role is _Role.PREPARING
        slot.is_prepared = slot.is_prepared and slot.owes_ready
        if "draining_epoch" in report:
            slot.drained_epoch = slot.epoch
        job = slot.job
        if job is None:
            return
        if job.hold is None:
            if slot.role is _Role.NONE:
                job.stop.set()
        elif job.hold.guard.token != slot.epoch:
            job.hold.lose(str(report.get("lost", "unobserved")).lower())
            job.stop.set()
        elif slot.epoch == slot.drained_epoch:
            job.stop.set()

    # Activities

    def _advance_all(self) -> None:
        for slot in list(self._slots.values()):
            self.advance(slot)

    def advance(self, slot: _Slot) -> None:
        """Begins the next activity of a shard, unless one is under way."""
        self._slots_changed.set()
        session = self._session
        if slot.job or slot.has_request or session is None:
            return
        if slot.role is _Role.NONE:
            self._slots.pop(slot.name, None)
        elif self._stopped.is_set or session.ended.is_set:
            pass
        elif slot.role is _Role.PREPARING:
            if slot.owes_ready and self._runner.has_prepare and not slot.is_prepared:
                self._start_job(slot, None)
            elif slot.owes_ready:
                slot.owes_ready = slot.is_prepared = False
                self._start_request(slot, lambda: self._send_ready(session, slot))
        elif slot.epoch == slot.drained_epoch:
            # The epoch is released even if the move was cancelled meanwhile. An earlier `Release` could still arrive.
            if (epoch := slot.epoch) != slot.released_epoch:
                self._start_request(slot, lambda: self._send_release(session, slot, epoch))
        elif session.valid_for():
            self._start_job(slot, HoldState(session, Guard("shard", slot.name, slot.epoch, self.pool)))

    def _start_job(self, slot: _Slot, hold: HoldState | None) -> None:
        job = slot.job = Job(self, slot, hold)

        def start() -> None:
            try:
                self._runner.start(job)
            except RuntimeError as error:
                logger.error("%s cannot begin, so the instance leaves the pool: %s", job, error)
                self._failures[str(self)] = f"{self} has left, because {job} could not begin: {error}"
                with self.runtime.mutex:
                    self._stop()
                job.returned()
                job.finish()
                self.leave(0)

        self._starter.submit(start)

    def _start_request(self, slot: _Slot, send: Callable[[], None]) -> None:
        def run() -> None:
            try:
                send()
            except Error as error:
                if not self._stopped.wait(ERROR_PAUSE) and self.is_member:
                    log = self.runtime.transport.retry_log
                    log.write("%s cannot report on shard %r, and will try again: %s", self, slot.name, error)
            with self.runtime.mutex:
                slot.has_request = False
                self.advance(slot)

        slot.has_request = True
        self.runtime.background.submit(run)

    def _send_ready(self, session: Session, slot: _Slot) -> None:
        try:
            self._send(session, "Pools/Ready", {"shards": [encode(slot.name)]})
        except Error:
            with self.runtime.mutex:
                slot.owes_ready = slot.role is _Role.PREPARING
            raise

    def _send_release(self, session: Session, slot: _Slot, epoch: int) -> None:
        self._send(session, "Pools/Release", {"shards": [{"shard": encode(slot.name), "epoch": str(epoch)}]})
        slot.released_epoch = epoch

    def _send(self, session: Session, method: str, fields: Json) -> None:
        try:
            session.write_until_decided(method, self._identity(session) | fields)
        except Error as error:
            # In these cases the state has changed, and the stream reports how.
            if not session.ended.is_set and not (isinstance(error, Rejected) and error.code == "POOL"):
                raise

    # Leaving

    def _check_runner(self) -> None:
        if not self._runner.has_ended():
            return
        if self._session and not self._is_leaving:
            self._session.warn("%s leaves, because its event loop is closed", self)
            self._failures[str(self)] = f"{self} has left, because its event loop is closed"
        self._stop()
        for job in [slot.job for slot in self._slots.values() if slot.job]:
            job.returned()
            job.finish()
        self.leave(0)

    def _stop(self) -> None:
        self._stopped.set()
        for slot in list(self._slots.values()):
            if slot.job:
                slot.job.stop.set()
        self._slots_changed.set()

    def _leave(self) -> None:
        runtime = self.runtime
        with runtime.mutex:
            if self._has_leaver:
                return
            self._has_leaver = True
        try:
            self._drain()
        except Error as error:
            logger.debug("%s leaves without draining: %s", self, error)
        with runtime.mutex:
            self._stop()
        # The stream stays open until here, so that work which is finishing still learns of a loss.
        while self._has_slot(lambda slot: slot.job is not None) and not runtime.closed.is_set:
            self._slots_changed.wait(ERROR_PAUSE)
        self._work_ended.set()
        self._follower_may_end.set()
        # A `Join` without an outcome could otherwise arrive after `Leave`.
        if self._has_follower:
            self._follower_ended.wait()
        while self._session and not self._session.ended.is_set:
            try:
                self._send(self._session, "Pools/Leave", {})
                break
            except Error as error:
                # Giving up would leave the instance with shards on which nobody works, for as long as the client lives.
                runtime.transport.retry_log.write("%s cannot leave, and will try again: %s", self, error)
                self._session.ended.wait(ERROR_PAUSE)
        with runtime.mutex:
            if runtime.pool_members.get((self.pool, self._instance)) is self:
                del runtime.pool_members[self.pool, self._instance]
            runtime.detach(self)
            runtime.periodic_checks.discard(self._check_runner)
        if not runtime.is_abandoned:
            self._starter.close()
        self._left.set()

    def _drain(self) -> None:
        """Lets the cluster move the shards. The stream reports each move, so the request need not wait."""
        session = self._session
        # Without a valid session, the work has stopped already.
        with self.runtime.mutex:
            if session is None or not self.is_member or not session.valid_for():
                return
        has_asked = False
        next_look = 0.0
        while (left := self._drain_deadline - now()) > 0 and not self._stopped.is_set:
            if now() >= next_look:
                call = session.call(min(left, self.runtime.settings.timeout), session.ended)
                if call.needs_fallback():
                    if not has_asked:
                        fallback.begin_drain(call, self._names)
                    is_finished = not fallback.has_successor(call, self._names)
                else:
                    is_finished = bool(call.write("Departures/Depart", self._identity(session)).get("finished"))
                if is_finished:
                    return
                has_asked = True
                next_look = now() + ERROR_PAUSE
            if not self._has_slot(lambda slot: slot.role is _Role.OWNER):
                return
            self._slots_changed.wait(min(next_look, self._drain_deadline) - now())

    def _has_slot(self, condition: Callable[[_Slot], bool]) -> bool:
        with self.runtime.mutex:
            self._slots_changed.clear()
            return any(map(condition, self._slots.values()))
