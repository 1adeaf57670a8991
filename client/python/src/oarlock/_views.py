"""Copies of keys, instances and routes that a background thread keeps current."""

import contextlib
import os
from typing import Any, NamedTuple

from . import _kv
from ._call import Call
from ._concurrency import Outcome, Signal, logger, now, start_thread
from ._errors import Error, closed_error
from ._members import Generation
from ._registry import Instance, parse_instance, service_prefix
from ._runtime import Core, Runtime
from ._saved_instances import load_instances, save_instances
from ._settings import FilePath
from ._stream import MessageStream, Stream
from ._transport import Transport
from ._types import Event, Owner, Record, parse_record
from ._watch import WatchStream, events_by_revision
from ._wire import Data, Json, encode, flag, get_int, get_name, prefix_range, to_name

# Seconds between two looks at whether the cluster is unreachable.
_OUTAGE_INTERVAL = 0.1
# Seconds for which a start waits for the cluster if a file has older content.
_FRESH_WAIT = 1.0
# Seconds after which unchanged content is saved again, so that the file tells its age.
_SAVE_INTERVAL = 60.0
# Seconds within which the expiries of several instances count as one event.
_EXPIRY_WINDOW = 60.0


class View:
    """A copy that changes only under the runtime's mutex. In a forked process, its first read restarts it."""

    needs_session = False

    def __init__(self, core: Core, name: Data) -> None:
        self._core = core
        self._runtime = core.runtime()
        self.name = name
        self.revision = 0
        # The cluster that the content is from, and the last revision in the one before, while that is the higher one.
        self.generation: Generation | None = None
        self._former_revision: int | None = None
        self._confirmed_at = now()
        self.error: Error | None = None
        self._stopped = Signal()
        self._changed = Signal()
        self._pid = os.getpid()
        # After a fork: the end of the new load, and the time until which reads wait for it.
        self._reloaded = Signal()
        self._reload_deadline = 0.0
        # Whether the content comes from a file or from the parent process, so that an outage is no error.
        self._has_content = False

    def start(self) -> Outcome[None]:
        runtime = self._runtime
        stopped = self._stopped
        started = Outcome[None]()
        runtime.attach(self)
        self._core.views[self] = None
        stopped.subscribe(lambda: started.finish(self.error or closed_error()))
        start_thread("view", lambda: self._run(runtime, started, stopped))
        return started

    @property
    def start_timeout(self) -> float | None:
        """The longest wait for `start`, after which the view serves what it has."""
        return _FRESH_WAIT if self._has_content else None

    @property
    def has_content(self) -> bool:
        return self._has_content or self.generation is not None

    def close(self) -> None:
        with self._runtime.locked():
            self._fail(closed_error("cache, resolver or routing table"))
            self._core.views.pop(self, None)

    def drop(self) -> None:
        """Stops a view that has no reader left. It takes no mutex, because a finalizer can run in any thread."""
        self._runtime.check_process()
        self._fail(closed_error())
        self._core.views.pop(self, None)

    def age(self) -> float:
        # A forked worker may get no request, and so make no read, until it reports that it is ready.
        if self._pid != os.getpid():
            self._restart()
        confirmed_at = self._confirmed_at
        return now() - confirmed_at

    def client_stopping(self, deadline: float) -> None:
        """Goes on, because running work may read the view."""

    def client_closed(self) -> None:
        if self._runtime.is_abandoned:
            self._stopped.set()
        else:
            self._fail(closed_error())

    def reading(self) -> contextlib.AbstractContextManager[object]:
        """Returns the mutex itself. An interrupt could leave a wrapper suspended while it holds the mutex."""
        if self._pid != os.getpid():
            self._restart()
        while not self._reloaded.is_set and now() < self._reload_deadline:
            if self._runtime.transport.why_unreachable():
                break
            self._reloaded.wait(_OUTAGE_INTERVAL)
        if self.error:
            raise self.error._copy()
        return self._runtime.locked()

    def next_change(self, after: int, generation: Generation | None) -> Signal | None:
        """Returns the signal of the next change, or None if there was one since that revision and generation."""
        with self.reading():
            has_changed = self.revision > after or after == self._former_revision or self.generation is not generation
            return None if has_changed else self._changed

    def follow(self, runtime: Runtime, started: Outcome[None], stopped: Signal) -> None:
        """Loads the content, finishes `started`, and applies changes until `stopped`."""
        raise NotImplementedError

    def publish(self, revision: int, generation: Generation | None) -> None:
        if generation is not self.generation:
            self._former_revision = self.revision
        if revision >= (self._former_revision or 0):
            self._former_revision = None
        self.generation = generation
        self.revision = revision
        self._confirmed_at = now()
        changed, self._changed = self._changed, Signal()
        changed.set()

    def open(self, stream: Stream[Any], stopped: Signal) -> None:
        stopped.subscribe(stream.close)
        if not self._has_content:
            stream.start()

    def _restart(self) -> None:
        runtime = self._core.runtime()
        with runtime.mutex:
            if self._pid != os.getpid() and not self.error:
                self._runtime.check_process()
                self._runtime = runtime
                self._stopped = Signal()
                self._has_content = True
                self._reload_deadline = now() + runtime.settings.timeout
                self._reloaded = self.start()
                # This comes last, because other readers look at it without the mutex.
                self._pid = os.getpid()

    def _run(self, runtime: Runtime, started: Outcome[None], stopped: Signal) -> None:
        try:
            self.follow(runtime, started, stopped)
        except Error as error:
            if started.is_set and not stopped.is_set:
                logger.error("stopped following %r: %s", self.name, error)
            with runtime.mutex:
                if not stopped.is_set:
                    self._fail(error)
        finally:
            with runtime.mutex:
                if not stopped.is_set:
                    self._fail(Error(f"the thread that follows {self.name!r} has failed"))

    def _fail(self, error: Error) -> None:
        self.error = self.error or error
        self._runtime.detach(self)
        self._stopped.set()
        self._changed.set()


