//! Decoding of the requests that follow the handshake.

use crate::login::SaslStep;
use crate::response::code;
use bytes::Bytes;
use oarlock_node::core::request::{ZnodePart, ZnodeRead, ZnodeRequest, ZnodeWatch};
use oarlock_types::tree::acl::{self, AclEntry};
use oarlock_types::tree::jute::{JuteReader, MalformedJute};
use oarlock_types::tree::path::ROOT;
use oarlock_types::tree::{CreateZnode, TreeOp, ZnodeKind};
use oarlock_types::{Revision, SessionId};

/// Numbers of the operations.
pub(crate) mod opcode {
    pub(crate) const CREATE: i32 = 1;
    pub(crate) const DELETE: i32 = 2;
    pub(crate) const EXISTS: i32 = 3;
    pub(crate) const GET_DATA: i32 = 4;
    pub(crate) const SET_DATA: i32 = 5;
    pub(crate) const GET_ACL: i32 = 6;
    pub(crate) const SET_ACL: i32 = 7;
    pub(crate) const GET_CHILDREN: i32 = 8;
    pub(crate) const SYNC: i32 = 9;
    pub(crate) const PING: i32 = 11;
    pub(crate) const GET_CHILDREN2: i32 = 12;
    pub(crate) const CHECK: i32 = 13;
    pub(crate) const MULTI: i32 = 14;
    pub(crate) const CREATE2: i32 = 15;
    pub(crate) const RECONFIG: i32 = 16;
    pub(crate) const CHECK_WATCHES: i32 = 17;
    pub(crate) const REMOVE_WATCHES: i32 = 18;
    pub(crate) const CREATE_CONTAINER: i32 = 19;
    pub(crate) const CREATE_TTL: i32 = 21;
    pub(crate) const MULTI_READ: i32 = 22;
    pub(crate) const AUTH: i32 = 100;
    pub(crate) const SET_WATCHES: i32 = 101;
    pub(crate) const SASL: i32 = 102;
    pub(crate) const GET_EPHEMERALS: i32 = 103;
    pub(crate) const GET_ALL_CHILDREN_NUMBER: i32 = 104;
    pub(crate) const SET_WATCHES2: i32 = 105;
    pub(crate) const ADD_WATCH: i32 = 106;
    pub(crate) const WHO_AM_I: i32 = 107;
    pub(crate) const CONNECT: i32 = -10;
    pub(crate) const CLOSE: i32 = -11;
    /// Type of a failed operation in the reply to a multi.
    pub(crate) const ERROR: i32 = -1;
}

/// The xid of the reply to a ping.
const PING_XID: i32 = -2;
/// Kind for a create whose flags do not fit. The state rejects it, in a multi only after the operations before it.
const INVALID_KIND: ZnodeKind = ZnodeKind::Ttl(0);

/// A decoded request.
#[derive(Clone, Debug)]
pub(crate) struct ZooKeeperRequest {
    /// The client's number of the request, which the reply repeats.
    pub(crate) xid: i32,
    pub(crate) opcode: i32,
    pub(crate) work: RequestWork,
}

/// The work that a request needs.
#[derive(Clone, Debug)]
pub(crate) enum RequestWork {
    /// Wait until this member has everything that was committed, because the client has seen more than it has.
    CatchUp,
    /// Open the session, or reattach to it.
    Connect,
    /// Change znodes.
    Write(TreeOp),
    /// End the session.
    Close,
    /// Read or watch znodes.
    Znodes(ZnodeRequest),
    /// Wait until this member has everything that was committed, and repeat this path.
    Sync(Bytes),
    /// Log in with a scheme and credentials.
    Auth { scheme: Bytes, credentials: Bytes },
    /// Take a step of a login by SASL.
    Sasl(Bytes),
    /// Take such a step, whose Kerberos token was checked.
    KerberosStep(Result<SaslStep, String>),
    /// Tell the member of a new identity, and reply with this token.
    LoggedIn(Option<Bytes>),
    /// List the connection's identities.
    WhoAmI,
    /// Reply with this error code, which is zero for a ping or an empty multi.
    Answer(i32),
}

impl ZooKeeperRequest {
    /// Decodes a frame of a client with this session.
    pub(crate) fn decode(frame: Bytes, session: SessionId) -> Result<Self, MalformedJute> {
        let reader = &mut JuteReader::new(frame);
        let xid = reader.int()?;
        let opcode = reader.int()?;
        let work = if let Some(op) = write(reader, opcode, session)? {
            RequestWork::Write(op)
        } else if let Some(read) = read(reader, opcode)? {
            // All other reads of an invalid path find no znode.
            if opcode == opcode::EXISTS && read.path.contains(&0) {
                RequestWork::Answer(code::BAD_ARGUMENTS)
            } else {
                RequestWork::Znodes(ZnodeRequest::Read(read))
            }
        } else {
            other_work(reader, opcode, session)?
        };
        Ok(Self { xid: if opcode == opcode::PING { PING_XID } else { xid }, opcode, work })
    }
}

