"""The same tests with the previous release's member, and the change of calls when the release level rises."""

import atexit
import functools
import os
import unittest
from pathlib import Path
from unittest import mock

from members import STEADY_ELECTIONS, LocalCluster, wait_until

import oarlock

from . import test_errors, test_once, test_queue, test_shutdown
from .support import PROGRAMS, TIMEOUT, ClientTest

needs_previous = unittest.skipUnless(
    "OARLOCK_PREVIOUS" in os.environ, "OARLOCK_PREVIOUS names the oarlockd of the previous release"
)


def previous_cluster() -> LocalCluster:
    cluster = LocalCluster(PROGRAMS, 1, STEADY_ELECTIONS)
    cluster.members["n1"].command = [Path(os.environ["OARLOCK_PREVIOUS"])]
    return cluster


@functools.cache
def previous_endpoint() -> str:
    cluster = previous_cluster().__enter__()
    atexit.register(cluster.__exit__)
    return cluster.members["n1"].url


@needs_previous
class PreviousReleaseTest(ClientTest):
    def endpoint(self) -> str:
        return previous_endpoint()


class OldQueueTest(PreviousReleaseTest, test_queue.QueueTest):
    pass


class OldOnceTest(PreviousReleaseTest, test_once.OnceTest):
    pass


class OldShutdownTest(PreviousReleaseTest, test_shutdown.ShutdownTest):
    pass


class OldRefusedValueTest(PreviousReleaseTest, test_errors.RefusedValueTest):
    pass


@needs_previous
class UpgradeTest(unittest.TestCase):
    def test_open_objects_go_on_and_new_ones_use_the_new_calls(self) -> None:
        member = self.enterContext(previous_cluster()).members["n1"]
        self.enterContext(mock.patch("oarlock._call._LEVEL_INTERVAL", 0))
        events: list[oarlock.ClientEvent] = []
        client = oarlock.Client(member.url, timeout=TIMEOUT, session_timeout=TIMEOUT, on_event=events.append)
        self.enterContext(client)
        new_calls = {"Queues/Put", "Queues/Claim", "Jobs/Begin", "Registry/Register", "Leaders/FollowLeader"}

        def methods() -> set[str]:
            return {event.method for event in events.copy() if isinstance(event, oarlock.CallEnded)}

        def use_everything(name: str) -> tuple[oarlock.QueueItem, oarlock.Registration, oarlock.Observation]:
            client.queue("/mails").put(name)
            self.assertTrue(client.once("job", name, lambda _: None))
            registration = client.register("web", name, "192.0.2.1", 80)
            return client.queue("/mails").claim(), registration, client.observe("election")

        item, registration, leaders = use_everything("before")
        with client.campaign("election", "first"):
            pass
        self.assertEqual(methods() & new_calls, set())

        member.terminate()
        member.command = [PROGRAMS / "oarlockd"]
        member.start()
        wait_until(member.has_risen, "the release level")
        client.campaign("election", "second")
        seen = [leader.text if (leader := leaders.next(TIMEOUT)) else None for _ in range(4)]
        self.assertEqual(seen, [None, "first", None, "second"])
        item.complete()
        registration.set_health("warning")
        self.assertFalse(client.once("job", "before", lambda _: None))
        self.assertEqual(use_everything("after")[0].text, "after")
        self.assertEqual(new_calls - methods(), set())
