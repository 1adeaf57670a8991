"""No lock or shard stays taken without an owner, and none is handed over while its owner works."""

import asyncio
import contextlib
import gc
import inspect
import os
import random
import sys
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from types import FrameType
from unittest import mock

from members import wait_until

import oarlock
from oarlock._claims import ClaimTable
from oarlock._concurrency import Signal
from oarlock._wire import encode

from .support import TIMEOUT, ClientTest, endpoint

SEED = os.environ.get("TEST_SEED", "1")


class Interrupt(Exception):
    pass


class Interrupter:
    """Raises at the nth point at which a signal handler can run in the library: as a function begins or C returns."""

    def __init__(self, step: int) -> None:
        self.steps_left = step

    def __call__(self, frame: FrameType, event: str, _: object) -> None:
        if event in ("call", "c_return") and frame.f_globals["__name__"].startswith("oarlock"):
            if self.steps_left == 1 and any(one.f_code.co_name == "__del__" for one, _ in traceback.walk_stack(frame)):
                # Python would swallow the exception.
                return
            self.steps_left -= 1
            if self.steps_left == 0:
                raise Interrupt


class InterruptTest(ClientTest):
    def test_interrupted_signal_loses_no_callback(self) -> None:
        for step in range(1, 20):
            first, second = Signal(), Signal()
            first.subscribe(second.set)
            try:
                sys.setprofile(Interrupter(step))
                first.set()
            except Interrupt:
                first.set()
            finally:
                sys.setprofile(None)
            self.assertTrue(second.is_set, f"step {step}")

    def test_interrupt_at_any_step_leaves_the_lock_free(self) -> None:
        # The program may keep its variable, so the garbage collector cannot be what releases a lock.
        kept = []

        def enter(name: str, step: int) -> int:
            interrupter = Interrupter(step)
            try:
                sys.setprofile(interrupter)
                with self.client.lock(name) as lock:
                    kept.append(lock)
            except Interrupt:
                pass
            finally:
                sys.setprofile(None)
            return step - interrupter.steps_left

        count = min(enter(self.name, 0) for _ in range(3))
        steps = random.Random(SEED).sample(range(1, count + 1), count)
        for step in steps:
            enter(f"{self.name}/{step}", step)
        self.assert_nothing_is_taken(self.client)

    def test_cancellations_at_random_moments_leave_the_lock_free(self) -> None:
        generator = random.Random(SEED)

        async def enter(client: oarlock.aio.Client) -> None:
            async with client.lock(self.name):
                await asyncio.sleep(0)

        async def main() -> None:
            async with oarlock.aio.Client(endpoint(), timeout=TIMEOUT, session_timeout=TIMEOUT) as client:
                await enter(client)
                for _ in range(40):
                    task = asyncio.create_task(enter(client))
                    while not task.done():
                        await asyncio.wait([task], timeout=generator.uniform(0, 0.015))
                        task.cancel()
                self.assert_nothing_is_taken(client)

        asyncio.run(main())

    def assert_nothing_is_taken(self, client: oarlock.Client | oarlock.aio.Client) -> None:
        def is_free() -> bool:
            gc.collect()
            listing = client._core.call().read("Locks/List", {"prefix": encode(self.name)})
            return not listing["listed"].get("objects") and not client._core.runtime().running_work

        wait_until(is_free, f"the release of all locks, with seed {SEED}")

    def test_lock_outside_of_a_block_stays_held(self) -> None:
        dropped = self.client.lock(f"{self.name}/dropped").guard
        inspected = self.client.lock(f"{self.name}/inspected")
        inspect.getmembers(inspected)
        stacked = self.enterContext(self.client.lock(f"{self.name}/stacked"))
        with inspected:
            time.sleep(0.4)
            for guard in (dropped, inspected.guard, stacked.guard):
                self.assertTrue(self.client.check_token(guard))


class LeftoverTest(ClientTest):
    def test_own_abandoned_claim_does_not_refuse_the_next_attempt(self) -> None:
        may_remove = threading.Event()
        held = self.new_client().lock(self.name)
        table = ClaimTable.of(self.client._core.runtime().session())
        remove = table._remove
        self.enterContext(mock.patch.object(table, "_remove", lambda claim: may_remove.wait() and remove(claim)))
        self.assertRaises(oarlock.Taken, self.client.lock, self.name, wait=0.01)
        # The cluster grants the lock to the claim that is not cancelled yet.
        held.release()
        threading.Timer(0.3, may_remove.set).start()
        self.client.lock(self.name, wait=0)

    def test_wait_behind_the_own_lost_lead_is_logged(self) -> None:
        lead = self.client.campaign(self.name)
        lead._state.lose("unconfirmed")
        with ThreadPoolExecutor() as executor, self.assertLogs("oarlock") as log:
            again = executor.submit(self.client.campaign, self.name)
            try:
                wait_until(lambda: any("waits behind" in line for line in log.output), "the warning")
            finally:
                lead.release()
        again.result().check()

    def test_shard_moves_on_after_its_event_loop_has_ended(self) -> None:
        client = oarlock.aio.Client(endpoint(), timeout=TIMEOUT, session_timeout=TIMEOUT)
        self.addCleanup(lambda: asyncio.run(client.close()))
        self.client.create_pool(self.name, 1)

        async def main() -> None:
            working = asyncio.Event()

            async def work(shard: oarlock.aio.Shard) -> None:
                working.set()
                await shard.stop.wait()

            await client.join_pool(self.name, "a", work)
            await working.wait()

        asyncio.run(main())
        routes = self.client.routes(self.name)
        wait_until(lambda: routes.owner(0) is None, "the release of the shard")


class CloseTest(ClientTest):
    def test_close_waits_for_the_block_of_another_thread(self) -> None:
        rival = self.new_client()
        with (
            ThreadPoolExecutor() as executor,
            contextlib.suppress(oarlock.NotHeld),
            self.client.lock(self.name) as lock,
        ):
            closing = executor.submit(self.client.close)
            self.assertTrue(lock.lost.wait(TIMEOUT))
            self.assertRaises(oarlock.Taken, rival.lock, self.name, wait=0.3)
        closing.result()
        rival.lock(self.name, wait=0)

    def test_close_inside_a_block_hands_over_at_its_end(self) -> None:
        rival = self.new_client()
        with contextlib.suppress(oarlock.NotHeld), self.client.lock(self.name):
            self.client.close()
            self.assertRaises(oarlock.Taken, rival.lock, self.name, wait=0.3)
        rival.lock(self.name, wait=TIMEOUT / 2)

    def test_close_that_runs_out_of_time_leaves_the_session_to_expire(self) -> None:
        with contextlib.suppress(oarlock.NotHeld), self.client.lock(self.name) as lock:
            with ThreadPoolExecutor() as executor, self.assertLogs("oarlock"):
                executor.submit(self.client.close, timeout=0.1).result()
            self.assertTrue(self.new_client().check_token(lock))

    def test_close_waits_for_the_block_of_another_task(self) -> None:
        async def main() -> None:
            client = oarlock.aio.Client(endpoint(), timeout=TIMEOUT, session_timeout=TIMEOUT)
            with contextlib.suppress(oarlock.NotHeld):
                async with client.lock(self.name):
                    closing = asyncio.create_task(client.close())
                    try:
                        await asyncio.sleep(TIMEOUT)
                    finally:
                        self.assertRaises(oarlock.Taken, self.client.lock, self.name, wait=0.3)
            await closing

        asyncio.run(main())
        self.client.lock(self.name, wait=0)
