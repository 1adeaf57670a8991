"""Calls that need no session: keys, tokens, coverage and the leader of an election."""

from collections.abc import Iterable
from typing import NamedTuple

from ._call import Call, GenerationEnded
from ._concurrency import logger, now
from ._errors import Closed, Compacted, Error, Fenced, Invalid, Unknown
from ._leases import BaseLease, LeaseState
from ._members import Generation
from ._session import HoldState
from ._txn import (
    Add,
    Compare,
    Get,
    ModRevision,
    Operation,
    Put,
    TxnResult,
    encode_compare,
    encode_operation,
    parse_result,
)
from ._types import CasResult, Guard, GuardLike, Leader, Record, Records, encode_guard, parse_record
from ._wire import (
    Data,
    Json,
    encode,
    flag,
    get_bytes,
    get_int,
    integer,
    key_range,
    prefix_range,
    revision_of,
    to_bytes,
    to_name,
)

_PAGE_BYTES = 1 << 20
# Time for which the server waits in one request. It is below that of an attempt, so the member does not seem stuck.
_COVERAGE_WAIT_MS = 500


class WriteOptions(NamedTuple):
    guard: GuardLike | None
    covered: bool
    idempotency_key: Data | None


def write(call: Call, method: str, request: Json, options: WriteOptions, *, detect_reuse: bool = True) -> Json:
    key = None if options.idempotency_key is None else to_bytes(options.idempotency_key, "idempotency_key")
    if key == b"":
        raise Invalid("idempotency_key is empty")
    is_covered = flag("covered", options.covered)
    guards = [] if options.guard is None else [encode_guard(options.guard)]
    fence_after_replacement(call, getattr(options.guard, "_state", None))
    response = call.write(method, request, key, guards, detect_reuse=detect_reuse and key is not None)
    if "oarlock-key-reused" in response:
        logger.warning("the idempotency key %r names another write; this one was not done, and has that result", key)
    if is_covered and response.get("header", {}).get("several_sites"):
        try:
            wait_until_covered(call.renewed(), revision_of(response), call.generation)
        except Closed:
            raise _not_covered(revision_of(response), "the client is closed") from None
    return response


def fence_after_replacement(call: Call, hold: object) -> None:
    """A new cluster begins with low revisions, so it may have granted the same token to somebody else."""
    if not isinstance(hold, HoldState) or hold.runtime.settings is not call.transport.settings:
        return

    def check(generation: Generation) -> None:
        if generation.replacements != hold.generation.replacements:
            raise Fenced(f"{hold.guard.name!r} was held in a cluster that has been replaced", "FENCED")

    call.require(check)


def get(call: Call, key: Data, *, stale: bool = False) -> Record | None:
    call.is_stale = flag("stale", stale)
    return next(map(parse_record, call.read("Kv/Range", {"range": key_range(key)}).get("records", [])), None)


def count(call: Call, prefix: Data, *, stale: bool) -> int:
    call.is_stale = flag("stale", stale)
    return get_int(call.read("Kv/Range", {"range": prefix_range(prefix), "count_only": True}), "count")


def read_prefix(call: Call, prefix: Data, limit: int | None = None, *, stale: bool = False) -> Records:
    call.is_stale = flag("stale", stale)
    whole = {"range": prefix_range(prefix), "byte_budget": str(_PAGE_BYTES)}
    first = whole if limit is None else {**whole, "limit": integer("limit", limit, 1)}
    while True:
        page = call.read("Kv/Range", first)
        revision = revision_of(page)
        records = list(map(parse_record, page.get("records", [])))
        pinned = call.only_in(call.generation)
        try:
            while page.get("more") and len(records) != limit:
                pinned = pinned.renewed()
                rest = {**prefix_range(prefix), "key": encode(records[-1].key + b"\0")}
                left = limit - len(records) if limit else 0
                page = pinned.read("Kv/Range", {**whole, "range": rest, "revision": str(revision), "limit": str(left)})
                records.extend(map(parse_record, page.get("records", [])))
        except (Compacted, GenerationEnded):
            # The first page's revision is gone. The read begins again, within what is left of this page's time.
            call.deadline = pinned.deadline
            continue
        return Records(tuple(records), revision, bool(page.get("more")))


