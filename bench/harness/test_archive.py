"""Tests the check and the page of `bench/archive`."""

import tempfile
import unittest
from pathlib import Path

from harness.archive_kills import differences
from harness.archive_report import replace_section


class ArchiveTest(unittest.TestCase):
    def test_a_restore_must_equal_what_clients_were_told(self):
        changes, unanswered = {"a": [(2, "x"), (5, None)], "b": [(3, "y")]}, {"b": "z"}
        for revision, restored, wrong in [
            (2, {"a": "x"}, []),
            (4, {"a": "x", "b": "y"}, []),
            (5, {"b": "z"}, []),
            (2, {"a": "x", "b": "z"}, ["b"]),
            (4, {"b": "y"}, ["a"]),
            (5, {"a": "x", "c": "x"}, ["a", "b", "c"]),
        ]:
            self.assertEqual(differences(changes, unanswered, revision, restored), wrong)

    def test_a_part_replaces_only_its_section(self):
        with tempfile.TemporaryDirectory() as directory:
            page = Path(directory) / "archive.md"
            for section in ["## A\n\nold\n", "## B\n\nother\n", "## A\n\nnew\n"]:
                replace_section(page, section)
            self.assertEqual(page.read_text(), "# The archive\n\n## A\n\nnew\n\n## B\n\nother\n")
