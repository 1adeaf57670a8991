//! Corrects the errors of commands that only read. The client and the server word each error for a write, because they
//! do not know what the whole command does.

use crate::args::{
    AuthVerb, BarrierVerb, ElectVerb, LockVerb, MemberVerb, MonitorVerb, NameVerb, PoolVerb, QueueVerb,
    QuotaVerb, RunbookVerb, ServiceVerb, SessionVerb, SiteVerb, SnapshotVerb, Verb,
};
use crate::error::CommandError;
use oarlock_client::Error;
use oarlock_client::wire::ErrorCode;

/// The server's advice for the records of jobs, which suits a runner of jobs.
const WRITE_JOBS: [&str; 2] = [" readwrite /oarlock/once/", " readwrite '/oarlock/once/"];
/// Start of the server's advice in a refusal.
const ADVICE: &str = "To allow it";

/// A command that changes nothing in the cluster.
pub struct ReadOnlyCommand {
    /// For a list of everything, an example of a shorter list.
    narrower: Option<&'static str>,
}

impl ReadOnlyCommand {
    /// Returns `None` if the verb may write.
    pub fn of(verb: &Verb) -> Option<Self> {
        let list = |prefix_is_empty: bool, example| prefix_is_empty.then_some(example);
        let narrower = match verb {
            Verb::Ls(ls) => list(ls.prefix.0.is_empty(), "ls /app/"),
            Verb::Once(once) if once.list => {
                list(once.name.as_ref().is_none_or(String::is_empty), "once --list app/")
            }
            Verb::Pool(PoolVerb::Ls { prefix }) => list(prefix.is_empty(), "pool ls /app/"),
            // `lock ls` also lists elections.
            Verb::Elect(ElectVerb::Ls { name }) => list(name.is_none(), "lock ls /app/"),
            Verb::Lock(lock) => match &lock.verb {
                Some(LockVerb::Ls { prefix, .. }) => list(prefix.is_empty(), "lock ls /app/"),
                Some(LockVerb::Why { .. }) => None,
                _ => return None,
            },

            // These only read in some of their forms.
            Verb::Restore(restore) if restore.dry_run => None,
            Verb::Import(import) if import.dry_run => None,
            Verb::Delete(delete) if delete.dry_run => None,
            Verb::Upgrade(upgrade) if upgrade.verb.is_none() => None,

            // These always only read.
            Verb::Get(_)
            | Verb::Watch(_)
            | Verb::History(_)
            | Verb::Export(_)
            | Verb::Render(_)
            | Verb::Status(_)
            | Verb::Doctor(_)
            | Verb::Auth(AuthVerb::Status | AuthVerb::Users | AuthVerb::Roles | AuthVerb::Explain { .. })
            | Verb::Barrier(BarrierVerb::Ls { .. } | BarrierVerb::Wait { .. })
            | Verb::Elect(ElectVerb::Leader { .. } | ElectVerb::Observe { .. })
            | Verb::Member(MemberVerb::Ls | MemberVerb::Invitations)
            | Verb::Monitor(MonitorVerb::Status)
            | Verb::Name(NameVerb::Ls)
            | Verb::Pool(
                PoolVerb::Status { .. }
                | PoolVerb::Plan(_)
                | PoolVerb::Explain { .. }
                | PoolVerb::Routes { .. },
            )
            | Verb::Queue(QueueVerb::Ls { .. } | QueueVerb::Stats { .. })
            | Verb::Quota(QuotaVerb::Ls)
            | Verb::Runbook(RunbookVerb::Status(_))
            | Verb::Service(ServiceVerb::Ls | ServiceVerb::Resolve(_) | ServiceVerb::Watch { .. })
            | Verb::Session(SessionVerb::Get { .. } | SessionVerb::Ls { .. })
            | Verb::Site(SiteVerb::Status)
            | Verb::Snapshot(SnapshotVerb::Save { .. }) => None,
            _ => return None,
        };
        Some(Self { narrower })
    }

    /// Removes the doubt whether something has happened, and advises no more permission than the read needs.
    pub fn correct(&self, failure: &mut CommandError) {
        let CommandError::Client(error) = failure else { return };
        match error {
            Error::Unknown { message } => {
                let cause = message.split("; it may have happened").next().unwrap_or_default();
                let message = format!("{cause}; nothing was changed");
                *error = Error::NotProposed { code: ErrorCode::Unavailable, message };
            }
            Error::Rejected { code: ErrorCode::PermissionDenied, message, .. } => {
                for advice in WRITE_JOBS {
                    *message = message.replace(advice, &advice.replace("readwrite", "read"));
                }
                if let Some(example) = self.narrower {
                    let own =
                        format!("To list your own, name their prefix, as in `oarlock {example}`. {ADVICE}");
                    *message = message.replacen(ADVICE, &own, 1);
                }
            }
            _ => {}
        }
    }
}
