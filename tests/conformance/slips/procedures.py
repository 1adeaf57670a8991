"""The four moves of the manual: their servers, the reader's scripts, and what can go wrong around them."""

import abc
import contextlib
import shlex
import shutil
import tempfile
import tomllib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar, TypeVar

from from_etcd.json_client import JsonClient, RequestFailed
from from_etcd.sample_data import APP, ROOT, enable_auth
from from_etcd.servers import Cluster, Etcd, Oarlock, ServerError, etcd_programs, is_running, restore_member
from members import HOST, Member, reserve_port, wait_until
from servers import Ensemble

from slips.clients import KeyClient, SideWriter, StoreClient, ZnodeClient, check_has_writes
from slips.desk import Desk
from slips.manual import TypedLine

MEMBERS = 3
# The operator names one member of each cluster, some, or all.
NAMED_COUNTS = (1, 2, MEMBERS)
QUICK_LOGINS = {"bcrypt-cost": 4}
# The number in the alarm of `oarlock etcd freeze`.
FREEZE_ALARM = 1000
# A user who is removed after all earlier attempts, and must not come back with their files.
GUEST = {"name": "guest", "password": "guest"}

Named = TypeVar("Named")


@dataclass(frozen=True)
class Incident:
    """Something that happens between two lines. Both functions take the procedure."""

    strike: Callable[[Any], object]
    # Runs before the first line.
    prepare: Callable[[Any], object] = lambda _procedure: None


def lose_majority(cluster: Cluster) -> None:
    """Leaves only the last member, which was down so far, and is behind."""
    cluster.kill()
    behind = cluster.members[-1]
    behind.start()
    wait_until(behind.is_listening, "the port of the member that is behind")


