"""Every public call, with the cluster down, and interrupted or cancelled at moments that TEST_SEED decides."""

import asyncio
import contextlib
import functools
import gc
import inspect
import itertools
import os
import random
import sys
import warnings
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from members import wait_until

import oarlock
from oarlock._wire import encode

from .support import TIMEOUT, OutageTest, set_timeout
from .test_ownership import SEED, Interrupt, Interrupter

# Gets a client of either kind, or what another call has opened, and a name that no other call uses.
Action = Callable[[Any, str], Any]
POOL, NAMED_POOL, FULL_QUEUE = "pool", "named", "/full"
# Interrupts and cancellations of each call.
REPEATS = int(os.environ.get("REPEATS", 2))
GUARD = oarlock.Guard("lock", "lock", 1)


def is_asyncio(client: object) -> bool:
    return isinstance(client, oarlock.aio.Client)


def work_for(client: object) -> Callable[[Any], Any]:
    return (lambda _: asyncio.sleep(0)) if is_asyncio(client) else (lambda _: None)


OPENERS: dict[str, Action] = {
    "lock": lambda client, name: client.lock(name, wait=0),
    "read_lock": lambda client, name: client.read_lock(name, wait=0),
    "write_lock": lambda client, name: client.write_lock(name, wait=0),
    "semaphore": lambda client, name: client.semaphore(name, 2, wait=0),
    "campaign": lambda client, name: client.campaign(name, wait=0),
    "join_pool": lambda client, name: client.join_pool(NAMED_POOL, name, work_for(client)),
    "ephemeral": lambda client, name: client.ephemeral(f"/owned/{name}", ""),
    "register": lambda client, name: client.register("web", name, "192.0.2.1", 80),
    "lease": lambda client, _: client.lease(10 * TIMEOUT),
    "watch": lambda client, name: client.watch(name),
    "observe": lambda client, name: client.observe(name),
    "cache": lambda client, name: client.cache(name),
    "routes": lambda client, _: client.routes(POOL),
    "resolve": lambda client, name: client.resolve(name),
    "try_claim": lambda client, _: client.queue(FULL_QUEUE, attempts=1000).try_claim(),
}


class Case(NamedTuple):
    action: Action
    # The call that opens the object for `action`; None for the client.
    opener: str | None = None
    # The outcome while the cluster is down: an error, or None if the call returns. `...`: it waits for the cluster.
    outage: Any = oarlock.NotProposed


CASES: dict[str, Case] = {
    **{f"{'Queue' if name == 'try_claim' else 'Client'}.{name}": Case(action) for name, action in OPENERS.items()},
    "Client.get": Case(lambda client, name: client.get(name)),
    "Client.range": Case(lambda client, name: client.range(name)),
    "Client.count": Case(lambda client, name: client.count(name)),
    "Client.put": Case(lambda client, name: client.put(name, "")),
    "Client.delete": Case(lambda client, _: client.delete("/precious")),
    "Client.cas": Case(lambda client, name: client.cas(name, 0, "")),
    "Client.add": Case(lambda client, name: client.add(name)),
    "Client.txn": Case(lambda client, name: client.txn(then=[oarlock.Put(name, "")])),
    "Client.check_token": Case(lambda client, _: client.check_token(GUARD)),
    "Client.wait_until_covered": Case(lambda client, _: client.wait_until_covered(1), outage=oarlock.Unknown),
    "Client.leader": Case(lambda client, name: client.leader(name)),
    "Client.lead": Case(lambda client, name: client.lead(name, work_for(client)), outage=...),
    "Client.once": Case(lambda client, name: client.once(name, "slot", work_for(client), wait=0)),
    "Client.describe_lock": Case(lambda client, name: client.describe_lock(name)),
    "Client.request_release": Case(lambda client, name: client.request_release(name)),
    "Client.create_pool": Case(lambda client, name: client.create_pool(name, shards=["a"])),
    "Client.add_shards": Case(lambda client, name: client.add_shards("spare", [name])),
    "Client.remove_shards": Case(lambda client, _: client.remove_shards("spare", ["a"])),
    "Queue.put": Case(lambda client, name: client.queue(name).put("")),
    "Queue.stats": Case(lambda client, name: client.queue(name).stats()),
    "Queue.claim": Case(lambda client, _: client.queue(FULL_QUEUE, attempts=1000).claim(), outage=...),
    "QueueItem.complete": Case(lambda item, _: item.complete(), "try_claim"),
    "QueueItem.fail": Case(lambda item, _: item.fail("why"), "try_claim"),
    "QueueItem.reject": Case(lambda item, _: item.reject("why"), "try_claim"),
    "Lock.proclaim": Case(lambda lock, _: lock.proclaim("new"), "campaign"),
    "Lease.renew": Case(lambda lease, _: lease.renew(), "lease"),
    "Lease.close": Case(lambda lease, _: lease.close(), "lease"),
    "Watch.next": Case(lambda watch, _: watch.next(0.01), "watch", TimeoutError),
    "Observation.next": Case(lambda leaders, _: leaders.next(0.01), "observe", None),
}
# These go on in the background, and say so.
LASTING_CASES: dict[str, Case] = {
    "QueueItem.release": Case(lambda item, _: item.release(), "try_claim", None),
    "Lock.release": Case(lambda lock, _: lock.release(), "lock", None),
    "Membership.leave": Case(lambda member, _: member.leave(0), "join_pool", None),
    "Membership.close": Case(lambda member, _: member.close(), "join_pool", ...),
    "Ephemeral.set": Case(lambda key, _: key.set("new"), "ephemeral", oarlock.Unknown),
    "Ephemeral.close": Case(lambda key, _: key.close(), "ephemeral", None),
    "Registration.set_health": Case(lambda one, _: one.set_health("warning"), "register", oarlock.Unknown),
    "Registration.close": Case(lambda one, _: one.close(), "register", None),
}
# These send nothing. `CloseTest` and `ShutdownTest` cover the exceptions, `Client.close` and `Client.shutdown`.
LOCAL_METHODS = {
    "Client": "close health queue shutdown",
    "Cache": "close get items keys snapshot values wait_for_change",
    "Resolver": "close instances pick wait_for_change",
    "Routes": "close owner shard_of snapshot wait_for_change",
    "Watch": "close",
    "Observation": "close",
    **dict.fromkeys(("Hold", "Lock", "Run", "Shard", "QueueItem"), "check token valid_for"),
}


