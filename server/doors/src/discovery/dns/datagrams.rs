//! UDP socket for DNS that replies from the address to which a query was sent. Clients drop replies from any
//! other address, and on a socket that listens on all addresses the system would choose one.

use nix::sys::socket::sockopt::{Ipv4PacketInfo, Ipv6RecvPacketInfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn, SockaddrIn6, SockaddrStorage, recvmsg,
    sendmsg, setsockopt,
};
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd;
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// A UDP socket that knows to which local address each query was sent.
pub(super) struct Datagrams {
    socket: UdpSocket,
}

/// Source of a query, and the local address to which it was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct PacketRoute {
    pub(super) from: SocketAddr,
    asked: Option<PacketInfo>,
}

#[derive(Clone, Copy, Debug)]
enum PacketInfo {
    V4(libc::in_pktinfo),
    V6(libc::in6_pktinfo),
}

impl Datagrams {
    /// Prepares a bound socket.
    ///
    /// # Errors
    /// The system cannot report the local address of a datagram.
    pub(super) fn new(socket: UdpSocket) -> io::Result<Self> {
        match socket.local_addr()? {
            SocketAddr::V4(_) => setsockopt(&socket, Ipv4PacketInfo, &true)?,
            SocketAddr::V6(_) => setsockopt(&socket, Ipv6RecvPacketInfo, &true)?,
        }
        Ok(Self { socket })
    }

    /// The socket's address.
    pub(super) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// Receives the next datagram into `buffer`. Returns its length and its route.
    pub(super) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, PacketRoute)> {
        self.socket.async_io(Interest::READABLE, || receive(&self.socket, buffer)).await
    }

    /// Sends a reply. If the system's send queue is full, the reply is lost, and the client asks again.
    pub(super) fn answer(&self, answer: &[u8], way: &PacketRoute) -> io::Result<()> {
        self.socket.try_io(Interest::WRITABLE, || send(&self.socket, answer, way))
    }
}

fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, PacketRoute)> {
    let mut space = nix::cmsg_space!(libc::in_pktinfo, libc::in6_pktinfo);
    let mut parts = [IoSliceMut::new(buffer)];
    let flags = MsgFlags::empty();
    let got = recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut parts, Some(&mut space), flags)?;
    let from = got.address.as_ref().and_then(address);
    let from = from.ok_or_else(|| io::Error::other("the datagram has no sender"))?;
    let asked = got.cmsgs()?.find_map(|told| match told {
        ControlMessageOwned::Ipv4PacketInfo(info) => Some(PacketInfo::V4(info)),
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(PacketInfo::V6(info)),
        _ => None,
    });
    Ok((got.bytes, PacketRoute { from, asked }))
}

fn address(storage: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = storage.as_sockaddr_in().map(|address| SocketAddr::V4((*address).into()));
    v4.or_else(|| storage.as_sockaddr_in6().map(|address| SocketAddr::V6((*address).into())))
}

fn send(socket: &UdpSocket, answer: &[u8], way: &PacketRoute) -> io::Result<()> {
    let (v4, v6);
    let source = match way.asked {
        None => None,
        Some(PacketInfo::V4(info)) => {
            // Interface 0: the routing table chooses the interface.
            v4 = libc::in_pktinfo { ipi_ifindex: 0, ..info };
            Some(ControlMessage::Ipv4PacketInfo(&v4))
        }
        Some(PacketInfo::V6(info)) => {
            // A link-local address is only valid together with its interface.
            let is_local = Ipv6Addr::from(info.ipi6_addr.s6_addr).is_unicast_link_local();
            let ipi6_ifindex = if is_local { info.ipi6_ifindex } else { 0 };
            v6 = libc::in6_pktinfo { ipi6_ifindex, ..info };
            Some(ControlMessage::Ipv6PacketInfo(&v6))
        }
    };
    let parts = [IoSlice::new(answer)];
    let (fd, flags) = (socket.as_raw_fd(), MsgFlags::empty());
    match way.from {
        SocketAddr::V4(to) => sendmsg(fd, &parts, source.as_slice(), flags, Some(&SockaddrIn::from(to))),
        SocketAddr::V6(to) => sendmsg(fd, &parts, source.as_slice(), flags, Some(&SockaddrIn6::from(to))),
    }?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use socket2::{Domain, Socket, Type};
    use std::net::Ipv4Addr;

    /// A socket that listens on all addresses, but only on the loopback interface.
    fn everywhere(address: SocketAddr) -> io::Result<Datagrams> {
        let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
        socket.bind_device(Some(b"lo"))?;
        socket.bind(&address.into())?;
        socket.set_nonblocking(true)?;
        Datagrams::new(UdpSocket::from_std(socket.into())?)
    }

    async fn ask(server: &Datagrams, asked: Ipv4Addr) -> io::Result<()> {
        let port = server.local_addr()?.port();
        let client = UdpSocket::bind("127.0.0.1:0").await?;
        // A connected socket drops datagrams from other addresses.
        client.connect((asked, port)).await?;
        client.send(b"where?").await?;
        let mut buffer = [0; 64];
        let (length, way) = server.receive(&mut buffer).await?;
        // A socket for IPv6 and IPv4 shows IPv4 addresses as IPv4-mapped IPv6 addresses.
        let from = SocketAddr::new(way.from.ip().to_canonical(), way.from.port());
        assert_eq!((&buffer[..length], from), (&b"where?"[..], client.local_addr()?));
        server.answer(b"here", &way)?;
        let length = oarlock_wait::finished("the answer arrives", client.recv(&mut buffer)).await?;
        assert_eq!(&buffer[..length], b"here");
        Ok(())
    }

    #[tokio::test]
    async fn the_answer_comes_from_the_address_that_was_asked() {
        for address in ["0.0.0.0:0", "[::]:0"] {
            let server = match everywhere(address.parse().expect("an address")) {
                Ok(server) => server,
                Err(_) if address.starts_with('[') => continue, // a machine without IPv6
                Err(error) => panic!("{error}"),
            };
            for asked in [Ipv4Addr::new(127, 0, 0, 2), Ipv4Addr::LOCALHOST] {
                ask(&server, asked).await.unwrap_or_else(|error| panic!("{address}, {asked}: {error}"));
            }
        }
    }
}