class Procedure(abc.ABC):
    """One run of a move, from a `source` that takes writes to a `target`."""

    PAGE: ClassVar[str]
    HEADINGS: ClassVar[Sequence[str]]
    # Steps that the page has in its text, before its blocks.
    FIRST_LINES: ClassVar[Sequence[TypedLine]] = ()
    # Results of rehearsals, beside those of the page's own lines.
    LEFTOVERS: ClassVar[Mapping[str, Callable[[Any], object]]] = {}
    INCIDENTS: ClassVar[Mapping[str, Incident]] = {}
    # Incidents inside a line, just before the source is stopped.
    LATE_INCIDENTS: ClassVar[Mapping[str, Callable[[Any], object]]] = {}
    # Preparations of an operator who takes the named members for all.
    OVERSIGHTS: ClassVar[Mapping[str, Callable[[Any], object]]] = {}

    def __init__(self, resources: contextlib.ExitStack, programs: Path, version: str, named_count: int) -> None:
        self._named_count = named_count
        # Members of Oarlock that `systemctl` does not reach.
        self._overlooked: list[Member] = []
        self.folder = Path(resources.enter_context(tempfile.TemporaryDirectory(prefix="oarlock-slips-")))
        self.oarlock = resources.enter_context(Oarlock(programs, self.folder / "oarlock", MEMBERS, flags=QUICK_LOGINS))
        self.is_routed = False
        self.is_source_idle = False
        self.late_incident: Callable[[Any], object] | None = None
        self.source, self.target = self.make_servers(resources, version)

        self.desk = Desk(resources, self.folder, programs)
        self._install_oarlock()
        self.set_up()

        # The source's client ignores the balancer, so that only the commands stand between it and a lost write.
        self.source_writer = SideWriter("source", self.source, lambda: not self.is_source_idle)
        self.target_writer = SideWriter("target", self.target, lambda: self.is_routed)
        for writer in (self.source_writer, self.target_writer):
            writer.start()
            resources.callback(writer.stop)

    @abc.abstractmethod
    def make_servers(self, resources: contextlib.ExitStack, version: str) -> tuple[StoreClient, StoreClient]:
        """Prepares the other cluster, and returns the clients of the source and the target."""

    @abc.abstractmethod
    def set_up(self) -> None:
        """Starts the source, and provides the reader's scripts."""

    @abc.abstractmethod
    def give_up(self) -> None:
        """Ends an unfinished attempt as the manual says, and leaves its files."""

    @abc.abstractmethod
    def revive_source(self) -> None:
        """Makes the source readable."""

    def revoke_a_right(self) -> None:
        """Takes away a right that earlier attempts have copied. ZooKeeper has no users."""

    def check_rights(self) -> None:
        """Asserts that the target does not grant the revoked right."""

    def announce_success(self) -> None:
        """Does what the page's text says after its last line."""

    def named(self, members: Sequence[Named]) -> list[Named]:
        """Returns the members that the operator names. The first one, which incidents strike, is named last."""
        return [*members[1:], members[0]][: self._named_count] if self._named_count < MEMBERS else list(members)

    def overlook_oarlock(self) -> None:
        self._overlooked = [member for member in self.oarlock.members if member not in self.named(self.oarlock.members)]

    def strike_late(self) -> None:
        incident, self.late_incident = self.late_incident, None
        if incident:
            incident(self)

    def _install_oarlock(self) -> None:
        machines = self.folder / "machines"
        for number, member in enumerate(self.oarlock.members, 1):
            settings = machines / f"{number}/etc/oarlock/oarlockd.toml"
            settings.parent.mkdir(parents=True)
            (machines / f"{number}/var/lib/oarlock").mkdir(parents=True)
            settings.write_text(f'data-dir = "{member.data}"\ninitial-cluster-token = "new"\n')

        def systemctl(verb: str, *arguments: str) -> None:
            member = self.oarlock.members[int(arguments[-1]) - 1]
            if member in self._overlooked:
                return
            if verb == "disable":
                self.strike_late()
            if verb in ("stop", "disable"):
                self.oarlock.kill(member)
            elif not is_running(member):
                member.data = Path(tomllib.loads((machines / arguments[-1] / "etc/oarlock/oarlockd.toml").read_text())["data-dir"])
                member.start()

        self.desk.provide("systemctl", systemctl)
        endpoints = ",".join(member.url for member in self.named(self.oarlock.members))
        self.desk.environment |= {"SLIPS_MACHINES": str(machines), "OARLOCK_ENDPOINTS": endpoints}
        (self.desk.folder / "prod").mkdir()
        (self.desk.folder / "prod/initial-cluster.txt").write_text(str(self.oarlock.members[0].default_flags()["initial-cluster"]))


class EtcdProcedure(Procedure):
    PAGE = "docs/from-etcd.md"

    def add_etcd(self, resources: contextlib.ExitStack, version: str) -> None:
        self.etcd = resources.enter_context(Etcd(version, self.folder / "etcd", MEMBERS, flags=QUICK_LOGINS))

    def start_source(self, source: Cluster, target: Cluster, target_name: str) -> None:
        self._source_cluster = source
        self._target_cluster = target
        source.start()
        JsonClient(source).call("auth/user/add", **GUEST)
        enable_auth(source)
        target.user = ROOT

        name, _, password = ROOT.partition(":")
        self.desk.environment |= {"OARLOCK_USER": name, "OARLOCK_PASSWORD": password}
        self.desk.environment["PATH"] += f":{self.etcd.programs}"
        self.desk.prelude += f"etcd=({shlex.join(self.etcd.source_flags(*self.named(self.etcd.members)))})\n"
        self.desk.provide("route", lambda side: setattr(self, "is_routed", side == target_name))

    def revive_source(self) -> None:
        self._source_cluster.start()

    def revoke_a_right(self) -> None:
        JsonClient(self._source_cluster).call("auth/user/delete", name=GUEST["name"])

    def check_rights(self) -> None:
        root = JsonClient(self._target_cluster)
        users = wait_until(lambda: root.call("auth/user/list"), "the target's users", retry_on=(RequestFailed,))["users"]
        assert GUEST["name"] not in users, "a removed user is back"

        # A member that is down would fail the write, too.
        app = JsonClient(self._target_cluster, APP)
        app.member_index = root.member_index
        with contextlib.suppress(RequestFailed):
            app.put(b"/secret")
            raise AssertionError("the user app can write outside of its prefix")