class _Replacement(NamedTuple):
    records: list[Record] | tuple[Record, ...]
    revision: int
    generation: Generation | None


class _PrefixStream(WatchStream[_Replacement | list[Event]]):
    def __init__(self, transport: Transport, prefix: Data) -> None:
        super().__init__(lambda: transport, {"range": prefix_range(prefix), "resync": True})
        self._prefix = prefix
        self._pages: list[Record] = []

    def request(self, call: Call) -> Json:
        self._pages = []
        if not self.next_revision:
            records = _kv.read_prefix(call, self._prefix)
            self.items.append(_Replacement(records.records, records.revision, self.generation))
            self.next_revision = records.revision + 1
            # Many pages may have used up the call's time.
            call.deadline = call.renewed().deadline
        return super().request(call)

    def handle(self, message: Json) -> None:
        page = message.get("frame", {}).get("resync")
        if page is None:
            super().handle(message)
            if message.get("frame", {}).keys() <= {"watch_id", "progress"}:
                # A heartbeat, which becomes an empty list of events. A member without a majority sends none.
                self.items.append([])
            return
        self._pages.extend(map(parse_record, page.get("records", [])))
        if page.get("last"):
            self.items.append(_Replacement(self._pages, get_int(page, "revision"), self.generation))
            self._pages = []
            self.next_revision = get_int(page, "revision") + 1

    def handle_events(self, events: Json) -> None:
        self.items.extend(events_by_revision(events))


class CacheView(View):
    def __init__(self, core: Core, prefix: Data) -> None:
        super().__init__(core, prefix)
        prefix_range(prefix)
        self.records: dict[bytes, Record] = {}

    def follow(self, runtime: Runtime, started: Outcome[None], stopped: Signal) -> None:
        stream = _PrefixStream(runtime.transport, self.name)
        self.open(stream, stopped)
        for item in stream:
            if isinstance(item, _Replacement):
                records = {record.key: record for record in item.records}
                with runtime.mutex:
                    self.replace(records)
                    self.publish(item.revision, item.generation)
                self.save(has_changed=True)
                started.finish(None)
            elif not item:
                self._confirmed_at = now()
                self.save(has_changed=False)
            else:
                with runtime.mutex:
                    for event in item:
                        self.apply(event)
                    self.publish(item[0].revision, self.generation)
                self.save(has_changed=True)

    def save(self, *, has_changed: bool) -> None:
        """Tells a subclass that the content is current. It runs without the mutex."""

    def replace(self, records: dict[bytes, Record]) -> None:
        self.records = records

    def apply(self, event: Event) -> None:
        if event.deleted:
            self.records.pop(event.key, None)
        else:
            self.records[event.key] = event.record


