"""The driver for the asyncio client, with a task for each call."""

import asyncio
import contextlib
import json
import os
import signal
import sys
import time
import traceback
from collections.abc import Coroutine
from typing import Any

import oarlock
import oarlock.aio

from . import protocol
from .protocol import CHECK_INTERVAL, Json, decode, emit
from .work import Work


class AsyncioDriver:
    client: oarlock.aio.Client

    def __init__(self) -> None:
        self.named: dict[str, Any] = {}
        self.releasing: dict[oarlock.aio.Lock, asyncio.Event] = {}
        self.tasks: set[asyncio.Task[None]] = set()
        self.cancellable: dict[int, asyncio.Task[None]] = {}

    def spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(coroutine)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        return task

    async def answer(self, request: Json) -> None:
        result: Json
        try:
            result = {"ok": await self.call(request) or {}}
        except asyncio.CancelledError:
            result = {"error": "Cancelled", "message": "cancelled"}
        except Exception as error:  # noqa: BLE001 - every call gets an answer
            result = protocol.describe(error)
        emit({"id": request["id"], **result})

    async def call(self, request: Json) -> Json | None:
        name = request["call"]
        if name == "connect":
            self.client = oarlock.aio.Client(**protocol.settings(request))
        elif name == "close":
            await self.client.close()
        elif name in protocol.LOCK_CALLS:
            lock = self.named[request["as"]] = await getattr(self.client, name)(**protocol.lock_arguments(request))
            self.releasing[lock] = asyncio.Event()
            if not request.get("unchecked"):
                self.spawn(self.check_until_release(request["as"], lock))
            self.spawn(self.stay_in_block(request["as"], lock))
            self.spawn(self.report_stop(request["as"], lock))
            return {"token": lock.guard.token}
        elif name in ("get", "range", "put", "delete", "add", "cas", "txn"):
            return await self.call_keys(request)
        elif name in ("lead", "work", "once"):
            return await self.call_with_work(request)
        elif "hold" in request:
            return await self.call_hold(request, self.named[request["hold"]])
        elif "as" in request:
            self.named[request["as"]] = await self.open(request)
        else:
            return await self.call_other(request)
        return None

    async def call_keys(self, request: Json) -> Json | None:
        client = self.client
        options = protocol.write_options(request, self.named)
        match request["call"]:
            case "get":
                return protocol.value_of(await client.get(decode(request["key"])))
            case "range":
                return protocol.records_of(await client.range(decode(request["prefix"])))
            case "put":
                return {"revision": await client.put(decode(request["key"]), decode(request["value"]), **options)}
            case "delete":
                return {"deleted": await client.delete(decode(request["key"]), **options)}
            case "add":
                return {"value": await client.add(decode(request["key"]), request["delta"], **options)}
        return {"succeeded": (await client.txn(**protocol.txn_arguments(request), **options)).succeeded}

    async def call_hold(self, request: Json, hold: oarlock.aio.Lock) -> Json | None:
        match request["call"]:
            case "check":
                hold.check()
            case "release":
                self.releasing[hold].set()
                await hold.release()
            case "proclaim":
                await hold.proclaim(decode(request["value"]))
            case "check_token":
                return {"valid": await self.client.check_token(hold)}
            case unknown:
                raise LookupError(unknown)
        return None

    async def open(self, request: Json) -> object:
        client = self.client
        match request["call"]:
            case "watch":
                return await client.watch(decode(request["prefix"]), request.get("after"))
            case "observe":
                return await client.observe(request["name"])
            case "cache":
                return await client.cache(decode(request["prefix"]))
            case "resolve":
                return await client.resolve(request["service"])
            case "routes":
                return await client.routes(request["pool"])
            case "ephemeral":
                return await client.ephemeral(decode(request["key"]), decode(request["value"]))
            case "register":
                return await client.register(**protocol.pick(request, "service", "instance", "address", "port"))
            case "join_pool":
                return await self.join_pool(request)
        raise LookupError(request["call"])

    async def call_other(self, request: Json) -> Json | None:
        match request["call"]:
            case "cancel":
                self.cancellable[request["target"]].cancel()
            case "block":
                time.sleep(request["seconds"])  # noqa: ASYNC251
            case "shutdown":
                return {"finished": await self.client.shutdown(**protocol.shutdown_arguments(request))}
            case "health":
                return protocol.health_of(self.client)
            case "enqueue":
                await self.client.queue(request["queue"]).put(request["payload"], **protocol.pick(request, "priority", "delay"))
            case "leader":
                return protocol.value_of(await self.client.leader(request["name"]))
            case "next":
                return protocol.item_of(await anext(self.named[request["stream"]]))
            case "read":
                return protocol.read_view(self.named[request["view"]], request)
            case "create_pool":
                await self.client.create_pool(request["name"], request["slots"])
            case "set_health":
                await self.named[request["handle"]].set_health(request["health"])
            case "leave":
                await self.named[request["handle"]].close()
            case unknown:
                raise LookupError(unknown)
        return None

    async def check_until_release(self, name: str, lock: oarlock.aio.Lock) -> None:
        while not self.releasing[lock].is_set():
            protocol.report_validity(name, lock)
            await asyncio.sleep(CHECK_INTERVAL)

    async def stay_in_block(self, name: str, lock: oarlock.aio.Lock) -> None:
        """Reports the cancellation of the block as the loss. Stays inside, because leaving would release the lock."""
        if lock.cause:
            emit({"notice": "lost", "hold": name, "cause": lock.cause})
            return
        with contextlib.suppress(oarlock.NotHeld):
            async with lock:
                try:
                    await self.releasing[lock].wait()
                except asyncio.CancelledError:
                    emit({"notice": "lost", "hold": name, "cause": lock.cause})
                    # `close` waits for the block.
                    if not self.client.closed:
                        await self.releasing[lock].wait()

    async def report_stop(self, name: str, lock: oarlock.aio.Lock) -> None:
        await lock.stop.wait()
        emit({"notice": "stop", "hold": name})

    async def do_work(self, name: str, hold: oarlock.aio.Hold, request: Json) -> Exception | None:
        """Does the rounds in a task of their own, because the library cancels a shard's work already at `stop`."""
        self.named[name] = hold
        work = Work(name, hold, request)
        rounds = self.spawn(self.do_rounds(work))
        while not rounds.done():
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.shield(rounds)
        try:
            if work.lock:
                await (await self.client.lock(work.lock)).release()
        except oarlock.Error as error:
            work.error = error
        return work.finish()

    async def do_rounds(self, work: Work) -> None:
        while work.begin_round():
            try:
                if work.key:
                    await self.client.add(decode(work.key), 1, guard=work.hold)
            except oarlock.Error as error:
                work.error = error
            if work.is_over():
                break
            await asyncio.sleep(CHECK_INTERVAL)

    async def call_with_work(self, request: Json) -> Json | None:
        async def function(hold: oarlock.aio.Hold) -> None:
            if error := await self.do_work(request["as"], hold, request):
                raise error

        if request["call"] == "once":
            attempts = protocol.pick(request, "attempts")
            return {"ran": await self.client.once(request["name"], request["slot"], function, **attempts)}
        if request["call"] == "lead":
            await self.client.lead(request["name"], function, value=request["as"])
        else:
            await self.work_on_items(request)
        return None

    async def work_on_items(self, request: Json) -> None:
        items = self.client.queue(request["queue"], **protocol.pick(request, "attempts"))
        while True:
            try:
                async with items.claim() as item:
                    if error := await self.do_work(f"{request['as']}/{item.text}", item, request):
                        await item.fail(str(error), pause=request.get("pause", 0))
            except oarlock.Closed:
                return
            except oarlock.Error:
                traceback.print_exc()
                await asyncio.sleep(CHECK_INTERVAL)

    async def terminate(self) -> None:
        if hasattr(self, "client"):
            await self.client.shutdown()
        protocol.exit_between_lines()

    async def join_pool(self, request: Json) -> oarlock.aio.Membership:
        async def work(shard: oarlock.aio.Shard) -> None:
            await self.do_work(f"{request['as']}/{shard.name}", shard, request)

        async def prepare(shard: str) -> None:
            emit({"notice": "prepared", "hold": f"{request['as']}/{shard}"})

        preparation = prepare if request.get("prepare") else None
        return await self.client.join_pool(request["pool"], request["instance"], work, prepare=preparation, wait_for_cluster=True)


async def read_requests() -> None:
    driver = AsyncioDriver()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, lambda: driver.spawn(driver.terminate()))
    reader = asyncio.StreamReader(limit=64 << 20)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    async for line in reader:
        request = json.loads(line)
        task = driver.spawn(driver.answer(request))
        if request.get("cancellable"):
            driver.cancellable[request["id"]] = task
    os._exit(0)


def serve() -> None:
    asyncio.run(read_requests())
