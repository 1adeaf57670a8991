//! The audit log: records which users did what, as one JSON line for each operation.
//!
//! The member's [handle](crate::shell::handle), through which all APIs send their requests, [records](Audit::begin) each
//! request and its outcome. The log contains the parsed operations instead of URLs, which can be written in many ways.
//! Failures before that point, such as a wrong password, are recorded by the `Authenticator` of the APIs. Requests never
//! wait for the disk: a separate thread writes the lines. If its queue is full, lines are lost and counted.
//!
//! | file | contents |
//! | --- | --- |
//! | [`operation`] | name of each operation, and whether it is always recorded |
//! | [`names`] | keys, users and other objects of a request |
//! | [`record`] | format of a line |
//! | [`file`] | output file |

mod file;
pub(crate) mod names;
mod operation;
mod record;

use self::file::{AuditOutput, AuditTarget};
use self::record::{AuditEvent, AuditOutcome, AuditRecord, LoginMethod};
use crate::core::request::{InvitedMember, MemberReply, MemberRequest, Refusal, RequestResult};
use bytes::Bytes;
use oarlock_base::config::Auditing;
use oarlock_types::audit::{AuditedNames, AuditedOperation, AuditedPrefixes};
use oarlock_types::command::QueryReply;
use oarlock_types::tree::{TreeRejection, TreeReply};
use oarlock_types::{Caller, Rejection, Revision};
use slog::Logger;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, SystemTime};

/// Maximum number of lines that wait for the disk. Lines are short, because long names are cut.
const LINES_WAITING: usize = 8_192;
/// Number of waiting lines from which on lines about normal use are lost. The rest of the queue is kept for records of
/// administration, so that many refused requests cannot displace them.
const USE_LINES_WAITING: usize = LINES_WAITING / 2;
/// Maximum time for which a shutdown waits until all lines are written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The audit log of a member.
pub struct Audit {
    /// Prefixes of keys and znodes. Every use of a matching one is recorded.
    listed: Arc<AuditedPrefixes>,
    queue: SyncSender<WriterCommand>,
    /// Number of lines in the queue.
    waiting: Arc<AtomicUsize>,
    /// Number of lines that were lost, because the queue was full or writing failed.
    lost: Arc<AtomicU64>,
    reopens: Arc<AtomicBool>,
}

/// Command for the writing thread.
enum WriterCommand {
    Write(Box<AuditRecord>),
    /// Confirm that all earlier lines are written.
    Flush(SyncSender<()>),
}

/// Data for the audit log about a request that has no result yet.
pub struct PendingRecord {
    log: Arc<Audit>,
    who: Caller,
    address: Option<IpAddr>,
    operation: &'static str,
    names: AuditedNames,
    is_administration: bool,
    /// True if the request is recorded whatever its result is. Otherwise it is recorded only if its caller has no
    /// permission.
    is_recorded: bool,
}