/// Decodes a change of one znode; `None` if the operation is of another kind.
fn write(reader: &mut JuteReader, opcode: i32, session: SessionId) -> Result<Option<TreeOp>, MalformedJute> {
    Ok(Some(match opcode {
        opcode::CREATE | opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => {
            let (create, flags, ttl_ms) = create_fields(reader, opcode)?;
            TreeOp::Create(CreateZnode { kind: kind(opcode, flags, ttl_ms, session), ..create })
        }
        opcode::DELETE => TreeOp::Delete { path: reader.bytes()?, version: reader.int()? },
        opcode::SET_DATA => {
            let path = reader.bytes()?;
            let data = reader.nullable()?;
            TreeOp::SetData {
                path,
                is_null: data.is_none(),
                data: data.unwrap_or_default(),
                version: reader.int()?,
            }
        }
        opcode::SET_ACL => {
            TreeOp::SetAcl { path: reader.bytes()?, acl: access_list(reader)?, version: reader.int()? }
        }
        _ => return Ok(None),
    }))
}

/// Decodes an operation of a multi; `None` if it must not be in one. The flags of a create count for more here than its
/// opcode, because some clients send the first opcode for every kind of znode.
fn multi_step(
    reader: &mut JuteReader,
    opcode: i32,
    session: SessionId,
) -> Result<Option<TreeOp>, MalformedJute> {
    match opcode {
        opcode::CREATE | opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => {
            let (create, flags, ttl_ms) = create_fields(reader, opcode)?;
            let opcode = match (opcode, flags) {
                (_, 4) => opcode::CREATE_CONTAINER,
                (opcode::CREATE_TTL, 0..=3) => opcode::CREATE,
                (opcode::CREATE_TTL, _) | (_, 0..=3) => opcode,
                _ => return Ok(None),
            };
            let kind = kind(opcode, flags, ttl_ms, session);
            Ok(Some(TreeOp::Create(CreateZnode { kind, want_stat: opcode != opcode::CREATE, ..create })))
        }
        opcode::CHECK => Ok(Some(TreeOp::Check { path: reader.bytes()?, version: reader.int()? })),
        opcode::DELETE | opcode::SET_DATA => write(reader, opcode, session),
        _ => Ok(None),
    }
}

/// Decodes a create, as if its znode were persistent. Also returns its flags and its time to live.
fn create_fields(reader: &mut JuteReader, opcode: i32) -> Result<(CreateZnode, i32, u64), MalformedJute> {
    let path = reader.bytes()?;
    let data = reader.nullable()?;
    let acl = access_list(reader)?;
    let flags = reader.int()?;
    let ttl_ms = if opcode == opcode::CREATE_TTL { reader.long()?.try_into().unwrap_or(0) } else { 0 };
    let create = CreateZnode {
        path,
        is_null: data.is_none(),
        data: data.unwrap_or_default(),
        acl,
        kind: ZnodeKind::Persistent,
        sequential: matches!(flags, 2 | 3 | 6),
        want_stat: opcode != opcode::CREATE,
    };
    Ok((create, flags, ttl_ms))
}

/// Returns the kind of a new znode. The flags are 0 for persistent, 1 for ephemeral, 2 and 3 for the same with a number,
/// 4 for a container, 5 for a time to live, and 6 for the same with a number.
const fn kind(opcode: i32, flags: i32, ttl_ms: u64, session: SessionId) -> ZnodeKind {
    match (opcode, flags) {
        (opcode::CREATE_TTL, 5 | 6) => ZnodeKind::Ttl(ttl_ms),
        (opcode::CREATE_TTL, _) => INVALID_KIND,
        (opcode::CREATE_CONTAINER, 0..=4) => ZnodeKind::Container,
        (_, 0 | 2 | 4) => ZnodeKind::Persistent,
        (_, 1 | 3) => ZnodeKind::Ephemeral(session),
        _ => INVALID_KIND,
    }
}

fn access_list(reader: &mut JuteReader) -> Result<Bytes, MalformedJute> {
    Ok(acl::encode(&reader.list(AclEntry::read)?))
}

/// Decodes a read of one znode; `None` if the operation is of another kind. The empty path names the root.
fn read(reader: &mut JuteReader, opcode: i32) -> Result<Option<ZnodeRead>, MalformedJute> {
    let part = match opcode {
        opcode::EXISTS => ZnodePart::Stat,
        opcode::GET_DATA => ZnodePart::Data,
        opcode::GET_ACL => ZnodePart::Acl,
        opcode::GET_CHILDREN | opcode::GET_CHILDREN2 => ZnodePart::Children,
        opcode::GET_ALL_CHILDREN_NUMBER => ZnodePart::DescendantCount,
        _ => return Ok(None),
    };
    let path = Some(reader.bytes()?).filter(|path| !path.is_empty()).unwrap_or(Bytes::from_static(ROOT));
    let has_flag = !matches!(part, ZnodePart::Acl | ZnodePart::DescendantCount);
    Ok(Some(ZnodeRead { part, path, watch: has_flag && reader.flag()? }))
}

