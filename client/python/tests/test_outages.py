"""The client's retries and its log while the cluster is down or refuses."""

import threading
import time
import unittest
from typing import Any
from unittest import mock

from members import DEFAULT_ELECTIONS, SteadyCluster, wait_until

import oarlock
from oarlock import _transport
from oarlock._errors import from_details, is_paused
from oarlock._http import Connection
from oarlock._requests import Attempt

from .support import PROGRAMS, TIMEOUT, ClientTest, OutageTest, run_python

COUNT_CONNECTIONS = f"""
import os, resource, signal, sys, time
import oarlock
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
client = oarlock.Client(sys.argv[1], timeout={TIMEOUT})
views = [client.cache("/") for _ in range(int(os.environ.get("VIEWS", 100)))]
attempts = []
os.kill(int(sys.argv[2]), signal.SIGKILL)
while not client._core.transport().last_failure:
    time.sleep(0.01)
began = time.monotonic()
sys.addaudithook(lambda event, _: event == "socket.connect" and attempts.append(1))
while not attempts or time.monotonic() < began + 1.5:
    time.sleep(0.1)
print(len(attempts) / (time.monotonic() - began))
"""


class RetryTest(OutageTest):
    def test_views_share_their_attempts_to_connect(self) -> None:
        """VIEWS sets their number."""
        assert self.member.process
        result = run_python(COUNT_CONNECTIONS, self.member.url, str(self.member.process.pid))
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertLessEqual(float(result.stdout), 10)

    def test_candidate_without_a_session_is_not_ready(self) -> None:
        self.member.kill()
        threading.Thread(target=self.client.lead, args=["election", print]).start()
        wait_until(lambda: self.client.health().session == "opening", "the campaign")
        self.assertFalse(self.client.health().is_ready())
        self.client.close()
        self.assertEqual(self.client.health(), oarlock.ClientHealth("closed"))


class MinorityTest(unittest.TestCase):
    def test_outage_is_reported_and_all_views_resume(self) -> None:
        # The other member stays. It still accepts watches, which must not count as the end of the outage.
        member, other = self.enterContext(SteadyCluster(PROGRAMS, 2, DEFAULT_ELECTIONS)).members.values()
        client = self.enterContext(oarlock.Client([member.url, other.url], timeout=TIMEOUT, session_timeout=TIMEOUT))
        caches = [client.cache("/") for _ in range(20)]
        self.assertEqual(client.health().session, "none")
        client.lock("lock")
        self.assertEqual(client.health().session, "valid")
        with self.assertLogs("oarlock", "WARNING") as log:
            member.kill()
            wait_until(lambda: any(member.url in line for line in log.output), "the cause")
        health = client.health()
        self.assertTrue(health.unreachable)
        self.assertEqual((len(health.views), health.is_ready(max_age=1)), (20, False))

        member.start()
        restarted = time.monotonic()
        wait_until(lambda: caches[0].age < time.monotonic() - restarted, "a heartbeat")
        client.put("/key", "")
        wait_until(lambda: all("/key" in cache for cache in caches), "all caches")
        wait_until(lambda: client.health().is_ready(), "readiness")
        caches[0].close()
        self.assertEqual(len(client.health().views), 19)


class BalancerTest(ClientTest):
    """Behind a load balancer, each connection may lead to another member, and one of them is frozen."""

    def setUp(self) -> None:
        super().setUp()
        self.client = self.enterContext(oarlock.Client(self.endpoint(), timeout=TIMEOUT, discover=False))
        self.client.lock(self.name)
        self.runtime = self.client._core.runtime()

    def wait_for_keep_alive(self) -> None:
        session = self.runtime.session()
        before = session.valid_until
        wait_until(lambda: session.valid_until > before or session.ended.is_set, "a keep-alive")
        self.assertFalse(session.ended.is_set)

    def test_failure_of_another_connection_spares_that_of_the_keep_alives(self) -> None:
        transport = self.runtime.transport
        with mock.patch.object(Connection, "connect", side_effect=TimeoutError):
            transport.failed(transport.members.current, oarlock.Unknown("a stream is silent"))
            self.wait_for_keep_alive()

    def test_keep_alive_follows_identify_on_its_connection(self) -> None:
        exchange = _transport._exchange_on
        working: set[Connection] = set()

        def freeze_others(connection: Connection, attempt: Attempt, method: str, request: Any) -> Any:
            if method == "Identity/Identify":
                working.add(connection)
            elif connection not in working:
                self.runtime.closed.wait(TIMEOUT)
                raise oarlock.Unknown("the member is frozen")
            return exchange(connection, attempt, method, request)

        with mock.patch.object(_transport, "_exchange_on", freeze_others):
            self.wait_for_keep_alive()


class PauseTest(unittest.TestCase):
    def test_refusals_during_a_pause_have_one_message(self) -> None:
        error = from_details(
            {"code": "UNAVAILABLE", "certainty": "NOT_PROPOSED", "message": "paused for 15 ms: no locks"}
        )
        self.assertEqual((error.message, is_paused(error)), ("no locks", True))

    def test_pause_of_release_0_4_does_not_change_the_member(self) -> None:
        transport = self.enterContext(oarlock.Client("127.0.0.1:1,127.0.0.1:2"))._core.transport()
        choice = transport.members.current
        for message in (
            "locks, elections, pools and the ends of sessions are paused after a failover; nothing was done",
            "sessions get no promise during the pause after a failover",
        ):
            transport.failed(choice, oarlock.NotProposed(message, "UNAVAILABLE"))
        self.assertIs(transport.members.current, choice)
