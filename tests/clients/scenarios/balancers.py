"""One endpoint may stand for several members: a load balancer, or a DNS name."""

import asyncio

from members import loopback_url
from suite.catalog import Sharing, scenario
from suite.clusters import SingleMember
from suite.neighborhoods import BehindFirewall, TwoSites
from suite.obstacles import Balancer
from suite.places import BehindDnsName
from suite.play import Play
from suite.proxy import Direction

from .binding import until_discovered


@scenario(BehindFirewall, is_slow=True, requirement="haproxy")
async def restart_of_the_balancer_costs_no_lead(play: Play) -> None:
    # The session outlasts attempts at a few of the unreachable addresses, even on a loaded machine, but not at all.
    timeout = 15
    balancer = play.cluster.own(Balancer.of_connections(play.cluster.folder, [play.cluster.only_member]))
    await asyncio.to_thread(balancer.start)
    a = await play.actor("a", endpoints=[loopback_url(balancer.port)], discover=True, session_timeout=timeout)
    await a.campaign("first").returns()
    await until_discovered(a)

    await asyncio.to_thread(balancer.stop)
    put = a.put("/state", "1", guard="first")
    await put.keeps_waiting(0.4)
    await asyncio.to_thread(balancer.start)
    await asyncio.sleep(timeout)
    await put.returns()
    await a.check("first").returns()


@scenario(TwoSites, Sharing.OWN_CLUSTER, is_slow=True, requirement="haproxy")
async def connection_to_a_member_without_peers_is_dropped(play: Play) -> None:
    cluster = play.cluster_as(TwoSites)
    balancer = cluster.own(Balancer.of_connections(cluster.folder, [cluster.members["b1"]], backups=[cluster.members["n1"]]))
    await asyncio.to_thread(balancer.start)
    a = await play.actor("a", endpoints=[loopback_url(balancer.port)])
    await a.lock("first").returns()
    await play.together("loses the link between its sites", cluster.cut_peer_link)
    for count in (1, 2, 3):
        await a.call("add", key="/count", delta=1, guard="first").returns(value=count)


@scenario(SingleMember, only_in=BehindDnsName)
async def new_client_passes_the_frozen_first_address_of_a_name(play: Play) -> None:
    a = await play.actor("a")
    a.network.links[0].hold(Direction.BOTH)
    await a.lock("first").returns()
    # Whichever address the client has taken, it must reach the first one again.
    await a.network.heal()
    for link in a.network.links[1:]:
        link.hold(Direction.BOTH)
    await a.put("/state", "1", guard="first").returns()
