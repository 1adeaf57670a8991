"""With `oarlock.testing`, no client reaches the cluster that the environment names."""

from .support import PROGRAMS, ClientTest, run_python

PROGRAM = """
import os, subprocess, sys
os.environ["OARLOCK_ENDPOINTS"], key, program = sys.argv[1:]
import oarlock
clients = [oarlock.Client(), oarlock.Client(os.environ["OARLOCK_ENDPOINTS"])]
clients[0].get(key)
from oarlock.testing import Cluster

def assert_refused():
    assert ".invalid:" in subprocess.check_output(["printenv", "OARLOCK_ENDPOINTS"], text=True)
    for client in (*clients, oarlock.Client()):
        try:
            client.delete(key)
            sys.exit("a client has reached a cluster")
        except oarlock.Invalid as error:
            assert "oarlock_cluster" in error.message

assert_refused()
with Cluster(program) as outer:
    assert [client.add(key) for client in clients] == [1, 2]
    with Cluster(program):
        assert [client.add(key) for client in (*clients, outer.client())] == [1, 2, 3]
    assert [client.add(key) for client in clients] == [4, 5]
assert_refused()
assert oarlock.Client(sys.argv[1]).get(key).text == "real"
"""


class IsolationTest(ClientTest):
    def test_clients_follow_the_newest_cluster_or_fail(self) -> None:
        self.client.put(self.name, "real")
        done = run_python(PROGRAM, self.endpoint(), self.name, str(PROGRAMS / "oarlock"))
        self.assertEqual(done.returncode, 0, done.stderr)
