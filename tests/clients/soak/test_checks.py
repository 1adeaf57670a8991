"""Histories that break each check."""

import unittest

from suite.invariant import Hold

from .checks import Addition, WriteOutcome, check_exactly_once, check_fencing, check_items, check_runs, check_tokens

OLD = Hold("go's h1", "/lock", token=1, granted_at=10, valid_at=18)
NEW = Hold("rust's h2", "/lock", token=2, granted_at=20)


def addition(digit: int, outcome: WriteOutcome, returned_sum: int = 0, guard: Hold | None = None, sent_at: int = 0) -> Addition:
    return Addition("go", "/counter", digit, guard, sent_at, sent_at + 1, outcome, returned_sum)


def fencing_problems(counter: int, *additions: Addition) -> int:
    return len(list(check_fencing([OLD, NEW], additions, {"/counter": counter})))


class Checks(unittest.TestCase):
    def test_only_an_item_that_may_be_put_begins(self) -> None:
        problems = [len(list(check_items([OLD], {"/lock": outcome}))) for outcome in WriteOutcome]
        self.assertEqual(problems, [0, 1, 1, 0])

    def test_run_neither_succeeds_twice_nor_begins_after_its_success(self) -> None:
        problems = [len(list(check_runs([OLD, NEW], {"/lock": times}))) for times in ([25], [25, 30], [19])]
        self.assertEqual(problems, [0, 1, 1])

    def test_each_outcome_allows_only_its_counts(self) -> None:
        counts = {"done": [1], "fenced": [0], "not done": [0], "unknown": [0, 1]}
        for outcome in WriteOutcome:
            additions = [addition(1, outcome, 0o10)]
            passed = [times for times in range(4) if not list(check_exactly_once(additions, {"/counter": times * 0o10 + 1}))]
            self.assertEqual(passed, counts[outcome.value])

    def test_a_sum_that_the_counter_never_had(self) -> None:
        for returned_sum in (0o001, 0o110):
            self.assertTrue(list(check_exactly_once([addition(1, WriteOutcome.DONE, returned_sum)], {"/counter": 0o11})))

    def test_one_token_for_two_holders(self) -> None:
        self.assertFalse(list(check_tokens([OLD, NEW, OLD])))
        self.assertTrue(list(check_tokens([OLD, NEW, Hold("go's h3", "/lock", token=2)])))

    def test_additions_in_the_wrong_order_of_tokens(self) -> None:
        done = WriteOutcome.DONE
        self.assertEqual(fencing_problems(0o11, addition(0, done, 0o01, OLD, 15), addition(1, done, 0o11, NEW, 25)), 0)
        self.assertEqual(fencing_problems(0o11, addition(0, done, 0o11, OLD, 15), addition(1, done, 0o10, NEW, 25)), 1)

    def test_an_addition_after_the_next_grant(self) -> None:
        self.assertEqual(fencing_problems(0, addition(0, WriteOutcome.UNKNOWN, 0, OLD, 25)), 0)
        self.assertEqual(fencing_problems(1, addition(0, WriteOutcome.UNKNOWN, 0, OLD, 25)), 1)

    def test_a_check_after_fencing(self) -> None:
        self.assertEqual(fencing_problems(0, addition(0, WriteOutcome.FENCED, 0, OLD, 25)), 0)
        self.assertEqual(fencing_problems(0, addition(0, WriteOutcome.FENCED, 0, OLD, 15)), 1)
