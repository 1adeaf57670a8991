//! Fuzz target `zookeeper_frames`: everything that a ZooKeeper client sends after its handshake, and the rules for
//! the names of Kerberos principals.

use crate::connection::{ConnectionStart, ZooKeeperClientConnection};
use crate::kerberos::names::PrincipalNames;
use bytes::{BufMut, BytesMut};
use oarlock_base::config::{KerberosSettings, ZooKeeperSettings};
use oarlock_node::core::request::{MemberReply, MemberRequest, WriteRequest};
use oarlock_types::command::ReplyBody;
use oarlock_types::tree::acl::{self, Identities};
use oarlock_types::tree::jute::put_bytes;
use oarlock_types::tree::{TreeOp, ZooKeeperOp};
use oarlock_types::{Command, CommandReply, Index, Revision, SessionId};
use std::net::Ipv4Addr;
use std::sync::Arc;

/// Checks that the replies to the input are the same whether it arrives at once or byte by byte.
pub fn check(input: &[u8]) {
    assert_eq!(replies(input, input.len().max(1)), replies(input, 1));
    check_rules(input);
}

/// Reads the input as rules, and checks that they cannot give a principal another realm.
fn check_rules(input: &[u8]) {
    let settings = KerberosSettings {
        rules: String::from_utf8_lossy(input).into_owned(),
        ..KerberosSettings::default()
    };
    if let Ok(names) = PrincipalNames::new(&settings, "HOME") {
        let name = names.name_of("kafka/host@AWAY").expect("the principal is well-formed");
        assert_eq!(name.split_once('@').map(|(_, realm)| realm), Some("AWAY"));
    }
}

fn replies(input: &[u8], piece_bytes: usize) -> Vec<u8> {
    let mut connection = attached();
    let mut buffer = BytesMut::new();
    let mut output = Vec::new();
    for piece in input.chunks(piece_bytes) {
        buffer.put_slice(piece);
        loop {
            let unread = buffer.len();
            connection.receive(&mut buffer, 0);
            let requests = connection.next_requests(0);
            output.extend(connection.take_output(0));
            if requests.is_empty() && unread == buffer.len() {
                break;
            }
            for request in requests {
                if let MemberRequest::Write(WriteRequest { command: Command::ZooKeeper(op), .. }) =
                    &request.request
                    && let ZooKeeperOp::Write { op: TreeOp::SetAcl { acl, .. }, identities } = op
                {
                    check_acl(acl, identities);
                }
                connection.reply(request.tag, Ok(MemberReply::Done), 0);
            }
        }
    }
    // A bad frame drops the requests before it that have no reply yet.
    if connection.end().is_some() { Vec::new() } else { output }
}

/// Checks that a list which is accepted can be read, and is accepted again.
fn check_acl(sent: &bytes::Bytes, identities: &Identities) {
    let Some(stored) = acl::to_store(sent, identities, usize::MAX) else { return };
    assert_eq!(acl::encode(&acl::entries(&stored)), stored);
    let is_granted = acl::permits(&stored, acl::READ, identities);
    assert!(!is_granted || acl::entries(&stored).iter().any(|entry| entry.permissions & acl::READ != 0));
}

/// Returns a connection that has received the first frame of a client with a timeout of 6 s.
pub(crate) fn connecting(seen: u64, session: u64) -> ZooKeeperClientConnection {
    let sasl_users = [("bob".to_owned(), "secret".to_owned())].into();
    let settings = Arc::new(ZooKeeperSettings { sasl_users, ..ZooKeeperSettings::default() });
    let address = (Ipv4Addr::LOCALHOST, 1).into();
    let start = ConnectionStart {
        address,
        member: "n1".to_owned(),
        subject: None,
        secret: [1; 16],
        nonce: [2; 16],
        revision: Revision(5),
    };
    let mut connection = ZooKeeperClientConnection::new(settings, &start, 0);
    let mut first = BytesMut::new();
    crate::response::put_frame(&mut first, |out| {
        out.put_i32(0);
        out.put_u64(seen);
        out.put_i32(6_000);
        out.put_u64(session);
        put_bytes(out, &[0; 16]);
    });
    connection.receive(&mut first, 0);
    connection
}

/// Returns a connection whose handshake is complete, with session 7. Its first write gets the number 101.
pub(crate) fn attached() -> ZooKeeperClientConnection {
    let mut connection = connecting(0, 0);
    let body = ReplyBody::SessionConnected { session: SessionId(7), timeout_ms: 6_000, last_sequence: 100 };
    let connected = MemberReply::Written(CommandReply {
        revision: Revision(5),
        index: Index(1),
        repeated: false,
        key_reused: false,
        body,
    });
    for reply in [connected, MemberReply::Done] {
        let tag = connection.next_requests(0)[0].tag;
        connection.reply(tag, Ok(reply), 0);
    }
    assert_eq!(connection.take_output(0).len(), 40, "a client without the flag `readOnly` gets none");
    connection
}

/// Returns the frame of a request.
pub(crate) fn frame(xid: i32, opcode: i32, body: &[&[u8]]) -> BytesMut {
    let mut frame = BytesMut::new();
    crate::response::put_frame(&mut frame, |out| {
        out.put_i32(xid);
        out.put_i32(opcode);
        out.put_slice(&body.concat());
    });
    frame
}

/// Returns the first inputs of [`check`].
pub fn seeds() -> Vec<Vec<u8>> {
    const PATH: &[u8] = b"\0\0\0\x02/a";
    const NULL: &[u8] = b"\xff\xff\xff\xff";
    const ONE: &[u8] = b"\0\0\0\x01";
    const END: &[u8] = b"\xff\xff\xff\xff\x01\xff\xff\xff\xff";
    let response = b"\0\0\0\x28username=\"bob\",nonce=\"02\",nc=00000001,a=";
    /// Opcode and fields of a request.
    type SampleRequest<'a> = (i32, &'a [&'a [u8]]);
    let requests: [&[SampleRequest<'_>]; 7] = [
        &[(1, &[PATH, NULL, acl::OPEN, ONE]), (4, &[PATH, b"\x01"]), (11, &[])],
        &[(14, &[b"\0\0\0\x0d\0", NULL, PATH, NULL, b"\0\0\0\x05\0", NULL, PATH, PATH, ONE, END])],
        &[(22, &[b"\0\0\0\x08\0", NULL, PATH, b"\0", END]), (106, &[PATH, ONE])],
        &[(100, &[ONE, b"\0\0\0\x06digest\0\0\0\x03a:b"]), (107, &[])],
        &[(7, &[PATH, ONE, ONE, b"\0\0\0\x02ip\0\0\0\x0a10.0.0.0/8", NULL])],
        &[(105, &[ONE, ONE, ONE, PATH, NULL, NULL, NULL, ONE, PATH]), (9, &[PATH]), (-11, &[])],
        &[(102, &[NULL]), (102, &[response])],
    ];
    let bytes = |frames: &[(i32, &[&[u8]])]| {
        frames.iter().flat_map(|(opcode, body)| frame(1, *opcode, body)).collect()
    };
    let rules = b"RULE:[2:$1@$0](.*@AWAY)s/(.*)@.*/$1/g DEFAULT".to_vec();
    requests.map(bytes).into_iter().chain([rules]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 2_000, ..ProptestConfig::default() })]

        #[test]
        fn damaged_seeds_pass(seed in 0..seeds().len(), position: usize, byte: u8) {
            let mut input = seeds().swap_remove(seed);
            check(&input);
            let position = position % input.len();
            input[position] = byte;
            check(&input);
        }
    }
}
