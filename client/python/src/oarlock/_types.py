"""Values that calls return."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Literal, Protocol, TypeAlias, overload

from ._errors import Invalid
from ._wire import Json, encode, get_bytes, get_int, integer


@dataclass(frozen=True, slots=True)
class Record:
    """A key with its value.

    Attributes:
        create_revision: The revision that created the key.
        mod_revision: The revision of its last change.
        version: The number of writes since it was created.
        owner: The id of the session with which an ephemeral key ends; otherwise 0.
    """

    key: bytes
    value: bytes
    create_revision: int = 0
    mod_revision: int = 0
    version: int = 0
    owner: int = 0

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()


@dataclass(frozen=True, slots=True)
class Records(Sequence[Record]):
    """The records below a prefix at one revision, ordered by key. Pass `revision` as ``after`` to `Client.watch`.

    Attributes:
        more: Whether a ``limit`` has left out further records.
    """

    records: tuple[Record, ...]
    revision: int
    more: bool = False

    @overload
    def __getitem__(self, index: int) -> Record: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[Record]: ...
    def __getitem__(self, index: int | slice) -> Record | Sequence[Record]:
        return self.records[index]

    def __iter__(self) -> Iterator[Record]:
        return iter(self.records)

    def __len__(self) -> int:
        return len(self.records)


@dataclass(frozen=True, slots=True)
class Event:
    """A change of a key.

    Attributes:
        record: The record after the change. After a delete it has only ``key`` and ``mod_revision``.
        deleted: Whether the key was deleted.
        cause: ``request``, or why the server deleted the key: ``expired``, ``closed``, ``timed_out`` or ``admin``.
        previous: The record before the change, if the watch asks for it, and if it existed and is not compacted.
    """

    record: Record
    deleted: bool = False
    cause: str = "request"
    previous: Record | None = None

    @property
    def key(self) -> bytes:
        """The key that changed."""
        return self.record.key

    @property
    def value(self) -> bytes:
        """The new value; empty after a delete."""
        return self.record.value

    @property
    def text(self) -> str:
        """The new value, decoded as UTF-8."""
        return self.record.text

    @property
    def revision(self) -> int:
        """The revision of the change."""
        return self.record.mod_revision


@dataclass(frozen=True, slots=True)
class CasResult:
    """The result of `Client.cas`. It is true if the value was written.

    Attributes:
        revision: The revision of the write, or the one at which the comparison failed.
        current: After a failed comparison, the key's record, or None if the key does not exist.
    """

    succeeded: bool
    revision: int
    current: Record | None = None

    def __bool__(self) -> bool:
        return self.succeeded


@dataclass(frozen=True, slots=True)
class Guard:
    """A fencing token with its scope. The cluster rejects a write whose guard is not current.

    Unlike a lock, a guard can be pickled and sent to another process.

    Attributes:
        kind: What the token belongs to. The token of a ``key`` is its create revision.
        name: The name of the lock, election, shard or key.
        token: The number, which grows with each grant.
        pool: The pool of a shard.
    """

    kind: Literal["lock", "election", "shard", "key"]
    name: str
    token: int
    pool: str = ""


class HasGuard(Protocol):
    @property
    def guard(self) -> Guard: ...


GuardLike: TypeAlias = Guard | HasGuard


@dataclass(frozen=True, slots=True)
class Leader:
    """The leader of an election.

    Attributes:
        value: The value with which it campaigned, or that it proclaimed last.
        guard: The guard of its term.
    """

    value: bytes
    guard: Guard

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()

    @property
    def token(self) -> int:
        """The fencing token of the leader's term."""
        return self.guard.token


@dataclass(frozen=True, slots=True)
class Owner:
    """The member of a pool that owns a shard.

    Attributes:
        instance: The name under which it joined.
        address: The address with which it joined.
        zone: The zone with which it joined.
        epoch: The fencing token of its ownership.
    """

    instance: str
    address: str
    zone: str
    epoch: int


def parse_record(record: Json) -> Record:
    return Record(
        get_bytes(record, "key"),
        get_bytes(record, "value"),
        get_int(record, "create_revision"),
        get_int(record, "mod_revision"),
        get_int(record, "version"),
        get_int(record, "owner"),
    )


def parse_event(event: Json) -> Event:
    cause = str(event.get("cause", "REQUEST")).lower()
    previous = parse_record(event["previous"]) if "previous" in event else None
    return Event(parse_record(event["record"]), event.get("kind") == "DELETE", cause, previous)


def encode_guard(source: GuardLike) -> Json:
    guard = getattr(source, "guard", source)
    if not isinstance(guard, Guard):
        raise TypeError(f"guard must be a lock, a shard or a Guard, not {type(source).__name__}")
    token = integer("token", guard.token)
    if guard.kind == "shard":
        return {"shard": {"pool": encode(guard.pool), "shard": encode(guard.name)}, "token": token}
    if guard.kind not in ("lock", "election", "key"):
        raise Invalid(f"the guard's kind is {guard.kind!r}; it must be lock, election, shard or key")
    return {guard.kind: encode(guard.name), "token": token}
