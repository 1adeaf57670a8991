//! The execution of one proposal: the order of its checks, and the function of each command.
//!
//! The order of the checks decides which outcome is stored, and the digest covers stored outcomes. So even where
//! another order would be just as safe, a change needs a release-level gate, or members of two releases diverge.

use crate::auth;
use crate::auth::access::Access;
use crate::cluster::{conditions, membership, sites};
use crate::history::compaction;
use crate::kv::txn;
use crate::machine::subjects::SubjectOp;
use crate::machine::{EntryExecution, guard};
use crate::session;
use crate::session::exactly_once::{self, ProposalAdmission};
use crate::test_assert;
use oarlock_types::auth::{AuthRejection, Caller};
use oarlock_types::command::{Command, CommandReply, CommandResult, Proposal, Rejection, ReplyBody};
use oarlock_types::event::UserName;
use oarlock_types::ids::{RequestId, SessionId};
use oarlock_types::level::{Gate, ReleaseLevel};
use oarlock_types::limits::REVISION_JUMP;
use oarlock_types::match_command;
use oarlock_types::site::{SiteRecord, Timeline};

/// The way in which a proposal is kept from being executed twice. It decides both how the proposal is admitted, and
/// where its outcome is remembered.
#[derive(Clone, Copy)]
enum Deduplication<'p> {
    /// The next write of a session whose window is cached, and so certainly new.
    CachedWindow(&'p RequestId),
    /// A command of a ZooKeeper client, whose writes must be numbered without gaps.
    ZooKeeperSequence,
    /// Any other proposal. Its request id or idempotency key, if it has one, is looked up in the state.
    StoredOutcomes,
}

impl<'p> Deduplication<'p> {
    /// Chooses the way for a proposal, and prepares the cache for it.
    fn prepare(execution: &mut EntryExecution<'_>, proposal: &'p Proposal) -> Self {
        // The cache must see every proposal: if it declines one, it writes back the records that this one may read.
        let is_cached =
            execution.window_cache.admit(&mut execution.overlay, proposal, execution.auth.enabled);
        test_assert!(
            !is_cached || matches!((&proposal.command, &proposal.request), (Command::Txn(_), Some(_))),
            "only numbered writes of keys are cached"
        );

        match (&proposal.command, &proposal.request) {
            (Command::ZooKeeper(_), _) => Self::ZooKeeperSequence,
            (_, Some(request)) if is_cached => Self::CachedWindow(request),
            _ => Self::StoredOutcomes,
        }
    }
}

/// Executes a proposal, or finds the outcome of its first execution. All changes of a rejected proposal are undone.
pub(super) fn execute(execution: &mut EntryExecution<'_>, proposal: &Proposal) -> CommandResult {
    // A rejection during a failover's pause or a freeze, or after another site has taken over, is not stored as the
    // outcome: a retry may succeed later, or at that site.
    sites::admit(&execution.sites, &proposal.command)?;
    if let Some(cause) = execution.freeze {
        conditions::admit_frozen(cause, &proposal.command)?;
    }

    // 0. The caller must exist, and may use only its own sessions and idempotency keys. Its other rights are determined
    //    here, too, but a repeated request gets its outcome even if the caller has lost them since.
    let view = crate::planted_bugs::view_of_permissions(&execution.overlay);
    let level = execution.overlay.counters.level;
    let access = Access::of(view, &execution.permission_indexes, level, &execution.auth, &proposal.caller)?;
    access.check_names(proposal)?;
    let permission = access.check_proposal(proposal);
    let owner = auth::owner(&execution.auth, &proposal.caller);

    // 1. A repeated request has no second effect, whatever the state is by now.
    // 2. The session of a write must still exist.
    let deduplication = Deduplication::prepare(execution, proposal);
    match deduplication {
        Deduplication::CachedWindow(_) => {}
        Deduplication::ZooKeeperSequence => session::zookeeper::take_turn(&mut execution.overlay, proposal)?,
        Deduplication::StoredOutcomes => match exactly_once::admit(&mut execution.overlay, proposal, owner) {
            // A denial is remembered without its explanation, so a caller that still lacks the permission gets a new one.
            ProposalAdmission::Repeated(Err(denial @ Rejection::Auth(AuthRejection::PermissionDenied))) => {
                return Err(permission.err().filter(Rejection::lacks_access).unwrap_or(denial));
            }
            ProposalAdmission::Repeated(outcome) => return outcome,
            // The proposal was not admitted, so this rejection is not remembered as its outcome.
            ProposalAdmission::Rejected(rejection) => return Err(rejection),
            ProposalAdmission::New => {}
        },
    }

    // `undo` returns to this point. It follows the admission, whose changes must outlast a rejection: the records
    // that the cache wrote back, and the number that a ZooKeeper write has used up.
    let session = proposal.request.map_or(SessionId(0), |request| request.session);
    execution.overlay.begin(session);
    if execution.auth.enabled && execution.overlay.counters.level.allows(Gate::EventUsers) {
        execution.overlay.note_users(user(&proposal.caller));
    }

    // A missing permission counts only now that the request is known to be new. A command may be rejected half-way,
    // and leaves the cleaning up to `undo`.
    let revision_before = execution.overlay.revision();
    let executed = permission.and_then(|()| execute_guarded(execution, proposal, owner));
    let outcome = executed.map(|body| reply(execution, body));
    if outcome.is_err() {
        execution.overlay.undo();
        test_assert!(execution.overlay.revision() == revision_before, "a rejection uses no revision");
    }

    // 5. The outcome is stored together with the effects, even if it is a rejection. So this follows `undo`.
    match deduplication {
        // ZooKeeper's clients never repeat a write.
        Deduplication::ZooKeeperSequence => {}
        Deduplication::CachedWindow(request) => {
            execution.window_cache.remember(&mut execution.overlay, request, &outcome)
        }
        Deduplication::StoredOutcomes => {
            exactly_once::remember(&mut execution.overlay, proposal, owner, &outcome)
        }
    }
    outcome
}

