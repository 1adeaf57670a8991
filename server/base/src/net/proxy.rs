//! Parses the header of the PROXY protocol, versions 1 and 2, with which a proxy tells the client's address at the
//! beginning of a connection.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::sleep;

/// Maximum length of a header in text form (version 1), and length of the fixed part of a binary one (version 2), in
/// bytes.
const TEXT_MAX: usize = 107;
const FIXED: usize = 16;
/// Maximum length of a binary header in bytes: the addresses, and fields that proxies add.
pub(super) const BINARY_MAX: usize = 4096;
pub(super) const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
/// Interval at which the connection is checked for more data.
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// Result of parsing the first bytes of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProxyHeader {
    /// The header is incomplete.
    Unfinished,
    /// Length of a complete header in bytes, and the client's address; `None` if the connection is the proxy's own.
    Whole(usize, Option<SocketAddr>),
    /// The data is not a valid header.
    None,
}

/// Reads the header from a connection. Returns the client's address, or the proxy's for a connection of its own.
///
/// # Errors
/// Fails if there is no valid header, or the connection breaks.
pub(super) async fn client(socket: &mut TcpStream, proxy: SocketAddr) -> io::Result<SocketAddr> {
    let mut begun = vec![0; BINARY_MAX];
    loop {
        let come = socket.peek(&mut begun).await?;
        match read(&begun[..come]) {
            ProxyHeader::Whole(length, client) => {
                socket.read_exact(&mut begun[..length]).await?;
                return Ok(client.unwrap_or(proxy));
            }
            ProxyHeader::Unfinished if come > 0 => sleep(LOOK_EVERY).await,
            ProxyHeader::Unfinished => return Err(io::ErrorKind::UnexpectedEof.into()),
            ProxyHeader::None => {
                let what = "a proxy is to say whom it speaks for (--proxy-protocol-from), and does not";
                return Err(io::Error::new(io::ErrorKind::InvalidData, what));
            }
        }
    }
}

pub(super) fn read(begun: &[u8]) -> ProxyHeader {
    let starts = |with: &[u8]| begun.iter().zip(with).all(|(one, other)| one == other);
    if starts(SIGNATURE) && !begun.is_empty() {
        return binary(begun);
    }
    if !starts(b"PROXY ") {
        return ProxyHeader::None;
    }
    match begun.windows(2).take(TEXT_MAX - 1).position(|end| end == b"\r\n") {
        Some(end) => {
            text(&begun[..end]).map_or(ProxyHeader::None, |client| ProxyHeader::Whole(end + 2, client))
        }
        None if begun.len() < TEXT_MAX => ProxyHeader::Unfinished,
        None => ProxyHeader::None,
    }
}

/// Parses `PROXY TCP4 CLIENT SERVER PORT PORT`. The outer `Option` is `None` for an invalid line.
fn text(line: &[u8]) -> Option<Option<SocketAddr>> {
    let words: Vec<&str> = std::str::from_utf8(line).ok()?.split(' ').collect();
    match words[..] {
        [_, "UNKNOWN", ..] => Some(None),
        [_, "TCP4" | "TCP6", client, _, port, _] => {
            Some(Some(SocketAddr::new(client.parse().ok()?, port.parse().ok()?)))
        }
        _ => None,
    }
}

fn binary(begun: &[u8]) -> ProxyHeader {
    let Some((fixed, rest)) = begun.split_at_checked(FIXED) else { return ProxyHeader::Unfinished };
    let length = usize::from(u16::from_be_bytes([fixed[14], fixed[15]]));
    if fixed[12] >> 4 != 2 || FIXED + length > BINARY_MAX {
        return ProxyHeader::None;
    }
    let Some(addresses) = rest.get(..length) else { return ProxyHeader::Unfinished };
    let port = |at: usize| Some(u16::from_be_bytes([*addresses.get(at)?, *addresses.get(at + 1)?]));
    let client = match (fixed[12] & 0xf, fixed[13]) {
        // The connection is the proxy's own, such as a health check.
        (0, _) => None,
        (1, 0x11) => {
            let ip = addresses.first_chunk::<4>().copied().map(IpAddr::from);
            ip.zip(port(8)).map(|(ip, port)| SocketAddr::new(ip, port))
        }
        (1, 0x21) => {
            let ip = addresses.first_chunk::<16>().copied().map(|ip| IpAddr::from(Ipv6Addr::from(ip)));
            ip.zip(port(32)).map(|(ip, port)| SocketAddr::new(ip, port))
        }
        // The address is of another kind than TCP.
        (1, _) => None,
        _ => return ProxyHeader::None,
    };
    ProxyHeader::Whole(FIXED + length, client)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn made(kind: u8, family: u8, addresses: &[u8]) -> Vec<u8> {
        let length = (addresses.len() as u16).to_be_bytes();
        [SIGNATURE, &[0x20 | kind, family][..], &length, addresses].concat()
    }

    #[test]
    fn both_versions_name_the_client() {
        let four: SocketAddr = "10.0.0.7:4711".parse().expect("an address");
        let six: SocketAddr = "[2001:db8::7]:4711".parse().expect("an address");
        let ports = [0x12, 0x67, 0x09, 0x4b];
        let to_four = [&[10, 0, 0, 7, 10, 0, 0, 1][..], &ports, b"more"].concat();
        let SocketAddr::V6(v6) = six else { unreachable!("it has colons") };
        let to_six = [&v6.ip().octets()[..], &[0; 16], &ports].concat();
        for (header, client) in [
            (b"PROXY TCP4 10.0.0.7 10.0.0.1 4711 2379\r\n".to_vec(), Some(four)),
            (b"PROXY TCP6 2001:db8::7 ::1 4711 2379\r\n".to_vec(), Some(six)),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (made(1, 0x11, &to_four), Some(four)),
            (made(1, 0x21, &to_six), Some(six)),
            (made(0, 0, &[]), None),
            (made(1, 0x31, &[1; 216]), None),
        ] {
            let mut begun = header.clone();
            begun.extend(b"GET / HTTP/1.1\r\n\r\n");
            assert_eq!(read(&begun), ProxyHeader::Whole(header.len(), client), "{header:?}");
            for length in 0..header.len() {
                assert_eq!(read(&header[..length]), ProxyHeader::Unfinished, "{length} of {header:?}");
            }
        }
    }

    #[test]
    fn what_is_no_header_is_not_waited_for() {
        let long = [b"PROXY TCP4 ".to_vec(), vec![b'1'; TEXT_MAX]].concat();
        let odd = b"PROXY TCP4 10.0.0.7\r\n".to_vec();
        for begun in
            [b"GET / HTTP/1.1\r\n".to_vec(), b"\x16\x03\x01".to_vec(), long, odd, made(7, 0x11, &[0; 12])]
        {
            assert_eq!(read(&begun), ProxyHeader::None, "{begun:?}");
        }
    }

    proptest! {
        #[test]
        fn whatever_comes_is_read(
            rest in proptest::collection::vec(any::<u8>(), 0..64),
            begin in prop_oneof![Just(&b""[..]), Just(&b"PROXY TCP4 "[..]), Just(&SIGNATURE[..])],
        ) {
            let begun = [begin, &rest].concat();
            if let ProxyHeader::Whole(length, _) = read(&begun) {
                prop_assert!(length <= begun.len());
            }
        }
    }
}