class MoveFromEtcd(EtcdProcedure):
    HEADINGS = ("Follow etcd", "Switch over")

    def make_servers(self, resources: contextlib.ExitStack, version: str) -> tuple[StoreClient, StoreClient]:
        self.add_etcd(resources, version)
        return KeyClient(self.etcd), KeyClient(self.oarlock)

    def set_up(self) -> None:
        self.start_source(self.etcd, self.oarlock, "oarlock")
        self.desk.provide("stop-etcd", self.stop_etcd)
        shutil.copy(self.etcd.wal_command(), self.desk.folder / "etcd-wal")
        # A balancer that only checks health sends clients to a cluster with etcd's data as soon as it accepts them.
        self.is_routed = True

    def stop_etcd(self) -> None:
        self.strike_late()
        self.etcd.kill()

    def write_unreported(self) -> None:
        """Ends the watches of `follow` and `switch` by a restart, so that no member reports the write to them."""
        with contextlib.ExitStack() as suspensions:
            for _, command in self.desk.typed:
                if command.code is None:
                    suspensions.enter_context(command.suspended())

            self.etcd.kill()
            self.etcd.start()
            self.etcd.etcdctl("alarm", "disarm")
            self.source_writer.wait_for_write()
            self.etcd.kill()

    def give_up(self) -> None:
        self.desk.close_terminals()

    def import_snapshot(self) -> None:
        self.etcd.save(self.desk.folder / "etcd.db")
        self.desk.succeed("oarlock etcd import etcd.db --to moved.oar")

    def restore_import(self) -> None:
        """Leaves the data directories of a move with downtime, whose cluster takes writes. Only `route` keeps clients away."""
        self.is_routed = False
        self.import_snapshot()
        self.desk.succeed("""for m in 1 2 3; do
            ssh root@10.0.0.$m "oarlock snapshot restore moved.oar --continue --data-dir /var/lib/oarlock/moved --name n$m \
              --initial-cluster $(cat prod/initial-cluster.txt) &&
              sed -i '/^data-dir/s|=.*|= \\"/var/lib/oarlock/moved\\"|' /etc/oarlock/oarlockd.toml" || exit
            done; rm moved.oar""")

    LEFTOVERS: ClassVar[Mapping[str, Callable[[Any], object]]] = {
        "an import": import_snapshot,
        "an empty file": lambda move: (move.desk.folder / "moved.oar").touch(),
        "the data directories of an import": restore_import,
    }
    LATE_INCIDENTS: ClassVar[Mapping[str, Callable[[Any], object]]] = {
        "a disarmed etcd takes a write, and reports no event": write_unreported,
    }
    INCIDENTS: ClassVar[Mapping[str, Incident]] = {
        "a member of etcd is down": Incident(lambda move: move.etcd.kill(move.etcd.members[0])),
        "a member of Oarlock is down": Incident(lambda move: move.oarlock.kill(move.oarlock.members[0])),
        "only a member of etcd that is behind runs": Incident(
            lambda move: lose_majority(move.etcd), prepare=lambda move: move.etcd.kill(move.etcd.members[-1])
        ),
    }


def disarm(oarlock: Oarlock) -> None:
    """Sends what `etcdctl alarm disarm` sends."""
    with contextlib.suppress(RequestFailed):
        JsonClient(oarlock).call("maintenance/alarm", action="DEACTIVATE", memberID=FREEZE_ALARM, alarm="CORRUPT")


def end_freeze(move: Procedure, folder: Path, flags: str = "--oarlock") -> None:
    """Answers the alarm as somebody on call does, and lets the clients exploit it."""
    etcdctl = f"{etcd_programs('3.4')}/etcdctl {shlex.join(move.oarlock.client_flags())}"
    move.desk.run_meanwhile(f"{etcdctl} alarm disarm; oarlock etcd freeze {flags} --undo", folder)
    move.source_writer.gets_through(MEMBERS)


