"""`shutdown` lets running work finish. The scenarios in tests/clients cover the rules that all libraries share."""

import asyncio
import queue
import threading
from concurrent.futures import ThreadPoolExecutor

from members import wait_until

import oarlock

from .support import TIMEOUT, ClientTest, OutageTest, run_python, run_with_packages

# The signal arrives in the middle of an item, in the thread that works on it.
WORKER = """
import contextlib, os, signal, sys, time
import oarlock
with oarlock.Client(sys.argv[1], timeout=60, session_timeout=60) as client, contextlib.suppress(oarlock.Closed):
    signal.signal(signal.SIGTERM, lambda *_: client.shutdown())
    while True:
        with client.queue(sys.argv[2]).claim() as item:
            SEND
            item.stop.wait()
            with client.lock(sys.argv[2]):
                client.add(sys.argv[2], guard=item)
"""


class ShutdownTest(ClientTest):
    def put_two_items(self) -> None:
        for _ in range(2):
            self.client.queue(self.name).put("")

    def assert_one_item_is_done(self) -> None:
        record = self.client.get(self.name)
        self.assertEqual(record and record.text, "1")
        self.assertEqual(self.client.queue(self.name).stats(), oarlock.QueueStats(1, 0, 0, 0))
        self.assertEqual(self.client.queue(self.name).claim().attempt, 1)

    def test_signal_handler_lets_the_interrupted_item_finish(self) -> None:
        self.put_two_items()
        done = run_python(WORKER.replace("SEND", "signal.raise_signal(signal.SIGTERM)"), self.endpoint(), self.name)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        self.assert_one_item_is_done()

    def test_signal_handler_works_in_the_hub_of_gevent(self) -> None:
        self.put_two_items()
        patch = "import gevent.monkey, subprocess; gevent.monkey.patch_all()"
        send = "subprocess.Popen(['sh', '-c', f'sleep 0.1; kill {os.getpid()}'])"
        run_with_packages(patch + WORKER.replace("SEND", send), self.endpoint(), self.name)
        self.assert_one_item_is_done()

    def test_item_that_gives_up_at_shutdown_keeps_its_attempt(self) -> None:
        self.client.queue(self.name).put("")
        worker = self.new_client()
        with self.assertRaises(InterruptedError), worker, worker.queue(self.name, attempts=1).claim():
            worker.shutdown()
            raise InterruptedError

        async def give_up() -> None:
            client = oarlock.aio.Client(self.endpoint(), timeout=TIMEOUT, session_timeout=TIMEOUT)
            async with client, client.queue(self.name, attempts=1).claim():
                await client.shutdown()
                raise InterruptedError

        self.assertEqual(self.client.queue(self.name).stats(), oarlock.QueueStats(1, 0, 0, 0))
        self.assertRaises(InterruptedError, asyncio.run, give_up())
        self.assertEqual(self.client.queue(self.name).stats(), oarlock.QueueStats(1, 0, 0, 0))
        self.assertEqual(self.client.queue(self.name).claim().attempt, 1)

    def test_registration_drains_and_shard_moves_before_the_session_ends(self) -> None:
        service = self.name.split(".")[-2].lower()
        shards: queue.SimpleQueue[oarlock.Shard] = queue.SimpleQueue()
        may_end = threading.Event()
        self.addCleanup(may_end.set)

        def work(shard: oarlock.Shard) -> None:
            shards.put(shard)
            shard.stop.wait()
            may_end.wait()

        old = self.new_client()
        old.create_pool(self.name, 1)
        old.register(service, "old", "192.0.2.1", 80)
        old.join_pool(self.name, "old", work)
        first = shards.get(timeout=TIMEOUT)
        self.client.join_pool(self.name, "new", work)
        resolver = self.client.resolve(service)
        with ThreadPoolExecutor() as executor:
            finished = executor.submit(old.shutdown, 10 * TIMEOUT)
            self.assertTrue(first.stop.wait(TIMEOUT))
            wait_until(lambda: not resolver.instances(), "the drain")
            self.assertEqual([one.health for one in resolver.instances(include_unusable=True)], ["draining"])
            self.assertFalse(old.ready)
            self.assertRaises(oarlock.Closed, old.join_pool, self.name, "late", work)
            old.put(self.name, "saved", guard=first)
            may_end.set()
            self.assertTrue(finished.result(TIMEOUT))
        self.assertGreater(shards.get(timeout=TIMEOUT).token(), first.guard.token)
        wait_until(lambda: not resolver.instances(include_unusable=True), "the deregistration")
        self.assertTrue(old.closed and old.shutdown())

    def test_lead_is_cancelled_only_at_the_timeout(self) -> None:
        async def main() -> None:
            client = oarlock.aio.Client(self.endpoint(), timeout=TIMEOUT, session_timeout=TIMEOUT)
            terms: asyncio.Queue[oarlock.aio.Lock] = asyncio.Queue()
            steps = []

            async def work(lead: oarlock.aio.Lock) -> None:
                terms.put_nowait(lead)
                await lead.stop.wait()
                steps.append(lead.cause)
                await asyncio.Event().wait()

            leading = asyncio.create_task(client.lead(self.name, work))
            lead = await terms.get()
            with self.assertLogs("oarlock"):
                self.assertFalse(await client.shutdown(0.5))
            await leading
            self.assertEqual((steps, lead.cause), ([None], "closed"))
            self.assertTrue(self.client.check_token(lead))

        asyncio.run(asyncio.wait_for(main(), TIMEOUT))


class ShutdownDuringOutageTest(OutageTest):
    def test_idle_client_does_not_wait_for_the_cluster(self) -> None:
        client = self.new_client(session_timeout=2)
        client.create_pool("pool", 1)
        client.join_pool("pool", "a", lambda shard: shard.stop.wait())
        self.member.kill()
        wait_until(lambda: client.health().session != "valid", "the end of the session's validity")
        self.assertTrue(client.ready)
        with ThreadPoolExecutor() as executor:
            self.assertTrue(executor.submit(client.shutdown, 10 * TIMEOUT).result(TIMEOUT / 2))