/// The user named by the events of a proposal.
fn user(caller: &Caller) -> Option<UserName> {
    caller.name().map(|name| name.to_owned().into())
}

fn execute_guarded(
    execution: &mut EntryExecution<'_>,
    proposal: &Proposal,
    owner: Option<&str>,
) -> Result<ReplyBody, Rejection> {
    // 3. All fencing tokens must be current.
    guard::all(&execution.overlay, &proposal.guards)?;

    // 4. The command is executed, and then the quotas are checked against its changes.
    let body = execute_command(execution, &proposal.command, owner)?;
    execution.quotas.charge(&mut execution.overlay, proposal.caller == Caller::Server)?;
    Ok(body)
}

fn execute_command(
    execution: &mut EntryExecution<'_>,
    command: &Command,
    owner: Option<&str>,
) -> Result<ReplyBody, Rejection> {
    let overlay = &mut execution.overlay;
    match_command!(command, op => op.execute(execution, owner), {
        Command::Txn(txn) => {
            // A scan made in advance only saves time: members with and without one must get the same result. Quotas
            // need each record that is removed.
            execution.removal_scan.take_if(|scan| execution.quotas.count_keys_of(scan.range()));
            Ok(ReplyBody::Txn(txn::execute(overlay, txn, &mut execution.removal_scan)?))
        }
        Command::Compact { revision } => {
            compaction::compact(&mut overlay.counters, *revision)?;
            Ok(ReplyBody::Done)
        }
        Command::OpenSession(open) => session::open(overlay, &execution.sites, open, owner),
        Command::CloseSession { session } => session::close(overlay, *session),
        Command::TouchSessions { sessions } => session::touch(overlay, sessions),
        Command::ExpireSessions { sessions } => session::expire(overlay, sessions),
        Command::PublishMember { node, name, client_urls, version } => {
            let members = membership::publish(overlay, *node, name, client_urls, version)?;
            execution.members = Some(members.clone());
            Ok(ReplyBody::Members(members))
        }
        Command::UpdateMember { node, peer_urls } => {
            let members = membership::update(overlay, *node, peer_urls)?;
            execution.members = Some(members.clone());
            Ok(ReplyBody::Members(members))
        }
        Command::SetAlarm { alarm, raised } => {
            let conditions = conditions::set_alarm(overlay, *alarm, *raised);
            execution.set_conditions(conditions);
            Ok(ReplyBody::Done)
        }
        Command::SetDowngrade { target } => {
            execution.conditions = Some(conditions::set_downgrade(overlay, target)?);
            Ok(ReplyBody::Done)
        }
        Command::RaiseReleaseLevel { level } => {
            raise_release_level(execution, *level);
            Ok(ReplyBody::Done)
        }
        Command::CheckDigest { index, digest } => {
            execution.digest_check = Some((*index, *digest));
            Ok(ReplyBody::Done)
        }
    })
}

fn raise_release_level(execution: &mut EntryExecution<'_>, level: ReleaseLevel) {
    assert!(
        level <= ReleaseLevel::KNOWN,
        "release level {level} is unknown, and its entry was read all the same"
    );

    // The level never falls, because the state may already hold records of the higher one.
    let before = execution.overlay.counters.level;
    execution.overlay.counters.level = before.max(level);
    execution.freeze = conditions::all(&execution.overlay).freeze(before.max(level));

    if level.allows(Gate::AnchoredRecovery) && !before.allows(Gate::AnchoredRecovery) {
        let anchor = Timeline::clear_of(execution.overlay.revision());
        execution.set_sites(SiteRecord { anchor, ..SiteRecord::clone(&execution.sites) });
    }

    // A cluster founded from a saved state of release 0.1 still has the token key of another cluster. Its
    // revision shows that. A cluster that reached such a revision by itself also gets a new key, and all users log in
    // once more.
    let opens_token_key_gate = level.allows(Gate::TokenKey) && !before.allows(Gate::TokenKey);
    if opens_token_key_gate && execution.overlay.revision().get() > REVISION_JUMP {
        auth::forget_key(&mut execution.overlay);
        execution.auth = auth::AuthSettings::load(&execution.overlay);
    }

    // A recovery or failover at a lower level has taken the auth revision back. That may be long ago, so the clients
    // keep their logins. But from now on, a new password or key ends those of the lost history, too.
    let revision = execution.overlay.revision();
    if level.allows(Gate::LostLogins) && !before.allows(Gate::LostLogins) && revision.get() > REVISION_JUMP {
        execution.auth = auth::skip_lost_revisions(&mut execution.overlay, revision, auth::EndedLogins::None);
    }
}

/// A reply with the state's present revision in its header.
pub(super) fn reply(execution: &EntryExecution<'_>, body: ReplyBody) -> CommandReply {
    CommandReply {
        revision: execution.overlay.revision(),
        index: execution.index,
        repeated: false,
        key_reused: false,
        body,
    }
}
