"""The blocking client with a real member."""

import gc
import json
import math
import os
import pickle
import queue
import socket
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from members import wait_until

import oarlock
from oarlock import Add, Delete, Get, Put, Value, Version
from oarlock._claims import LockRequest
from oarlock._lock_specs import mutex
from oarlock._wire import encode, get_bytes

from .support import TIMEOUT, ClientTest, endpoint, run_oarlock


class KeysTest(ClientTest):
    def test_transaction_has_a_result_for_each_operation(self) -> None:
        a, b, c = (f"{self.name}/{letter}" for letter in "abc")
        self.client.put(a, "1")
        result = self.client.txn([Value(a) == "1", Version(b) < 1], [Get(a), Get(b), Add(b, -2), Put(c, ""), Delete(a)])
        assert result.results and isinstance(result.results[0], oarlock.Record)
        self.assertEqual((result.results[0].text, *result.results[1:]), ("1", None, -2, None, 1))
        self.assertFalse(self.client.txn([Version(a) > 0], [Put(a, "2")]))
        self.assertEqual(self.client.delete(f"{self.name}/", prefix=True), 2)

    def test_repeated_transaction_reports_large_results_as_missing(self) -> None:
        revision = self.client.put(self.name, "x" * 2000)
        operations: list[oarlock.Operation] = [Get(self.name), Add(f"{self.name}/count")]
        first, second = (self.client.txn(then=operations, idempotency_key=self.name[-30:]) for _ in range(2))
        self.assertIsNotNone(first.results)
        self.assertEqual(second, oarlock.TxnResult(True, first.revision, None))
        failed = self.client.cas(self.name, 0, "y")
        self.assertEqual((bool(failed), failed.current and failed.current.mod_revision), (False, revision))
        self.assertTrue(self.client.cas(self.name, revision, "y"))

    def test_range_reads_all_pages(self) -> None:
        for number in range(4):
            self.client.put(f"{self.name}/{number}", bytes([number]) * 600_000)
        self.assertEqual([record.value[-1] for record in self.client.range(self.name)], [0, 1, 2, 3])

    def test_deleting_every_key_is_logged(self) -> None:
        with self.assertLogs("oarlock") as log, self.assertRaises(oarlock.Fenced):
            self.client.delete("", prefix=True, guard=oarlock.Guard("lock", self.name, 1))
        self.assertIn("every key", log.output[0])

    def test_bad_arguments(self) -> None:
        self.assertRaisesRegex(TypeError, "^value must", self.client.put, self.name, 7)
        self.assertRaisesRegex(TypeError, "prefix", self.client.delete, self.name, prefix="false")
        self.assertRaisesRegex(TypeError, "when", self.client.txn, Version(self.name) > 0)
        self.assertRaisesRegex(TypeError, "seconds", self.client.lock, self.name, wait=True)
        self.assertRaises(TypeError, self.client.put, self.name, "", guard=7)
        self.assertRaises(oarlock.Invalid, self.client.add, self.name, 2**63)
        self.assertRaises(oarlock.Invalid, self.client.lock, self.name, wait=-1)
        self.assertRaises(oarlock.Invalid, self.client.put, self.name, bytes(20 << 20))
        self.assertRaisesRegex(oarlock.Invalid, "empty", self.client.lock, "")
        self.assertRaisesRegex(oarlock.Rejected, "pool", self.client.join_pool, self.name, "a", print)
        self.assertRaisesRegex(oarlock.Rejected, "pool", self.client.routes, self.name)


class LockTest(ClientTest):
    def test_block_of_a_lost_lock_raises_but_hides_no_other_error(self) -> None:
        with self.assertRaisesRegex(oarlock.NotHeld, "closed"), self.client.lock(self.name):
            self.client.close()
        other = self.new_client()
        with self.assertRaises(ZeroDivisionError), other.lock(self.name):
            other.close()
            raise ZeroDivisionError

    def test_guard_can_be_pickled_but_not_its_lock(self) -> None:
        with self.client.lock(self.name) as lock:
            self.assertRaisesRegex(TypeError, "guard", pickle.dumps, lock)
            self.assertRaisesRegex(oarlock.Invalid, "reentrant", lock.__enter__)
            guard = pickle.loads(pickle.dumps(lock.guard))
            self.client.put(self.name, "held", guard=guard)
            self.assertTrue(lock.release())
        self.assertRaises(oarlock.Fenced, self.client.put, self.name, "late", guard=guard)

    def test_wait_that_ends_before_the_call_names_the_failed_connection(self) -> None:
        with socket.socket() as unused:
            unused.bind(("127.0.0.1", 0))
            client = self.enterContext(oarlock.Client(f"127.0.0.1:{unused.getsockname()[1]}", timeout=TIMEOUT))
            request = LockRequest(client._core.runtime(), mutex(self.name, "", 0), 0)
            request.start()
            wait_until(lambda: client._core.transport().last_failure, "a failed attempt")
            with mock.patch("oarlock._claims.now", lambda: math.inf):
                self.assertRaisesRegex(oarlock.NotProposed, "cannot connect", request.poll)

    def test_holder_names_its_process(self) -> None:
        self.client.lock(self.name)
        (holder,) = self.client._core.call().read("Locks/Describe", {"name": encode(self.name)})["described"]["holders"]
        self.assertEqual(get_bytes(holder, "metadata").decode(), f"{socket.gethostname()} pid {os.getpid()}")

    def test_event_cancels_the_wait(self) -> None:
        cancel = threading.Event()
        with self.client.lock(self.name):
            threading.Timer(0.2, cancel.set).start()
            self.assertRaises(oarlock.Cancelled, self.client.lock, self.name, cancel=cancel)
        self.client.lock(self.name, wait=TIMEOUT).release()

    def test_threads_exclude_each_other_and_leave_nothing_behind(self) -> None:
        inside = threading.Lock()

        def enter(_: int) -> None:
            with self.client.lock(self.name):
                self.assertTrue(inside.acquire(blocking=False))
                self.client.get(self.name)
                inside.release()

        with ThreadPoolExecutor(8) as executor:
            list(executor.map(enter, range(40)))
        runtime = self.client._core.runtime()
        wait_until(lambda: runtime.claims and not runtime.claims._claims, "an empty table of claims")
        self.assertEqual(runtime._resources, {})