WAY_BACK_LATE_INCIDENTS: Mapping[str, Callable[[Any], object]] = {
    "somebody ends the freeze": lambda move: end_freeze(move, move.desk.folder),
    "somebody ends the freeze from another folder": lambda move: end_freeze(move, move.folder),
    "somebody ends the freeze as if it were etcd's": lambda move: end_freeze(
        move, move.desk.folder, f"--etcd-endpoints {move.oarlock.endpoints}"
    ),
}
WAY_BACK_OVERSIGHTS: Mapping[str, Callable[[Any], object]] = {
    "only the named members of Oarlock are stopped": Procedure.overlook_oarlock,
}
WAY_BACK_INCIDENTS = {
    "somebody disarms the alarm": Incident(lambda move: disarm(move.oarlock)),
    "somebody ends the freeze": Incident(lambda move: move.oarlock.pids and move.desk.run("oarlock etcd freeze --oarlock --undo")),
    "a member of Oarlock is down": Incident(lambda move: move.oarlock.kill(move.oarlock.members[0])),
    "all of Oarlock is down, and a rehearsal has left its files": Incident(
        lambda move: move.oarlock.kill(), prepare=lambda move: move.rehearse()
    ),
    "only a member of Oarlock that is behind runs": Incident(
        lambda move: lose_majority(move.oarlock), prepare=lambda move: move.oarlock.kill(move.oarlock.members[-1])
    ),
}


class BackToEtcd(EtcdProcedure):
    HEADINGS = ("Go back",)
    LATE_INCIDENTS = WAY_BACK_LATE_INCIDENTS
    OVERSIGHTS = WAY_BACK_OVERSIGHTS
    _restores_alone = False

    def make_servers(self, resources: contextlib.ExitStack, version: str) -> tuple[StoreClient, StoreClient]:
        self.add_etcd(resources, version)
        return KeyClient(self.oarlock), KeyClient(self.etcd)

    def set_up(self) -> None:
        self.start_source(self.oarlock, self.etcd, "etcd")
        self.desk.provide("start-etcd", self.start_etcd)

        # etcd cannot hold these, and they must not count as differences.
        self.desk.succeed("oarlock auth grant app readwrite /jobs/ --prefix --kind lock && oarlock auth grant-role app backup")
        holder = self.desk.start("oarlock ephemeral /holder me --ttl 5m -- sh -c 'echo held; exec sleep 3600'")
        holder.wait(unless=lambda: "held" in holder.output)
        assert holder.code is None, holder.output

    def start_etcd(self, export: str) -> None:
        """Starts every member, even one whose restore has failed, as a careless script does."""
        failures = []
        for member in self.etcd.members:
            flags = [f"--initial-cluster={member.name}={member.peer_url}"] if self._restores_alone else []
            try:
                restore_member(self.etcd.restore_tool, member, self.desk.folder / export, *flags)
            except ServerError as error:
                failures.append(error)
        self.etcd.start()
        if failures:
            raise failures[0]

    def announce_success(self) -> None:
        assert not self.oarlock.pids, "the last line has succeeded, but Oarlock runs"
        members = JsonClient(self.etcd).call("cluster/member/list")["members"]
        assert len(members) == MEMBERS, "the clients are at separate clusters of etcd"

    def keep_trial_script(self) -> None:
        self._restores_alone = True
        # A cluster of one member knows nothing of the others, so only the operator's list can show them.
        self.desk.prelude += f"etcd=({shlex.join(self.etcd.source_flags())})\n"

    def give_up(self) -> None:
        self.etcd.kill()
        self.oarlock.start()
        self.desk.succeed("oarlock etcd freeze --oarlock --undo")

    def rehearse(self) -> None:
        self.desk.succeed("oarlock snapshot save back.oar && oarlock etcd export back.oar --to back.db --drop-unsupported")

    def rehearse_on_one_machine(self) -> None:
        self.rehearse()
        restore_member(self.etcd.restore_tool, self.etcd.members[-1], self.desk.folder / "back.db")
        self.desk.succeed("rm back.oar back.db")

    LEFTOVERS: ClassVar[Mapping[str, Callable[[Any], object]]] = {
        "the files of a rehearsal": rehearse,
        "the data directory of one member": rehearse_on_one_machine,
        "a script that restores clusters of one member": keep_trial_script,
    }
    INCIDENTS: ClassVar[Mapping[str, Incident]] = {
        **WAY_BACK_INCIDENTS,
        "a member of etcd is down": Incident(lambda move: move.etcd.kill(move.etcd.members[0])),
    }


