"""The calls of `Queues` by reads, transactions and a watch of the queue's keys.

Below the queue's path, each item has ``items/ID`` with its content, and may have ``claims/ID``, ``attempts/ID``,
``holds/ID`` (the end of a pause) and ``reasons/ID``. It may begin as ``delayed/DUE-PRIORITY-RANDOM``, and end as
``dead/ID``. The id is the priority and a number from the server.
"""

import contextlib
import math
import os
import re
import time
from typing import NamedTuple

from .. import _kv
from .._call import Call
from .._concurrency import Signal, now, random_between
from .._errors import Compacted, Fenced, Invalid, NotProposed, Rejected
from .._queue_calls import ClaimedItem, QueueSettings
from .._session import Session
from .._types import Guard, Record, encode_guard, parse_record
from .._watch import KeyStream
from .._wire import (
    Data,
    Json,
    encode,
    get_bytes,
    get_int,
    key_range,
    prefix_range,
    revision_of,
    to_name,
)

_PAGE_KEYS = 128
# After a collision, a worker takes one of this many items at random, so that the workers do not collide again.
_CHOICES = 8


class SearchResult(NamedTuple):
    revision: int
    # The first items without a claim or a pause, without their content. The number is the revision of an ended pause.
    free: list[tuple[Record, int]]
    # When the next pause or delay ends, in milliseconds since 1970.
    next_due_ms: float


def unix_ms() -> int:
    return int(time.time() * 1000)


def _put(key: str, value: Data) -> Json:
    return {"put": {"key": encode(key), "value": encode(value)}}


def _delete(key: Data) -> Json:
    return {"delete": {"range": key_range(key)}}


