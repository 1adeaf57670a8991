"""An error tells the truth about what has happened, and about what still may."""

import asyncio
import inspect
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

from members import wait_until

import oarlock
from oarlock._session import Session

from .support import TIMEOUT, ClientTest, OutageTest, set_timeout

WRITES: dict[str, Callable[[Any], Any]] = {
    "put": lambda client: client.put("/key", "ghost"),
    "delete": lambda client: client.delete("/key"),
    "cas": lambda client: client.cas("/new", 0, "ghost"),
    "add": lambda client: client.add("/count"),
    "txn": lambda client: client.txn(then=[oarlock.Delete("/key")]),
    "lock": lambda client: client.lock("lock", wait=0),
    "read_lock": lambda client: client.read_lock("read", wait=0),
    "write_lock": lambda client: client.write_lock("write", wait=0),
    "semaphore": lambda client: client.semaphore("semaphore", 2, wait=0),
    "campaign": lambda client: client.campaign("election", wait=0),
    "create_pool": lambda client: client.create_pool("new", 1),
    "join_pool": lambda client: client.join_pool("pool", "a", print),
    "ephemeral": lambda client: client.ephemeral("/key", "ghost"),
    "register": lambda client: client.register("web", "a", "192.0.2.1", 80),
}
READS = {
    "get",
    "range",
    "check_token",
    "wait_until_covered",
    "leader",
    "watch",
    "observe",
    "cache",
    "routes",
    "resolve",
}
NEVER_TIME_OUT = {"close", "health", "lead"}


class FailedWriteTest(OutageTest):
    def test_no_write_happens_after_not_proposed(self) -> None:
        calls = {name for name, _ in inspect.getmembers(oarlock.Client, inspect.isfunction) if name[0] != "_"}
        self.assertEqual(calls, WRITES.keys() | READS | NEVER_TIME_OUT)
        asyncio.run(self.fail_all_writes())

    async def fail_all_writes(self) -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(len(WRITES) + 1))
        async with oarlock.aio.Client(self.member.url, timeout=TIMEOUT, session_timeout=10 * TIMEOUT) as aio:
            blocking = self.new_client(10 * TIMEOUT)
            blocking.create_pool("pool", 1)
            blocking_lock = blocking.lock("blocking")
            aio_lock = await aio.lock("aio")
            revision = blocking.put("/key", "precious")

            self.member.kill()
            set_timeout(blocking, 0.3)
            set_timeout(aio, 0.3)
            calls = [aio_lock.proclaim("ghost"), asyncio.to_thread(blocking_lock.proclaim, "ghost")]
            for write in WRITES.values():
                calls += [write(aio), asyncio.to_thread(write, blocking)]
            for error in await asyncio.gather(*calls, return_exceptions=True):
                self.assertIsInstance(error, oarlock.NotProposed)

            set_timeout(blocking, TIMEOUT)
            set_timeout(aio, TIMEOUT)
            self.restart()
            runtimes = [blocking._core.runtime(), aio._core.runtime()]
            wait_until(lambda: all(len(runtime._resources) == 1 for runtime in runtimes), "the end of background work")
            self.assertEqual((await aio.range("/")).revision, revision)
            self.assertEqual(blocking.range("/").revision, revision)

    def test_unanswered_writes_are_unknown_and_are_not_sent_again(self) -> None:
        self.client.put("/key", "precious")
        self.client.lock("opens the session").release()
        key = self.client.ephemeral("/other", "first")
        self.freeze()
        with ThreadPoolExecutor() as executor:
            setting = executor.submit(key.set, "second")
            wait_until(lambda: key._key._waiters and not key._key._is_due, "the start of the write")
            key._key.close()
            with self.subTest("close during set"):
                self.assertIsInstance(setting.exception(TIMEOUT), oarlock.Unknown)

            set_timeout(self.client, 1)
            preempting = executor.submit(self.client.campaign, "election", priority=1, preempt=True, wait=0)
            self.assertRaises((oarlock.Unknown, oarlock.NotProposed), self.client.ephemeral, "/key", "ghost")
            with self.subTest("preemption"):
                self.assertIsInstance(preempting.exception(TIMEOUT), oarlock.Unknown)

        set_timeout(self.client, TIMEOUT)
        self.restart()
        wait_until(lambda: not self.client._core.runtime().ephemeral_keys, "the end of background work")
        self.assertEqual([record.text for record in self.client.range("/")], ["precious"])


class RefusedValueTest(ClientTest):
    def test_next_session_gets_the_last_accepted_value(self) -> None:
        key = self.client.ephemeral(self.name, "accepted")
        self.assertRaises(oarlock.Invalid, key.set, bytes(5 << 20))
        session = self.client._core.runtime().session()
        session.close(self.client._core.call())
        session.end("expired")
        self.assertEqual(wait_until(lambda: self.client.get(self.name), "the key").text, "accepted")

    def test_refused_second_ephemeral_keeps_the_first(self) -> None:
        first = self.client.ephemeral(self.name, "first")
        before = self.client.get(self.name)
        self.assertRaises(oarlock.Invalid, self.client.ephemeral, self.name, bytes(5 << 20))
        first.set("changed")
        after = self.client.get(self.name)
        assert before and after
        self.assertEqual((after.text, after.create_revision), ("changed", before.create_revision))
        first.close()
        self.assertIsNone(self.client.get(self.name))

    def test_second_registration_without_an_outcome_is_undone(self) -> None:
        first = self.client.register("undone", "a", "192.0.2.1", 80)
        watch = self.client.watch("/oarlock/services/undone/")
        write = Session.write

        def lose_response(session: Session, method: str, request: Any, *arguments: Any) -> Any:
            response = write(session, method, request, *arguments)
            if "compare" not in request["txn"]:
                raise oarlock.Unknown("the response is lost")
            return response

        with mock.patch.object(Session, "write", lose_response), self.assertRaises(oarlock.Unknown):
            self.client.register("undone", "a", "192.0.2.1", 81, health="critical")
        self.assertEqual([next(watch)[0].deleted for _ in range(2)], [False, False])
        self.assertEqual([instance.port for instance in self.client.resolve("undone")], [80])
        first.set_health("warning")