class ZooKeeperProcedure(Procedure):
    PAGE = "docs/from-zookeeper.md"

    def add_zookeeper(self, resources: contextlib.ExitStack) -> tuple[StoreClient, StoreClient]:
        """Returns the clients of ZooKeeper and of Oarlock."""
        self.zookeeper = Ensemble("zookeeper", size=MEMBERS)
        resources.push(self.zookeeper)
        # Numbers of the servers that the reader's script stops.
        self._stoppable = list(self.zookeeper.members)

        self._own_addresses = [f"{HOST}:{reserve_port(resources)}" for _ in self.oarlock.members]
        for member, address in zip(self.oarlock.members, self._own_addresses, strict=True):
            member.flags = {**member.flags, "zookeeper-listen": address}
        return ZnodeClient(self.zookeeper.connect_string.split(",")), ZnodeClient(self._own_addresses)

    def name_servers(self) -> None:
        self.desk.environment["SLIPS_ZOOKEEPER"] = str(self.zookeeper.folder)
        self.desk.addresses = {f"zk{number}:2181": server.address for number, server in self.zookeeper.members.items()}
        self.desk.addresses["n1:2181"] = self._own_addresses[0]

    def shorten_lists(self) -> None:
        """Leaves only the named servers in the manual's lists. Other runs keep them whole, or most would be refused."""
        numbers = self.named(list(self.zookeeper.members))
        lists = {
            "zk1:2181,zk2:2181,zk3:2181": ",".join(f"zk{number}:2181" for number in numbers),
            "zk1 zk2 zk3": " ".join(f"zk{number}" for number in numbers),
        }
        self.desk.addresses = lists | self.desk.addresses

    def start_zookeeper(self) -> None:
        for number in self.zookeeper.members:
            self.zookeeper.start(number)
        self.zookeeper.wait()

    def stop_zookeeper(self) -> None:
        for number in self._stoppable:
            self.zookeeper.kill(number)
        # Writes to servers that go on running would show up as differences, and hide that nobody sees them run.
        self.is_source_idle = not self._stoppable

    def announce_success(self) -> None:
        self.is_routed = True
        self.is_source_idle = False


