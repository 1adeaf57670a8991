"""Passwords that change and tokens that end while the program runs."""

import functools
import threading
import time
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from members import SteadyCluster, wait_until

import oarlock
from oarlock._call import FIRST_ATTEMPT
from oarlock._login import Login
from oarlock._requests import Attempt
from oarlock._settings import LoginSettings
from oarlock._wire import Json

from .support import PROGRAMS, TIMEOUT, run_oarlock


class PasswordTest(unittest.TestCase):
    def test_calls_use_the_old_token_during_an_early_login(self) -> None:
        responses = iter([{"token": "old", "oarlock-token-lifetime-ms": "20"}, {"token": "new"}])
        login = Login(LoginSettings(user="app", password="secret"), lambda *_: next(responses))
        login.renew(login.token, oarlock.Invalid("log in first"), lambda job: job()).result()

        jobs: list[Callable[[], None]] = []
        wait_until(lambda: login.token_for_call(jobs.append) == "old" and bool(jobs), "an early login")
        self.assertEqual(login.token_for_call(jobs.append), "old")
        jobs.pop()()
        self.assertEqual(login.token_for_call(jobs.append), "new")
        self.assertEqual(jobs, [])

    def test_a_refused_token_gets_no_early_login(self) -> None:
        login = Login(LoginSettings(user="app", password="secret"), lambda *_: {})
        login._renew_at = 0
        jobs: list[Callable[[], None]] = []
        login.renew(login.token, oarlock.Invalid("log in again"), jobs.append)
        login.token_for_call(jobs.append)
        self.assertEqual(len(jobs), 1)

    def logged_in_client(self) -> oarlock.Client:
        cluster = self.enterContext(SteadyCluster(PROGRAMS, 1))
        url = cluster.members["n1"].url
        run_oarlock(url, "auth", "add", "root", "--role=root", "--new-password-file=-", stdin="secret")
        run_oarlock(url, "auth", "enable")
        client = self.enterContext(oarlock.Client(url, user="root", password="secret", timeout=TIMEOUT))
        client.put("/key", "")
        return client

    def test_slow_calls_in_the_background_are_not_given_up(self) -> None:
        transport = self.logged_in_client()._core.runtime().transport
        exchange = transport.exchange
        methods = []

        def delay(attempt: Attempt, method: str, request: Json) -> Json:
            methods.append(method)
            time.sleep(1.2 * FIRST_ATTEMPT)
            return exchange(attempt, method, request)

        old_token = transport.login.token
        wait_until(lambda: not transport._discovering.locked(), "the end of the first discovery")
        transport.login._renew_at = 0
        with mock.patch.object(transport, "exchange", delay):
            wait_until(lambda: transport.token_for_call() != old_token, "a new token")
            transport._next_discovery = 0
            transport.discover_if_due()
            with transport._discovering:
                self.assertEqual(methods, ["Auth/Login", "Cluster/ListMembers"])

    def test_a_refused_token_does_not_wait_for_an_early_login(self) -> None:
        client = self.logged_in_client()
        transport = client._core.runtime().transport
        exchange = transport.exchange
        has_begun = threading.Event()
        may_continue = threading.Event()
        self.addCleanup(may_continue.set)

        def hold_first_login(attempt: Attempt, method: str, request: Json) -> Json:
            if method == "Auth/Login" and not has_begun.is_set():
                has_begun.set()
                may_continue.wait()
            return exchange(attempt, method, request)

        transport.login.token = "expired"
        transport.login._renew_at = 0
        with mock.patch.object(transport, "exchange", hold_first_login):
            transport.token_for_call()
            wait_until(has_begun.is_set, "an early login")
            client.put("/key", "")
        self.assertNotEqual(transport.login.token, "expired")

    def test_streams_and_departures_wait_for_the_new_password_file(self) -> None:
        cluster = self.enterContext(SteadyCluster(PROGRAMS, 1))
        url = cluster.members["n1"].url
        run_oarlock(url, "auth", "add", "root", "--role=root", "--new-password-file=-", stdin="the old password")
        run_oarlock(url, "auth", "enable")
        file = cluster.folder / "password"
        file.write_text("the old password")
        executor = self.enterContext(ThreadPoolExecutor(4))
        client = self.enterContext(
            oarlock.Client(url, user="root", password_file=file, timeout=TIMEOUT, session_timeout=TIMEOUT)
        )
        cache = client.cache("/a")
        events = executor.submit(next, client.watch("/a"))
        client.create_pool("pool", 1)
        member = client.join_pool("pool", "one", lambda shard: shard.stop.wait())
        routes = client.routes("pool")
        wait_until(lambda: routes.owner(0), "an owner")
        key = client.ephemeral("/key", "")
        holder = client.lock("lock")
        waiter = executor.submit(client.lock, "lock")
        claims = client._core.runtime().claims
        assert claims
        wait_until(lambda: sum(claim.is_answered for claim in list(claims._claims.values())) == 2, "the queue")

        with self.assertLogs("oarlock") as logs:

            def is_logged(text: str) -> bool:
                return any(text in line for line in logs.output)

            change = ("auth", "password", "root", "--new-password-file=-")
            run_oarlock(url, *change, user="root:the old password", stdin="the new password")
            wait_until(lambda: is_logged("password"), "a refused login")
            self.assertRaisesRegex(oarlock.Rejected, "password", client.get, "/a")
            departures = [executor.submit(member.leave, 0), executor.submit(key.close)]
            for attempt in ("cannot leave", "delete"):
                wait_until(functools.partial(is_logged, attempt), attempt)
        file.write_text("the new password")

        revision = wait_until(lambda: client.put("/a", "1"), "a login", retry_on=(oarlock.Error,))
        self.assertTrue(cache.wait_for_change(revision - 1, TIMEOUT))
        self.assertEqual(events.result(TIMEOUT)[0].key, b"/a")
        for departure in departures:
            departure.result(TIMEOUT)
        self.assertIsNone(client.get("/key"))
        wait_until(lambda: routes.owner(0) is None, "a shard without an owner")
        holder.release()
        waiter.result(TIMEOUT).check()
