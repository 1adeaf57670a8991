#!/usr/bin/env python3
"""Moves a running Kubernetes control plane from etcd to Oarlock and back, while its Deployments change.

On the way to Oarlock, no request may fail or take 5 s, and no component may restart. The pause of the way back grows with
the data, so it is only reported, with the components that it has ended. Open watches must miss nothing in either direction.
"""

import contextlib
import itertools
import json
import sys
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "cluster"))

from members import HOST, wait_until

from from_etcd.balanced_move import PAUSE_MAX, BalancedMove, argument_parser, report, timed, work_folder
from from_etcd.control_plane import CONFIG_MAPS, DEPLOYMENTS, ELECTED_COMPONENTS, PODS, STORE_FLAGS, ControlPlane
from from_etcd.servers import ETCD_VERSIONS, make_certificates
from from_etcd.traffic import QUIET_WRITES, REQUEST_ERRORS, BackgroundWriter, JsonConnection, in_parallel

# Seconds of further work after a move. Within the 15 s of its Lease, a component that cannot renew it exits.
OBSERVATION = 16
WATCH_TIMEOUT = 7200


class OpenWatch:
    """One watch request, which is never resumed, and the objects' versions that follow from its events."""

    def __init__(self, plane: ControlPlane, path: str) -> None:
        self.revisions: list[int] = []
        self._plane = plane
        self._path = path
        self._start, self._versions = self._list()
        query = f"watch=true&resourceVersion={self._start}&timeoutSeconds={WATCH_TIMEOUT}"
        self._response = plane.connect(WATCH_TIMEOUT).open("GET", f"{path}?{query}")
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._thread.start()

    def check(self, writer: BackgroundWriter | None = None) -> None:
        """Asserts that the events lead to the current objects, and include every write that was acknowledged."""

        def is_current() -> bool:
            assert self._thread.is_alive(), f"the watch of {self._path} has ended"
            return self._list()[1] == self._versions

        wait_until(is_current, f"the last events of {self._path}", interval=1)
        assert self.revisions, f"{self._path} had no events"
        assert self.revisions == sorted(set(self.revisions)), f"events of {self._path} are repeated or out of order"
        if writer:
            missed = {write.revision for write in writer.acknowledged if write.revision > self._start} - set(self.revisions)
            assert not missed, f"the watch of {self._path} has missed the revisions {sorted(missed)}"

    def _list(self) -> tuple[int, dict[str, str]]:
        only_metadata = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
        found = self._plane.connect().call("GET", self._path, accept=only_metadata)
        versions = {item["metadata"]["name"]: item["metadata"]["resourceVersion"] for item in found["items"] or []}
        return int(found["metadata"]["resourceVersion"]), versions

    def _read(self) -> None:
        # `check` notices that this thread has ended.
        with contextlib.suppress(*REQUEST_ERRORS):
            for event in map(json.loads, self._response):
                assert event["type"] != "ERROR", event
                metadata = event["object"]["metadata"]
                assert (event["type"] == "ADDED") != (metadata["name"] in self._versions), f"an event is missing before {event}"

                self.revisions.append(int(metadata["resourceVersion"]))
                if event["type"] == "DELETED":
                    del self._versions[metadata["name"]]
                else:
                    self._versions[metadata["name"]] = metadata["resourceVersion"]

    def check_against_store(self, move: BalancedMove, prefix: str) -> None:
        """Compares the versions with etcd's keys, because the API server answers lists from the cache that feeds the watch."""
        records = json.loads(move.etcd.etcdctl("get", "--prefix", prefix, "--keys-only", "--write-out=json"))["kvs"]
        different = {str(record["mod_revision"]) for record in records} ^ set(self._versions.values())
        assert not different, f"{prefix} and the watch differ in the revisions {sorted(different)[:20]}"


def grant_leases(move: BalancedMove, count: int) -> None:
    def connect() -> JsonConnection:
        return JsonConnection(move.etcd.members[0].port, move.etcd.tls_context)

    in_parallel(lambda etcd, number: etcd.call("POST", "/v3/lease/grant", {"TTL": WATCH_TIMEOUT + number}), connect, count)


