"""`once`, whose runs the command line shares."""

import asyncio
import json
import math
from typing import Any
from unittest import mock

import oarlock
from oarlock._call import Call

from .support import TIMEOUT, ClientTest, expire_session, run_oarlock


class OnceTest(ClientTest):
    def setUp(self) -> None:
        super().setUp()
        self.job = self.id()
        self.attempts: list[int] = []

    def count(self, run: oarlock.Run) -> None:
        self.attempts.append(run.attempt)

    def states(self) -> list[str]:
        listing = run_oarlock(self.endpoint(), "once", "--list", f"{self.job}/", "--output=json")
        return [json.loads(line)["state"] for line in listing.splitlines()]

    def test_command_line_sees_each_state_and_shares_the_runs(self) -> None:
        self.assertRaises(ZeroDivisionError, self.client.once, self.job, "1", lambda _: 1 / 0)
        self.assertEqual(self.states(), ["failed"])
        status = self.client.get(f"/oarlock/jobs/{self.job}")
        self.assertIn(self.job, json.loads(status.text)["problem"] if status else "")
        self.assertRaises(oarlock.Exhausted, self.client.once, self.job, "1", self.count, attempts=1)

        self.assertTrue(self.client.once(self.job, "1", lambda _: self.assertEqual(self.states(), ["running"])))
        self.assertEqual((self.states(), self.client.get(f"/oarlock/jobs/{self.job}")), (["done"], None))
        self.assertEqual(run_oarlock(self.endpoint(), "once", f"{self.job}/1", "--", "echo", "again"), "")
        run_oarlock(self.endpoint(), "once", f"{self.job}/2", "--", "true")
        self.assertFalse(self.client.once(self.job, "2", self.count, keep=math.inf))
        self.assertEqual(self.attempts, [])

    def test_function_that_returns_after_a_loss_has_not_done_the_run(self) -> None:
        def give_up(run: oarlock.Run) -> None:
            # The cluster still has the lock, as after an outage.
            run._state.lose("unconfirmed")

        self.assertRaises(oarlock.NotHeld, self.client.once, self.job, "1", give_up)
        self.assertTrue(self.client.once(self.job, "1", self.count))
        self.assertEqual(self.attempts, [2])

    def test_result_is_recorded_after_an_outage(self) -> None:
        repeat = Call._repeat
        failures = [oarlock.NotProposed("no leader", "UNAVAILABLE")]

        def begin_outage(run: oarlock.Run) -> None:
            def fail_once(call: Call, *arguments: Any, **options: Any) -> Any:
                if failures and call.timeout == 2 * TIMEOUT:
                    run._state.lose("unconfirmed")
                    raise failures.pop()
                return repeat(call, *arguments, **options)

            self.enterContext(mock.patch.object(Call, "_repeat", fail_once))

        client = self.enterContext(oarlock.Client(self.endpoint(), timeout=2 * TIMEOUT, session_timeout=TIMEOUT))
        with self.assertLogs("oarlock"):
            self.assertTrue(client.once(self.job, "1", begin_outage))
        self.assertEqual((failures, self.states()), ([], ["done"]))

    def test_slot_is_required(self) -> None:
        for slot in ("", "a/b", "x" * 1024):
            self.assertRaises(oarlock.Invalid, self.client.once, self.job, slot, self.count)

    def test_cancellation_interrupts_the_run_and_a_loss_cancels_it(self) -> None:
        async def main() -> None:
            runs: asyncio.Queue[oarlock.aio.Run] = asyncio.Queue()

            async def work(run: oarlock.aio.Run) -> None:
                runs.put_nowait(run)
                await asyncio.Event().wait()

            async with oarlock.aio.Client(self.endpoint(), timeout=TIMEOUT, session_timeout=TIMEOUT) as client:
                first = asyncio.create_task(client.once(self.job, "1", work))
                await runs.get()
                with self.assertRaises(oarlock.Taken):
                    await client.once(self.job, "1", work, wait=0)
                first.cancel()
                await asyncio.wait([first])

                second = asyncio.create_task(client.once(self.job, "1", work))
                self.assertEqual((await runs.get()).attempt, 2)
                expire_session(client)
                with self.assertRaises(oarlock.NotHeld):
                    await second
                self.assertTrue(await client.once(self.job, "1", lambda _: asyncio.sleep(0)))

        asyncio.run(asyncio.wait_for(main(), TIMEOUT))