impl Audit {
    /// Opens the log and starts its thread.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn open(options: &Auditing, logger: &Logger) -> io::Result<Arc<Self>> {
        let (queue, orders) = sync_channel(LINES_WAITING);
        let (reopens, lost) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let waiting = Arc::<AtomicUsize>::default();
        let target = options.file.clone().map_or(AuditTarget::StandardError, AuditTarget::File);
        let out = AuditOutput::open(target, (reopens.clone(), lost.clone()), logger.clone())?;
        let left = waiting.clone();
        std::thread::Builder::new().name("audit".into()).spawn(move || write_all(&orders, &left, out))?;
        let prefixes = |texts: &[String]| texts.iter().map(|prefix| Bytes::from(prefix.clone())).collect();
        let listed =
            Arc::new(AuditedPrefixes { keys: prefixes(&options.keys), znodes: prefixes(&options.znodes) });
        Ok(Arc::new(Self { listed, queue, waiting, lost, reopens }))
    }

    /// Begins the record of a request. Returns `None` if no outcome of the request needs to be recorded. `has_login` is
    /// true if authentication is on.
    pub fn begin(
        self: &Arc<Self>,
        who: &Caller,
        address: Option<IpAddr>,
        has_login: bool,
        ask: &MemberRequest,
    ) -> Option<PendingRecord> {
        if *who == Caller::Server {
            return None;
        }
        let AuditedOperation { name: operation, is_administration } = operation::of(ask)?;
        let may_be_denied = has_login || operation::is_subject_to_acls(ask);
        let has_prefixes = !self.listed.keys.is_empty() || !self.listed.znodes.is_empty();
        if !is_administration && !may_be_denied && !has_prefixes {
            return None;
        }
        let names = names::of(ask, &self.listed);
        let is_recorded = is_administration || names.has_listed_name();
        let is_worth_it = is_recorded || may_be_denied;
        let (log, who) = (self.clone(), who.clone());
        is_worth_it.then_some(PendingRecord {
            log,
            who,
            address,
            operation,
            names,
            is_administration,
            is_recorded,
        })
    }

    /// Number of lines lost so far.
    pub fn lost_lines(&self) -> u64 {
        self.lost.load(Relaxed)
    }

    /// Records an administrative operation that is not a [`MemberRequest`], such as saving the state.
    pub fn record_administration(
        &self,
        who: &Caller,
        address: Option<IpAddr>,
        operation: &'static str,
        result: std::result::Result<(), &Refusal>,
    ) {
        let outcome = result.map_or_else(AuditOutcome::of, |()| AuditOutcome::Done(Revision(0)));
        let (who, names) = (who.clone(), AuditedNames::default());
        self.record(
            AuditEvent { proof: LoginMethod::of(&who), who, address, operation, names, outcome },
            LINES_WAITING,
        );
    }

    /// Begins the record of an order for a site, which is not a [`MemberRequest`]. It is recorded with any result.
    pub fn begin_order(
        self: &Arc<Self>,
        who: &Caller,
        address: Option<IpAddr>,
        operation: &'static str,
        names: AuditedNames,
    ) -> PendingRecord {
        let (log, who) = (self.clone(), who.clone());
        PendingRecord { log, who, address, operation, names, is_administration: true, is_recorded: true }
    }

    /// Records a successful or failed login with a password. `user` is `None` if no user has the given name. That name
    /// is not recorded, because it may be a password that was entered in the wrong field.
    pub fn login(
        &self,
        user: Option<&str>,
        address: Option<IpAddr>,
        result: std::result::Result<(), &Refusal>,
    ) {
        let outcome = result.map_or_else(AuditOutcome::of, |()| AuditOutcome::Done(Revision(0)));
        let who = user.map_or(Caller::Anonymous, |user| Caller::user(user, 0));
        let (proof, names) = (Some(LoginMethod::Password), AuditedNames::default());
        self.record(
            AuditEvent { who, proof, address, operation: "login", names, outcome },
            USE_LINES_WAITING,
        );
    }

    /// Records an invalid token.
    pub fn bad_token(&self, address: Option<IpAddr>, reason: String) {
        let (who, proof, names) = (Caller::Anonymous, Some(LoginMethod::Token), AuditedNames::default());
        let outcome = AuditOutcome::Refused(reason);
        self.record(
            AuditEvent { who, proof, address, operation: "show_token", names, outcome },
            USE_LINES_WAITING,
        );
    }

    /// Records a failed login of a ZooKeeper client. `who` is the user of its connection, which such logins never change.
    pub fn failed_zookeeper_login(&self, who: &Caller, address: Option<IpAddr>, scheme: &str) {
        let mut names = AuditedNames::default();
        names.text_if_any("scheme", scheme);
        let event = AuditEvent {
            who: who.clone(),
            proof: LoginMethod::of(who),
            address,
            operation: "zookeeper_login",
            names: names.copied(),
            outcome: AuditOutcome::Refused("authentication failed".to_owned()),
        };
        self.record(event, USE_LINES_WAITING);
    }

    /// Records an invitation that is invalid for the joining member.
    pub fn bad_invitation(&self, address: Option<IpAddr>, joining: &InvitedMember, reason: String) {
        let (who, proof, names) = (Caller::Anonymous, None, names::of_joining_member(joining).copied());
        let outcome = AuditOutcome::Refused(reason);
        self.record(
            AuditEvent { who, proof, address, operation: operation::JOIN, names, outcome },
            USE_LINES_WAITING,
        );
    }

    /// Requests a new file, because the old one may have been moved away.
    pub fn reopen(&self) {
        self.reopens.store(true, Relaxed);
    }

    /// Blocks until all earlier lines are written, or a timeout has passed.
    pub fn flush(&self) {
        let (done, told) = sync_channel(1);
        if self.queue.try_send(WriterCommand::Flush(done)).is_ok() {
            // After the timeout, the lines may still be written later.
            let _ = told.recv_timeout(FLUSH_TIMEOUT);
        }
    }

    /// Passes a line to the writing thread. The line is lost if `waiting_max` lines are waiting already.
    fn record(&self, entry: AuditEvent, waiting_max: usize) {
        let record = Box::new(AuditRecord { time: SystemTime::now(), entry });
        let has_room = self.waiting.fetch_add(1, Relaxed) < waiting_max;
        if !has_room || self.queue.try_send(WriterCommand::Write(record)).is_err() {
            self.waiting.fetch_sub(1, Relaxed);
            self.lost.fetch_add(1, Relaxed);
        }
    }
}