def put(
    call: Call, key: Data, value: Data, options: WriteOptions, ttl: float | None = None, lease: BaseLease | None = None
) -> int:
    request = {"key": encode(to_bytes(key, "key")), "value": encode(to_bytes(value, "value"))}
    if lease is not None and (ttl is not None or not isinstance(lease, BaseLease)):
        raise TypeError("give either ttl, or as lease the result of Client.lease")
    state = lease._state if lease else None if ttl is None else LeaseState(call, ttl)
    if state:
        request["owner"] = str(state.id)
        call.require(state.check_generation)
    # With a time to live, a repeated call has another owner, but is the same write.
    return revision_of(write(call, "Kv/Put", request, options, detect_reuse=ttl is None))


def delete(call: Call, key: Data, options: WriteOptions, *, prefix: bool) -> int:
    keys = prefix_range(key) if flag("prefix", prefix) else key_range(key)
    if prefix and not key:
        logger.warning("the prefix is empty, so this deletes every key, and ends all registrations")
    return get_int(write(call, "Kv/Delete", {"range": keys}, options), "deleted")


def txn(
    call: Call,
    when: Iterable[Compare],
    then: Iterable[Operation],
    otherwise: Iterable[Operation],
    options: WriteOptions,
) -> TxnResult:
    for name, items in (("when", when), ("then", then), ("otherwise", otherwise)):
        if not isinstance(items, Iterable):
            raise TypeError(f"{name} must be a list, not {type(items).__name__}")
    body = {
        "compare": [encode_compare(compare) for compare in when],
        "then": [encode_operation(operation) for operation in then],
        "otherwise": [encode_operation(operation) for operation in otherwise],
    }
    return parse_result(write(call, "Kv/Txn", {"txn": body}, options), body["then"], body["otherwise"])


def cas(call: Call, key: Data, mod_revision: int, value: Data, options: WriteOptions) -> CasResult:
    result = txn(call, [ModRevision(key) == mod_revision], [Put(key, value)], [Get(key)], options)
    if result.succeeded:
        return CasResult(True, result.revision)
    current = get(call.renewed(), key) if result.results is None else result.results[0]
    assert not isinstance(current, int), "the result of a read is a record"
    return CasResult(False, result.revision, current)


def add(call: Call, key: Data, delta: int, options: WriteOptions) -> int:
    result = txn(call, [], [Add(key, delta)], [], options)
    if not result.results or not isinstance(result.results[0], int):
        raise Invalid(f"idempotency_key names another write, which happened at revision {result.revision}")
    return result.results[0]


def check_token(call: Call, guard: GuardLike) -> bool:
    fence_after_replacement(call, getattr(guard, "_state", None))
    try:
        return bool(call.read("Kv/CheckToken", {"guard": encode_guard(guard)}).get("current"))
    except Fenced:
        return False


def wait_until_covered(call: Call, revision: int, generation: Generation | None = None) -> None:
    call = call.only_in(generation or call.generation)
    request = {"revision": integer("revision", revision), "timeout_ms": _COVERAGE_WAIT_MS}
    while now() < call.deadline:
        try:
            coverage = call.repeatable("Sites/WaitUntilCovered", request).get("coverage")
        except Closed:
            raise
        except Error as error:
            raise _not_covered(revision, error.message) from error
        if coverage == "COVERED":
            return
        if coverage == "LOST":
            raise Unknown(f"rewound: a failover has lost revision {revision}")
    raise _not_covered(revision, "a site is behind or silent")


def _not_covered(revision: int, reason: str) -> Unknown:
    return Unknown(f"revision {revision} is written, but a failover may still lose it: {reason}")


def leader(call: Call, name: Data) -> Leader | None:
    return describe_election(call, name)[0]


def describe_election(call: Call, name: Data) -> tuple[Leader | None, int]:
    found, revision = holders(call, name)
    if not found:
        return None, revision
    guard = Guard("election", to_name(name), get_int(found[0]["state"]["holding"], "token"))
    return Leader(get_bytes(found[0], "metadata"), guard), revision


def holders(call: Call, name: Data) -> tuple[list[Json], int]:
    """Returns the holders of a lock or an election, and the revision that was read; 0 if it does not exist."""
    try:
        response = call.read("Locks/Describe", {"name": encode(name)})
    except Error as error:
        if error.reason == "NOBODY_HOLDS":
            return [], 0
        raise
    return response.get("described", {}).get("holders", []), revision_of(response)
