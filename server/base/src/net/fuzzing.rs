//! Fuzz target `proxy_header`: the header of the PROXY protocol.

use super::proxy::{BINARY_MAX, ProxyHeader, SIGNATURE, read};

/// Checks that the parser reads no byte beyond the header. It gets ever longer parts of the input, as from a
/// connection. Its first result must count all bytes so far, and no later byte may change that result.
pub fn check(input: &[u8]) {
    let mut decided = ProxyHeader::Unfinished;
    for length in 0..=input.len() {
        let result = read(&input[..length]);
        if decided != ProxyHeader::Unfinished {
            assert_eq!(result, decided, "byte {length} has changed the result");
            continue;
        }
        match result {
            ProxyHeader::Whole(header_bytes, _) => assert_eq!(header_bytes, length),
            ProxyHeader::Unfinished => assert!(length < BINARY_MAX, "the buffer is full"),
            ProxyHeader::None => {}
        }
        decided = result;
    }
}

/// Returns the first inputs of [`check`].
pub fn seeds() -> Vec<Vec<u8>> {
    let binary = |family: u8, length: u8| [SIGNATURE, &[0x21, family, 0, length][..], &[7; 40]].concat();
    vec![
        b"PROXY TCP4 10.0.0.7 10.0.0.1 4711 2379\r\nGET / HTTP/1.1\r\n".to_vec(),
        b"PROXY TCP6 2001:db8::7 ::1 4711 2379\r\n".to_vec(),
        b"PROXY UNKNOWN\r\n\r\n".to_vec(),
        binary(0x11, 12),
        binary(0x21, 36),
    ]
}

#[test]
fn the_seeds_pass() {
    seeds().iter().for_each(|seed| check(seed));
}
