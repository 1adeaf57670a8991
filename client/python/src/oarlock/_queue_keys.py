"""The keys of a work queue, and its transactions. The Rust client and ``oarlock queue`` use the same ones.

Below the queue's path, each item has ``items/ID`` with its content, and may have ``claims/ID``, ``attempts/ID``,
``holds/ID`` (the end of a pause) and ``reasons/ID``. It may begin as ``delayed/DUE-PRIORITY-RANDOM``, and end as
``dead/ID``. The id is the priority and a number from the server.
"""

import math
import os
import re
import time
from dataclasses import dataclass
from typing import NamedTuple

from . import _kv
from ._call import Call
from ._errors import Invalid
from ._types import Record, parse_record
from ._wire import (
    Data,
    Json,
    encode,
    get_bytes,
    get_int,
    integer,
    key_range,
    milliseconds,
    prefix_range,
    revision_of,
    to_bytes,
    to_name,
)

_PAGE_KEYS = 128
_REASON_BYTES_MAX = 4096


@dataclass(frozen=True, slots=True)
class QueueStats:
    """The numbers of a queue's items.

    Attributes:
        waiting: Items that wait for a worker, or for the end of a pause.
        claimed: Items that a worker has.
        delayed: Items that are not due yet.
        dead: Items that were set aside. ``oarlock queue revive`` puts them back.
    """

    waiting: int
    claimed: int
    delayed: int
    dead: int


class SearchResult(NamedTuple):
    revision: int
    # The first items without a claim or a pause, without their content.
    free: list[Record]
    # When the next pause or delay ends, in milliseconds since 1970.
    next_due_ms: float


def unix_ms() -> int:
    return int(time.time() * 1000)


def _put(key: str, value: Data) -> Json:
    return {"put": {"key": encode(key), "value": encode(value)}}


def _delete(key: Data) -> Json:
    return {"delete": {"range": key_range(key)}}


class QueueKeys:
    def __init__(self, path: Data, attempts: int) -> None:
        self.path = to_name(path).rstrip("/")
        self.attempts = int(integer("attempts", attempts, 1, 2**32 - 1))

    def key(self, part: str, item: str = "") -> str:
        return f"{self.path}/{part}/{item}"

    def id_of(self, part: str, key: bytes) -> str:
        return to_name(key).removeprefix(self.key(part))

    def put(self, call: Call, payload: Data, priority: int, delay: float, options: _kv.WriteOptions) -> str:
        integer("priority", priority, 0, 255)
        delay_ms = int(milliseconds("delay", delay))
        if delay_ms:
            if options.idempotency_key is not None:
                raise Invalid("a delayed item cannot have an idempotency_key, because its id depends on the time")
            item = f"{unix_ms() + delay_ms:020}-{priority:03}-{os.urandom(8).hex()}"
            _kv.put(call, self.key("delayed", item), payload, options)
            return item
        response = _kv.write(call, "Kv/Txn", {"txn": {"then": [self._append(priority, payload)]}}, options)
        results = response.get("result", {}).get("results") or [{}]
        if "sequential_key" not in results[0]:
            raise Invalid(f"idempotency_key names another write, which happened at revision {revision_of(response)}")
        return self.id_of("items", get_bytes(results[0], "sequential_key"))

    def stats(self, call: Call) -> QueueStats:
        parts = ("items", "claims", "delayed", "dead")
        _, pages = _read(call, [{"range": prefix_range(self.key(part)), "count_only": True} for part in parts])
        items, claimed, delayed, dead = (get_int(page, "count") for page in pages)
        return QueueStats(max(items - claimed, 0), claimed, delayed, dead)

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
            free = [items[item] for item in known if item not in claims and item not in pauses]
            if free or not after:
                return SearchResult(revision, free, next_due_ms)

    def claim(self, item: Record, mark: str, session: int) -> Json:
        name = self.id_of("items", item.key)
        claim = self.key("claims", name)
        is_same_item = {"range": key_range(item.key), "create_revision": str(item.create_revision)}
        take = {"put": {"key": encode(claim), "value": encode(mark), "owner": str(session)}}
        return {
            "compare": [is_same_item, {"range": key_range(claim), "version": "0"}],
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
        text = to_bytes(reason, "reason")[:_REASON_BYTES_MAX].decode(errors="ignore")
        return _put(self.key("reasons", item), text)


def _read(call: Call, ranges: list[Json]) -> tuple[int, list[Json]]:
    """Reads several ranges at one revision."""
    response = call.read("Kv/Txn", {"txn": {"then": [{"range": one} for one in ranges]}})
    return revision_of(response), [result["range"] for result in response["result"]["results"]]


def _number(value: bytes) -> int:
    return int(value) if value.isdigit() and len(value) <= 20 else 0
