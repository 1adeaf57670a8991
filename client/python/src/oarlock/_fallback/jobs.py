"""The calls of `Jobs` by the keys that ``oarlock once`` writes. Expired records stay until the level has risen."""

import contextlib
import json
import os
import time

from .. import _kv
from .._call import Call
from .._concurrency import now
from .._errors import Error, Rejected
from .._types import Guard, encode_guard
from .._wire import Json, encode, get_int, get_name

_DEFAULT_KEEP_MS = 90 * 24 * 3600 * 1000
_PROBLEM_LIFETIME_MS = 7 * 24 * 3600 * 1000


class JobRecordKey:
    """The record of a run, under one hold of its lock. Both calls may be repeated."""

    def __init__(self, key: str, run: Json) -> None:
        self._key = key
        self._run = run
        self._guard = Guard("lock", key, get_int(run, "token"))
        self._write_name = os.urandom(16)
        self._started: Json | None = None
        # The cluster's time minus this machine's. A wrong clock must not make records expire.
        self._offset_ms = int((time.time() - now()) * 1000)

    def begin(self, call: Call) -> Json:
        if self._started is None:
            by = self._read_holder(call) if self._guard.token else ""
            previous = self._read_record(call)
            if previous.get("state") == "done":
                return {**previous, "decision": "DONE"}
            if not self._guard.token:
                return {"decision": "NOT_DONE"}
            if 0 < get_int(self._run, "attempts") <= get_int(previous, "attempt"):
                return {**previous, "decision": "EXHAUSTED"}
            self._started = {"attempt": get_int(previous, "attempt") + 1, "by": by}
        self._write(call, "started")
        return {**self._started, "decision": "RUN"}

    def end(self, call: Call, result: str) -> None:
        self._write(call, result.lower())

    def _now_ms(self) -> int:
        return self._offset_ms + int(now() * 1000)

    def _read_holder(self, call: Call) -> str:
        """Returns the lock's metadata, and sets the clock by the time of the grant, which was a moment ago."""
        for holder in _kv.holders(call, self._key)[0]:
            holding = holder["state"]["holding"]
            if get_int(holding, "token") == self._guard.token:
                self._offset_ms = get_int(holding, "granted_unix_ms") - int(now() * 1000)
                return get_name(holder, "metadata")
        # The lock is lost, so the cluster will refuse the write.
        return ""

    def _read_record(self, call: Call) -> Json:
        stored = _kv.get(call, self._key)
        if stored is None:
            return {}
        try:
            record: Json = json.loads(stored.value)
            record["attempt"] = int(record["attempt"])
            expires = record.get("expires_unix_ms")
            return {} if expires is not None and expires <= self._now_ms() else record
        except (ValueError, TypeError, LookupError):
            raise Rejected(f"the key {self._key} is not a record of `oarlock once`", "BAD_VALUE") from None

    def _write(self, call: Call, state: str) -> None:
        assert self._started, "only an attempt that has begun is recorded"
        expires = self._now_ms() + (get_int(self._run, "keep_ms") or _DEFAULT_KEEP_MS)
        record = {"state": state, **self._started, "at_unix_ms": self._now_ms()}
        record["expires_unix_ms"] = expires if expires < 2**64 else None
        if state == "failed":
            record["exit_code"] = 1
        # The idempotency key keeps a delayed "started" from replacing the result.
        request = {"key": encode(self._key), "value": encode(json.dumps(record))}
        call.write("Kv/Put", request, self._write_name + state.encode(), [encode_guard(self._guard)])
        # The status only serves doctor, and the user may lack the permission.
        with contextlib.suppress(Error, ValueError, TypeError):
            self._write_status(call, state)

    def _write_status(self, call: Call, state: str) -> None:
        name = self._run["name"]
        every_ms = get_int(self._run, "expect_every_ms")
        if state == "started" and not every_ms:
            return
        key = f"/oarlock/jobs/{name.rpartition('/')[0]}"
        stored = _kv.get(call, key)
        before = dict(json.loads(stored.value)) if stored else {}

        # Only a success moves the time at which the job is due.
        next_due = self._now_ms() + every_ms if every_ms else None
        due = next_due if state == "done" else before.get("due_unix_ms") or next_due
        problems = {"started": before.get("problem", ""), "done": ""}
        problem = problems.get(state, f"{name}: its last attempt has not succeeded ({state})")
        if problem or due:
            expires = None if due else self._now_ms() + _PROBLEM_LIFETIME_MS
            status = {"problem": problem, "at_unix_ms": self._now_ms(), "due_unix_ms": due, "expires_unix_ms": expires}
            call.write("Kv/Put", {"key": encode(key), "value": encode(json.dumps(status))})
        elif stored:
            call.write("Kv/Delete", {"range": {"key": encode(key)}})
