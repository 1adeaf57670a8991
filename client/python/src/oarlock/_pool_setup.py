"""The creation of pools, their policies, and the slot of a key."""

import importlib
from collections.abc import Iterable
from dataclasses import dataclass

from ._call import Call
from ._errors import Error, Unknown
from ._wire import Data, Json, encode, flag, integer, milliseconds, to_bytes, to_name

_UINT32_MAX = 2**32 - 1


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolPolicy:
    """Rules for the placement of a pool's shards. Times are seconds.

    Attributes:
        lock_delay: The time for which nobody gets the shards of an expired session.
        reassign_delay: The time for which an absent instance keeps its claim to its shards, as during a restart.
        handoff: The limit for the next owner to prepare, and then for the old one to stop.
        moves_max: The most planned moves at a time.
        moves_per_minute: The most planned moves in a minute. 600 means the number of shards, if that is larger.
        tolerance_percent: How far a member's load may exceed its share before shards move for balance.
        sticky: Withhold the shards of an expired session until their owner returns, or an operator forces them.
    """

    lock_delay: float = 0
    reassign_delay: float = 0
    handoff: float = 30
    moves_max: int = 16
    moves_per_minute: int = 600
    tolerance_percent: int = 10
    sticky: bool = False


def slot_of(key: Data, slots: int) -> int:
    """Returns the slot of a key in a pool with this many slots, as all of Oarlock's clients compute it.

    That is ``XXH3_64(key) mod slots``. It needs the package ``xxhash``, which ``oarlock-client[shards]`` installs.
    """
    integer("slots", slots, 1, _UINT32_MAX)
    try:
        xxhash = importlib.import_module("xxhash")
    except ModuleNotFoundError:
        raise ModuleNotFoundError("the slot of a key needs xxhash; run `pip install xxhash`", name="xxhash") from None
    return int(xxhash.xxh3_64_intdigest(to_bytes(key, "key"))) % slots


def shard_names(shards: Iterable[Data]) -> list[str]:
    if isinstance(shards, str | bytes):
        raise TypeError("shards must be a list of names, and not one name")
    return [to_name(shard) for shard in shards]


def create_pool(call: Call, name: Data, slots: int | None, shards: list[str] | None, policy: PoolPolicy | None) -> None:
    if (slots is None) == (shards is None):
        raise TypeError("a pool needs either slots or shards")
    kind = {"named": True} if slots is None else {"slots": int(integer("slots", slots, 1, _UINT32_MAX))}
    rules = {} if policy is None else {"policy": _encode_policy(policy)}
    call.write("Pools/Create", {"pool": encode(name), "shards": kind, **rules})
    if shards:
        try:
            add_shards(call.renewed(), name, shards)
        except Error as error:
            raise Unknown(f"the pool exists, but may lack its shards: {error}") from error


def add_shards(call: Call, pool: Data, shards: list[str]) -> None:
    call.write("Pools/AddShards", {"pool": encode(pool), "shards": [{"shard": encode(shard)} for shard in shards]})


def remove_shards(call: Call, pool: Data, shards: list[str]) -> None:
    call.write("Pools/RemoveShards", {"pool": encode(pool), "shards": [encode(shard) for shard in shards]})


def _encode_policy(policy: PoolPolicy) -> Json:
    if not isinstance(policy, PoolPolicy):
        raise TypeError(f"policy must be a PoolPolicy, not {type(policy).__name__}")
    fields: Json = {"sticky": flag("sticky", policy.sticky)}
    for name in ("lock_delay", "reassign_delay", "handoff"):
        fields[f"{name}_ms"] = milliseconds(name, getattr(policy, name))
    for name in ("moves_max", "moves_per_minute", "tolerance_percent"):
        fields[name] = int(integer(name, getattr(policy, name), 0, _UINT32_MAX))
    return fields
