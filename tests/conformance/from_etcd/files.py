#!/usr/bin/env python3
"""Moves the files of real etcd servers to Oarlock and back.

For each version, three members are written to under load, with compaction, leases, users and a bumped revision.
Every kind of source is imported, damaged files are refused, and `verify` must find each planted difference.
"""

import argparse
import dataclasses
import gzip
import hashlib
import re
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Self

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from from_etcd.json_client import Json, JsonClient, RequestFailed
from from_etcd.planted_differences import planted_differences, write_new_targets, write_old_targets
from from_etcd.sample_data import APP, QUICK, ROOT, bump_revision, enable_auth, write_randomly
from from_etcd.servers import ENVIRONMENT, ETCD_VERSIONS, Cluster, Etcd, Oarlock, exit_on_signals

# Exit codes of `oarlock`.
FAILED = 1
CONDITION_FAILED = 4

WRITERS = 3
CHANGES_PER_WRITER = 150


@dataclasses.dataclass(frozen=True)
class ClientView:
    """Everything that a client can read, as a check that does not rely on `verify`."""

    compacted: int
    revision: int
    keys: dict[bytes, Json]
    oldest_keys: dict[bytes, Json]
    events: list[Json]
    leases: dict[int, int]

    @classmethod
    def read(cls, cluster: Cluster, compacted: int) -> Self:
        client = JsonClient(cluster)
        expect_refusal(client, "compacted", "kv/range", key=b"any", revision=compacted - 1)
        revision = client.revision()
        events = client.events(compacted + 1, revision)
        return cls(compacted, revision, client.keys(), client.keys(compacted), events, client.leases())

    def check(self, cluster: Cluster) -> None:
        found = self.read(cluster, self.compacted)
        for expected_event, event in zip(self.events, found.events):
            assert event == expected_event, f"{event!s:.500} instead of {expected_event!s:.500}"
        differing = [name for name, value in vars(self).items() if value != vars(found)[name]]
        assert not differing, f"{cluster.folder.name} differs in {differing}"


def expect_refusal(client: JsonClient, cause: str, path: str, **request: object) -> None:
    try:
        client.call(path, **request)
    except RequestFailed as error:
        assert cause in str(error), f"{error}; expected: {cause}"
    else:
        raise AssertionError(f"{path} has succeeded; expected: {cause}")


def expect_line(output: str, pattern: str) -> None:
    assert re.search(pattern, output, re.MULTILINE), f"expected {pattern} in:\n{output}"


def check_logins(cluster: Cluster) -> None:
    """Checks old passwords and permissions, and that the next write gets the next revision."""
    revision = JsonClient(cluster).revision()
    assert JsonClient(cluster, APP).put(b"/app/moved") == revision + 1
    expect_refusal(JsonClient(cluster, APP), "permission denied", "kv/put", key=b"/load/1")
    for user in ("app:wrong", "spare-user-1:"):
        expect_refusal(JsonClient(cluster, user), "authentication failed", "kv/range", key=b"/app/moved")


def checksums(paths: list[Path]) -> dict[Path, bytes]:
    files = [file for path in paths for file in (path, *path.rglob("*")) if file.is_file()]
    return {file: hashlib.sha256(file.read_bytes()).digest() for file in files}