fn other_work(
    reader: &mut JuteReader,
    opcode: i32,
    session: SessionId,
) -> Result<RequestWork, MalformedJute> {
    Ok(match opcode {
        opcode::MULTI => {
            let step = |reader: &mut JuteReader, opcode| multi_step(reader, opcode, session);
            multi(reader, step, |ops| RequestWork::Write(TreeOp::Multi(ops)))?
        }
        opcode::MULTI_READ => {
            let step = |reader: &mut JuteReader, opcode| match opcode {
                opcode::GET_DATA | opcode::GET_CHILDREN => read(reader, opcode),
                _ => Ok(None),
            };
            multi(reader, step, |reads| RequestWork::Znodes(ZnodeRequest::MultiRead(reads)))?
        }
        opcode::SET_WATCHES | opcode::SET_WATCHES2 => RequestWork::Znodes(set_watches(reader, opcode)?),
        opcode::ADD_WATCH | opcode::CHECK_WATCHES | opcode::REMOVE_WATCHES => {
            let request = watch_request(opcode, reader.bytes()?, reader.int()?);
            request.map_or(RequestWork::Answer(code::MARSHALLING_ERROR), RequestWork::Znodes)
        }
        opcode::GET_EPHEMERALS => {
            let prefix = reader.bytes()?;
            let is_all = matches!(prefix.trim_ascii(), b"" | b"/");
            RequestWork::Znodes(ZnodeRequest::Ephemerals {
                prefix: if is_all { Bytes::new() } else { prefix },
            })
        }
        opcode::SYNC => RequestWork::Sync(reader.bytes()?),
        opcode::AUTH => {
            let _type = reader.int()?;
            RequestWork::Auth { scheme: reader.bytes()?, credentials: reader.bytes()? }
        }
        opcode::SASL => RequestWork::Sasl(reader.bytes()?),
        opcode::WHO_AM_I => RequestWork::WhoAmI,
        opcode::PING => RequestWork::Answer(code::OK),
        opcode::CLOSE => RequestWork::Close,
        opcode::RECONFIG => RequestWork::Answer(code::RECONFIG_DISABLED),
        _ => RequestWork::Answer(code::UNIMPLEMENTED),
    })
}

/// Decodes the steps of a multi or a multi-read. `step` returns `None` for an operation that must not be in it.
fn multi<T>(
    reader: &mut JuteReader,
    step: impl Fn(&mut JuteReader, i32) -> Result<Option<T>, MalformedJute>,
    work: impl Fn(Vec<T>) -> RequestWork,
) -> Result<RequestWork, MalformedJute> {
    let mut steps = Vec::new();
    loop {
        let opcode = reader.int()?;
        let is_end = reader.flag()?;
        let _error = reader.int()?;
        if is_end {
            return Ok(if steps.is_empty() { RequestWork::Answer(code::OK) } else { work(steps) });
        }
        match step(reader, opcode)? {
            Some(step) => steps.push(step),
            None => return Ok(RequestWork::Answer(code::MARSHALLING_ERROR)),
        }
    }
}

fn set_watches(reader: &mut JuteReader, opcode: i32) -> Result<ZnodeRequest, MalformedJute> {
    use ZnodeWatch::{Children, Creation, Data, Persistent, Recursive};
    let seen = Revision(reader.long()?.try_into().unwrap_or(0));
    let lists: &[_] = match opcode {
        opcode::SET_WATCHES => &[Data, Creation, Children],
        _ => &[Data, Creation, Children, Persistent, Recursive],
    };
    let mut watches = Vec::new();
    for watch in lists {
        watches.extend(reader.list(JuteReader::bytes)?.into_iter().map(|path| (*watch, path)));
    }
    Ok(ZnodeRequest::SetWatches { seen, watches })
}

/// Returns the request to add, check or remove a watch; `None` if the number names no kind of watch.
fn watch_request(opcode: i32, path: Bytes, number: i32) -> Option<ZnodeRequest> {
    if opcode == opcode::ADD_WATCH {
        return match number {
            0 => Some(ZnodeRequest::AddWatch(ZnodeWatch::Persistent, path)),
            1 => Some(ZnodeRequest::AddWatch(ZnodeWatch::Recursive, path)),
            _ => None,
        };
    }
    let watch = match number {
        1 => Some(ZnodeWatch::Children),
        2 => Some(ZnodeWatch::Data),
        3 => None,
        4 => Some(ZnodeWatch::Persistent),
        5 => Some(ZnodeWatch::Recursive),
        _ => return None,
    };
    Some(match opcode {
        opcode::CHECK_WATCHES => ZnodeRequest::CheckWatch(watch, path),
        _ => ZnodeRequest::RemoveWatch(watch, path),
    })
}
