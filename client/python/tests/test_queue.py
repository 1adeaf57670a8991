"""Work queues, which the command line shares."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import oarlock
from oarlock._queue_claims import ItemRequest
from oarlock._session import Session

from .support import TIMEOUT, ClientTest, expire_session, run_oarlock


class QueueTest(ClientTest):
    def setUp(self) -> None:
        super().setUp()
        self.queue = self.client.queue(f"{self.name}/", attempts=2)

    def command(self, verb: str, *arguments: str) -> str:
        return run_oarlock(self.endpoint(), "queue", verb, self.name, *arguments)

    def test_command_line_and_library_share_their_items(self) -> None:
        self.command("put", "late", "--delay=1ms")
        self.command("put", "urgent", "--priority=1")
        with self.queue.claim(worker="python worker") as item:
            self.assertEqual((item.text, item.attempt), ("urgent", 1))
            self.assertIn("python worker", self.command("ls"))
        dead = self.queue.claim()
        dead.reject("no such user")
        self.assertEqual(json.loads(self.command("stats", "--output=json"))["dead"], 1)
        self.command("revive", dead.id)

        self.queue.put("delayed", delay=0.001)
        self.queue.put("first", priority=0)
        output = self.command("run", "--count=3", "--", "sh", "-c", "cat; echo")
        self.assertEqual(output.split(), ["first", "late", "delayed"])
        self.assertEqual(self.client.count(self.name), 0)

    def test_failures_use_up_the_attempts_but_releases_do_not(self) -> None:
        self.assertIsNone(self.queue.try_claim())
        self.assertEqual(self.queue.put("a", idempotency_key=self.name), self.queue.put("a", idempotency_key=self.name))
        self.queue.claim().release()
        self.queue.claim()
        # That item was dropped.
        with self.assertRaises(ZeroDivisionError), self.queue.claim() as item:
            self.assertEqual(item.attempt, 1)
            raise ZeroDivisionError
        self.assertRaises(oarlock.Fenced, self.client.put, self.name, "", guard=item)
        self.assertFalse(self.queue.claim().fail("again"))

        self.queue.put("paused")
        self.assertTrue(self.queue.claim().fail("later", pause=10 * TIMEOUT))
        self.queue.put("delayed", delay=10 * TIMEOUT)
        self.assertIsNone(self.queue.try_claim(wait=0.05))
        self.assertEqual(self.queue.stats(), oarlock.QueueStats(waiting=1, claimed=0, delayed=1, dead=1))

    def test_interrupt_that_closes_the_client_costs_no_attempt(self) -> None:
        self.queue.put("a")
        for _ in range(3):
            worker = self.new_client()
            # The request's thread has not sent its release when the client closes.
            late_release = mock.patch("oarlock._queue_claims.ItemRequest._release")
            with late_release, self.assertRaises(KeyboardInterrupt), worker, worker.queue(self.name).claim() as item:
                raise KeyboardInterrupt
            self.assertEqual(item.attempt, 1)

    def test_item_of_a_dead_worker_goes_to_the_next_and_then_aside(self) -> None:
        self.queue.put("poison")
        for attempt in (1, 2):
            worker = self.new_client()
            item = worker.queue(self.name).claim()
            self.assertEqual(item.attempt, attempt)
            expire_session(worker)
            self.assertRaises(oarlock.Fenced, item.complete, [oarlock.Put(self.name, "")])
        self.assertIsNone(self.queue.try_claim())
        self.assertEqual((self.queue.stats().dead, self.client.get(self.name)), (1, None))

    def test_waiting_workers_complete_each_item_once(self) -> None:
        def work() -> None:
            for _ in range(4):
                self.queue.claim().complete([oarlock.Add(self.name)])

        with mock.patch("oarlock._fallback.queue._PAGE_KEYS", 2), ThreadPoolExecutor() as executor:
            self.queue.put("held")
            held = self.queue.claim()
            workers = [executor.submit(work) for _ in range(3)]
            for number in range(11):
                self.queue.put("", delay=0.2 * (number % 2))
            held.fail("wakes a worker", pause=0.1)
            for worker in workers:
                worker.result(TIMEOUT)
        self.assertEqual([record.text for record in self.client.range(self.name)], ["12"])

    def test_late_worker_respects_a_new_pause(self) -> None:
        self.queue.put("a")
        late = self.new_client()
        write = Session.write
        failures: list[bool] = []

        def fail_the_item_first(session: Session, *arguments: Any) -> Any:
            if session.id == late._core.runtime().session_id and not failures:
                failures.append(self.queue.claim().fail("later", pause=10 * TIMEOUT))
            return write(session, *arguments)

        with mock.patch.object(Session, "write", fail_the_item_first):
            self.assertIsNone(late.queue(self.name).try_claim())
        self.assertEqual(failures, [True])

    def test_claim_without_an_outcome_costs_no_attempt(self) -> None:
        self.queue.put("a")
        write = Session.write
        lost: list[object] = []

        def lose_first_response(*arguments: Any) -> Any:
            response = write(*arguments)
            if not lost:
                lost.append(response)
                raise oarlock.Unknown("the response is lost")
            return response

        with mock.patch.object(Session, "write", lose_first_response), self.queue.claim() as item:
            self.assertEqual((len(lost), item.attempt), (1, 1))

    def test_block_completes_its_item_after_an_outage(self) -> None:
        complete = ItemRequest.complete
        errors: list[oarlock.Error] = []

        def complete_after_errors(*arguments: Any) -> None:
            if errors:
                raise errors.pop()
            complete(*arguments)

        async def work() -> None:
            client = oarlock.aio.Client(self.endpoint(), timeout=TIMEOUT, session_timeout=TIMEOUT)
            async with client, client.queue(self.name).claim():
                errors.append(oarlock.NotProposed("no member answers"))

        for payload in ("blocking", "asyncio", "limited"):
            self.queue.put(payload)
        with mock.patch.object(ItemRequest, "complete", complete_after_errors), self.assertLogs("oarlock"):
            with self.queue.claim():
                errors.append(oarlock.Unknown("the response is lost"))
            asyncio.run(work())

            limited = self.queue.try_claim()
            assert limited
            with self.assertRaises(oarlock.NotProposed), limited:
                errors.append(oarlock.NotProposed("no member answers"))
        self.assertEqual(self.queue.claim().text, "limited")

    def test_cancelled_task_releases_its_item(self) -> None:
        async def main() -> None:
            async with oarlock.aio.Client(self.endpoint(), timeout=TIMEOUT, session_timeout=TIMEOUT) as client:
                queue = client.queue(self.name)
                working = asyncio.Event()

                async def work() -> None:
                    async with queue.claim():
                        working.set()
                        await asyncio.Event().wait()

                task = asyncio.create_task(work())
                await queue.put("a")
                await working.wait()
                task.cancel()
                async with queue.claim() as item:
                    self.assertEqual((item.payload, item.attempt), (b"a", 1))
                self.assertEqual(await client.count(self.name), 0)

        asyncio.run(asyncio.wait_for(main(), TIMEOUT))