class RegistryTest(ClientTest):
    def health(self, service: str) -> list[str]:
        return [json.loads(record.value)["health"] for record in self.client.range(f"/oarlock/services/{service}/")]

    def test_own_health_does_not_undo_an_operator(self) -> None:
        registration = self.client.register("overridden", "one", "192.0.2.1", 80)
        run_oarlock(endpoint(), "service", "health", "overridden", "one", "draining")
        for own, expected in (("passing", "draining"), ("critical", "critical"), ("passing", "draining")):
            registration.set_health(own)
            self.assertEqual(self.health("overridden"), [expected])
        run_oarlock(endpoint(), "service", "health", "overridden", "one", "passing")
        registration.set_health("warning")
        self.assertEqual(self.health("overridden"), ["warning"])
        run_oarlock(endpoint(), "service", "deregister", "overridden", "one")
        self.assertRaisesRegex(oarlock.Rejected, "deregistered", registration.set_health, "passing")
        self.assertEqual(self.health("overridden"), [])

    def test_replaced_registration_returns_when_its_key_is_free(self) -> None:
        first = self.client.register("replaced", "one", "192.0.2.1", 80)
        with self.new_client().register("replaced", "one", "192.0.2.1", 81):
            resolver = self.client.resolve("replaced")
            wait_until(lambda: not first.is_registered, "the news of the replacement")
        wait_until(lambda: [instance.port for instance in resolver] == [80], "the first registration")
        wait_until(lambda: first.is_registered, "the news of the return")

    def test_address_for_listening_is_logged(self) -> None:
        with self.assertLogs("oarlock") as log:
            self.client.register("unspecified", "one", "0.0.0.0", 80)
        self.assertIn("only for listening", log.output[0])

    def test_unnoticed_end_of_the_session_is_no_deregistration(self) -> None:
        registration = self.client.register("expired", "one", "192.0.2.1", 80)
        self.client._core.runtime().session().close(self.client._core.call())
        registration.set_health("warning")
        self.assertEqual(self.health("expired"), ["warning"])


class LifetimeTest(ClientTest):
    def test_close_ends_waiting_calls_and_later_ones(self) -> None:
        self.new_client().lock(self.name)
        watch = self.client.watch(self.name)
        cache = self.client.cache(self.name)
        key = self.client.ephemeral(f"/ephemeral{self.name}", "")
        calls: list[Callable[[], object]] = [
            lambda: self.client.lock(self.name),
            lambda: next(watch),
            lambda: cache.wait_for_change(cache.revision),
        ]
        with ThreadPoolExecutor(len(calls)) as executor:
            futures = [executor.submit(call) for call in calls]
            self.client.get(self.name)
            self.client.close()
            for future in futures:
                self.assertIsInstance(future.exception(TIMEOUT), oarlock.Closed)
        for call in (*calls, lambda: self.client.get("a"), lambda: key.set("")):
            self.assertRaises(oarlock.Closed, call)
        key.close()
        self.client.close()

    def test_threads_end_with_a_client_that_was_closed_or_dropped(self) -> None:
        before = set(threading.enumerate())
        self.client.cache(self.name)
        self.client.lock(self.name)
        self.client.close()
        lock = oarlock.Client(endpoint(), timeout=TIMEOUT, session_timeout=TIMEOUT).lock(self.name)
        gc.collect()
        lock.check()
        lock.release()
        del lock

        def have_ended() -> bool:
            gc.collect()
            return before.issuperset(threading.enumerate())

        wait_until(have_ended, "the end of all threads")

    def test_dropped_cache_and_resolver_stop(self) -> None:
        before = set(threading.enumerate())
        self.assertEqual(len(self.client.cache(self.name)), 0)
        self.assertEqual(self.client.resolve("web").instances(), [])

        def have_ended() -> bool:
            gc.collect()
            return all(thread.name != "oarlock-view" for thread in set(threading.enumerate()) - before)

        wait_until(have_ended, "the end of their threads")

    def test_newer_ephemeral_key_survives_the_older_one(self) -> None:
        older = self.client.ephemeral(self.name, "older")
        with self.client.ephemeral(self.name, "newer"):
            self.assertRaises(oarlock.Rejected, older.set, "again")
            older.close()
            self.assertEqual([record.text for record in self.client.range(self.name)], ["newer"])
        self.assertIsNone(self.client.get(self.name))

    def test_failed_work_starts_again_and_an_instance_joins_only_once(self) -> None:
        runs: queue.SimpleQueue[oarlock.Shard] = queue.SimpleQueue()

        def work(shard: oarlock.Shard) -> None:
            runs.put(shard)
            raise ZeroDivisionError

        self.client.create_pool(self.name, 1)
        with self.assertLogs("oarlock", "ERROR"), self.client.join_pool(self.name, "a", work, address="a:1"):
            self.assertRaises(oarlock.Invalid, self.client.join_pool, self.name, "a", work)
            first, second = runs.get(timeout=TIMEOUT), runs.get(timeout=TIMEOUT)
            self.assertEqual((first.cause, first.guard), ("released", second.guard))
            self.assertEqual(self.client.routes(self.name).owner(0), oarlock.Owner("a", "a:1", "", first.guard.token))