class FileChecks:
    """The checks for one version of etcd. All files are in `folder`."""

    def __init__(self, programs: Path, version: str, seed: int, folder: Path) -> None:
        self.programs = programs
        self.version = version
        self.seed = seed
        self.folder = folder
        self.busy_snapshot = folder / "busy.db"
        self.snapshot = folder / "frozen.db"
        # The folder for the command's result and its temporary files.
        self.output = folder / "output"
        self.output.mkdir()
        self.result = self.output / "result"

    def run(self) -> None:
        with self.new_etcd("etcd", size=3) as etcd:
            etcd.start()
            view = self.fill(etcd)
            self.check_busy_snapshot(etcd)
            self.refuse("in use", etcd.members[0].data)

            with self.imported(self.snapshot) as oarlock:
                oarlock.start()
                view.check(oarlock)
                self.verify(oarlock, self.snapshot)
                self.verify(oarlock, *etcd.source_flags())
                etcd.stop()
                self.check_planted(oarlock, view)
                check_logins(oarlock)
                self.check_export(oarlock, view.compacted)

        directories = [member.data for member in etcd.members]
        self.check_sources(directories, view)
        self.check_damaged_files()
        self.check_crash(directories[0])
        self.check_dry_run()

    def report(self, result: str) -> None:
        print(f"ok  etcd {self.version}: {result}", flush=True)

    def new_etcd(self, name: str, size: int = 1) -> Etcd:
        return Etcd(self.version, self.folder / name, size, flags={**QUICK, "snapshot-count": 300})

    def command(self, *arguments: str | Path, status: int = 0) -> str:
        """Runs `oarlock etcd`, and returns all its output."""
        environment = {**ENVIRONMENT, "TMPDIR": str(self.output)}
        command = [self.programs / "oarlock", "etcd", *arguments]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
        assert done.returncode == status, f"{arguments} ended with {done.returncode}:\n{done.stderr}{done.stdout}"

        left = set(self.output.iterdir()) - ({self.result} if status == 0 and self.result in arguments else set())
        assert not left, f"{arguments} has left {left}"
        return done.stderr + done.stdout

    def verify(self, cluster: Cluster, *source: str | Path, status: int = 0) -> str:
        return self.command("verify", *source, *cluster.client_flags(), status=status)

    def refuse(self, cause: str, *sources: Path) -> None:
        expect_line(self.command("import", *sources, "--to", self.result, status=FAILED), cause)

    def write(self, name: str, content: bytes) -> Path:
        (self.folder / name).write_bytes(content)
        return self.folder / name

    def imported(self, *sources: Path, warning: str | None = None) -> Oarlock:
        """Returns a member with the imported data, which is not started yet."""
        output = self.command("import", *sources, "--to", self.result)
        assert warning in output if warning else "warning" not in output, output

        oarlock = Oarlock(self.programs, Path(tempfile.mkdtemp(prefix="oarlock-", dir=self.folder)), flags=QUICK)
        oarlock.restore(self.result, "--continue")
        oarlock.user = ROOT
        self.result.unlink()
        return oarlock

    def fill(self, etcd: Etcd) -> ClientView:
        """Writes the data, and saves one snapshot under load and one after the freeze."""
        write_old_targets(JsonClient(etcd))
        write_randomly(etcd, f"{self.seed} first", 100)
        bump_revision(etcd)
        enable_auth(etcd)

        client = JsonClient(etcd)
        with ThreadPoolExecutor(WRITERS) as pool:
            writers = [pool.submit(write_randomly, etcd, f"{self.seed} {index}", CHANGES_PER_WRITER) for index in range(WRITERS)]
            write_randomly(etcd, f"{self.seed} beside", CHANGES_PER_WRITER // 3)
            # The versions differ in whether they keep a deletion at the compacted revision.
            client.put(b"/deleted")
            compacted = int(client.call("kv/deleterange", key=b"/deleted")["header"]["revision"])
            client.call("kv/compaction", revision=compacted)
            etcd.save(self.busy_snapshot)
            for writer in writers:
                writer.result()
        write_new_targets(client)

        self.command("freeze", *etcd.source_flags())
        expect_refusal(client, "corrupt", "kv/put", key=b"late")
        etcd.save(self.snapshot)
        view = ClientView.read(etcd, compacted)
        self.report(f"revision {view.revision}, {len(view.keys)} keys, {len(view.events)} events, {len(view.leases)} leases")
        return view

    def check_busy_snapshot(self, etcd: Etcd) -> None:
        with self.imported(self.busy_snapshot, warning="not frozen") as oarlock:
            oarlock.start()
            client = JsonClient(oarlock)
            assert client.keys() == JsonClient(etcd).keys(client.revision())
            self.verify(oarlock, self.busy_snapshot)
            expect_line(self.verify(oarlock, *etcd.source_flags(), status=CONDITION_FAILED), "^the revision is")
        self.report("a snapshot that was saved under load moves, and verify sees that it is old")

    def check_planted(self, oarlock: Oarlock, view: ClientView) -> None:
        differences = planted_differences(view.keys, view.compacted)
        original = self.snapshot.read_bytes()
        with_all = original
        for difference in differences:
            planted = self.write("planted.db", difference.apply(original))
            expect_line(self.verify(oarlock, planted, status=CONDITION_FAILED), difference.report)
            with_all = difference.apply(with_all)

        with self.new_etcd("planted") as etcd:
            etcd.restore(self.write("planted.db", with_all))
            etcd.start()
            output = self.verify(oarlock, *etcd.source_flags(), "--whole-history", status=CONDITION_FAILED)
        for difference in differences:
            expect_line(output, difference.report)
        self.report(f"verify finds none but the {len(differences)} planted differences, in a file and in a server")

    def check_export(self, oarlock: Oarlock, compacted: int) -> None:
        write_randomly(oarlock, f"{self.seed} moved", 100)
        self.command("freeze", "--oarlock", *oarlock.client_flags())
        saved = self.folder / "saved.oar"
        oarlock.save(saved)
        self.refuse("snapshot of Oarlock", saved)
        self.command("export", self.write("cut.oar", saved.read_bytes()[:-100]), "--to", self.result, status=FAILED)

        assert "warning" not in self.command("export", saved, "--to", self.result)
        exported = self.result.rename(self.folder / "exported.db")
        with self.new_etcd("back") as etcd:
            etcd.restore(exported)
            etcd.user = ROOT
            etcd.start()
            ClientView.read(oarlock, compacted).check(etcd)
            self.verify(etcd, exported)
            self.verify(oarlock, *etcd.source_flags())
            check_logins(etcd)

            # bbolt must also be able to split, merge and free the exported pages.
            write_randomly(etcd, f"{self.seed} back", 50)
            client = JsonClient(etcd)
            keys = client.keys()
            client.call("kv/compaction", revision=client.revision(), physical=True)
            etcd.restart()
            assert JsonClient(etcd).keys() == keys
        self.report("etcd's own tool restores the export, and the old passwords work")

    def check_sources(self, directories: list[Path], view: ClientView) -> None:
        database = directories[0] / "member/snap/db"
        sources_and_warnings = [
            ([self.write("snapshot.gz", gzip.compress(self.snapshot.read_bytes(), 1))], None),
            ([self.write("db", database.read_bytes())], "without its log"),
            ([database], "1 of 3 members"),
            (directories, None),
        ]
        before = checksums(directories)
        for sources, warning in sources_and_warnings:
            with self.imported(*sources, warning=warning) as oarlock:
                oarlock.start()
                view.check(oarlock)
                self.verify(oarlock, *sources)
        assert checksums(directories) == before, "the import has changed its source"
        self.report("a compressed snapshot, a bare database and data directories give the same result")

    def check_damaged_files(self) -> None:
        whole = self.snapshot.read_bytes()
        causes_and_contents = [
            ("checksum is wrong", whole.replace(b"overwritten-1", b"overwritten-2")),
            ("cut off", whole[:-1]),
            ("cut off", whole[: len(whole) // 2]),
            ("cut off", whole[: -32 - 4096]),
            ("cut off", gzip.compress(whole, 1)[:-100]),
            # Without a checksum, this shows only when the row is read.
            ("damaged", whole[:-32].replace(b"\x0doverwritten-1", b"\x7foverwritten-1")),
            ("is empty", b""),
            ("not a snapshot", b"name: etcd\n"),
        ]
        for cause, content in causes_and_contents:
            self.refuse(cause, self.write("damaged.db", content))
        for archive in ("zip", "gztar"):
            packed = shutil.make_archive(str(self.folder / "backup"), archive, self.folder, self.snapshot.name)
            self.refuse("Unpack it", Path(packed))
        self.refuse("No such file", self.folder / "missing")
        self.refuse("not a data directory", self.output)
        self.report("damaged and foreign files are refused with their cause, and leave nothing")

    def check_crash(self, other_cluster: Path) -> None:
        wal = self.folder / "separate-wal"
        # With this interval, the last write is certain to be only in the log.
        flags: dict[str, str | int | Path] = {**QUICK, "backend-batch-interval": "1h", "wal-dir": wal}
        with Etcd(self.version, self.folder / "crashed", flags=flags) as etcd:
            data = etcd.members[0].data
            etcd.start()
            enable_auth(etcd)
            etcd.restart()
            JsonClient(etcd).put(b"acknowledged")
            etcd.kill()
            self.refuse("--wal-dir", data)
            self.refuse("the log is ahead", data, wal)

            # etcd 3.4 applies this grant without raising its consistent index.
            etcd.start()
            JsonClient(etcd).call("lease/grant", ID=1, TTL=3600)
            etcd.stop()

        self.refuse("different clusters", data, wal, other_cluster)
        with self.imported(data, wal) as oarlock:
            oarlock.start()
            assert list(JsonClient(oarlock).keys()) == [b"acknowledged"]
            assert JsonClient(oarlock).leases() == {1: 3600}
        self.report("a crashed member is refused until it has replayed its log")

    def check_dry_run(self) -> None:
        expect_line(self.command("import", self.snapshot, "--dry-run"), "everything can move")

        snapshot = self.folder / "obstacles.db"
        with self.new_etcd("obstacles") as etcd:
            etcd.start()
            client = JsonClient(etcd)
            client.call("lease/grant", ID=-5, TTL=3600)
            client.put(b"/long-key/" * 2000)
            client.call("auth/role/add", name="backup")
            enable_auth(etcd)
            etcd.save(snapshot)

        output = self.command("import", snapshot, "--dry-run", status=CONDITION_FAILED)
        for line in ("cannot move: .*lease -5", "cannot move: .*/long-key/", "role backup hides", "grant-role app operator"):
            expect_line(output, line)
        self.command("import", snapshot, "--to", self.result, status=CONDITION_FAILED)
        self.report("the dry run names a negative lease, a long key, a hidden role and the grant for compaction")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the folder of oarlock and oarlockd")
    parser.add_argument("--version", action="append", choices=ETCD_VERSIONS, help="only this version of etcd")
    parser.add_argument("--seed", type=int, default=1, help="seed of the generated changes")
    arguments = parser.parse_args()
    exit_on_signals()

    for version in arguments.version or ETCD_VERSIONS:
        with tempfile.TemporaryDirectory(prefix="oarlock-etcd-files-") as folder:
            FileChecks(arguments.programs.resolve(), version, arguments.seed, Path(folder)).run()


if __name__ == "__main__":
    main()
