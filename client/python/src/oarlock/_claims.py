"""Locks and elections: the program's requests, the claims that stand for them in the cluster, and their cleanup.

A `LockRequest` is one call of the program. It has one `_Claim` at a time, and takes a new one after an unknown outcome
or under a new session. Two sources report a claim's state, the response to `Acquire` and the session's stream, and the
higher revision counts. The client releases or cancels every claim that exists and that no request wants. That one rule
handles all races, such as an `Acquire` that arrives after its caller has given up.

Waiting needs no thread: background jobs change the state and set `LockRequest.changed`, and the caller's own thread or
task takes the grant with `LockRequest.poll`.
"""

import collections
import enum
import itertools
import logging
import math

from ._blocks import BlockTracker
from ._call import Call
from ._concurrency import Signal, logger, now, retry_pause, start_thread
from ._errors import Error, NotHeld, NotProposed, Rejected, Taken, Unknown, closed_error, is_temporary, shutdown_error
from ._lock_queries import ReleaseRequestWatch
from ._lock_specs import LockSpec
from ._runtime import Runtime
from ._session import ERROR_PAUSE, SESSION_NOT_FOUND, HoldState, Session
from ._stream import SessionStream
from ._types import Guard
from ._wire import Data, Json, encode, get_int, get_name, revision_of, seconds


class _State(enum.Enum):
    # The claim does not exist yet, or no longer.
    ABSENT = enum.auto()
    WAITING = enum.auto()
    HOLDING = enum.auto()


class _Claim:
    def __init__(self, table: "ClaimTable", number: int, name: str, request: "LockRequest | None") -> None:
        self.table = table
        self.number = number
        self.name = name
        # The request that wants the claim. Once this is None, it stays None.
        self.request = request
        self.unwanted = Signal()
        # Whether the call of `Acquire` has ended. Until then, the claim's absence means nothing.
        self.is_answered = request is None
        self.state = _State.ABSENT
        self.token = 0
        # The revision at which `state` was true.
        self.revision = 0
        self.is_being_removed = False
        # Set when the claim is unwanted, and known to be gone.
        self.removed = Signal()

    @property
    def fields(self) -> Json:
        return {
            "name": encode(self.name),
            "claim": {"session": str(self.table.session.id), "request": str(self.number)},
        }

    def note(self, revision: int, state: _State, token: int = 0) -> bool:
        """Records a state, unless a later one is known."""
        if revision < self.revision:
            return False
        self.revision = revision
        self.state = state
        self.token = token
        return True


class _ClaimStream(SessionStream):
    method = "Locks/FollowSession"


