"""The networks in which the same scenarios play. A place decides what members advertise, and what clients are given."""

from collections.abc import Sequence

from members import HOST, Member

from .clusters import Cluster, SingleMember
from .obstacles import DNS_ADDRESSES, DNS_NAME, Balancer, BlackHole, with_dns_name
from .proxy import Network, Server
from .trace import Trace


class Place:
    """Clients have the address of each member. `start` blocks, so the runner calls it in a thread."""

    name = "direct"
    # The requirement of tests/skip without which the place cannot be built.
    requirement: str | None = None
    # Whether clients look for further members. No advertised address then leads to the cluster, past a client's proxies.
    discovers = False
    # Whether an attempt at an advertised address takes seconds. On a loaded machine, short timeouts cannot spare those.
    drops_packets = False

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    @classmethod
    def shared_cluster(cls) -> type[Cluster]:
        """Returns the kind of cluster for the scenarios that do not care about its members."""
        return Cluster

    def start(self) -> None:
        self.cluster.start()

    def servers(self) -> Sequence[Server]:
        """Returns the targets of a client's proxies."""
        return list(self.cluster.members.values())

    def network(self, trace: Trace, client: str, servers: Sequence[Server]) -> Network:
        return Network(trace, client, servers)

    def endpoints(self, network: Network) -> list[str]:
        return [f"{self.cluster.scheme}://{HOST}:{link.port.number}" for link in network.links]

    def launcher(self) -> list[str]:
        """Returns the words before a driver's command."""
        return []

    async def problems(self) -> list[str]:
        """Returns the harm that clients have done to the surroundings."""
        return []


class BehindBalancer(Place):
    """Clients have only the address of HAProxy, and a firewall drops their connections to the advertised addresses."""

    name = "haproxy"
    requirement = "haproxy"
    discovers = True
    drops_packets = True

    def start(self) -> None:
        cluster = self.cluster
        cluster.advertised_ports = lambda: [cluster.own(BlackHole()).port]
        cluster.start()
        self._balancer = cluster.own(Balancer.of_connections(cluster.folder, list(cluster.members.values())))
        self._balancer.start()

    def servers(self) -> Sequence[Server]:
        return [self._balancer]

    def network(self, trace: Trace, client: str, servers: Sequence[Server]) -> Network:
        return Network(trace, client, servers, is_balanced=True)


class BehindDnsName(Place):
    """Clients have only one name, which has three addresses."""

    name = "dns"
    requirement = "namespaces"

    def network(self, trace: Trace, client: str, servers: Sequence[Server]) -> Network:
        # A single member has all three addresses.
        targets = [servers[index % len(servers)] for index in range(len(DNS_ADDRESSES))]
        return Network(trace, client, targets, addresses=DNS_ADDRESSES)

    def endpoints(self, network: Network) -> list[str]:
        return [f"{self.cluster.scheme}://{DNS_NAME}:{network.links[0].port.number}"]

    def launcher(self) -> list[str]:
        return with_dns_name(self.cluster.folder)


class BesideForeignCluster(Place):
    """Clients reach the members through tunnels, and an unrelated cluster answers at the advertised address."""

    name = "foreign"
    discovers = True

    def start(self) -> None:
        self._foreign = self.cluster.add_neighbor(SingleMember)
        self._foreign.add_members("n1")
        self.cluster.advertised_ports = lambda: [self._foreign.only_member.port]
        self.cluster.start()
        # Only now, so that the wait for the release level cannot get the foreign cluster's answer.
        self._foreign.start()

    async def problems(self) -> list[str]:
        # Each write, lock and shard takes a revision. An empty cluster has the first.
        if int((await self._foreign.identity())["revision"]) > 1:
            return ["the foreign cluster has changed, by this play or by one beside it"]
        return []


class AtFollowingSite(Place):
    """Clients have the addresses of the two members of site b, which follows. The advertised addresses refuse them."""

    name = "sites"
    discovers = True

    @classmethod
    def shared_cluster(cls) -> type[Cluster]:
        return SingleMember

    def start(self) -> None:
        self.cluster.advertised_ports = lambda: [self.cluster.reserve_port()]
        self.cluster.start()
        self._following: list[Member] = [self.cluster.join_site_b(name) for name in ("b1", "b2")]

    def servers(self) -> Sequence[Server]:
        return self._following


PLACES = {place.name: place for place in (Place, BehindBalancer, BehindDnsName, BesideForeignCluster, AtFollowingSite)}
