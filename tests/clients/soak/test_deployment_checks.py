"""Histories that break each check of the deployments, beside similar ones that are allowed."""

import unittest
from dataclasses import replace

from .deployment_checks import (
    DeploymentRecord,
    InstanceProcess,
    WorkKind,
    WorkRecord,
    check_exits,
    check_no_repetition,
    check_nothing_lost,
    check_owners_return,
    check_work_finishes,
)

TERMINATED = InstanceProcess("a#1", exit_code=0)
KILLED = InstanceProcess("b#1", killed_at=5, exit_code=-9)
SUCCESSOR = InstanceProcess("a#2", exit_code=0)
MAIL = WorkRecord(WorkKind.ITEM, "mail", TERMINATED, started_at=1, stopped_at=2)
REPEATED_MAIL = replace(MAIL, process=SUCCESSOR, started_at=8, stopped_at=9)


class DeploymentChecks(unittest.TestCase):
    def test_only_a_killed_process_may_exit_with_an_error(self) -> None:
        self.assertFalse(list(check_exits([TERMINATED, KILLED])))
        self.assertTrue(list(check_exits([replace(TERMINATED, exit_code=-15)])))

    def test_only_a_kill_cuts_work_off(self) -> None:
        self.assertFalse(list(check_work_finishes([MAIL, replace(MAIL, process=KILLED, stopped_at=None)])))
        self.assertTrue(list(check_work_finishes([replace(MAIL, stopped_at=None)])))
        self.assertTrue(list(check_work_finishes([replace(MAIL, failure="closed")])))

    def test_orderly_deployment_repeats_no_item_and_no_run(self) -> None:
        for kind in WorkKind:
            history = [replace(REPEATED_MAIL, kind=kind), replace(MAIL, kind=kind)]
            self.assertEqual(bool(list(check_no_repetition(history))), kind in (WorkKind.ITEM, WorkKind.RUN))

    def test_kill_explains_only_unconfirmed_work_that_begins_again_after_it(self) -> None:
        interrupted = replace(MAIL, process=KILLED)
        self.assertFalse(list(check_no_repetition([interrupted, REPEATED_MAIL])))
        self.assertTrue(list(check_no_repetition([replace(interrupted, is_confirmed=True), REPEATED_MAIL])))
        self.assertTrue(list(check_no_repetition([interrupted, replace(REPEATED_MAIL, started_at=4)])))
        self.assertTrue(list(check_no_repetition([interrupted, REPEATED_MAIL, replace(REPEATED_MAIL, started_at=10)])))

    def test_item_is_lost_unless_an_attempt_has_finished(self) -> None:
        self.assertFalse(list(check_nothing_lost([MAIL], ["mail"])))
        for history in ([], [replace(MAIL, stopped_at=None)], [replace(MAIL, failure="Rejected")]):
            self.assertTrue(list(check_nothing_lost(history, ["mail"])))

    def test_owner_must_return_within_the_limit(self) -> None:
        old = WorkRecord(WorkKind.SHARD, "shard", KILLED, started_at=1)
        new = WorkRecord(WorkKind.SHARD, "shard", SUCCESSOR, started_at=9)

        def problems(*works: WorkRecord) -> list[str]:
            return list(check_owners_return(works, [DeploymentRecord(1, 6, is_orderly=False)], {"shard": 3}))

        self.assertFalse(problems(old, new))
        self.assertFalse(problems(replace(new, started_at=5.5)))
        self.assertTrue(problems(old, replace(new, started_at=9.1)))
        self.assertTrue(problems(old))
        self.assertTrue(problems(replace(old, process=TERMINATED, stopped_at=5)))
