"""`lead`, with the losses that `oarlock.testing` causes."""

import asyncio
import queue
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import oarlock
from oarlock.testing import Cluster

from .support import PROGRAMS, TIMEOUT


class LeadTest(unittest.TestCase):
    cluster: Cluster

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(Cluster(PROGRAMS / "oarlock"))

    def setUp(self) -> None:
        self.name = self.id()
        self.executor = self.enterContext(ThreadPoolExecutor())
        self.enterContext(mock.patch("oarlock._leading._FIRST_PAUSE", 0.01))
        self.client = self.enterContext(self.cluster.client(timeout=TIMEOUT, session_timeout=TIMEOUT))

    def test_each_way_to_notice_a_loss_leads_to_a_new_term(self) -> None:
        tokens = []

        def work(lead: oarlock.Lock) -> None:
            tokens.append(lead.token())
            match len(tokens):
                case 1:
                    self.cluster.revoke(self.name)
                case 2:
                    self.cluster.revoke(self.name)
                    self.client.put(self.name, "", guard=lead)
                case 3:
                    # The cluster still has this claim, as after an outage.
                    lead._state.lose("unconfirmed")
                    lead.check()

        self.client.lead(self.name, work)
        self.assertEqual(len(set(tokens)), 4)
        self.assertIsNone(self.client.leader(self.name))

    def test_own_errors_and_resignation_end_the_call(self) -> None:
        self.assertRaises(ZeroDivisionError, self.client.lead, self.name, lambda _: 1 / 0)
        self.assertIn("ZeroDivisionError", "".join(self.client.health().failures))
        self.assertEqual((self.client.health().is_healthy(), self.client.ready), (False, True))
        self.assertRaises(oarlock.Rejected, self.cluster.client(timeout=TIMEOUT).lead, "x" * 5000, print)
        self.assertRaises(TypeError, self.client.lead, self.name, asyncio.sleep)
        self.client.lead(self.name, oarlock.Lock.release)
        self.assertIsNone(self.client.leader(self.name))
        self.assertTrue(self.client.health().is_healthy())

    def test_errors_of_oarlock_lead_to_a_new_term_after_a_growing_pause(self) -> None:
        errors: list[Exception] = [
            oarlock.Unknown("no response"),
            oarlock.Rejected("wrong password", "PERMISSION_DENIED"),
            oarlock.Invalid("no permission", "PERMISSION_DENIED"),
            ExceptionGroup("tasks", [oarlock.NotProposed("no leader")]),
        ]

        def work(_: oarlock.Lock) -> None:
            if errors:
                raise errors.pop()

        with self.assertLogs("oarlock") as log:
            self.client.lead(self.name, work)
        self.assertEqual([line.split()[-2] for line in log.output], ["0.01", "0.02", "0.04", "0.08"])

    def test_close_ends_the_leader_and_the_standby(self) -> None:
        terms: queue.SimpleQueue[oarlock.Lock] = queue.SimpleQueue()
        observer = self.cluster.client(timeout=TIMEOUT)

        def work(lead: oarlock.Lock) -> None:
            terms.put(lead)
            lead.lost.wait()
            self.assertTrue(observer.check_token(lead))

        calls = [self.executor.submit(self.client.lead, self.name, work) for _ in range(2)]
        terms.get(timeout=TIMEOUT)
        self.client.close()
        for call in calls:
            call.result(TIMEOUT)
        self.assertIsNone(observer.leader(self.name))

    def test_loss_cancels_the_coroutine_and_cancellation_resigns(self) -> None:
        async def main() -> None:
            terms: asyncio.Queue[oarlock.aio.Lock] = asyncio.Queue()

            async def work(lead: oarlock.aio.Lock) -> None:
                terms.put_nowait(lead)
                await asyncio.Event().wait()

            client = oarlock.aio.Client(self.cluster.endpoint, timeout=TIMEOUT, session_timeout=TIMEOUT)
            async with client, asyncio.timeout(TIMEOUT):
                await client.lead(self.name, lambda _: asyncio.sleep(0))
                with self.assertRaises(oarlock.Invalid):
                    await client.lead(self.name, lambda _: client.lock(""))

                leading = asyncio.create_task(client.lead(self.name, work))
                first = await terms.get()
                self.cluster.revoke(self.name)
                second = await terms.get()
                standby = asyncio.create_task(client.lead(self.name, work))
                leading.cancel()
                third = await terms.get()
            await standby
            self.assertEqual([first.cause, second.cause, third.cause], ["revoked", "released", "closed"])

        asyncio.run(main())

    def test_program_can_lose_a_lock_and_a_shard(self) -> None:
        shards: queue.SimpleQueue[oarlock.Shard] = queue.SimpleQueue()

        def work(shard: oarlock.Shard) -> None:
            shards.put(shard)
            shard.stop.wait()

        self.client.create_pool(self.name, 1)
        self.client.join_pool(self.name, "a", work)
        holds = [self.client.lock(self.name), shards.get(timeout=TIMEOUT)]
        self.cluster.revoke(self.name)
        self.cluster.revoke_shard(self.name, 0)
        self.assertEqual([hold.lost.wait(TIMEOUT) and hold.cause for hold in holds], ["revoked", "forced"])

    def test_cluster_that_cannot_start_says_why(self) -> None:
        self.assertRaisesRegex(oarlock.Invalid, "PATH", Cluster, "no-such-oarlock")
        self.assertRaisesRegex(RuntimeError, "exit code 1", Cluster, "false")
