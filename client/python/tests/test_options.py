"""Limits, counts, stale reads, leases, the state of locks, named shards, and picking instances."""

import asyncio
import collections
import tempfile
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

from members import DEFAULT_ELECTIONS, SteadyCluster, wait_until

import oarlock
from oarlock._concurrency import now
from oarlock._wire import encode

from .support import PROGRAMS, TIMEOUT, ClientTest, OutageTest, endpoint, run_oarlock, run_with_packages


class KeyTest(ClientTest):
    def test_limit_holds_across_pages(self) -> None:
        self.client.txn(then=[oarlock.Put(f"{self.name}/{number}", bytes(100)) for number in range(5)])
        self.assertEqual(self.client.count(self.name), 5)
        with mock.patch("oarlock._kv._PAGE_BYTES", 400):
            pages = [self.client.range(self.name, limit=limit) for limit in (1, 3, 5, None)]
        self.assertEqual([(len(page), page.more) for page in pages], [(1, True), (3, True), (5, False), (5, False)])

    def test_watch_of_one_key_with_previous_values_and_a_timeout(self) -> None:
        watch = self.client.watch(self.name, exact=True, previous=True)
        self.client.put(f"{self.name}0", "other")
        self.assertRaises(TimeoutError, watch.next, 0.05)
        # Connecting again must not need a call with enough time.
        watch._stream.disconnect()
        for value in ("one", "two"):
            self.client.put(self.name, value)
        first, second = (wait_until(lambda: watch.next(0), "an event", retry_on=(TimeoutError,))[0] for _ in range(2))
        self.assertEqual((first.previous, second.previous), (None, first.record))

    def test_keys_end_with_their_lease_and_not_with_the_client(self) -> None:
        with self.new_client() as writer:
            self.assertRaisesRegex(oarlock.Invalid, "at least", writer.put, self.name, "", ttl=0.001)
            after = writer.put(f"{self.name}/ttl", "", ttl=3)
        with self.client.lease(10 * TIMEOUT) as lease:
            self.client.put(f"{self.name}/lease", "", lease=lease)
            self.assertGreater(lease.renew(), TIMEOUT)
            self.assertEqual(next(self.client.watch(f"{self.name}/ttl", after))[0].cause, "expired")
            self.assertEqual([record.owner for record in self.client.range(self.name)], [lease.id])
        self.assertEqual(self.client.count(self.name), 0)
        self.assertRaises(oarlock.Rejected, lease.renew)
        lease.close()

    def test_reused_idempotency_key_keeps_its_result_with_a_warning(self) -> None:
        wait_until(lambda: self.client._core.call().repeatable("Identity/Identify", {}).get("lineage"), "release 0.5")
        revision = self.client.put(self.name, "one", idempotency_key=self.name)
        with self.assertNoLogs("oarlock"):
            self.client.put(self.name, "one", idempotency_key=self.name)
        with self.assertLogs("oarlock"):
            self.assertEqual(self.client.put(self.name, "two", idempotency_key=self.name), revision)

    def test_short_timeout_does_not_cost_the_connections(self) -> None:
        self.client = self.enterContext(oarlock.Client(endpoint(), timeout=TIMEOUT, discover=False))
        self.client.get(self.name)
        transport = self.client._core.transport()
        choice = transport.members.current
        self.enterContext(mock.patch("oarlock._call.FIRST_ATTEMPT", TIMEOUT))
        with mock.patch.object(transport, "exchange", lambda attempt, *_: _time_out(attempt.deadline)):
            self.assertRaises(oarlock.NotProposed, self.client.get, self.name, timeout=0.1)
        self.assertIs(transport.members.current, choice)


def _time_out(deadline: float) -> None:
    time.sleep(max(deadline - now(), 0))
    raise oarlock.Unknown("no response in time")


class MinorityTest(unittest.TestCase):
    def test_stale_reads_need_no_majority(self) -> None:
        member, other = self.enterContext(SteadyCluster(PROGRAMS, 2, DEFAULT_ELECTIONS)).members.values()
        client = self.enterContext(oarlock.Client(member.url, timeout=TIMEOUT, discover=False))
        client.put("/key", "value")
        client.get("/key")
        other.kill()
        wait_until(lambda: not member.is_ready(), "the loss of the majority")
        self.assertRaises(oarlock.NotProposed, client.get, "/key", timeout=0.2)
        self.assertEqual(client.range("/", stale=True).records, (client.get("/key", stale=True),))
        self.assertEqual(client.count("/", stale=True), 1)


class LockTest(ClientTest):
    def test_holders_waiters_and_a_request_to_release(self) -> None:
        self.assertEqual(self.client.describe_lock(self.name), oarlock.LockInfo())
        self.assertFalse(self.client.request_release(self.name))
        rival = self.new_client()
        with ThreadPoolExecutor() as executor, self.client.lock(self.name, metadata="holder") as lock:
            executor.submit(rival.lock, self.name)
            wait_until(lambda: rival.describe_lock(self.name).waiter_count, "the waiter")
            info = rival.describe_lock(self.name)
            claims = [(claim.is_own, claim.token, claim.position) for claim in info.holders + info.waiters]
            self.assertEqual(
                (claims, info.holders[0].metadata), ([(False, lock.token(), None), (True, None, 0)], b"holder")
            )
            # The request comes before the program looks for one.
            run_oarlock(endpoint(), "lock", "ask", self.name, "--reason=deploy")
            self.assertTrue(lock.release_requested.wait(TIMEOUT))
            self.assertEqual(getattr(lock.release_request, "reason", None), "deploy")

    def test_asyncio_has_the_same_options(self) -> None:
        async def main() -> None:
            client = oarlock.aio.Client(endpoint(), timeout=TIMEOUT, session_timeout=TIMEOUT)
            async with asyncio.timeout(TIMEOUT), client, client.lock(self.name) as lock:
                requested = lock.release_requested
                self.assertTrue(await client.request_release(self.name, "why", by="me"))
                await requested.wait()
                self.assertEqual(lock.release_request, oarlock.ReleaseRequest("me", "why"))
                watch = await client.watch(self.name, exact=True, previous=True)
                with self.assertRaises(TimeoutError):
                    await watch.next(0.01)
                async with await client.lease(TIMEOUT) as lease:
                    await client.put(self.name, "leased", lease=lease)
                put, deleted = [(await watch.next(TIMEOUT))[0] for _ in range(2)]
                self.assertEqual(deleted.previous, put.record)

        asyncio.run(main())


