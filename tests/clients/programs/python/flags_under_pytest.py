"""Tests of `feature_flags`, with and without the fixture. None may reach the cluster that the environment names."""

import contextlib
import os
from typing import TYPE_CHECKING

import feature_flags
import oarlock

if TYPE_CHECKING:
    from oarlock.testing import Cluster

pytest_plugins = ["oarlock.testing"]


def test_that_forgets_the_fixture() -> None:
    with contextlib.suppress(oarlock.Error):
        feature_flags.reset_flag()


def test_with_the_fixture(oarlock_cluster: "Cluster") -> None:
    oarlock_cluster.client().put(os.environ["FLAG_KEY"], "on")
    feature_flags.reset_flag()
    assert oarlock_cluster.client().get(os.environ["FLAG_KEY"]) is None


def test_after_the_fixture() -> None:
    test_that_forgets_the_fixture()