class QueueKeys:
    def __init__(self, queue: QueueSettings) -> None:
        self.path = queue.path
        self.attempts = queue.attempts

    def key(self, part: str, item: str = "") -> str:
        return f"{self.path}/{part}/{item}"

    def id_of(self, part: str, key: bytes) -> str:
        return to_name(key).removeprefix(self.key(part))

    def put(self, call: Call, payload: Data, priority: int, delay_ms: int, options: _kv.WriteOptions) -> str:
        if delay_ms:
            if options.idempotency_key is not None:
                raise Invalid("a delayed item can have an idempotency_key only when all members have release 0.6")
            item = f"{unix_ms() + delay_ms:020}-{priority:03}-{os.urandom(8).hex()}"
            _kv.put(call, self.key("delayed", item), payload, options)
            return item
        response = _kv.write(call, "Kv/Txn", {"txn": {"then": [self._append(priority, payload)]}}, options)
        results = response.get("result", {}).get("results") or [{}]
        if "sequential_key" not in results[0]:
            raise Invalid(f"idempotency_key names another write, which happened at revision {revision_of(response)}")
        return self.id_of("items", get_bytes(results[0], "sequential_key"))

    def search(self, call: Call) -> SearchResult:
        """Reads pages until one has free items. Its revision is that of the first, so a watch misses nothing."""
        revision, next_due_ms = self._promote_due_items(call)
        after = ""
        while True:
            parts = ("items", "claims", "holds")
            _, pages = _read(call.renewed(), [self._page(part, after) for part in parts])
            items, claims, holds = (self._by_id(part, page) for part, page in zip(parts, pages, strict=True))
            # Beyond the shortest page, it is unknown which items are claimed or paused.
            ends = [max(ids) for ids, page in zip((items, claims, holds), pages, strict=True) if page.get("more")]
            after = min(ends, default="")

            now_ms = unix_ms()
            pauses = {item: due for item, hold in holds.items() if (due := _number(hold.value)) > now_ms}
            next_due_ms = min([next_due_ms, *pauses.values()])
            known = [item for item in items if not after or item <= after]
            unclaimed = [item for item in known if item not in claims and item not in pauses]
            free = [(items[item], holds[item].mod_revision if item in holds else 0) for item in unclaimed]
            if free or not after:
                return SearchResult(revision, free, next_due_ms)

    def claim(self, item: Record, hold_revision: int, mark: str, session: int) -> Json:
        name = self.id_of("items", item.key)
        claim = self.key("claims", name)
        is_same_item = {"range": key_range(item.key), "create_revision": str(item.create_revision)}
        # Another worker may have claimed and failed the item since the search.
        has_no_new_pause = {"range": key_range(self.key("holds", name)), "mod_revision": str(hold_revision)}
        take = {"put": {"key": encode(claim), "value": encode(mark), "owner": str(session)}}
        return {
            "compare": [is_same_item, has_no_new_pause, {"range": key_range(claim), "version": "0"}],
            "then": [self._count_attempt(name, 1), take, _delete(self.key("holds", name))],
        }

    def release(self, item: str, mark: str) -> Json:
        """Names the claim by its value, because the response with its token may be lost."""
        claim = self.key("claims", item)
        return {
            "compare": [{"range": key_range(claim), "value": encode(mark)}],
            "then": [self._count_attempt(item, -1), _delete(claim)],
        }

    def completion(self, item: str) -> list[Json]:
        return [_delete(self.key(part, item)) for part in ("claims", "attempts", "reasons", "items")]

    def postponement(self, item: str, reason: str, pause_ms: int) -> list[Json]:
        hold = [_put(self.key("holds", item), str(unix_ms() + pause_ms))] if pause_ms else []
        return [self._note_reason(item, reason), _delete(self.key("claims", item)), *hold]

    def burial(self, item: str, payload: bytes, reason: str) -> list[Json]:
        deletions = [_delete(self.key(part, item)) for part in ("claims", "items")]
        return [_put(self.key("dead", item), payload), self._note_reason(item, reason), *deletions]

    def _promote_due_items(self, call: Call) -> tuple[int, float]:
        """Makes due items claimable. Returns the revision that was read first, and when the next item is due."""
        first_revision = None
        after = ""
        while True:
            revision, (page,) = _read(call.renewed(), [self._page("delayed", after)])
            first_revision = revision if first_revision is None else first_revision
            for after, record in self._by_id("delayed", page).items():
                if match := re.match(r"([0-9]{1,20})-([0-9]{1,3})\b", after):
                    if int(match[1]) > unix_ms():
                        return first_revision, int(match[1])
                    self._promote(call.renewed(), record.key, int(match[2]))
            if not page.get("more"):
                return first_revision, math.inf

    def _promote(self, call: Call, key: bytes, priority: int) -> None:
        """If several workers try, exactly one succeeds."""
        if record := _kv.get(call, key):
            is_unchanged = {"range": key_range(key), "mod_revision": str(record.mod_revision)}
            txn = {"compare": [is_unchanged], "then": [_delete(key), self._append(priority, record.value)]}
            call.write("Kv/Txn", {"txn": txn})

    def _page(self, part: str, after: str) -> Json:
        keys = {**prefix_range(self.key(part)), "key": encode(self.key(part, after) + "\0")}
        return {"range": keys, "limit": str(_PAGE_KEYS), "keys_only": part != "holds"}

    def _by_id(self, part: str, page: Json) -> dict[str, Record]:
        return {self.id_of(part, record.key): record for record in map(parse_record, page.get("records", []))}

    def _append(self, priority: int, payload: Data) -> Json:
        return {"put_sequential": {"prefix": encode(self.key("items", f"{priority:03}-")), "value": encode(payload)}}

    def _count_attempt(self, item: str, delta: int) -> Json:
        return {"update": {"key": encode(self.key("attempts", item)), "add": str(delta)}}

    def _note_reason(self, item: str, reason: str) -> Json:
        return _put(self.key("reasons", item), reason)


