"""Conditions, operations and results of transactions."""

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from typing import ClassVar, Generic, TypeAlias, TypeVar

from ._types import Record, parse_record
from ._wire import Data, Json, encode, flag, get_bytes, get_int, integer, key_range, prefix_range, revision_of

_Operand = TypeVar("_Operand", bound=int | Data)
_OPERATORS = {"==": "EQUAL", "!=": "NOT_EQUAL", ">": "GREATER", "<": "LESS"}


@dataclass(frozen=True, slots=True)
class Compare:
    """A condition of a transaction. Create it by a comparison such as ``Version("/a") == 0``."""

    key: Data
    field: str
    operator: str
    operand: int | Data

    def __bool__(self) -> bool:
        # Otherwise `a and b` or `0 < x < 5` would silently drop a condition.
        raise TypeError("only the cluster can evaluate a condition; pass a list of conditions as `when`")


class _Field(Generic[_Operand]):
    _name: ClassVar[str]

    def __init__(self, key: Data) -> None:
        self.key = key

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.key!r})"

    def __eq__(self, operand: _Operand) -> Compare:  # type: ignore[override]
        return Compare(self.key, self._name, "==", operand)

    def __ne__(self, operand: _Operand) -> Compare:  # type: ignore[override]
        return Compare(self.key, self._name, "!=", operand)

    def __gt__(self, operand: _Operand) -> Compare:
        return Compare(self.key, self._name, ">", operand)

    def __lt__(self, operand: _Operand) -> Compare:
        return Compare(self.key, self._name, "<", operand)


class Value(_Field[Data]):
    """The value of a key, to compare with ``==``, ``!=``, ``<`` or ``>``."""

    _name = "value"


class Version(_Field[int]):
    """The number of writes to a key, to compare with ``==``, ``!=``, ``<`` or ``>``. It is 0 for an absent key."""

    _name = "version"


class CreateRevision(_Field[int]):
    """The revision that created a key, to compare with ``==``, ``!=``, ``<`` or ``>``. It is 0 for an absent key."""

    _name = "create_revision"


class ModRevision(_Field[int]):
    """The revision of a key's last change, to compare with ``==``, ``!=``, ``<`` or ``>``. 0 for an absent key."""

    _name = "mod_revision"


@dataclass(frozen=True, slots=True)
class Get:
    """Reads a key in a transaction. Its result is the `Record`, or None."""

    key: Data


@dataclass(frozen=True, slots=True)
class Put:
    """Writes a key in a transaction. Its result is None."""

    key: Data
    value: Data


@dataclass(frozen=True, slots=True)
class Delete:
    """Deletes a key, or all keys with this prefix, in a transaction. Its result is the number of deleted keys."""

    key: Data
    _: KW_ONLY
    prefix: bool = False


@dataclass(frozen=True, slots=True)
class Add:
    """Adds to a decimal number in a transaction. Its result is the sum."""

    key: Data
    delta: int = 1


Operation: TypeAlias = Get | Put | Delete | Add


@dataclass(frozen=True, slots=True)
class TxnResult:
    """The result of a transaction. It is true if all conditions held.

    Attributes:
        succeeded: Whether ``then`` ran, and not ``otherwise``.
        revision: The revision after the transaction.
        results: One result for each operation that ran. None if they are missing: the transaction happened, but its
            response was lost, and the cluster remembers only results of up to 1 KiB.
    """

    succeeded: bool
    revision: int
    results: tuple[Record | int | None, ...] | None

    def __bool__(self) -> bool:
        return self.succeeded


def encode_compare(compare: Compare) -> Json:
    if not isinstance(compare, Compare):
        raise TypeError(f"a condition must be a comparison such as Version(key) == 0, not {type(compare).__name__}")
    operand = compare.operand
    if isinstance(operand, int) == (compare.field == "value"):
        raise TypeError(f"the {compare.field} of a key cannot be compared with {type(operand).__name__}")
    target = integer(compare.field, operand) if isinstance(operand, int) else encode(operand)
    return {"range": key_range(compare.key), "op": _OPERATORS[compare.operator], compare.field: target}


def encode_operation(operation: Operation) -> Json:
    match operation:
        case Get():
            return {"range": {"range": key_range(operation.key)}}
        case Put():
            return {"put": {"key": encode(operation.key), "value": encode(operation.value)}}
        case Delete():
            keys = prefix_range(operation.key) if flag("prefix", operation.prefix) else key_range(operation.key)
            return {"delete": {"range": keys}}
        case Add():
            delta = integer("delta", operation.delta, -(2**63), 2**63 - 1)
            return {"update": {"key": encode(operation.key), "add": delta}}
    raise TypeError(f"an operation must be Get, Put, Delete or Add, not {type(operation).__name__}")


def parse_result(response: Json, then: Sequence[object], otherwise: Sequence[object]) -> TxnResult:
    outcome = response.get("result", {})
    succeeded = bool(outcome.get("succeeded"))
    results = outcome.get("results", [])
    is_complete = len(results) == len(then if succeeded else otherwise)
    return TxnResult(succeeded, revision_of(response), tuple(map(_parse_one, results)) if is_complete else None)


def _parse_one(result: Json) -> Record | int | None:
    if "range" in result:
        return next(map(parse_record, result["range"].get("records", [])), None)
    if "delete" in result:
        return get_int(result["delete"], "deleted")
    if "updated_value" in result:
        return int(get_bytes(result, "updated_value"))
    return None
