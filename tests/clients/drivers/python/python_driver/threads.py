"""The driver for the blocking client, with a thread or a greenlet for each call."""

import importlib
import json
import os
import pickle
import queue
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable
from types import FrameType
from typing import Any

import oarlock

from . import protocol
from .protocol import CHECK_INTERVAL, Json, decode, emit
from .work import Work


class Interrupt(BaseException):
    """Ends a call, as `KeyboardInterrupt` would."""


def spawn(function: Callable[..., object], *arguments: object) -> None:
    threading.Thread(target=function, args=arguments, daemon=True).start()


class BlockingDriver:
    client: oarlock.Client

    def __init__(self) -> None:
        self.named: dict[str, Any] = {}
        self.releasing: set[oarlock.Lock] = set()

    def answer(self, request: Json) -> None:
        result: Json
        try:
            result = {"ok": self.call(request) or {}}
        except Interrupt:
            result = {"error": "Cancelled", "message": "interrupted"}
        except Exception as error:  # noqa: BLE001 - every call gets an answer
            result = protocol.describe(error)
        emit({"id": request["id"], **result})
        if request["call"] in protocol.LOCK_CALLS and "ok" in result:
            if not request.get("unchecked"):
                spawn(self.check_until_release, request["as"], self.named[request["as"]])
            spawn(self.report_loss, request["as"], self.named[request["as"]])
            spawn(self.report_stop, request["as"], self.named[request["as"]])

    def call(self, request: Json) -> Json | None:
        name = request["call"]
        if name == "connect":
            self.client = oarlock.Client(**protocol.settings(request))
        elif name == "close":
            self.client.close()
        elif name in protocol.LOCK_CALLS:
            lock = self.named[request["as"]] = getattr(self.client, name)(**protocol.lock_arguments(request))
            return {"token": lock.guard.token}
        elif name in ("get", "range", "put", "delete", "add", "cas", "txn"):
            return self.call_keys(request)
        elif name in ("lead", "work", "once"):
            return self.call_with_work(request)
        elif "hold" in request:
            return self.call_hold(request, self.named[request["hold"]])
        elif "as" in request:
            self.named[request["as"]] = self.open(request)
        else:
            return self.call_other(request)
        return None

    def call_keys(self, request: Json) -> Json | None:
        client = self.client
        options = protocol.write_options(request, self.named)
        match request["call"]:
            case "get":
                return protocol.value_of(client.get(decode(request["key"])))
            case "range":
                return protocol.records_of(client.range(decode(request["prefix"])))
            case "put":
                return {"revision": client.put(decode(request["key"]), decode(request["value"]), **options)}
            case "delete":
                return {"deleted": client.delete(decode(request["key"]), **options)}
            case "add":
                return {"value": client.add(decode(request["key"]), request["delta"], **options)}
        return {"succeeded": client.txn(**protocol.txn_arguments(request), **options).succeeded}

    def call_hold(self, request: Json, hold: oarlock.Lock) -> Json | None:
        match request["call"]:
            case "check":
                hold.check()
            case "release":
                self.releasing.add(hold)
                hold.release()
            case "proclaim":
                hold.proclaim(decode(request["value"]))
            case "check_token":
                return {"valid": self.client.check_token(hold)}
            case "fork":
                return self.fork(request, hold)
            case unknown:
                raise LookupError(unknown)
        return None

    def open(self, request: Json) -> object:
        client = self.client
        match request["call"]:
            case "watch":
                return client.watch(decode(request["prefix"]), request.get("after"))
            case "observe":
                return client.observe(request["name"])
            case "cache":
                return client.cache(decode(request["prefix"]))
            case "resolve":
                return client.resolve(request["service"])
            case "routes":
                return client.routes(request["pool"])
            case "ephemeral":
                return client.ephemeral(decode(request["key"]), decode(request["value"]))
            case "register":
                return client.register(**protocol.pick(request, "service", "instance", "address", "port"))
            case "join_pool":
                return self.join_pool(request)
        raise LookupError(request["call"])

    def call_other(self, request: Json) -> Json | None:
        match request["call"]:
            case "shutdown":
                return {"finished": self.client.shutdown(**protocol.shutdown_arguments(request))}
            case "health":
                return protocol.health_of(self.client)
            case "enqueue":
                self.client.queue(request["queue"]).put(request["payload"], **protocol.pick(request, "priority", "delay"))
            case "leader":
                return protocol.value_of(self.client.leader(request["name"]))
            case "next":
                return protocol.item_of(next(self.named[request["stream"]]))
            case "read":
                return protocol.read_view(self.named[request["view"]], request)
            case "create_pool":
                self.client.create_pool(request["name"], request["slots"])
            case "set_health":
                self.named[request["handle"]].set_health(request["health"])
            case "leave":
                self.named[request["handle"]].close()
            case unknown:
                raise LookupError(unknown)
        return None

    def check_until_release(self, name: str, lock: oarlock.Lock) -> None:
        while lock not in self.releasing:
            protocol.report_validity(name, lock)
            time.sleep(CHECK_INTERVAL)

    def report_loss(self, name: str, lock: oarlock.Lock) -> None:
        lock.lost.wait()
        emit({"notice": "lost", "hold": name, "cause": lock.cause})

    def report_stop(self, name: str, lock: oarlock.Lock) -> None:
        lock.stop.wait()
        emit({"notice": "stop", "hold": name})

    def do_work(self, name: str, hold: oarlock.Hold, request: Json) -> Exception | None:
        self.named[name] = hold
        work = Work(name, hold, request)
        while work.begin_round():
            try:
                if work.key:
                    self.client.add(decode(work.key), 1, guard=hold)
            except oarlock.Error as error:
                work.error = error
            if work.is_over():
                break
            time.sleep(CHECK_INTERVAL)
        try:
            if work.lock:
                self.client.lock(work.lock).release()
        except oarlock.Error as error:
            work.error = error
        return work.finish()

    def call_with_work(self, request: Json) -> Json | None:
        def function(hold: oarlock.Hold) -> None:
            if error := self.do_work(request["as"], hold, request):
                raise error

        if request["call"] == "once":
            return {"ran": self.client.once(request["name"], request["slot"], function, **protocol.pick(request, "attempts"))}
        if request["call"] == "lead":
            self.client.lead(request["name"], function, value=request["as"])
        else:
            self.work_on_items(request)
        return None

    def work_on_items(self, request: Json) -> None:
        items = self.client.queue(request["queue"], **protocol.pick(request, "attempts"))
        while True:
            try:
                with items.claim() as item:
                    if error := self.do_work(f"{request['as']}/{item.text}", item, request):
                        item.fail(str(error), pause=request.get("pause", 0))
            except oarlock.Closed:
                return
            except oarlock.Error:
                traceback.print_exc()
                time.sleep(CHECK_INTERVAL)

    def terminate(self) -> None:
        if hasattr(self, "client"):
            self.client.shutdown()
        protocol.exit_between_lines()

    def join_pool(self, request: Json) -> oarlock.Membership:
        def work(shard: oarlock.Shard) -> None:
            self.do_work(f"{request['as']}/{shard.name}", shard, request)

        def prepare(shard: str) -> None:
            emit({"notice": "prepared", "hold": f"{request['as']}/{shard}"})

        preparation = prepare if request.get("prepare") else None
        return self.client.join_pool(request["pool"], request["instance"], work, prepare=preparation, wait_for_cluster=True)

    def fork(self, request: Json, lock: oarlock.Lock) -> Json:
        reading, writing = os.pipe()
        child = os.fork()
        if child == 0:
            try:
                os.write(writing, json.dumps(self.use_in_child(request, lock)).encode())
            except Exception:  # noqa: BLE001 - the child must not return into the driver
                traceback.print_exc()
            finally:
                os._exit(0)
        os.close(writing)
        os.waitpid(child, 0)
        with open(reading, "rb") as pipe:
            return dict(json.load(pipe))

    def use_in_child(self, request: Json, lock: oarlock.Lock) -> Json:
        def outcome(function: Callable[[], object], success: str) -> object:
            try:
                function()
            except oarlock.Error as error:
                return protocol.describe(error).get("code", repr(error))
            return success

        guard = pickle.loads(pickle.dumps(lock.guard))
        result = {
            "cause": lock.cause,
            "lock": outcome(lambda: self.client.lock(request["name"], wait=0), "granted"),
            "put": outcome(lambda: self.client.put(request["key"], "child", guard=guard), "ok"),
        }
        lock.release()
        self.client.close()
        return result


