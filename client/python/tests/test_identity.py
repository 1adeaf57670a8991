"""The client stays with its cluster, and follows it when it is replaced."""

import asyncio
import json
import os
import queue
import shutil
import socket
import threading
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

from members import SteadyCluster, wait_until

import oarlock
from oarlock._binding import ClusterBinding, ClusterIdentity, EndpointAnswer
from oarlock._members import Choice
from oarlock._settings import parse_endpoint

from . import PROJECT
from .support import PROGRAMS, TIMEOUT, OutageTest, endpoint, run_python, set_timeout


def lineage_of(url: str) -> str:
    with oarlock.Client(url, timeout=TIMEOUT) as client:
        return str(
            wait_until(lambda: client._core.call().repeatable("Identity/Identify", {}).get("lineage"), "a lineage")
        )


class VectorTest(unittest.TestCase):
    def test_vectors_of_all_clients_pass(self) -> None:
        vectors = json.loads((PROJECT.parent.parent / "tests/clients/binding_vectors.json").read_text())
        self.members = {name: ClusterIdentity(**fields) for name, fields in vectors["members"].items()}
        for case in vectors["cases"]:
            binding = ClusterBinding(case["given"], case.get("pinned"))
            for step in case["steps"]:
                expected = (step.get("expect"), step.get("member"))
                self.assertEqual(self.take_step(binding, step), expected, f"{case['name']}: {step}")

    def take_step(self, binding: ClusterBinding, step: dict[str, Any]) -> tuple[str | None, str | None]:
        if step.get("failure"):
            binding.note_failure(step.get("at", 0))
            return None, None
        if "check" in step:
            return binding.check(EndpointAnswer(self.members[step["check"]], step.get("given", False))), None
        names = [(name, source == "survey") for source in ("survey", "discovered") for name in step.get(source, [])]
        unchanged = "stay" if binding.own else "bound"
        chosen = binding.choose([EndpointAnswer(self.members[name], given) for name, given in names], step.get("at", 0))
        return (chosen[1] or unchanged, names[chosen[0]][0]) if chosen else ("none", None)


class TwoClustersTest(OutageTest):
    def setUp(self) -> None:
        super().setUp()
        self.lineage = lineage_of(self.member.url)
        self.other_lineage = lineage_of(endpoint())

    def assert_wrong_cluster(self, client: oarlock.Client, *parts: str) -> None:
        set_timeout(client, 0.5)

        def refusal() -> str:
            with self.assertRaises(oarlock.NotProposed) as raised:
                client.put(self.id(), "")
            return raised.exception.message if raised.exception.code == "WRONG_CLUSTER" else ""

        message = wait_until(refusal, "WRONG_CLUSTER")
        for part in parts:
            self.assertIn(part, message)

    def test_stranger_gets_no_request(self) -> None:
        with self.subTest("tie"), self.assertLogs("oarlock"):
            client = self.enterContext(oarlock.Client([self.member.url, endpoint()]))
            with mock.patch("oarlock._identity._MAJORITY_WAIT", TIMEOUT):
                self.assert_wrong_cluster(client, self.member.url, endpoint())

        with self.subTest("pin"), self.assertLogs("oarlock"):
            urls = [endpoint(), self.member.url]
            client = self.enterContext(oarlock.Client(urls, lineage=self.lineage.upper(), timeout=TIMEOUT))
            client.put("/pinned", "")
            self.assertTrue(self.client.get("/pinned"))

        with self.subTest("the address of a link leads elsewhere"):
            members = self.client._core.transport().members
            link = members.current.link
            assert link
            choice = Choice(parse_endpoint(endpoint(), "http"))
            choice.link = type(link)(choice, link.identity, link.generation)
            members.move_to(choice)
            with self.assertLogs("oarlock"):
                self.assertTrue(self.client.get("/pinned"))

        with self.subTest("discovered"):
            self.member.kill()
            transport = self.client._core.transport()
            transport._next_discovery = float("inf")
            with mock.patch.object(transport, "learn_members"):
                transport.members.learn({"members": [{"client_urls": [endpoint()]}]})
                self.assert_wrong_cluster(self.client, endpoint(), self.lineage, self.other_lineage)


