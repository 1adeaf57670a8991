"""Large single operations: their duration, and the latency of a few puts at the same time."""

import time
from base64 import b64encode
from dataclasses import dataclass, field

from .runs import finish
from .scenes import ask

# Rate of the puts beside the operation, and their duration in seconds.
RATE, SECONDS = 100, 10
# Seconds from the first put to the operation.
BEGINS = 1
# The range of all keys of `oarlock bench fill`.
KEYS = {"key": b64encode(b"/bench/").decode(), "range_end": b64encode(b"/bench0").decode()}


@dataclass(frozen=True)
class Deed:
    """A large operation that is measured once."""

    name: str
    title: str

    def cell(self, count):
        return f"{self.name}/{count}"

    def measure(self, bench, cluster, do):
        """Returns the report of the puts. Its notes have the seconds that `do` returns."""
        load = ["put", "--api", "etcd", "--rate", RATE, "--clients", 256, "--connections", 3, "--keys", 100]
        words = [*load, "--prefix", "/beside/", "--seconds", SECONDS, "--warm-up", 1]
        with bench.begin(cluster, words) as process:
            time.sleep(1 + BEGINS)
            try:
                took, failed = do(), None
            except (OSError, TimeoutError) as error:
                took, failed = 0, f"{error}" or "it took too long"
            report = finish(process)
        if failed and "failed" not in report:
            return {"failed": failed}
        report.setdefault("notes", []).append(["took_ms", f"{took * 1000:.1f}"])
        return report


@dataclass(frozen=True)
class Call(Deed):
    """One call of etcd's API about all keys."""

    path: str
    more: dict = field(default_factory=dict, hash=False)

    def ask(self, cluster):
        """Sends the request to the leader, and returns the seconds until the response."""
        leader = cluster.endpoints().split(",")[cluster.leader() - 1]
        began = time.monotonic()
        ask(cluster, self.path, {**KEYS, **self.more}, leader)
        return time.monotonic() - began


FIRST_PAGE = Call("first-page", "read the first 10 keys, with the count of all", "/v3/kv/range", {"limit": 10})
# These run in this order on one cluster. The last one lists the range whose keys the previous one has deleted.
OF_KEYS = (
    Call("count", "count keys", "/v3/kv/range", {"count_only": True}),
    FIRST_PAGE,
    Call("delete", "delete keys in one request", "/v3/kv/deleterange"),
    Call("list-deleted", "list keys that were deleted", "/v3/kv/range"),
)
POLLS = Deed("polls", "answer requests that waited for one change of a service")
ALL = (*OF_KEYS, POLLS)
