"""An error tells the truth about what has happened, and about what still may."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

from members import wait_until

import oarlock
from oarlock._ephemeral import EphemeralKey
from oarlock._session import Session

from .support import TIMEOUT, ClientTest, OutageTest, set_timeout


class FailedWriteTest(OutageTest):
    def test_unanswered_writes_are_unknown_and_are_not_sent_again(self) -> None:
        self.client.put("/key", "precious")
        self.client.lock("opens the session").release()
        key = self.client.ephemeral("/other", "first")
        state = key._key
        assert isinstance(state, EphemeralKey)
        self.freeze()
        with ThreadPoolExecutor() as executor:
            setting = executor.submit(key.set, "second")
            wait_until(lambda: state._waiters and not state._is_due, "the start of the write")
            state.close()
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
        lost: list[object] = []

        def lose_response(session: Session, method: str, request: Any, *arguments: Any) -> Any:
            response = write(session, method, request, *arguments)
            is_first_write = "compare" not in request["txn"] if "txn" in request else '"port":81' in request["record"]
            if is_first_write and not lost:
                lost.append(request)
                raise oarlock.Unknown("the response is lost")
            return response

        with mock.patch.object(Session, "write", lose_response), self.assertRaises(oarlock.Unknown):
            self.client.register("undone", "a", "192.0.2.1", 81, health="critical")
        self.assertEqual([next(watch)[0].deleted for _ in range(2)], [False, False])
        self.assertEqual([instance.port for instance in self.client.resolve("undone")], [80])
        first.set_health("warning")