class ClaimTable:
    """The claims of one session. Methods need the runtime's mutex, except those that run in a thread of their own."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self._runtime = session.runtime
        self._claims: dict[int, _Claim] = {}
        self._numbers = itertools.count(1)
        self._stream_revision = 0
        # Removed claims that the stream may still report as present, which would cause needless releases.
        self._removed: collections.deque[_Claim] = collections.deque()
        start_thread("claims", self._follow)
        session.on_valid.add(self._wake_holders)
        session.ended.subscribe(self._session_ended)

    @staticmethod
    def of(session: Session) -> "ClaimTable":
        runtime = session.runtime
        if runtime.claims is None or runtime.claims.session is not session:
            runtime.claims = ClaimTable(session)
        return runtime.claims

    def add(self, request: "LockRequest") -> _Claim:
        claim = _Claim(self, next(self._numbers), request.spec.name, request)
        self._claims[claim.number] = claim
        return claim

    def has_waiter(self, name: str) -> bool:
        return any(claim.name == name and claim.state is _State.WAITING for claim in self._claims.values())

    def pending_removal(self, name: str) -> Signal | None:
        """Returns the end of a release or cancellation of this lock that is under way."""
        claims = (claim for claim in self._claims.values() if claim.name == name and claim.is_being_removed)
        return next((claim.removed for claim in claims if not claim.removed.is_set), None)

    def give_up(self, claim: _Claim) -> None:
        claim.request = None
        claim.unwanted.set()
        self.judge(claim)

    def judge(self, claim: _Claim) -> None:
        """Acts on the claim's current state."""
        if self.session.ended.is_set:
            claim.removed.set()
        elif claim.request is not None:
            if claim.is_answered:
                claim.request.claim_changed(claim)
        elif claim.is_being_removed:
            # The removal judges the claim again when it is done.
            pass
        elif claim.state is not _State.ABSENT:
            # In this order, an interrupt in between causes a second removal, instead of none.
            self._runtime.background.submit(lambda: self._remove(claim))
            claim.is_being_removed = True
        elif claim.is_answered:
            # If a delayed `Acquire` still creates the claim, the stream reports one that the table lacks.
            claim.removed.set()
            self._removed.append(claim)
            self._forget_removed()

    def _forget_removed(self) -> None:
        while self._removed and self._removed[0].revision <= self._stream_revision:
            claim = self._removed.popleft()
            if claim.state is _State.ABSENT and self._claims.get(claim.number) is claim:
                del self._claims[claim.number]

    def _wake_holders(self) -> None:
        for claim in self._claims.values():
            if claim.request and claim.state is _State.HOLDING:
                claim.request.changed.set()

    def _session_ended(self) -> None:
        for claim in self._claims.copy().values():
            claim.removed.set()
            if claim.request:
                claim.request.claim_lost(claim, "expired")
        self._claims.clear()
        self._removed.clear()

    def _follow(self) -> None:
        session = self.session
        stream = _ClaimStream(session, {"session": str(session.id), "secret": session.secret})
        session.ended.subscribe(stream.close)
        while not session.ended.is_set:
            try:
                for message in stream:
                    session.check_cluster(message)
                    with self._runtime.mutex:
                        if not session.ended.is_set:
                            self._handle(message)
            except Error as error:
                session.check_error(error)
                if not session.ended.is_set:
                    self._stream_failed(error)
                    session.ended.wait(ERROR_PAUSE)

    def _stream_failed(self, error: Error) -> None:
        log = self._runtime.transport.retry_log
        log.write("cannot follow the locks of session %d: %s", self.session.id, error, level=logging.ERROR)
        with self._runtime.mutex:
            # Without the stream, no waiter would learn of its grant.
            for claim in self._claims.copy().values():
                if claim.request and claim.state is _State.WAITING:
                    claim.request.fail(error)

    def _handle(self, message: Json) -> None:
        revision = revision_of(message)
        changed: dict[_Claim, None] = {}
        if message.get("whole"):
            changed = {claim: None for claim in self._claims.values() if claim.note(revision, _State.ABSENT)}
        for report in message.get("claims", []):
            number = get_int(report, "request")
            claim = self._claims.get(number)
            if claim is None:
                claim = self._claims[number] = _Claim(self, number, get_name(report, "name"), None)
            state = _State.HOLDING if "token" in report else _State.WAITING if "waiting" in report else _State.ABSENT
            if claim.note(revision, state, get_int(report, "token")):
                changed[claim] = None
            # A loss is final, even if the same message reports that the claim waits or holds again.
            if "lost" in report and claim.request:
                claim.request.claim_lost(claim, str(report["lost"]).lower())
        if changed:
            self._stream_revision = max(self._stream_revision, revision)
        for claim in changed:
            self.judge(claim)
        self._forget_removed()

    def _remove(self, claim: _Claim) -> None:
        """Releases or cancels a claim. Runs in the background."""
        with self._runtime.mutex:
            token = claim.token
            known_revision = claim.revision
        try:
            removed_at = self._release_or_cancel(claim, token)
        except Error as error:
            if not self.session.ended.is_set:
                self._runtime.transport.retry_log.write("cannot release %r, and will try again: %s", claim.name, error)
                self.session.ended.wait(ERROR_PAUSE)
            removed_at = None
        with self._runtime.mutex:
            claim.is_being_removed = False
            if removed_at is not None:
                claim.note(max(removed_at, known_revision), _State.ABSENT)
            self.judge(claim)

    def _release_or_cancel(self, claim: _Claim, token: int) -> int:
        """Returns the revision of the removal, or 0 if the claim was already gone."""
        while True:
            try:
                if token:
                    holds = [{**claim.fields, "token": str(token)}]
                    return revision_of(self.session.write_until_decided("Locks/Release", {"holds": holds}))
                return revision_of(self.session.write_until_decided("Locks/Cancel", claim.fields))
            except Rejected as error:
                if error.code != "OBJECT":
                    raise
                if error.reason == "ALREADY_GRANTED":
                    token = get_int(error._details["object"], "token")
                elif token:
                    # A leader that was preempted waits in the queue again.
                    token = 0
                else:
                    return 0