class PoolTest(ClientTest):
    def test_named_shards_and_a_policy(self) -> None:
        policy = oarlock.PoolPolicy(lock_delay=1.5, sticky=True)
        for shards in (["a"], ["a", "b"]):
            self.client.create_pool(self.name, shards=shards, policy=policy)
        self.client.add_shards(self.name, ["c"])
        self.client.remove_shards(self.name, ["a"])
        routes = self.client.routes(self.name)
        self.assertEqual(list(routes.snapshot()), ["b", "c"])
        self.assertRaises(oarlock.Invalid, routes.shard_of, "key")
        self.assertRaises(oarlock.Rejected, self.client.create_pool, self.name, shards=[])
        self.assertRaises(TypeError, self.client.create_pool, self.name, shards="ab")
        self.assertIn(
            "'lock_delay_ms': '1500'", str(self.client._core.call().read("Pools/Describe", {"pool": encode(self.name)}))
        )
        # The defaults are the server's.
        self.client.create_pool(f"{self.name}/default", 1)
        self.client.create_pool(f"{self.name}/default", 1, policy=oarlock.PoolPolicy())

    def test_slots_are_those_of_the_rust_client(self) -> None:
        self.client.create_pool(self.name, 10)
        program = f"""
            import sys, oarlock
            routes = oarlock.Client(sys.argv[1], timeout={TIMEOUT}).routes(sys.argv[2])
            print(oarlock.slot_of("", 1000), oarlock.slot_of(b"user-1", 2**32 - 1), routes.shard_of("user-1"))
        """
        empty, user = 0x2D06_8005_38D3_94C2, 0x7C76_15C1_1438_E5C9
        expected = f"{empty % 1000} {user % (2**32 - 1)} {user % 10}\n"
        self.assertEqual(run_with_packages(program, endpoint(), self.name), expected)


class PickTest(ClientTest):
    def test_pick_by_weight_zone_and_tag(self) -> None:
        register = self.client.register
        register("picked", "main", "192.0.2.1", 80, weight=99, zone="a", tags=["stable"])
        register("picked", "canary", "192.0.2.1", 81, weight=1, zone="b")
        register("picked", "idle", "192.0.2.1", 82, weight=0, zone="a", tags=["stable", "idle"])
        register("picked", "sick", "192.0.2.1", 83, zone="b", health="critical")
        resolver = self.client.resolve("picked")

        def picks(zone: str = "", *tags: str) -> collections.Counter[str | None]:
            return collections.Counter(getattr(resolver.pick(zone=zone, tags=tags), "name", None) for _ in range(500))

        self.assertGreater(picks()["main"], 450)
        cases = [picks("b"), picks("b", "stable"), picks("", "stable", "idle"), picks("", "unknown")]
        self.assertEqual([list(case) for case in cases], [["canary"], ["main"], ["idle"], [None]])
        register("picked", "dead", "192.0.2.1", 84, zone="b", health="critical")
        wait_until(lambda: "main" in picks("b"), "the spill to other zones")


class SavedListTest(OutageTest):
    def test_expiry_does_not_empty_the_list_but_deregistration_does(self) -> None:
        file = Path(self.enterContext(tempfile.TemporaryDirectory()), "web.json")
        servers = [self.new_client(session_timeout=2) for _ in range(2)]
        for server, name in zip(servers, "ab", strict=True):
            server.register("web", name, "192.0.2.1", 80)
        plain = self.client.resolve("web", saved_file=file)
        keeping = self.client.resolve("web", keep_expired=True)
        for server in servers:
            # The process dies without a word.
            server._core.close()
        wait_until(lambda: not plain.instances() and keeping.revision == plain.revision, "the expiry")
        self.assertEqual([instance.name for instance in keeping], ["a", "b"])
        # A resolver shows a change before it has saved it.
        wait_until(lambda: f'"revision": {plain.revision},' in file.read_text(), "the saved expiry")
        restarted = self.client.resolve("web", saved_file=file, keep_expired=True)
        self.assertEqual([instance.name for instance in restarted], ["a", "b"])

        self.client.register("web", "c", "192.0.2.1", 80).close()
        wait_until(lambda: not keeping.instances() and '"instances": {}' in file.read_text(), "the empty list")

    def test_resolver_starts_from_its_file_during_an_outage(self) -> None:
        file = Path(self.enterContext(tempfile.TemporaryDirectory()), "web.json")
        self.client.register("web", "a", "192.0.2.1", 80, tags=["stable"])
        with self.client.resolve("web", saved_file=file) as resolver:
            before = resolver.instances()
        self.member.kill()

        resolver = self.new_client().resolve("web", saved_file=file)
        self.assertEqual(resolver.instances(), before)
        self.assertGreater(resolver.age, 0.9)
        self.assertRaisesRegex(oarlock.Invalid, "service web", self.client.resolve, "other", saved_file=file)

        self.restart()
        self.client.register("web", "b", "192.0.2.1", 81)
        wait_until(lambda: len(resolver.instances()) == 2 and '"b"' in file.read_text(), "the new instance")