async def settled(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result


async def dispose(thing: Any) -> None:
    if isinstance(thing, oarlock.Lease | oarlock.aio.Lease):
        return
    if end := getattr(thing, "release", None) or getattr(thing, "close", None):
        await settled(end())


def interrupted(function: Callable[[], Any], step: int) -> tuple[Any, int]:
    """Returns the result or the error, and the number of steps that the call has taken. Step 0 never comes."""
    interrupter = Interrupter(step)
    result: Any
    try:
        sys.setprofile(interrupter)
        result = function()
    except (Interrupt, oarlock.Error, TimeoutError) as error:
        result = error.with_traceback(None)
    finally:
        sys.setprofile(None)
    return result, step - interrupter.steps_left


class EveryCallTest(OutageTest):
    def setUp(self) -> None:
        super().setUp()
        self.random = random.Random(SEED)
        self.names = (f"name-{number}" for number in itertools.count())
        self.observer = self.client
        self.client = self.new_client(10 * TIMEOUT)
        self.aio = oarlock.aio.Client(self.member.url, timeout=TIMEOUT, session_timeout=10 * TIMEOUT)
        self.addCleanup(lambda: asyncio.run(self.aio.close()))
        self.observer.create_pool(POOL, 1)
        self.observer.create_pool(NAMED_POOL, shards=[])
        self.observer.create_pool("spare", shards=["a"])
        self.observer.put("/precious", "")
        for _ in range(12 + 2 * REPEATS):
            self.observer.queue(FULL_QUEUE).put("")

    async def prepared(self, case: Case, client: Any) -> tuple[Callable[[], Any], Any]:
        """Returns the call of a case, and the object that was opened for it."""
        opened = await settled(OPENERS[case.opener](client, next(self.names))) if case.opener else None
        return functools.partial(case.action, client if opened is None else opened, next(self.names)), opened

    def test_no_method_is_missing(self) -> None:
        listed = {*CASES, *LASTING_CASES}
        listed |= {f"{owner}.{name}" for owner, names in LOCAL_METHODS.items() for name in names.split()}
        for module in (oarlock, oarlock.aio):
            classes = [getattr(module, name) for name in oarlock.aio.__all__ if name != "Opening"]
            methods = {f"{one.__name__}.{name}" for one in classes for name, _ in inspect.getmembers(one, callable)}
            self.assertEqual({name for name in methods if "._" not in name}, listed)

    def test_errors_tell_the_truth_while_the_cluster_is_down(self) -> None:
        asyncio.run(self.call_during_outage())

    async def call_during_outage(self) -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(len(CASES)))
        clients = (self.client, self.aio)
        calls = [(name, client, *await self.prepared(CASES[name], client)) for name in CASES for client in clients]
        lasting = [
            (name, one, *await self.prepared(case, one)) for name, case in LASTING_CASES.items() for one in clients
        ]
        revision = self.observer.range("/precious").revision
        resources = [len(client._core.runtime()._resources) for client in clients]

        await self.during_outage(calls)
        for client, count in zip(clients, resources, strict=True):
            runtime = client._core.runtime()
            wait_until(lambda: len(runtime._resources) <= count, f"the end of background work, with seed {SEED}")  # noqa: B023
        self.assertEqual(self.observer.range("/precious").revision, revision, f"seed {SEED}")

        await self.during_outage(lasting)
        for *_, opened in calls + lasting:
            await dispose(opened)
        self.assert_nothing_is_taken()

    async def during_outage(self, calls: list[tuple[str, Any, Callable[[], Any], Any]]) -> None:
        async def check(name: str, client: Any, call: Callable[[], Any], opened: Any) -> None:
            expected = (CASES | LASTING_CASES)[name].outage
            if expected is not ...:
                outcome = settled(call()) if is_asyncio(client) else asyncio.to_thread(call)
                (result,) = await asyncio.gather(outcome, return_exceptions=True)
                self.assertIs(type(result) if isinstance(result, Exception) else None, expected, f"{name}: {result}")
            if opened is None and is_asyncio(client):
                await self.cancelled(call)
            elif opened is None:
                # A call that waits for the cluster takes few steps.
                await asyncio.to_thread(interrupted, call, self.random.randint(1, 25 if expected is ... else 100))

        for *_, opened in calls:
            # These have taken the client's timeout when they were opened.
            if state := getattr(opened, "_key", None) or getattr(opened, "_grant", None):
                state.timeout = 0.3
        self.member.kill()
        for client in (self.client, self.aio):
            set_timeout(client, 0.3)
        await asyncio.gather(*itertools.starmap(check, calls))
        for client in (self.client, self.aio):
            set_timeout(client, TIMEOUT)
        self.restart()

    def test_interrupts_leave_nothing_without_an_owner(self) -> None:
        # After some interrupts, it is the garbage collector that closes a socket.
        warnings.simplefilter("ignore", ResourceWarning)

        async def main() -> None:
            for case in (CASES | LASTING_CASES).values():
                steps = 0
                for _ in range(1 + REPEATS):
                    call, opened = await self.prepared(case, self.client)
                    result, taken = interrupted(call, steps and self.random.randint(1, steps))
                    steps = steps or taken
                    self.assertNotIsInstance(result, oarlock.Error, f"seed {SEED}")
                    await dispose(result)
                    await dispose(opened)

        asyncio.run(main())
        self.assert_nothing_is_taken()

    def test_cancellations_leave_nothing_without_an_owner(self) -> None:
        async def main() -> None:
            for case in [*(CASES | LASTING_CASES).values()] * REPEATS:
                call, opened = await self.prepared(case, self.aio)
                await dispose(await self.cancelled(call))
                await dispose(opened)
            # A closed event loop would end the memberships by itself.
            self.assert_nothing_is_taken()

        asyncio.run(main())

    async def cancelled(self, call: Callable[[], Any]) -> Any:
        task = asyncio.create_task(settled(call()))
        await asyncio.sleep(self.random.choice([0, self.random.uniform(0, 0.01)]))
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError, TimeoutError, oarlock.NotProposed, oarlock.Unknown):
            return await task

    def assert_nothing_is_taken(self) -> None:
        def leftovers() -> list[object]:
            gc.collect()
            call = self.observer._core.call()
            found: list[object] = call.read("Locks/List", {})["listed"].get("objects", [])
            for prefix in ("/owned/", "/oarlock/services/", f"{FULL_QUEUE}/claims/"):
                found += self.observer.range(prefix)
            found += call.read("Pools/Describe", {"pool": encode(NAMED_POOL)})["described"].get("members", [])
            for runtime in (self.client._core.runtime(), self.aio._core.runtime()):
                found += [*runtime._resources.copy(), *runtime.running_work.copy()]
            return found

        with contextlib.suppress(AssertionError):
            wait_until(lambda: not leftovers(), "the end of background work")
        self.assertEqual(leftovers(), [], f"seed {SEED}")
