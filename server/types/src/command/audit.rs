//! Names for the audit log: commands and queries that belong to no subject, and the objects that they refer to.

use crate::audit::{AuditedNames, AuditedOperation};
use crate::command::{
    AlarmKind, Command, InvitationOp, KeyRange, KvOp, KvTxn, OpenSession, Query, TokenScope,
};
use crate::ids::SessionId;
use crate::{match_command, match_query};

impl Command {
    /// Name and category of the operation in the audit log; `None` if only the server itself proposes it.
    pub fn audited_operation(&self) -> Option<AuditedOperation> {
        let usage = |name| Some(AuditedOperation::usage(name));
        let administration = |name| Some(AuditedOperation::administration(name));
        match_command!(self, op => op.audited_operation(), {
            Self::Txn(txn) => usage(txn.audited_name()),
            Self::Compact { .. } => administration("compact"),
            Self::OpenSession(_) => usage("open_session"),
            Self::CloseSession { .. } => usage("close_session"),
            Self::UpdateMember { .. } => administration("update_member"),
            Self::SetAlarm { raised: true, .. } => administration("raise_alarm"),
            Self::SetAlarm { raised: false, .. } => administration("disarm_alarm"),
            Self::SetDowngrade { target } if target.is_empty() => administration("resume_upgrade"),
            Self::SetDowngrade { .. } => administration("hold_upgrade"),
            Self::TouchSessions { .. }
            | Self::ExpireSessions { .. }
            | Self::PublishMember { .. }
            | Self::RaiseReleaseLevel { .. }
            | Self::CheckDigest { .. } => None,
        })
    }

    /// Adds the objects that the command refers to.
    pub fn add_audited_names(&self, names: &mut AuditedNames) {
        match_command!(self, op => op.add_audited_names(names), {
            Self::Txn(txn) => txn.add_audited_names(names),
            Self::Compact { revision } => names.text_if_any("revision", &revision.to_string()),
            Self::CloseSession { session } => names.session(*session),
            Self::OpenSession(OpenSession { id, .. }) => {
                if *id != SessionId(0) {
                    names.session(*id);
                }
            }
            Self::UpdateMember { node, peer_urls } => {
                names.member(*node);
                peer_urls.iter().for_each(|url| names.text_if_any("peer_url", url));
            }
            Self::SetAlarm { alarm, .. } => {
                let kind = match alarm.kind {
                    AlarmKind::NoSpace => "no_space",
                    AlarmKind::Corrupt => "corrupt",
                };
                names.text_if_any("alarm", kind);
                names.member(alarm.node);
            }
            Self::SetDowngrade { target } => names.text_if_any("target", target),
            Self::TouchSessions { .. }
            | Self::ExpireSessions { .. }
            | Self::PublishMember { .. }
            | Self::RaiseReleaseLevel { .. }
            | Self::CheckDigest { .. } => {}
        });
    }
}

impl Query {
    /// Name and category of the operation in the audit log; `None` if the query needs no permission.
    pub fn audited_operation(&self) -> Option<AuditedOperation> {
        let usage = |name| Some(AuditedOperation::usage(name));
        match_query!(self, query => query.audited_operation(), {
            Self::Range(_) | Self::ReadTxn(_) => usage("read"),
            Self::KeyHistory(_) | Self::RevisionAt { .. } | Self::History { .. } | Self::Previous { .. } => usage("read_history"),
            Self::Session { .. } | Self::Attached { .. } | Self::Sessions { .. } => usage("read_session"),
            Self::Outcome { .. } => usage("read_outcome"),
            Self::CheckToken(_) => usage("check_token"),
            Self::Invitations => usage("read_invitations"),
            Self::LongestHold => usage("read_session"),
            // Clients read the members first, and log in only if a member asks for it.
            Self::Members | Self::Conditions | Self::Sites => None,
        })
    }

    /// Adds the objects that the query refers to.
    pub fn add_audited_names(&self, names: &mut AuditedNames) {
        match_query!(self, query => query.add_audited_names(names), {
            Self::Range(query) => names.keys(&query.range),
            Self::ReadTxn(txn) => txn.add_audited_names(names),
            Self::KeyHistory(query) => names.keys(&query.range),
            Self::RevisionAt { range, .. } => names.keys(range),
            Self::Session { session, .. } | Self::Attached { session, .. } => names.session(*session),
            Self::CheckToken(guard) => guard.scope.add_audited_name(names),
            Self::Sessions { .. }
            | Self::Outcome { .. }
            | Self::Members
            | Self::Conditions
            | Self::Invitations
            | Self::Sites
            | Self::LongestHold
            | Self::History { .. }
            | Self::Previous { .. } => {}
        });
    }
}

impl KvTxn {
    /// Name in the audit log. A transaction with a single operation is named after that operation.
    fn audited_name(&self) -> &'static str {
        match (self.compare.as_slice(), self.then.as_slice(), self.otherwise.as_slice()) {
            ([], [KvOp::Put(_) | KvOp::PutSequential { .. } | KvOp::Update { .. }], []) => "put",
            ([], [KvOp::Delete { .. }], []) => "delete",
            ([], [KvOp::Range(_)], []) => "read",
            _ => "transaction",
        }
    }

    fn add_audited_names(&self, names: &mut AuditedNames) {
        self.compare.iter().for_each(|compare| names.keys(&compare.range));
        for op in self.then.iter().chain(&self.otherwise) {
            match op {
                KvOp::Range(query) => names.keys(&query.range),
                KvOp::Put(put) => names.key(&put.key),
                KvOp::Delete { range, .. } => names.keys(range),
                KvOp::Txn(txn) => txn.add_audited_names(names),
                KvOp::Update { key, .. } => names.key(key),
                KvOp::PutSequential { prefix, .. } => names.keys(&KeyRange::prefix(prefix)),
            }
        }
    }
}

impl TokenScope {
    fn add_audited_name(&self, names: &mut AuditedNames) {
        match self {
            Self::Key(key) => names.key(key),
            Self::Node(path) => names.text("node", path),
            Self::Lock(name) | Self::Election(name) => names.text("lock", name),
            Self::Shard { pool, .. } => names.text("pool", pool),
        }
    }
}

impl InvitationOp {
    /// Name and category of the operation in the audit log; `None` if only the server itself proposes it.
    pub fn audited_operation(&self) -> Option<AuditedOperation> {
        Some(AuditedOperation::administration(match self {
            Self::Invite(_) => "invite_member",
            Self::Withdraw { .. } => "withdraw_invitation",
            Self::Forget => return None,
        }))
    }

    /// Adds the objects that the operation refers to.
    pub fn add_audited_names(&self, names: &mut AuditedNames) {
        match self {
            Self::Invite(invite) => names.new_member(&invite.name, &invite.peer_urls),
            Self::Withdraw { name } => names.text_if_any("member_name", name),
            Self::Forget => {}
        }
    }
}
