"""The asyncio client with a real member."""

import asyncio
import contextlib
import itertools
import threading
import unittest
from collections.abc import Coroutine
from typing import Any
from unittest import mock

import oarlock
import oarlock.aio
from oarlock._concurrency import Signal
from oarlock._wire import encode

from .support import TIMEOUT, endpoint

# The limits of the client's pools, and the threads of its session.
THREADS_MAX = 40


async def cancelled_at(coroutine: Coroutine[Any, Any, None], step: int, *, is_woken: bool) -> None:
    """Runs a coroutine as a task does, and throws `CancelledError` into it at its nth suspension."""
    with contextlib.suppress(StopIteration):
        awaited = coroutine.send(None)
        for number in itertools.count(1):
            if awaited is not None and (number != step or is_woken):
                await asyncio.wait([awaited])
            awaited = coroutine.throw(asyncio.CancelledError()) if number == step else coroutine.send(None)


class AsyncioTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.name = f"/{self.id()}"
        self.client = await self.new_client()

    async def new_client(self) -> oarlock.aio.Client:
        return await self.enterAsyncContext(oarlock.aio.Client(endpoint(), timeout=TIMEOUT, session_timeout=TIMEOUT))

    async def waiters(self) -> int:
        request = {"name": encode(self.name)}
        response = await self.client._call(lambda call: call.read("Locks/Describe", request))
        return int(response["described"]["summary"].get("waiters", 0))

    async def test_a_thousand_waiting_tasks_need_no_threads(self) -> None:
        before = threading.active_count()
        await self.client.lock(self.name)
        watches = [await self.client.watch(self.name) for _ in range(100)]
        readers = [asyncio.ensure_future(anext(watch)) for watch in watches]
        tasks = [asyncio.create_task(self.client.lock(self.name)) for _ in range(1000)]
        async with asyncio.timeout(5 * TIMEOUT):
            while await self.waiters() < len(tasks):  # noqa: ASYNC110
                await asyncio.sleep(0.2)
        self.assertLess(threading.active_count() - before, THREADS_MAX)
        revision = await self.client.put(self.name, "")
        self.assertEqual({events[0].revision for events in await asyncio.gather(*readers)}, {revision})
        await self.client.close()
        results = await asyncio.gather(*tasks, return_exceptions=True)
        self.assertEqual({type(result) for result in results}, {oarlock.Closed})

    async def test_cancellation_at_any_step_leaves_the_lock_free(self) -> None:
        async def enter() -> None:
            async with self.client.lock(self.name):
                await asyncio.sleep(0)

        # The task is cancelled while it waits for the nth time: at once, or when its wait has just ended.
        for step, is_woken in itertools.product(range(1, 6), (False, True)):
            task = asyncio.create_task(cancelled_at(enter(), step, is_woken=is_woken))
            with contextlib.suppress(asyncio.CancelledError):
                await task
            await (await self.client.lock(self.name, wait=TIMEOUT)).release()

    async def test_loss_cancels_the_block_and_raises_not_held(self) -> None:
        rival = await self.new_client()
        with self.assertRaisesRegex(oarlock.NotHeld, "higher priority"):
            async with self.client.campaign(self.name) as lead:
                preempting = asyncio.create_task(rival.campaign(self.name, priority=1, preempt=True))
                await asyncio.sleep(TIMEOUT)
                self.fail("the block was not cancelled")
        task = asyncio.current_task()
        self.assertEqual((task and task.cancelling(), lead.lost.is_set()), (0, True))
        await preempting

    async def test_cancellation_from_outside_wins_over_a_loss(self) -> None:
        entered = asyncio.Event()

        async def hold() -> None:
            async with self.client.lock(self.name):
                entered.set()
                try:
                    await asyncio.sleep(TIMEOUT)
                finally:
                    task.cancel()
                    await asyncio.sleep(TIMEOUT)

        task = asyncio.create_task(hold())
        await entered.wait()
        await self.client.close()
        with self.assertRaises(asyncio.CancelledError):
            await task

    async def test_cancelled_block_does_not_wait_for_a_stuck_release(self) -> None:
        lock = await self.client.lock(self.name)
        started = asyncio.get_running_loop().time()
        with mock.patch.object(lock._grant, "release", Signal), self.assertRaises(TimeoutError):
            async with asyncio.timeout(0), lock:
                await asyncio.sleep(TIMEOUT)
        self.assertLess(asyncio.get_running_loop().time() - started, TIMEOUT)

    async def test_own_release_does_not_cancel_the_block(self) -> None:
        async with self.client.lock(self.name) as lock:
            self.assertTrue(await lock.release())
            await self.client.get(self.name)

    async def test_cancelled_reads_of_a_watch_lose_no_event(self) -> None:
        async def write() -> list[int]:
            return [await self.client.put(self.name, "") for _ in range(30)]

        async with self.client.watch(self.name) as watch, asyncio.timeout(TIMEOUT):
            writer = asyncio.create_task(write())
            revisions: list[int] = []
            while len(revisions) < 30:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(0.002):
                        revisions.append((await anext(watch))[0].revision)
            self.assertEqual(revisions, await writer)

    async def test_work_can_write_while_its_shard_moves_away(self) -> None:
        started = asyncio.Event()

        async def work(shard: oarlock.aio.Shard) -> None:
            started.set()
            try:
                await asyncio.sleep(TIMEOUT)
            finally:
                await self.client.put(self.name, "saved", guard=shard)

        await self.client.create_pool(self.name, 1)
        async with self.client.cache(self.name) as cache:
            revision = cache.revision
            async with self.client.join_pool(self.name, "a", work):
                await started.wait()
            self.assertTrue(await cache.wait_for_change(revision, TIMEOUT))
            self.assertEqual(cache[self.name].text, "saved")
