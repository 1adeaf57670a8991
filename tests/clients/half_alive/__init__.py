"""One long fault on one member, with each client judged while the fault lasts. ../README.md describes the trial."""

import sys

from suite import CHECKOUT

# The folders of the modules that start etcd and ZooKeeper.
sys.path += [str(CHECKOUT / "tests/conformance"), str(CHECKOUT / "tests/conformance/zookeeper")]