class LockRequest:
    """One call that acquires a lock. The caller calls `start`, then `poll` after each change, or `abandon`."""

    needs_session = True

    def __init__(self, runtime: Runtime, spec: LockSpec, wait: float | None, caller: object = None) -> None:
        self._runtime = runtime
        self._caller = caller
        self.spec = spec
        self._wait = math.inf if wait is None else seconds("wait", wait)
        self._queue_deadline = now() + self._wait
        # A short wait must not fail on a free lock, just because the cluster's answer took longer.
        self._answer_deadline = now() + max(self._wait, runtime.settings.timeout)
        self.changed = Signal()
        self._claim: _Claim | None = None
        self._hold: HoldState | None = None
        self._error: Error | None = None
        self._last_failure: Error | None = None
        self._may_have_preempted = False
        # Callers set this before they call `abandon` or `release`, which an interrupt may cut short.
        self.is_over = False
        # Whether the program released the lock while it still held it.
        self.was_released = False
        self.block: BlockTracker | None = None
        self._work_ended = Signal()
        self._warn_at: float | None = None

    def start(self) -> None:
        if self._serves_running_work():
            self._runtime.attach(self)
        else:
            self._runtime.attach_work(self)
        self._runtime.periodic_checks.add(self._check_owner)
        self._runtime.acquirers.submit(self._acquire)

    def poll(self) -> "Grant | None":
        """Returns the grant, or None if the caller has to wait. Raises the error with which the request has ended."""
        with self._runtime.locked():
            self.changed.clear()
            if self._error:
                raise self._error._copy()
            if self._runtime.stopping.is_set and not self._serves_running_work():
                raise shutdown_error()
            claim = self._claim
            is_answered = claim is not None and claim.is_answered
            # The clock is read here, because the process may have been paused since the grant arrived.
            if claim and is_answered and claim.state is _State.HOLDING and claim.table.session.valid_for():
                self._hold = HoldState(claim.table.session, Guard(self.spec.guard_kind, self.spec.name, claim.token))
                if self._runtime.stopping.is_set:
                    self._hold.stop.set()
                return Grant(self, claim, self._hold)
            if claim and is_answered and claim.state is _State.WAITING and now() >= self._queue_deadline:
                raise Taken(f"{self.spec.name!r} is still taken after {self._wait:g} s", "OBJECT", "TAKEN")
            settings = self._runtime.settings
            if self._wait == 0 and settings.is_timeout_default:
                # The program has set no time, so each refusal because of a pause restarts the timeout.
                self._answer_deadline = max(self._answer_deadline, self._runtime.transport.paused_at + settings.timeout)
            if now() >= self._answer_deadline:
                reason = (
                    self._last_failure or self._runtime.transport.last_failure or "the cluster did not answer in time"
                )
                if self._may_have_preempted:
                    # The client removes a claim that arrives late, but that does not restore the former leader's term.
                    raise Unknown(f"{self.spec.name!r} was not acquired, but its leader may be preempted: {reason}")
                refusal = self._runtime.transport.tracker.refusal
                code = refusal.code if refusal else "TIMED_OUT"
                raise NotProposed(f"{self.spec.name!r} was not acquired: {refusal or reason}", code)
            return None

    def time_to_next_poll(self) -> float:
        left = self._queue_deadline - now()
        if left > 0:
            return left
        claim = self._claim
        # The deadline may have passed just after the last poll.
        is_queued = claim is not None and claim.is_answered and claim.state is _State.WAITING
        return 0 if is_queued else self._answer_deadline - now()

    def abandon(self) -> None:
        """Ends the request. If it has got the lock, the program loses it before the cluster hears of it."""
        with self._runtime.locked():
            self.is_over = True
            if self._hold:
                self._hold.lose("released")
            self._drop_claim()
            self._runtime.detach(self)
            self._runtime.periodic_checks.discard(self._check_owner)

    def begin_work(self, owner: object) -> None:
        """Makes the client's `close` wait for `release`."""
        with self._runtime.locked():
            self._runtime.running_work[self._work_ended] = owner

    def release(self) -> None:
        with self._runtime.locked():
            if self._hold and self._hold.valid_for():
                self.was_released = True
            self._work_ended.set()
            self._runtime.running_work.pop(self._work_ended, None)
            self.abandon()

    def _check_owner(self) -> None:
        """Finishes an interrupted release, and warns once of a lost lock that blocks others."""
        if self.is_over or (self.block and self.block.has_ended()):
            self.release()
        elif self._hold and self._hold.cause and self._claim and self._warn_at != math.inf:
            # Only the program knows when its work has stopped, so the client must not release the lock.
            table = self._claim.table
            self._warn_at = self._warn_at or now() + self._runtime.settings.session_timeout
            has_waiter = table.has_waiter(self.spec.name)
            if has_waiter or now() >= self._warn_at:
                self._warn_at = math.inf
                result = "this client waits behind it" if has_waiter else "it blocks others"
                table.session.warn("%r is lost but not released, so %s; call release()", self.spec.name, result)

    def fail(self, error: Error) -> None:
        if self._hold is None:
            self._error = self._error or error
            self.abandon()
            self.changed.set()

    def _serves_running_work(self) -> bool:
        """Work that a shutdown waits for may need another lock to finish."""
        return self.spec.guard_kind == "lock" and self._caller is not None and self._runtime.is_working(self._caller)

    def client_stopping(self, deadline: float) -> None:
        if self._hold:
            self._hold.stop.set()
        elif not self._serves_running_work():
            self.fail(shutdown_error())

    def client_closed(self) -> None:
        self.fail(closed_error())

    def claim_changed(self, claim: _Claim) -> None:
        has_other_token = self._hold is not None and claim.token != self._hold.guard.token
        if claim.state is _State.ABSENT or has_other_token:
            self.claim_lost(claim, "unobserved")
        else:
            self.changed.set()

    def claim_lost(self, claim: _Claim, cause: str) -> None:
        assert claim is self._claim, "a claim refers to a request only while it is the request's current one"
        if self._hold:
            self._hold.lose(cause)
            self.abandon()
        elif self._runtime.closed.is_set:
            self.fail(closed_error())
        elif cause in ("expired", "closed", "preempted", "handed_off", "unobserved"):
            # The program has seen no grant, so it simply keeps waiting.
            self._queue_again()
        else:
            self.fail(NotHeld(self.spec.name, cause))

    def _drop_claim(self) -> None:
        if claim := self._claim:
            claim.table.give_up(claim)
            self._claim = None

    def _queue_again(self) -> None:
        self._drop_claim()
        if not self.is_over:
            self._runtime.acquirers.submit(self._acquire)

    def _acquire(self) -> None:
        """Makes one claim. Runs in the background."""
        runtime = self._runtime
        if self.is_over:
            return
        try:
            session = runtime.session()
            with runtime.mutex:
                if self.is_over or session.ended.is_set:
                    self._queue_again()
                    return
                table = ClaimTable.of(session)
                if self._wait < math.inf and (removed := table.pending_removal(self.spec.name)):
                    # A claim that this client has given up must not be the reason for `Taken`.
                    removed.subscribe(self._queue_again)
                    return
                claim = self._claim = table.add(self)
                self._may_have_preempted = bool(self.spec.request.get("preempt"))
        except Error as error:
            self._acquire_failed(None, error)
            return
        except RuntimeError as error:
            self._acquire_failed(None, Error(f"cannot start a thread: {error}"))
            return
        request = {**self.spec.request, "claim": claim.fields["claim"], "wait": self._wait > 0}
        call = session.call(cancelled=claim.unwanted)
        # `poll` enforces the program's limits.
        call.outlasts_pause = True
        try:
            response = call.write("Locks/Acquire", request)
        except Error as error:
            session.check_error(error)
            self._acquire_failed(claim, error)
            return
        session.check_cluster(response)
        result = response.get("result", {})
        # A token and a ticket are the revisions at which the claim got its state, also in a repeated response.
        token = get_int(result.get("granted", {}), "token")
        revision = token or get_int(result.get("queued", {}), "ticket")
        with runtime.mutex:
            claim.is_answered = True
            if revision > claim.revision:
                claim.note(revision, _State.HOLDING if token else _State.WAITING, token)
            claim.table.judge(claim)

    def _acquire_failed(self, claim: _Claim | None, error: Error) -> None:
        may_repeat = is_temporary(error) or error.code == SESSION_NOT_FOUND
        if may_repeat and not self.is_over:
            if self._wait == math.inf and self._last_failure is None:
                logger.warning("still trying to acquire %r: %s", self.spec.name, error)
            self._runtime.closed.wait(retry_pause())
        with self._runtime.mutex:
            if claim:
                claim.is_answered = True
            if claim and claim is not self._claim:
                # The request has ended, or has already queued again.
                claim.table.judge(claim)
            elif may_repeat:
                self._last_failure = error
                self._queue_again()
            else:
                self.fail(error)