class ResolverView(CacheView):
    def __init__(self, core: Core, service: str, saved_file: FilePath | None, *, keep_expired: bool) -> None:
        super().__init__(core, service_prefix(service))
        self.instances: dict[bytes, Instance] = {}
        self._keeps_expired = flag("keep_expired", keep_expired)
        # Usable instances that have expired lately, with the time of that.
        self._expired: dict[bytes, tuple[Instance, float]] = {}
        # The instances whose expiry has left the service without a usable one.
        self._last_usable: dict[bytes, Instance] = {}
        self._service = service
        self._path = None if saved_file is None else os.path.abspath(saved_file)
        self._save_at = 0.0
        if self._path and (saved := load_instances(self._path, service)):
            self.instances, self.revision = saved.instances, saved.revision
            self._confirmed_at -= saved.age
            self._has_content = True

    def listed(self) -> dict[bytes, Instance]:
        return self._last_usable | self.instances if self._keeps_expired else self.instances.copy()

    def save(self, *, has_changed: bool) -> None:
        if self._path is None or (not has_changed and now() < self._save_at):
            return
        try:
            save_instances(self._path, self._service, (self._last_usable | self.instances).values(), self.revision)
            self._save_at = now() + _SAVE_INTERVAL
        except OSError as error:
            self._save_at = 0
            self._runtime.transport.retry_log.write("cannot save instances in %s: %s", self._path, error.strerror)

    def replace(self, records: dict[bytes, Record]) -> None:
        known = self._last_usable | self.instances
        self.instances = {key: instance for key, record in records.items() if (instance := parse_instance(record))}
        self._expired = {}
        # The history no longer tells why instances are missing, so they may have expired.
        self._note_expired({key: instance for key, instance in known.items() if key not in records})

    def apply(self, event: Event) -> None:
        former = self.instances.pop(event.key, None)
        self._expired.pop(event.key, None)
        self._last_usable.pop(event.key, None)
        if not event.deleted and (instance := parse_instance(event.record)):
            self.instances[event.key] = instance
            if instance.is_usable:
                self._last_usable = {}
        elif event.deleted and event.cause == "expired" and former and former.is_usable:
            self._note_expired({event.key: former})

    def _note_expired(self, instances: dict[bytes, Instance]) -> None:
        self._expired = {key: entry for key, entry in self._expired.items() if now() - entry[1] < _EXPIRY_WINDOW}
        self._expired |= {key: (instance, now()) for key, instance in instances.items() if instance.is_usable}
        has_usable = any(instance.is_usable for instance in self.instances.values())
        self._last_usable = {} if has_usable else {key: instance for key, (instance, _) in self._expired.items()}


class _RouteStream(MessageStream):
    method = "Pools/Route"
    silence_limit = 15.0


class RoutesView(View):
    def __init__(self, core: Core, pool: Data) -> None:
        super().__init__(core, to_name(pool))
        self.slots = 0
        # The instance and the epoch of each shard. The instance is empty if the shard has no owner.
        self.shards: dict[str, tuple[str, int]] = {}
        self._members: dict[str, Json] = {}

    def owner(self, shard: str) -> Owner | None:
        instance, epoch = self.shards.get(shard, ("", 0))
        if not instance:
            return None
        member = self._members.get(instance, {})
        return Owner(instance, member.get("address", ""), member.get("zone", ""), epoch)

    def follow(self, runtime: Runtime, started: Outcome[None], stopped: Signal) -> None:
        while not stopped.is_set:
            stream = _RouteStream(runtime.transport, {"pool": encode(self.name)})
            self.open(stream, stopped)
            try:
                for message in stream:
                    with runtime.mutex:
                        self._handle(message, stream.generation)
                    started.finish(None)
            except Error as error:
                if error.reason != "POOL_NOT_FOUND":
                    raise
                # The pool was deleted while the stream was disconnected. It may be created again.
                with runtime.mutex:
                    self._replace({})
                self._confirmed_at = now()
                started.finish(None)
                stopped.unsubscribe(stream.close)
                stopped.wait(1)

    def _handle(self, message: Json, generation: Generation | None) -> None:
        if "table" in message:
            self._replace(message["table"])
        elif "changes" in message:
            if "founded" in message["changes"]:
                self._replace(message["changes"]["founded"])
            for change in message["changes"].get("changes", []):
                self._apply(change)
        else:
            self._confirmed_at = now()
            return
        self.publish(get_int(message, "version"), generation)

    def _replace(self, table: Json) -> None:
        self.slots = get_int(table, "slots")
        self._members = {get_name(member, "instance"): member for member in table.get("members", [])}
        self.shards = {get_name(route, "shard"): _owner_in(route) for route in table.get("shards", [])}

    def _apply(self, change: Json) -> None:
        if "member" in change:
            self._members[get_name(change["member"], "instance")] = change["member"]
        elif "member_gone" in change:
            self._members.pop(get_name(change, "member_gone"), None)
        elif "shard" in change:
            self.shards.setdefault(get_name(change["shard"], "shard"), _owner_in(change["shard"]))
        elif "shard_gone" in change:
            self.shards.pop(get_name(change, "shard_gone"), None)
        elif "owner" in change:
            self.shards[get_name(change["owner"], "shard")] = _owner_in(change["owner"])
        elif "pool_gone" in change:
            self._replace({})


def _owner_in(route: Json) -> tuple[str, int]:
    return get_name(route, "instance"), get_int(route, "epoch")