class ReplacementTest(OutageTest):
    def replace_cluster(self) -> None:
        self.member.kill()
        shutil.rmtree(self.member.data)
        self.member.start()
        wait_until(self.member.is_ready, "the new cluster")

    def test_everything_starts_again_in_a_fresh_cluster(self) -> None:
        lineage = lineage_of(self.member.url)
        events: queue.SimpleQueue[oarlock.ClientEvent] = queue.SimpleQueue()
        client = oarlock.Client(
            self.member.url,
            timeout=TIMEOUT,
            session_timeout=TIMEOUT,
            on_event=lambda event: events.put(event) if isinstance(event, oarlock.ClusterChanged) else None,
        )
        self.enterContext(client)
        pinned = self.enterContext(oarlock.Client(self.member.url, lineage=lineage, timeout=TIMEOUT))
        lead = client.campaign("election", "old")
        registration = client.register("web", "a", "192.0.2.1", 80)
        client.ephemeral("/ephemeral", "kept")
        for _ in range(20):
            pinned.put("/key", "old")
        cache, watch, leaders = client.cache("/key"), client.watch("/key"), client.observe("election")
        revision = cache.revision
        next(leaders)

        replaced = threading.Event()
        with mock.patch.object(client._core.transport().backoff, "wait_for_turn", lambda *_: replaced.wait()):
            self.replace_cluster()
            successor = self.new_client().campaign("election", "new")
            self.new_client().put("/key", "new")
            replaced.set()

        self.assertEqual(successor.guard, lead.guard)
        self.assertRaises(oarlock.Fenced, client.put, "/key", "stale", guard=lead)
        self.assertEqual(getattr(events.get(timeout=TIMEOUT), "kind", None), "replacement")
        self.assertTrue(lead.lost.wait(TIMEOUT))
        self.assertTrue(cache.wait_for_change(revision, TIMEOUT))
        wait_until(lambda: "/key" in cache and cache["/key"].text == "new", "the new value")
        self.assertLess(cache.revision, revision)
        self.assertRaises(oarlock.Compacted, next, watch)
        self.assertEqual(getattr(next(leaders), "text", None), "new")
        wait_until(lambda: client.get("/ephemeral") and client.resolve("web").instances(), "the keys")
        registration.set_health("warning")
        set_timeout(pinned, 0.5)
        wait_until(lambda: self.code_of(pinned) == "WRONG_CLUSTER", "the pinned client's refusal")

    def code_of(self, client: oarlock.Client) -> str:
        with self.assertRaises(oarlock.NotProposed) as raised:
            client.get("/key")
        return raised.exception.code

    def test_open_write_is_not_sent_to_the_new_cluster(self) -> None:
        lineage_of(self.member.url)

        async def main() -> None:
            async with oarlock.aio.Client(self.member.url, timeout=TIMEOUT) as client:
                await client.put("/key", "old")
                watch = await client.watch("/key")
                transport = client._core.transport()
                exchange = transport.exchange

                def replace_during_write(attempt: Any, method: str, request: Any) -> Any:
                    response = exchange(attempt, method, request)
                    if method == "Kv/Txn":
                        self.replace_cluster()
                        raise oarlock.Unknown("the response is lost")
                    return response

                with mock.patch.object(transport, "exchange", replace_during_write), self.assertRaises(oarlock.Unknown):
                    await client.add("/count")
                self.assertIsNone(await client.get("/count"))
                with self.assertRaises(oarlock.Compacted):
                    await anext(watch)

        asyncio.run(main())

    def test_forked_process_knows_the_cluster_of_its_parent(self) -> None:
        program = f"""
            import os, sys, oarlock
            from unittest import mock
            client = oarlock.Client(sys.argv[1], timeout={TIMEOUT}, discover=False)
            client.put("/key", "")
            watch = client.watch("/key")
            if os.fork() == 0:
                # From now on, the given address leads to another cluster.
                other = [(2, ("127.0.0.1", int(sys.argv[2].rpartition(":")[2])))]
                with mock.patch("oarlock._connections.AddressBook.resolve", lambda *_: other):
                    client._core.transport().tracker.note_failure()
                    try:
                        next(watch)
                    except oarlock.Compacted:
                        print("compacted")
                sys.exit()
            os.wait()
        """
        lineage_of(self.member.url)
        result = run_python(program, self.member.url, endpoint())
        self.assertEqual(result.stdout, "compacted\n", result.stderr)
        self.assertIn("replacement", result.stderr)


class AddressTest(unittest.TestCase):
    def test_frozen_first_address_of_a_name_is_left(self) -> None:
        frozen = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        addresses = [frozen.getsockname(), ("127.0.0.1", parse_endpoint(endpoint(), "http").port)]
        found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", address) for address in addresses]
        with mock.patch("socket.getaddrinfo", return_value=found), oarlock.Client("name:1", timeout=TIMEOUT) as client:
            client.put(self.id(), "")


@unittest.skipUnless("OARLOCK_PREVIOUS" in os.environ, "OARLOCK_PREVIOUS names the oarlockd of the previous release")
class PreviousReleaseTest(unittest.TestCase):
    def test_member_of_the_previous_release_is_used(self) -> None:
        cluster = SteadyCluster(PROGRAMS, 1)
        member = cluster.members["n1"]
        member.command = [Path(os.environ["OARLOCK_PREVIOUS"])]
        with cluster, oarlock.Client(member.url, timeout=TIMEOUT) as client, client.lock("lock") as lock:
            client.put("/key", "", guard=lock, idempotency_key="one")
            self.assertTrue(client.get("/key"))
