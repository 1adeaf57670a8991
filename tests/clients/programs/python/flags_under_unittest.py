"""A test of `feature_flags`, whose client has used the environment's cluster before the test support is imported."""

import contextlib
import importlib
import os
import unittest

import feature_flags
import oarlock

feature_flags.client.get(os.environ["FLAG_KEY"])


class FlagTests(unittest.TestCase):
    def test_reset(self) -> None:
        with importlib.import_module("oarlock.testing").Cluster() as cluster:
            cluster.client().put(os.environ["FLAG_KEY"], "on")
            feature_flags.reset_flag()
            self.assertIsNone(cluster.client().get(os.environ["FLAG_KEY"]))

        # A thread of the application may outlive its test.
        with contextlib.suppress(oarlock.Error):
            feature_flags.reset_flag()
