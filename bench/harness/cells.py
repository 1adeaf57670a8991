"""The matrix of bench/compare. In each cell, Oarlock and one peer get the same requests from the same program."""

from dataclasses import dataclass, replace

# Keys of 4 KiB in the aged clusters. Their values alone are three times as large as Oarlock's default cache.
AGED_KEYS = 50_000
AGED_DATA = f"--value-size 4096 --keys {AGED_KEYS} --prefix /aged/"
LOCAL = "--consistency serializable"


@dataclass(frozen=True)
class Cell:
    """A kind of work with a number of clients."""

    name: str
    title: str
    # Arguments of `oarlock bench`, or `curator` with those of the program in bench/curator.
    work: str
    # Whether the work needs keys of its own to be created first.
    needs_keys: bool = False
    # Seconds that are added to the warm-up and to the measured time. A request counts only if it begins in the latter.
    extra_seconds: float = 0

    @property
    def kind(self) -> str:
        return self.work.split()[0]

    def arguments(self, seconds: float, warm_up: float, round_number: int) -> list[str]:
        """Returns the arguments for one round. Work that creates keys gets a new prefix in each."""
        new_prefix = f"--prefix /{self.name}/{round_number}/"
        if self.kind == "fill":
            rest = f"--keys {int(seconds * 6000)} {new_prefix}"
        elif self.kind == "watchers":
            # The writes come in a burst, and the time counts until the last event has arrived.
            rest = f"--seconds {seconds / 15:.3f} {new_prefix}"
        else:
            rest = f"--seconds {seconds + self.extra_seconds} --warm-up {warm_up + self.extra_seconds}"
        return f"{self.work} {rest}".split()


@dataclass(frozen=True)
class CellGroup:
    """Cells that share their clusters."""

    title: str
    # The other server, whose protocol is used for both.
    peer: str
    cells: tuple[Cell, ...]
    is_secure: bool = False
    is_aged: bool = False


def cell(name: str, title: str, clients: int, work: str) -> Cell:
    """Returns a cell whose clients use all three members, if there are enough of them."""
    work += f" --clients {clients} --connections {min(clients, 6)}"
    needs_keys = "--prefix" not in work and not work.startswith(("fill", "keep-alive"))
    if needs_keys:
        work += f" --prefix /{name}/"
    return Cell(f"{name}/{clients}", f"{title}, {clients} client{'s' * (clients > 1)}", work, needs_keys)


PUT_100K = "put --value-size 100000 --keys 100"
PAGE = "range --value-size 4096 --keys 2000 --range-keys 500"

ETCD_CELLS = (
    cell("put", "put", 1, "put"),
    cell("put", "put", 64, "put"),
    cell("put-4k", "put of 4 KiB", 64, "put --value-size 4096 --keys 1000"),
    cell("put-100k", "put of 100 kB", 8, PUT_100K),
    cell("put-500k", "put of 500 kB", 4, "put --value-size 500000 --keys 20"),
    cell("get", "get", 1, "get"),
    cell("get", "get", 64, "get"),
    cell("get-100k", "get of 100 kB", 8, "get --value-size 100000 --keys 100"),
    cell("page", "page of 500 × 4 KiB", 8, PAGE),
    replace(cell("list", "list of 10,000 × 4 KiB", 2, "range --value-size 4096 --range-keys 10000"), extra_seconds=2),
    cell("txn", "transaction of 4 puts", 64, "txn"),
    cell("keep-alive", "keep-alive of a lease", 64, "keep-alive"),
    Cell("locks/64", "64 locks, 64 clients", "locks --contenders 64 --locks 64"),
    Cell("lock/8", "one lock, 8 clients", "locks --contenders 8 --locks 1"),
    Cell("watch/1000", "events for 1,000 watches", "watchers --count 1000 --streams 100 --writes 2000"),
)
SECURE_CELLS = (
    cell("tls-put", "put", 64, "put"),
    cell("tls-put-100k", "put of 100 kB", 8, PUT_100K),
    cell("tls-get", "get", 64, "get"),
    cell("tls-page", "page of 500 × 4 KiB", 8, PAGE),
)
AGED_CELLS = (
    cell("aged-put", "put of 4 KiB", 64, f"put {AGED_DATA}"),
    cell("aged-get", "get of 4 KiB", 64, f"get {AGED_DATA}"),
    replace(cell("aged-page", "page of 500 × 4 KiB", 8, f"range --range-keys 500 {AGED_DATA}"), extra_seconds=1),
)
ZOOKEEPER_CELLS = (
    cell("znode-set", "setData", 1, "put"),
    cell("znode-set", "setData", 256, "put"),
    cell("znode-set-20k", "setData of 20 kB", 16, "put --value-size 20000 --keys 1000"),
    cell("znode-create", "create", 64, "fill"),
    cell("znode-multi", "multi of 4 setData", 64, "txn"),
    cell("znode-get", "getData", 64, f"get {LOCAL}"),
    cell("znode-children", "getChildren of 5,000", 8, f"range --keys 5000 --range-keys 5000 {LOCAL}"),
    Cell("znode-lock/8", "one lock of Curator, 8 clients", "curator 8 1"),
)

GROUPS = (
    CellGroup("etcd's API", "etcd", ETCD_CELLS),
    CellGroup("etcd's API with TLS and users", "etcd", SECURE_CELLS, is_secure=True),
    CellGroup("etcd's API on aged data, larger than the cache", "etcd", AGED_CELLS, is_aged=True),
    CellGroup("ZooKeeper's API", "zookeeper", ZOOKEEPER_CELLS),
)
ALL = [each for group in GROUPS for each in group.cells]