class KeyItemClaim:
    """An `ItemClaim`. Every change that may free an item wakes all waiting workers."""

    def __init__(self, queue: QueueSettings, session: Session, mark: str) -> None:
        self._keys = QueueKeys(queue)
        self._session = session
        self._mark = mark
        self._found = SearchResult(0, [], 0)
        self._is_contended = False
        self._item: ClaimedItem | None = None
        # The id of the item that may be claimed.
        self._id = ""
        self.is_open = False

    def take(self, cancelled: Signal) -> ClaimedItem | None:
        self._found = self._keys.search(self._session.call(cancelled=cancelled))
        free = self._found.free
        self._is_contended = bool(free)
        choices = 1
        while free and not self._item and not cancelled.is_set:
            position = min(int(random_between(0, choices)), len(free) - 1)
            choices = _CHOICES
            self._item = self._claim(*free.pop(position), cancelled)
        return self._item

    def wait(self, deadline: float, cancelled: Signal) -> bool:
        if self._is_contended or now() >= deadline:
            return self._is_contended
        keys = self._keys
        due = now() + (self._found.next_due_ms - unix_ms() + 1) / 1000
        stream = KeyStream(lambda: self._session.runtime.transport, f"{keys.path}/", self._found.revision)
        stream.generation = self._session.generation
        cancelled.subscribe(stream.close)
        try:
            with contextlib.suppress(Compacted, StopIteration):
                while stream.wait(min(deadline, due)):
                    for event in stream.items.popleft():
                        parts = ("claims", "holds") if event.deleted else ("items", "delayed")
                        if to_name(event.key).startswith(tuple(map(keys.key, parts))):
                            return True
        finally:
            cancelled.unsubscribe(stream.close)
            stream.close()
        return now() < deadline

    def finish(self, call: Call, how: Json, idempotency_key: bytes) -> bool:
        item = self._item
        assert item, "only a claimed item is finished"
        is_dead = "reject" in how or ("fail" in how and item.attempt >= self._keys.attempts)
        (fields,) = how.values()
        if is_dead:
            operations = self._keys.burial(item.id, item.payload, fields["reason"])
        elif "fail" in how:
            operations = self._keys.postponement(item.id, fields["reason"], get_int(fields, "pause_ms"))
        else:
            operations = [*fields["ops"], *self._keys.completion(item.id)]
        call.write("Kv/Txn", {"txn": {"then": operations}}, idempotency_key, [encode_guard(item.guard)])
        self.is_open = False
        return is_dead

    def undo(self, call: Call) -> None:
        if self.is_open:
            call.write("Kv/Txn", {"txn": self._keys.release(self._id, self._mark)})
            self.is_open = False

    def _claim(self, record: Record, hold_revision: int, cancelled: Signal) -> ClaimedItem | None:
        keys = self._keys
        session = self._session
        self._id = keys.id_of("items", record.key)
        self.is_open = True
        try:
            txn = keys.claim(record, hold_revision, self._mark, session.id)
            response = session.write_until_decided("Kv/Txn", {"txn": txn})
        except (Rejected, Invalid, NotProposed):
            self.is_open = False
            raise
        if not response.get("result", {}).get("succeeded"):
            self.is_open = False
            return None

        attempt = int(get_bytes(response["result"]["results"][0], "updated_value"))
        guard = Guard("key", keys.key("claims", self._id), revision_of(response))
        content = _kv.get(session.call(cancelled=cancelled), record.key)
        if content and attempt <= keys.attempts:
            return ClaimedItem(self._id, content.value, attempt, guard, session)

        # Somebody has deleted the item, or its last worker has died instead of reporting a failure.
        reason = f"its worker died in attempt {attempt - 1}"
        operations = keys.burial(self._id, content.value, reason) if content else keys.completion(self._id)
        with contextlib.suppress(Fenced):
            session.call().write("Kv/Txn", {"txn": {"then": operations}}, None, [encode_guard(guard)])
        self.is_open = False
        return None


def _read(call: Call, ranges: list[Json]) -> tuple[int, list[Json]]:
    """Reads several ranges at one revision."""
    response = call.read("Kv/Txn", {"txn": {"then": [{"range": one} for one in ranges]}})
    return revision_of(response), [result["range"] for result in response["result"]["results"]]


def _number(value: bytes) -> int:
    return int(value) if value.isdigit() and len(value) <= 20 else 0