class Grant:
    """A lock that has reached the program."""

    def __init__(self, request: LockRequest, claim: _Claim, state: HoldState) -> None:
        self.request = request
        self._claim = claim
        self.state = state
        self.timeout = state.runtime.settings.timeout
        # The wait for the release after a cancellation or Ctrl-C. The release continues in the background.
        self.interrupted_timeout = min(self.timeout, 1.0)
        self._release_requests: ReleaseRequestWatch | None = None

    def release_requests(self) -> ReleaseRequestWatch:
        """Begins to watch at the first call, because few programs need it, and it costs a connection."""
        with self.state.runtime.locked():
            self._release_requests = self._release_requests or ReleaseRequestWatch(self.state, self._claim.fields)
            return self._release_requests

    @property
    def is_confirmed(self) -> bool:
        """Whether the cluster is known to have removed the claim."""
        return self._claim.state is _State.ABSENT

    def release(self) -> Signal:
        """Begins the release, and returns the signal of its end."""
        self.request.release()
        return self._claim.removed

    def loss(self) -> NotHeld | None:
        """Returns the error for a loss that the program did not cause by its own release."""
        cause = self.state.cause
        return None if cause is None or self.request.was_released else NotHeld(self.state.guard.name, cause)

    def proclaim(self, value: Data, call: Call) -> None:
        name = self.state.guard.name
        if not self.state.valid_for():
            raise NotHeld(name, self.state.cause or "unconfirmed")
        held = {**self._claim.fields, "token": str(self.state.guard.token)}
        try:
            call.require(self._claim.table.session.check_generation)
            call.write("Locks/Proclaim", {"held": held, "metadata": encode(value)})
        except Rejected as error:
            if error.reason != "NOT_HELD" and error.code != SESSION_NOT_FOUND:
                raise
            raise NotHeld(name, self.state.cause or "unobserved") from error
