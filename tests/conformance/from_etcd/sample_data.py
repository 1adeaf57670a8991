#!/usr/bin/env python3
"""Fills etcd with users and with generated changes.

As a command, it makes the snapshots for the unit tests: sample_data.py cli/etcd_files/testdata
"""

import argparse
import gzip
import random
import shutil
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from from_etcd.json_client import JsonClient
from from_etcd.servers import ETCD_VERSIONS, Cluster, Etcd, exit_on_signals

ROOT = "root:root"
# May read and write below /app/.
APP = "app:secret"
# Flags of both servers that make logins and elections quick.
QUICK = {"bcrypt-cost": 4, "heartbeat-interval": 50, "election-timeout": 500}
BUMP = 1_000_000


def enable_auth(cluster: Cluster) -> None:
    """Adds `ROOT` and `APP`, each with a role of its name, and makes `ROOT` the cluster's user."""
    client = JsonClient(cluster)
    for name, password in (user.split(":") for user in (ROOT, APP)):
        client.call("auth/user/add", name=name, password=password)
        client.call("auth/role/add", name=name)
        client.call("auth/user/grant", user=name, role=name)
    client.call("auth/role/grant", name="app", perm={"permType": "READWRITE", "key": b"/app/", "range_end": b"/app0"})
    client.call("auth/enable")
    cluster.user = ROOT


def bump_revision(etcd: Etcd) -> None:
    """Restores a running cluster from its own snapshot with a raised revision. Does nothing on 3.4.23, which cannot."""
    if etcd.version == "3.4":
        return
    snapshot = etcd.folder / "before-bump.db"
    etcd.save(snapshot)
    etcd.kill()
    for member in etcd.members:
        shutil.rmtree(member.data)
    etcd.restore(snapshot, f"--bump-revision={BUMP}", "--mark-compacted")
    etcd.start()


def delete_and_put(client: JsonClient, value: bytes) -> None:
    """Deletes and puts the key `zz` in one revision. Only etcd allows that, and only if the deleted range has no end."""
    deletion = {"request_delete_range": {"key": b"zz", "range_end": b"\0"}}
    client.call("kv/txn", success=[deletion, {"request_put": {"key": b"zz", "value": value}}])


def write_randomly(cluster: Cluster, seed: str, count: int) -> None:
    """Sends `count` changes of keys below /load/ and of leases. Threads with different seeds can do that at once."""
    generator = random.Random(seed)
    client = JsonClient(cluster)
    leases: list[int] = []
    weights = {"put": 55, "transaction": 15, "delete": 10, "delete range": 3, "grant": 9, "revoke": 4, "recreate": 4}

    for action in generator.choices(list(weights), list(weights.values()), k=count):
        prefix = b"/load/%d" % generator.randrange(100)
        key = prefix + generator.choice([b"", b"/", b"\0", b"\xff\xfe", b"/long" * 200])
        value = generator.randbytes(generator.choices([0, 20, 3_000, 70_000], [10, 70, 19, 1])[0])
        match action:
            case "transaction":
                keys = [b"%s/%d" % (prefix, number) for number in generator.sample(range(9), 4)]
                puts = [{"request_put": {"key": other, "value": value[:100]}} for other in keys]
                client.call("kv/txn", success=[*puts, {"request_delete_range": {"key": key}}])
            case "delete":
                client.call("kv/deleterange", key=key)
            case "delete range":
                client.call("kv/deleterange", key=prefix, range_end=prefix + b"\xff")
            case "grant":
                leases.append(generator.randrange(1, 1 << 63))
                client.call("lease/grant", ID=str(leases[-1]), TTL=generator.randrange(3_600, 1_000_000))
            case "revoke" if leases:
                client.call("lease/revoke", ID=str(leases.pop(0)))
            case "recreate" if isinstance(cluster, Etcd):
                delete_and_put(client, value)
            case _:
                client.put(key, value, generator.choice([0, 0, *leases[-2:]]))


def write_small_history(etcd: Etcd) -> None:
    """Writes what cli/etcd_files/testdata/README.md describes."""
    JsonClient(etcd).put(b"/app/old", b"kept")
    bump_revision(etcd)

    client = JsonClient(etcd)
    client.put(b"/app/config", b"1")
    client.call("kv/compaction", revision=client.put(b"/app/config", b"2"), physical=True)
    client.put(b"/app/config", b"3")
    client.call("lease/grant", ID=7, TTL=3600)
    client.put(b"/app/leased", b"alive", lease=7)
    client.put(b"zz", b"first")
    delete_and_put(client, b"second")
    client.put(b"/app/gone", b"soon")
    client.call("kv/deleterange", key=b"/app/gone")
    enable_auth(etcd)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="where to write 3.4.db.gz and the others")
    folder = parser.parse_args().folder
    exit_on_signals()

    for version in ETCD_VERSIONS:
        with tempfile.TemporaryDirectory(prefix="oarlock-etcd-") as scratch, Etcd(version, Path(scratch), flags=QUICK) as etcd:
            etcd.start()
            write_small_history(etcd)
            snapshot = etcd.folder / "snapshot.db"
            etcd.save(snapshot)
            (folder / f"{version}.db.gz").write_bytes(gzip.compress(snapshot.read_bytes(), mtime=0))


if __name__ == "__main__":
    main()