def move_to_oarlock(move: BalancedMove, plane: ControlPlane, writer: BackgroundWriter) -> float:
    """Returns the longest pause of writes, from the first command on."""
    leaders = plane.leaders()
    caches = plane.cache_initializations()

    quiet_since = time.monotonic()
    writer.wait_for_writes(QUIET_WRITES)
    began = time.monotonic()
    move.follow()
    followed = time.monotonic()
    move.verify()
    rates = [writer.rate(*span) for span in itertools.pairwise((quiet_since, began, followed, time.monotonic()))]
    report("requests a second: {:.0f} before, {:.0f} during follow, {:.0f} during verify".format(*rates))
    report(f"before the switch, writes paused for at most {writer.longest_pause(began):.2f} s")
    move.switch()
    time.sleep(OBSERVATION)

    pause = writer.longest_pause(began)
    report(f"to Oarlock: writes paused for at most {pause:.2f} s; {plane.cache_initializations() - caches} caches were rebuilt")
    slowest = max(write.duration for write in writer.acknowledged)
    report(f"of {len(writer.acknowledged):,} requests, {len(writer.errors)} failed; the slowest took {slowest:.2f} s")
    assert not writer.errors, f"requests have failed: {writer.errors[:3]}"
    assert min(rates) >= rates[0] / 2, "the writer has lost more than half its rate"
    assert not plane.exited(), f"{plane.exited()} exited"
    assert plane.leaders() == leaders, "a component was elected anew"
    return pause


def move_back(move: BalancedMove, plane: ControlPlane, writer: BackgroundWriter) -> None:
    caches = plane.cache_initializations()

    began = time.monotonic()
    move.move_back()
    time.sleep(OBSERVATION)

    pause = writer.longest_pause(began)
    report(f"back to etcd: writes paused for at most {pause:.2f} s; {plane.cache_initializations() - caches} caches were rebuilt")
    report(f"components that restart on the way back: {', '.join(plane.exited()) or 'none'}")
    for name in plane.exited():
        assert name in ELECTED_COMPONENTS, f"{name} exited"
        plane.start_elected(name)


def check_round_trip(move: BalancedMove, plane: ControlPlane) -> None:
    config_maps, deployments, pods = (OpenWatch(plane, path) for path in (CONFIG_MAPS, DEPLOYMENTS, PODS))
    with plane.config_map_writer() as writer, plane.deployment_writer() as scaler:
        writer.wait_for_writes()
        scaler.wait_for_writes()
        pause = move_to_oarlock(move, plane, writer)

        events = len(pods.revisions)
        wait_until(lambda: len(pods.revisions) > events, "a change of Pods on Oarlock")
        move_back(move, plane, writer)
        scaler.wait_for_writes()

    plane.wait_until_reconciled()
    config_maps.check(writer)
    deployments.check(scaler)
    pods.check()
    pods.check_against_store(move, "/registry/pods/")
    report(f"three open watches got all {sum(len(watch.revisions) for watch in (config_maps, deployments, pods)):,} events")
    assert pause < PAUSE_MAX, f"writes paused for {pause:.2f} s on the way to Oarlock"


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--pods", type=int, default=10_000, metavar="N", help="default: %(default)s")
    parser.add_argument("--leases", type=int, default=30_000, metavar="N", help="default: %(default)s")
    parser.add_argument("--version", choices=ETCD_VERSIONS, default="3.6", help="of etcd; default: %(default)s")
    arguments = parser.parse_args()

    with work_folder(arguments.logs) as folder:
        certificates = make_certificates(folder / "certificates")
        with (
            BalancedMove(arguments.programs, folder, certificates, STORE_FLAGS, arguments.version) as move,
            ControlPlane(folder / "kubernetes", certificates) as plane,
        ):
            move.start_etcd()
            with timed(f"grant {arguments.leases:,} leases"):
                grant_leases(move, arguments.leases)
            # Kubernetes' default of five minutes is longer than the test.
            plane.start(f"https://{HOST}:{move.port}", compaction_interval="1m")
            with timed(f"create {arguments.pods:,} Pods"):
                plane.create_pods(arguments.pods)
            check_round_trip(move, plane)
    report("ok: Kubernetes has moved to Oarlock and back")


if __name__ == "__main__":
    main()
