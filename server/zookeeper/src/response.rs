//! Encoding of replies and events.

use crate::request::opcode;
use bytes::{BufMut, Bytes, BytesMut};
use oarlock_node::core::request::ZnodeEvent;
use oarlock_types::Revision;
use oarlock_types::tree::jute::{put_bytes, put_length, put_nullable};
use oarlock_types::tree::{TreeReply, ZnodeStat};

/// Error codes that do not come from the tree. The Java client throws an exception on a code that it does not know.
pub(crate) mod code {
    pub(crate) const OK: i32 = 0;
    pub(crate) const SYSTEM_ERROR: i32 = -1;
    pub(crate) const RUNTIME_INCONSISTENCY: i32 = -2;
    pub(crate) const MARSHALLING_ERROR: i32 = -5;
    pub(crate) const UNIMPLEMENTED: i32 = -6;
    pub(crate) const BAD_ARGUMENTS: i32 = -8;
    pub(crate) const NO_AUTH: i32 = -102;
    pub(crate) const AUTH_FAILED: i32 = -115;
    pub(crate) const RECONFIG_DISABLED: i32 = -123;
    pub(crate) const LOGIN_REQUIRED: i32 = -124;
    pub(crate) const QUOTA_EXCEEDED: i32 = -125;
}

/// Bytes of the length before a frame.
pub(crate) const LENGTH_BYTES: usize = 4;
/// The zxid -1.
pub(crate) const NO_ZXID: Revision = Revision(u64::MAX);
/// The xid of an event.
const EVENT_XID: i32 = -1;
/// The state "connected" in an event.
const SYNC_CONNECTED: i32 = 3;

/// Writes a frame whose body `put_body` writes.
pub(crate) fn put_frame(out: &mut BytesMut, put_body: impl FnOnce(&mut BytesMut)) {
    let start = out.len();
    out.reserve(256);
    out.put_i32(0);
    put_body(out);
    let length = out.len() - start - LENGTH_BYTES;
    put_length(&mut &mut out[start..], length);
}

/// Writes the start of a reply.
pub(crate) fn put_header(out: &mut BytesMut, xid: i32, zxid: Revision, code: i32) {
    out.put_i32(xid);
    out.put_u64(zxid.get());
    out.put_i32(code);
}

/// Writes the frame of an event.
pub(crate) fn put_event(out: &mut BytesMut, event: &ZnodeEvent) {
    put_frame(out, |out| {
        put_header(out, EVENT_XID, event.revision.unwrap_or(NO_ZXID), code::OK);
        out.put_i32(event.change as i32);
        out.put_i32(SYNC_CONNECTED);
        put_bytes(out, &event.path);
    });
}

/// Writes the body of the reply to an operation.
pub(crate) fn put_reply(out: &mut BytesMut, opcode: i32, reply: &TreeReply) {
    match reply {
        TreeReply::Created { path, stat } => {
            put_bytes(out, path);
            stat.iter().for_each(|stat| put_stat(out, stat));
        }
        TreeReply::DataSet(stat) | TreeReply::AclSet(stat) | TreeReply::Exists(stat) => put_stat(out, stat),
        TreeReply::Data { data, is_null, stat } => {
            // Otherwise the stat would double a large buffer.
            out.reserve(LENGTH_BYTES + data.len() + size_of::<ZnodeStat>());
            put_nullable(out, (!is_null).then_some(data));
            put_stat(out, stat);
        }
        TreeReply::Acl { acl, stat } => {
            out.put_slice(acl);
            put_stat(out, stat);
        }
        TreeReply::Children { names, stat, .. } => {
            put_names(out, names);
            if opcode == opcode::GET_CHILDREN2 {
                put_stat(out, stat);
            }
        }
        TreeReply::Count(count) => out.put_i32((*count).try_into().unwrap_or(i32::MAX)),
        TreeReply::Ephemerals { paths, .. } => put_names(out, paths),
        TreeReply::Multi(replies) => {
            replies.iter().for_each(|reply| put_step(out, reply));
            put_multi_end(out);
        }
        TreeReply::MultiRead(results) => {
            for result in results {
                match result {
                    Ok(reply) => put_step(out, reply),
                    Err(rejection) => put_failed_step(out, rejection.code()),
                }
            }
            put_multi_end(out);
        }
        // The Java client disconnects if this reply has no body.
        TreeReply::Checked if opcode == opcode::ADD_WATCH => out.put_i32(code::OK),
        TreeReply::Checked | TreeReply::Deleted => {}
        TreeReply::Idle { .. } | TreeReply::Watches(_) | TreeReply::List { .. } | TreeReply::History(_) => {
            unreachable!("no request of a client gets this reply")
        }
    }
}

/// Writes the body of the reply to a multi that has failed: an error code for each operation.
pub(crate) fn put_failed_multi(out: &mut BytesMut, codes: impl IntoIterator<Item = i32>) {
    codes.into_iter().for_each(|code| put_failed_step(out, code));
    put_multi_end(out);
}

/// Writes the end of the results of a multi.
pub(crate) fn put_multi_end(out: &mut BytesMut) {
    out.put_i32(-1);
    out.put_u8(1);
    out.put_i32(-1);
}

fn put_step(out: &mut BytesMut, reply: &TreeReply) {
    let opcode = match reply {
        TreeReply::Created { stat: None, .. } => opcode::CREATE,
        TreeReply::Created { stat: Some(_), .. } => opcode::CREATE2,
        TreeReply::Deleted => opcode::DELETE,
        TreeReply::DataSet(_) => opcode::SET_DATA,
        TreeReply::Data { .. } => opcode::GET_DATA,
        TreeReply::Children { .. } => opcode::GET_CHILDREN,
        _ => opcode::CHECK,
    };
    put_step_header(out, opcode, code::OK);
    put_reply(out, opcode, reply);
}

fn put_failed_step(out: &mut BytesMut, code: i32) {
    put_step_header(out, opcode::ERROR, code);
    out.put_i32(code);
}

fn put_step_header(out: &mut BytesMut, opcode: i32, code: i32) {
    out.put_i32(opcode);
    out.put_u8(0);
    out.put_i32(code);
}

fn put_names(out: &mut BytesMut, names: &[Bytes]) {
    put_length(out, names.len());
    names.iter().for_each(|name| put_bytes(out, name));
}

fn put_stat(out: &mut BytesMut, stat: &ZnodeStat) {
    out.put_u64(stat.czxid.get());
    out.put_u64(stat.mzxid.get());
    out.put_u64(stat.ctime_ms);
    out.put_u64(stat.mtime_ms);
    out.put_i32(stat.version);
    out.put_i32(stat.cversion);
    out.put_i32(stat.aversion);
    out.put_u64(stat.ephemeral_owner.get());
    out.put_u32(stat.data_length);
    out.put_u32(stat.num_children);
    out.put_u64(stat.pzxid.get());
}