class MoveFromZooKeeper(ZooKeeperProcedure):
    HEADINGS = ("Move the data",)
    FIRST_LINES = (TypedLine("./stop-zookeeper"),)

    def make_servers(self, resources: contextlib.ExitStack, version: str) -> tuple[StoreClient, StoreClient]:
        return self.add_zookeeper(resources)

    def set_up(self) -> None:
        self.name_servers()
        self.start_zookeeper()
        self.desk.provide("stop-zookeeper", self.stop_zookeeper)
        # The real script needs systemd. The checks of the packages try it with slips of its own.
        self.desk.provide("prod/restore.sh", self.restore_oarlock)

    def restore_oarlock(self, backup: str) -> None:
        self.oarlock.kill()
        for member in self.oarlock.members:
            shutil.rmtree(member.data, ignore_errors=True)
        self.oarlock.restore(self.desk.folder / backup)
        self.oarlock.start()

    def overlook_servers(self) -> None:
        """Names only some servers. The others are ahead, and go on running."""
        self.shorten_lists()
        self._stoppable = self.named(self._stoppable)
        self.zookeeper.kill(self._stoppable[0])
        self.source_writer.wait_for_write()

    def name_wrong_ports(self) -> None:
        """Stops only the writers, so that the copies are complete, and names ports on which nothing listens."""
        self._stoppable = []
        self.desk.addresses |= {f"zk{number}:2181": server.secure_address for number, server in self.zookeeper.members.items()}

    def give_up(self) -> None:
        self.start_zookeeper()

    def revive_source(self) -> None:
        self.start_zookeeper()

    OVERSIGHTS: ClassVar[Mapping[str, Callable[[Any], object]]] = {
        "only the named servers are stopped and read": overlook_servers,
        "the servers run on other ports than the named ones": name_wrong_ports,
    }
    INCIDENTS: ClassVar[Mapping[str, Incident]] = {
        "a supervisor starts ZooKeeper": Incident(ZooKeeperProcedure.start_zookeeper),
        "a server that is behind starts": Incident(
            lambda move: move.zookeeper.start(MEMBERS), prepare=lambda move: move.zookeeper.kill(MEMBERS)
        ),
    }


class BackToZooKeeper(ZooKeeperProcedure):
    HEADINGS = ("Go back to ZooKeeper",)
    LATE_INCIDENTS = WAY_BACK_LATE_INCIDENTS

    def make_servers(self, resources: contextlib.ExitStack, version: str) -> tuple[StoreClient, StoreClient]:
        of_zookeeper, of_oarlock = self.add_zookeeper(resources)
        return of_oarlock, of_zookeeper

    def set_up(self) -> None:
        self.name_servers()
        self.oarlock.start()
        self.desk.provide("start-zookeeper", self.start_from_export)

    def copy_export(self, export: str, number: int) -> None:
        """Gives a server the export. Like a careless script, it leaves old data in place."""
        data = self.zookeeper.folder / f"n{number}/version-2"
        if not data.exists():
            shutil.copytree(self.desk.folder / export / "version-2", data)

    def start_from_export(self, export: str) -> None:
        for number in self.zookeeper.members:
            self.copy_export(export, number)
        self.start_zookeeper()

    def give_up(self) -> None:
        self.stop_zookeeper()
        self.revive_source()

    def revive_source(self) -> None:
        # A frozen Oarlock takes no clients of ZooKeeper.
        self.oarlock.start()
        self.desk.succeed("oarlock zookeeper freeze --undo")

    def rehearse(self) -> None:
        self.desk.succeed("oarlock snapshot save final.oar && oarlock zookeeper export final.oar --to back --drop-unsupported")

    def rehearse_on_one_machine(self, number: int = MEMBERS) -> None:
        self.rehearse()
        self.copy_export("back", number)
        self.desk.succeed("rm -r final.oar back")

    def overlook_stale_server(self) -> None:
        self.shorten_lists()
        self.rehearse_on_one_machine(1)

    def announce_success(self) -> None:
        assert not self.oarlock.pids, "the last line has succeeded, but Oarlock runs"
        for server in self.zookeeper.members.values():
            check_has_writes(f"server {server.name}", ZnodeClient([server.address]), [self.source_writer])
        super().announce_success()

    LEFTOVERS: ClassVar[Mapping[str, Callable[[Any], object]]] = {
        "the files of a rehearsal": rehearse,
        "the data directory of one server": rehearse_on_one_machine,
    }
    OVERSIGHTS: ClassVar[Mapping[str, Callable[[Any], object]]] = {
        **WAY_BACK_OVERSIGHTS,
        "only the named servers are compared, and another has old data": overlook_stale_server,
    }
    INCIDENTS: ClassVar[Mapping[str, Incident]] = {
        **WAY_BACK_INCIDENTS,
        "a server of ZooKeeper is down": Incident(lambda move: move.zookeeper.kill(1)),
    }
