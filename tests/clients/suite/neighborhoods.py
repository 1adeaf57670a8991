"""Clusters with surroundings of their own, for the scenarios about a client's choice of its cluster."""

import os

from members import loopback_url

from .clusters import Cluster, SingleMember, WithShortElections
from .obstacles import BlackHole, Relay

OWN_SURROUNDINGS = "its cluster has surroundings of its own"


class WithLookalikes(SingleMember):
    """One member, and three clusters that a client could take for it. The member advertises the addresses of those.

    `foreign` was founded with equal settings, and so has the same cluster id. `restored` and `rehearsal` come from a backup
    that is older than all plays; only `rehearsal` has a new lineage. A play moves its client by redirecting a proxy.
    """

    fixed_place = OWN_SURROUNDINGS

    def start(self) -> None:
        self.foreign = self.add_neighbor(SingleMember)
        self.restored = self.add_neighbor(SingleMember)
        self.rehearsal = self.add_neighbor(SingleMember)
        self.lookalikes = (self.foreign, self.restored, self.rehearsal)
        for lookalike in self.lookalikes:
            lookalike.add_members("n1")
        self.advertised_ports = lambda: [lookalike.only_member.port for lookalike in self.lookalikes]
        super().start()
        found_twin(self.foreign, self)
        backup = self.save_backup()
        self.restored.start_from(backup, "--pause=0")
        self.rehearsal.start_from(backup, "--pause=0", "--lineage=new")


def found_twin(twin: Cluster, original: Cluster) -> None:
    """Founds a cluster with the name and peer address of another, as the default settings do on two machines."""
    twin.only_member.peer_url = original.only_member.peer_url
    twin.found([twin.only_member])
    twin.wait_for_release_level()


class BesideDevelopmentCluster(SingleMember):
    """One member that needs passwords. At its advertised address, `wiretap` leads to an open cluster with the same id."""

    fixed_place = OWN_SURROUNDINGS

    def start(self) -> None:
        self.foreign = self.add_neighbor(SingleMember)
        self.foreign.add_members("n1")
        self.wiretap = self.own(Relay(self.foreign.only_member.port))
        self.advertised_ports = lambda: [self.wiretap.port]
        super().start()
        found_twin(self.foreign, self)
        self.require_passwords()


class BehindFirewall(SingleMember):
    """One member that advertises twenty addresses. A firewall drops the connections to all."""

    fixed_place = OWN_SURROUNDINGS

    def start(self) -> None:
        self.advertised_ports = lambda: [self.own(BlackHole()).port for _ in range(20)]
        super().start()


class TwoSites(WithShortElections):
    """The leading site has the member n1, and the site b has b1."""

    fixed_place = OWN_SURROUNDINGS

    def start(self) -> None:
        self.add_members("n1")
        # Clients reach site b only through their proxies.
        self.advertised_ports = lambda: [self.reserve_port()]
        self.add_members("b1")
        self._peer_links = []
        for member in self.members.values():
            self._peer_links.append(self.own(Relay(member.peer_port)))
            member.peer_url = loopback_url(self._peer_links[-1].port)
        self.found([self.members["n1"]])
        self.wait_for_release_level()
        self.join_site_b("b1")

    def cut_peer_link(self) -> None:
        """Drops all traffic between the members. Clients still reach both."""
        for link in self._peer_links:
            link.is_dropping = True


class PreviousRelease(Cluster):
    """One member of the previous release."""

    requirement = "previous-release"

    def start(self) -> None:
        (member,) = self.add_members("n1")
        member.command = [os.environ["OARLOCK_PREVIOUS"]]
        self.found([member])
        self.wait_for_release_level()


class PreviousReleaseWithPasswords(PreviousRelease):
    """One member of the previous release, which requires a login."""

    fixed_place = "the login does not depend on the place"

    def start(self) -> None:
        super().start()
        self.require_passwords()


class PreviousReleaseWithNeighbor(PreviousRelease):
    """`foreign`, at the advertised address, has the previous release, too, and another cluster id."""

    fixed_place = OWN_SURROUNDINGS

    def start(self) -> None:
        self.foreign = self.add_neighbor(PreviousRelease)
        self.foreign.add_members("n1")
        self.advertised_ports = lambda: [self.foreign.only_member.port]
        super().start()
        self.foreign.start()