def serve_threads() -> None:
    """Runs cancellable calls in the main thread, which is the only one that a signal can interrupt."""
    driver = BlockingDriver()
    cancellable: queue.SimpleQueue[Json] = queue.SimpleQueue()
    unanswered: set[int] = set()
    to_interrupt: set[int] = set()
    main_thread = threading.get_ident()

    def interrupt(_signal: int, frame: FrameType | None) -> None:
        # The exception is raised only inside the library, so that the driver never drops a result.
        modules = [entry.f_globals.get("__name__", "") for entry, _ in traceback.walk_stack(frame)]
        if to_interrupt and any(module.startswith("oarlock.") for module in modules):
            to_interrupt.clear()
            raise Interrupt

    def cancel(target: int) -> None:
        to_interrupt.add(target)
        while target in unanswered and to_interrupt:
            signal.pthread_kill(main_thread, signal.SIGUSR1)
            time.sleep(0.01)
        to_interrupt.clear()

    def read_requests() -> None:
        for request in map(json.loads, sys.stdin):
            if request["call"] == "cancel":
                cancel(request["target"])
                emit({"id": request["id"], "ok": {}})
            elif request["call"] == "connect":
                driver.answer(request)
            elif request.get("cancellable"):
                unanswered.add(request["id"])
                cancellable.put(request)
            else:
                spawn(driver.answer, request)
        os._exit(0)

    signal.signal(signal.SIGUSR1, interrupt)
    signal.signal(signal.SIGTERM, lambda *_: spawn(driver.terminate))
    spawn(read_requests)
    while True:
        try:
            # Only this thread runs signal handlers, and a signal that another thread receives does not wake it.
            request = cancellable.get(timeout=0.2)
        except queue.Empty:
            continue
        driver.answer(request)
        unanswered.discard(request["id"])


def serve_greenlets() -> None:
    gevent = importlib.import_module("gevent")
    driver = BlockingDriver()
    gevent.signal_handler(signal.SIGTERM, driver.terminate)
    greenlets: dict[int, Any] = {}
    for request in map(json.loads, importlib.import_module("gevent.fileobject").FileObjectPosix(0, "rb")):
        if request["call"] == "cancel":
            greenlets[request["target"]].kill(Interrupt, block=False)
            emit({"id": request["id"], "ok": {}})
            continue
        greenlet = gevent.spawn(driver.answer, request)
        if request.get("cancellable"):
            greenlets[request["id"]] = greenlet
        # A greenlet that is killed before its start would not answer.
        gevent.sleep(0)
