//! The client's side of ZooKeeper's frames. It shares only the encoding of single fields with the server.

use crate::checks::zookeeper::tree::ModelZnode;
use bytes::{BufMut, Bytes, BytesMut};
use oarlock_node::core::request::{ZnodeChange, ZnodeEvent, ZnodePart, ZnodeRead, ZnodeWatch};
use oarlock_types::tree::jute::{JuteReader, MalformedJute, put_bytes, put_length};
use oarlock_types::tree::{ZnodeStat, acl};
use oarlock_types::{Revision, SessionId};

/// The xid of an event.
pub(super) const EVENT_XID: i32 = -1;
/// The xid of a ping.
pub(super) const PING_XID: i32 = -2;
/// Error code of a write that the member has refused.
pub(super) const SYSTEM_ERROR: i32 = -1;
/// Error code for a znode that does not exist.
pub(super) const NO_NODE: i32 = -101;

/// A request of a client.
#[derive(Clone, Debug)]
pub(super) enum ZooKeeperCall {
    Write {
        number: usize,
        kind: ZnodeWriteKind,
        path: &'static str,
    },
    Read(ZnodeRead),
    /// A sync, with the highest zxid that any client had got when it was sent.
    Sync {
        known: u64,
    },
    SetWatches {
        seen: u64,
        watches: Vec<(ZnodeWatch, Bytes)>,
    },
    WatchSubtree(&'static str),
    Ping,
    Close,
    /// A read that ends in the middle of its path.
    Malformed,
}

/// Kind of a write.
#[derive(Clone, Copy, Debug)]
pub(in crate::sim) enum ZnodeWriteKind {
    /// A create with these flags: 1 for ephemeral, plus 2 for sequential.
    Create(i32),
    SetData,
    /// A delete. It has no data, so it is sent in a multi that also writes its number to the root.
    Delete,
}

/// Returns the first frame of a connection.
pub(super) fn connect(seen: u64, timeout_ms: u64, session: u64, secret: &[u8]) -> Bytes {
    let mut body = BytesMut::new();
    body.put_i32(0);
    body.put_u64(seen);
    body.put_u32(timeout_ms as u32);
    body.put_u64(session);
    put_bytes(&mut body, secret);
    let mut frame = BytesMut::new();
    put_bytes(&mut frame, &body);
    frame.freeze()
}

/// Appends the frame of a request.
pub(super) fn put_call(out: &mut BytesMut, xid: i32, call: &ZooKeeperCall) {
    let mut body = BytesMut::new();
    let opcode = put_arguments(&mut body, call);
    put_length(out, 8 + body.len());
    out.put_i32(xid);
    out.put_i32(opcode);
    out.put_slice(&body);
}

/// Writes the arguments of a request, and returns its opcode.
fn put_arguments(out: &mut BytesMut, call: &ZooKeeperCall) -> i32 {
    match call {
        ZooKeeperCall::Write { number, kind, path } => put_write(out, &number.to_string(), *kind, path),
        ZooKeeperCall::Read(ZnodeRead { part, path, watch }) => {
            put_bytes(out, path);
            out.put_u8(u8::from(*watch));
            match part {
                ZnodePart::Stat => 3,
                ZnodePart::Data => 4,
                ZnodePart::Children => 12,
                ZnodePart::Acl | ZnodePart::DescendantCount => unreachable!("no client reads {part:?}"),
            }
        }
        ZooKeeperCall::Sync { .. } => {
            put_bytes(out, b"/");
            9
        }
        ZooKeeperCall::SetWatches { seen, watches } => {
            out.put_u64(*seen);
            for list in [ZnodeWatch::Data, ZnodeWatch::Creation, ZnodeWatch::Children] {
                let listed = watches.iter().filter(|(kind, _)| *kind == list);
                put_length(out, listed.clone().count());
                listed.for_each(|(_, path)| put_bytes(out, path));
            }
            101
        }
        ZooKeeperCall::WatchSubtree(top) => {
            put_bytes(out, top.as_bytes());
            out.put_i32(1);
            106
        }
        ZooKeeperCall::Ping => 11,
        ZooKeeperCall::Close => -11,
        ZooKeeperCall::Malformed => {
            out.put_i32(100);
            4
        }
    }
}

fn put_write(out: &mut BytesMut, data: &str, kind: ZnodeWriteKind, path: &str) -> i32 {
    let put_step = |out: &mut BytesMut, opcode: i32| {
        out.put_i32(opcode);
        out.put_u8(u8::from(opcode == -1));
        out.put_i32(-1);
    };
    match kind {
        ZnodeWriteKind::Create(flags) => {
            put_bytes(out, path.as_bytes());
            put_bytes(out, data.as_bytes());
            out.put_slice(acl::OPEN);
            out.put_i32(flags);
            1
        }
        ZnodeWriteKind::SetData => {
            put_bytes(out, path.as_bytes());
            put_bytes(out, data.as_bytes());
            out.put_i32(-1);
            5
        }
        ZnodeWriteKind::Delete => {
            put_step(out, 5);
            put_write(out, data, ZnodeWriteKind::SetData, "/");
            put_step(out, 2);
            put_bytes(out, path.as_bytes());
            out.put_i32(-1);
            put_step(out, -1);
            14
        }
    }
}

/// Reads the body of the reply to a multi, and returns its first error code; zero if there is none.
pub(super) fn multi_code(body: &mut JuteReader) -> Result<i32, MalformedJute> {
    loop {
        let is_error = body.int()? == -1;
        let is_end = body.flag()?;
        let code = body.int()?;
        if is_end || !is_error {
            return Ok(0);
        }
        if body.int()? != 0 {
            return Ok(code);
        }
    }
}

/// Reads the body of the reply to a read.
pub(super) fn znode(body: &mut JuteReader, part: ZnodePart) -> Result<ModelZnode, MalformedJute> {
    let data = if part == ZnodePart::Data { body.bytes()? } else { Bytes::new() };
    let children = if part == ZnodePart::Children { body.list(JuteReader::bytes)? } else { Vec::new() };
    let czxid = Revision(body.long()?.cast_unsigned());
    let mzxid = Revision(body.long()?.cast_unsigned());
    let _times = [body.long()?, body.long()?];
    let stat = ZnodeStat {
        czxid,
        mzxid,
        ctime_ms: 0,
        mtime_ms: 0,
        version: body.int()?,
        cversion: body.int()?,
        aversion: body.int()?,
        ephemeral_owner: SessionId(body.long()?.cast_unsigned()),
        data_length: body.int()?.cast_unsigned(),
        num_children: body.int()?.cast_unsigned(),
        pzxid: Revision(body.long()?.cast_unsigned()),
    };
    Ok(ModelZnode { stat, data, children: children.into_iter().collect() })
}

/// Reads the body of an event.
pub(super) fn event(body: &mut JuteReader, zxid: i64) -> Result<ZnodeEvent, MalformedJute> {
    let change = match body.int()? {
        1 => ZnodeChange::Created,
        2 => ZnodeChange::Deleted,
        3 => ZnodeChange::DataChanged,
        4 => ZnodeChange::ChildrenChanged,
        _ => return Err(MalformedJute),
    };
    let _state = body.int()?;
    Ok(ZnodeEvent { change, path: body.bytes()?, revision: zxid.try_into().ok().map(Revision) })
}
