//! Finds free ports on loopback.

use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Mutex, PoisonError};

/// Ports for tests. They are below the ports of outgoing connections, because such a connection could occupy a port
/// before the member listens on it. The ports above this range belong to the members in `tests/kept`, whose data
/// contains their addresses.
const PORTS: Range<u16> = 10_000..29_600;
/// Number of ports that a process reserves at once.
const BLOCK: u16 = 50;

/// Ports that this process has reserved.
struct Reserved {
    /// A socket for each block, whose name keeps other processes from taking the block. The name is freed when this
    /// process ends.
    blocks: Vec<UnixDatagram>,
    /// Ports of the last block that were not returned yet.
    unused: Range<u16>,
}

/// Returns `count` ports that are free for TCP and UDP. No other test gets them while this process runs, not even while
/// nothing listens on them.
///
/// # Panics
/// If there are not enough free ports.
pub fn free_ports(count: usize) -> Vec<u16> {
    static RESERVED: Mutex<Reserved> = Mutex::new(Reserved { blocks: Vec::new(), unused: 0..0 });
    let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
    std::iter::repeat_with(|| reserved.next_port()).filter(|port| is_free(*port)).take(count).collect()
}

impl Reserved {
    fn next_port(&mut self) -> u16 {
        if self.unused.is_empty() {
            // Each process begins at another block, so that a block is seldom used again right after it was freed.
            let skipped = std::process::id() as usize % (PORTS.len() / usize::from(BLOCK));
            let starts = PORTS.step_by(BLOCK.into());
            let mut starts = starts.clone().skip(skipped).chain(starts.take(skipped));
            let free = starts.find_map(|start| Some((start, reserve(start)?)));
            let (start, socket) = free.expect("loopback has not enough free ports");
            self.blocks.push(socket);
            self.unused = start..start + BLOCK;
        }
        self.unused.next().expect("a block is not empty")
    }
}

/// Reserves the block that begins with this port, unless a process has done so.
fn reserve(start: u16) -> Option<UnixDatagram> {
    let name = SocketAddr::from_abstract_name(format!("oarlock-test-ports-{start}")).ok()?;
    UnixDatagram::bind_addr(&name).ok()
}

fn is_free(port: u16) -> bool {
    let address = ("127.0.0.1", port);
    TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}
