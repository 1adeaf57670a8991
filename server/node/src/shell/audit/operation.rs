//! Name and category of each request in the audit log. Commands and queries define their own, in `oarlock-types`.

use crate::core::request::{AdminRequest, MemberRequest};
use oarlock_types::Command;
use oarlock_types::audit::AuditedOperation;

/// Name of the operation in which an invited member joins the cluster.
pub(super) const JOIN: &str = "join";

/// Returns name and category of a request in the audit log. `None` if the request needs no permission.
pub(super) fn of(ask: &MemberRequest) -> Option<AuditedOperation> {
    Some(match ask {
        MemberRequest::Write(write) => return write.command.audited_operation(),
        MemberRequest::Read { query, .. } => return query.audited_operation(),
        MemberRequest::KeepAlive { .. } | MemberRequest::RenewLease { .. } => {
            AuditedOperation::usage("keep_session_alive")
        }
        MemberRequest::SessionTimeLeft { .. } => AuditedOperation::usage("read_session"),
        MemberRequest::Watch(_) => AuditedOperation::usage("watch"),
        MemberRequest::Znodes(request) => AuditedOperation::usage(request.audited_name()?),
        MemberRequest::Admin(admin) => AuditedOperation::administration(match admin {
            AdminRequest::AddMember { .. } => "add_member",
            AdminRequest::Join(_) => JOIN,
            AdminRequest::RemoveMember(_) => "remove_member",
            AdminRequest::ReplaceMember { .. } => "replace_member",
            AdminRequest::Switchover { .. } => "move_votes",
            AdminRequest::PromoteMember(_) => "promote_member",
            AdminRequest::MoveLeader(_) => "move_leader",
        }),
        MemberRequest::CancelWatch
        | MemberRequest::WatchProgress
        | MemberRequest::ConnProgress
        | MemberRequest::Status => return None,
    })
}

/// Returns true if the access list of a znode can forbid the request, which happens without authentication, too.
pub(super) fn is_subject_to_acls(ask: &MemberRequest) -> bool {
    match ask {
        MemberRequest::Write(write) => matches!(write.command, Command::ZooKeeper(_)),
        other => matches!(other, MemberRequest::Znodes(_)),
    }
}