impl PendingRecord {
    /// Records the result of the request.
    pub fn finish(self, result: &RequestResult) {
        if let Some(denial) = denied_part(result) {
            return self.record(AuditOutcome::Refused(denial));
        }
        let is_recorded = match result {
            Ok(_) => self.is_recorded,
            Err(refusal) => self.is_recorded || lacks_right(refusal),
        };
        if !is_recorded {
            return;
        }
        self.record(match result {
            Ok(MemberReply::Written(reply)) => AuditOutcome::Done(reply.revision),
            Ok(MemberReply::Answer { revision, .. }) => AuditOutcome::Done(*revision),
            Ok(_) => AuditOutcome::Done(Revision(0)),
            Err(refusal) => AuditOutcome::of(refusal),
        });
    }

    /// Records that the connection ended before the request was answered.
    pub fn abandon(self) {
        if self.is_recorded {
            self.record(AuditOutcome::Unknown("its connection ended before it was answered".to_owned()));
        }
    }

    fn record(self, outcome: AuditOutcome) {
        let Self { log, who, address, operation, names, is_administration, is_recorded: _ } = self;
        let entry = AuditEvent {
            proof: LoginMethod::of(&who),
            who,
            address,
            operation,
            names: names.copied(),
            outcome,
        };
        log.record(entry, if is_administration { LINES_WAITING } else { USE_LINES_WAITING });
    }
}

/// Writes the lines of the queue until the log is closed.
fn write_all(orders: &Receiver<WriterCommand>, waiting: &AtomicUsize, mut out: AuditOutput) {
    // Number of lost lines that were already reported in the log.
    let mut told = 0;
    loop {
        match orders.recv_timeout(file::CHECK_INTERVAL) {
            Ok(WriterCommand::Write(record)) => {
                waiting.fetch_sub(1, Relaxed);
                let before = out.lost();
                let is_written = out.write(&record.line());
                if before > told && is_written {
                    out.write(&record::lost(SystemTime::now(), before - told));
                    told = before;
                }
            }
            Ok(WriterCommand::Flush(done)) => drop(done.send(())),
            Err(RecvTimeoutError::Timeout) => out.reopen_if_needed(),
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// Returns true if a request was refused because its caller has no valid login or no permission.
fn lacks_right(refusal: &Refusal) -> bool {
    match refusal {
        Refusal::Rejected(Rejection::Tree(rejection)) => is_denied_by_acl(rejection),
        Refusal::Rejected(rejection) => rejection.lacks_access(),
        _ => false,
    }
}

fn is_denied_by_acl(rejection: &TreeRejection) -> bool {
    match rejection {
        TreeRejection::Multi { error, .. } => is_denied_by_acl(error),
        other => matches!(other, TreeRejection::NoAuth { .. }),
    }
}

/// Returns the reason for the first read of a multi-read that an access list forbade. The request itself succeeds.
fn denied_part(result: &RequestResult) -> Option<String> {
    let Ok(MemberReply::Answer { answer: QueryReply::Tree(TreeReply::MultiRead(reads)), .. }) = result else {
        return None;
    };
    let mut rejections = reads.iter().filter_map(|read| read.as_ref().err());
    let denial = rejections.find(|rejection| is_denied_by_acl(rejection))?;
    Some(format!("in part: {denial}"))
}

#[cfg(test)]
mod tests;
