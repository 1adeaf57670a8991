"""Reads of caches, routes and resolvers. They wait only after a fork, so both clients share them."""

from collections.abc import ItemsView, Iterable, Iterator, Mapping, ValuesView
from typing import Generic, NoReturn, TypeVar

from ._concurrency import weighted_choice
from ._errors import Invalid
from ._pool_setup import slot_of
from ._registry import Health, Instance
from ._types import Owner, Record
from ._views import CacheView, ResolverView, RoutesView, View
from ._wire import Data, to_bytes, to_name

_View = TypeVar("_View", bound=View)


class Reader(Generic[_View]):
    def __init__(self, view: _View) -> None:
        self._view = view

    def __del__(self) -> None:
        # An interrupt may have cut the constructor short.
        if view := getattr(self, "_view", None):
            view.drop()

    def __reduce__(self) -> NoReturn:
        # The end of a copy would stop the original, too.
        raise TypeError(f"a {type(self).__name__} cannot be copied or pickled")

    def __repr__(self) -> str:
        view = self._view
        return f"<{type(self).__module__}.{type(self).__name__} {view.name!r} revision={view.revision}>"

    @property
    def revision(self) -> int:
        """The revision of the content."""
        with self._view.reading():
            return self._view.revision

    @property
    def age(self) -> float:
        """The seconds since the cluster last confirmed the content. It does so every 2 s, and for routes every 5 s."""
        return self._view.age()


class CacheReader(Reader[CacheView], Mapping[Data, Record]):
    def __getitem__(self, key: Data) -> Record:
        with self._view.reading():
            return self._view.records[to_bytes(key)]

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.snapshot())

    def __len__(self) -> int:
        with self._view.reading():
            return len(self._view.records)

    def items(self) -> ItemsView[bytes, Record]:
        """Returns the items of a `snapshot`."""
        return self.snapshot().items()

    def values(self) -> ValuesView[Record]:
        """Returns the records of a `snapshot`."""
        return self.snapshot().values()

    def snapshot(self) -> dict[bytes, Record]:
        """Returns a copy of the content at one revision, ordered by key."""
        with self._view.reading():
            records = self._view.records.copy()
        return dict(sorted(records.items()))


class RoutesReader(Reader[RoutesView]):
    @property
    def slots(self) -> int:
        """The number of shards; 0 if the shards have names."""
        with self._view.reading():
            return self._view.slots

    def owner(self, shard: Data | int) -> Owner | None:
        """Returns the owner of a shard, given by name or slot number, or None if it has none now."""
        with self._view.reading():
            return self._view.owner(str(shard) if isinstance(shard, int) else to_name(shard))

    def shard_of(self, key: Data) -> str:
        """Returns the name of a key's shard, by `slot_of`. Pass it to `owner`."""
        if not (slots := self.slots):
            raise Invalid(f"the pool {self._view.name!r} has named shards, or does not exist")
        return str(slot_of(key, slots))

    def snapshot(self) -> dict[str, Owner | None]:
        """Returns all shards with their owners, at one revision."""
        with self._view.reading():
            return {shard: self._view.owner(shard) for shard in self._view.shards}


class ResolverReader(Reader[ResolverView]):
    def __iter__(self) -> Iterator[Instance]:
        return iter(self.instances())

    def instances(self, *, include_unusable: bool = False) -> list[Instance]:
        """Returns the instances that may get new work, ordered by name; on request also draining and critical ones."""
        with self._view.reading():
            instances = self._view.listed()
        return [instance for _, instance in sorted(instances.items()) if include_unusable or instance.is_usable]

    def pick(self, *, zone: str = "", tags: Iterable[str] = ()) -> Instance | None:
        """Returns a usable instance at random, in proportion to its weight; None if there is none.

        Args:
            zone: Prefer this zone, unless less than half of its instances are usable. Draining ones do not count.
            tags: Take only instances that have all of these tags.
        """
        wanted = {tags} if isinstance(tags, str) else set(tags)
        tagged = [one for one in self.instances(include_unusable=True) if wanted.issubset(one.tags)]
        usable = [one for one in tagged if one.is_usable]
        near = [one for one in usable if one.zone == zone]
        if zone and near and 2 * len(near) >= sum(one.zone == zone and one.health != Health.DRAINING for one in tagged):
            usable = near
        return weighted_choice(usable, [one.weight for one in usable]) if usable else None
