#!/usr/bin/env python3
"""Moves from etcd and back with a revoked certificate. The last command must fail while a member of the target accepts it."""

import argparse
import contextlib
import shlex
import shutil
import sys
import tempfile
from pathlib import Path

CONFORMANCE = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(CONFORMANCE), str(CONFORMANCE.parent / "cluster")]

from members import wait_until

from from_etcd.json_client import JsonClient
from from_etcd.servers import ETCD_VERSIONS, Cluster, Etcd, Oarlock, exit_on_signals, run
from from_etcd.watched_move import RunningCommand

ACCEPTS = "accepts the revoked certificate"


def make_revoked(programs: Path, folder: Path) -> None:
    """Writes the files of `make_certificates`, and the revocation lists revoked.crl and revoked.der."""
    run([programs / "oarlock", "certs", "make", folder, "--member=n=127.0.0.1", "--user=admin", "--user=thief"])
    run([programs / "oarlock", "certs", "revoke", folder, "--user=thief"])
    run(["openssl", "crl", "-in", folder / "revoked.crl", "-outform", "DER", "-out", folder / "revoked.der"])
    for ending in ("crt", "key"):
        shutil.copy(folder / f"member-n.{ending}", folder / f"server.{ending}")
        shutil.copy(folder / f"user-admin.{ending}", folder / f"client.{ending}")


def add_list_to_last_member(cluster: Cluster, revoked: Path) -> None:
    last = cluster.members[-1]
    last.flags = {**last.flags, "client-crl-file": revoked}
    cluster.kill(last)
    cluster.start()


def advertise_at_last_member(oarlock: Oarlock, url: str) -> None:
    last = oarlock.members[-1]
    last.flags = {**last.flags, "advertise-client-urls": url}
    oarlock.kill(last)
    oarlock.start()
    wait_until(lambda: url in run(oarlock.command("--output=json", "member", "ls")), "the advertised address")


def check_round_trip(resources: contextlib.ExitStack, programs: Path, version: str) -> None:
    folder = Path(resources.enter_context(tempfile.TemporaryDirectory(prefix="oarlock-revocations-")))
    certificates = folder / "certificates"
    make_revoked(programs, certificates)
    revoked = certificates / "revoked.der"
    etcd = resources.enter_context(Etcd(version, folder / "etcd", 1, certificates, {"client-crl-file": revoked}))
    oarlock = resources.enter_context(Oarlock(programs, folder / "oarlock", 3, certificates))
    new_etcd = resources.enter_context(Etcd(version, folder / "new", 3, certificates))
    # The last member of each target lacks the list, and the commands name only the first.
    for member in (*oarlock.members[:-1], *new_etcd.members[:-1]):
        member.flags = {**member.flags, "client-crl-file": revoked}

    def start(*arguments: str | Path) -> RunningCommand:
        command = RunningCommand([programs / "oarlock", *oarlock.client_flags(oarlock.members[0]), "etcd", *arguments], programs)
        resources.callback(command.interrupt)
        return command

    etcd.start()
    start("follow", *etcd.source_flags(), "--to", folder / "moved.oar").wait_for("waiting for Oarlock")
    oarlock.restore(folder / "moved.oar", "--continue")
    oarlock.start()

    # A list beside another CA proves nothing.
    make_revoked(programs, folder / "other")
    switch = ["switch", *etcd.source_flags(), f"--stop-etcd=kill -9 {etcd.pids[0]}"]
    start(*switch, "--revoked", folder / "other/revoked.crl").expect_failure("cannot check revoked certificates")

    # A balancer's address still leads to etcd, whose refusal says nothing about the member.
    advertise_at_last_member(oarlock, etcd.endpoints)
    start(*switch, "--revoked", revoked).expect_failure("these members of Oarlock do not answer")
    advertise_at_last_member(oarlock, oarlock.members[-1].url)

    refused = start(*switch, "--revoked", revoked)
    refused.expect_failure(f"{oarlock.members[-1].url} {ACCEPTS}")
    JsonClient(etcd).put(b"/still-open")
    add_list_to_last_member(oarlock, revoked)
    repeated = shlex.split(refused.output.partition("When the cause is gone, run: ")[2])
    assert "--revoked" in repeated, refused.output
    run([programs / repeated[0], *repeated[1:]])

    exported = folder / "back.db"
    start("freeze", "--oarlock").expect_success()
    oarlock.save(folder / "back.oar")
    start("export", folder / "back.oar", "--to", exported).expect_success()
    start("verify", exported, "--way-back").expect_success()
    oarlock.kill()
    new_etcd.restore(exported)
    new_etcd.start()

    named = new_etcd.source_flags(new_etcd.members[0])
    verify = ["verify", str(exported), "--way-back", *named, f"--revoked={certificates}/revoked.crl"]
    start(*verify).expect_failure(f"{new_etcd.members[-1].url} {ACCEPTS}")
    add_list_to_last_member(new_etcd, revoked)
    start(*verify).expect_success()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder of oarlock and oarlockd")
    parser.add_argument("--version", action="append", choices=ETCD_VERSIONS, help="of etcd; default: the oldest and newest")
    arguments = parser.parse_args()
    exit_on_signals()

    for version in arguments.version or (ETCD_VERSIONS[0], ETCD_VERSIONS[-1]):
        with contextlib.ExitStack() as resources:
            check_round_trip(resources, arguments.programs.resolve(), version)
        print(f"etcd {version}: ok", flush=True)


if __name__ == "__main__":
    main()
