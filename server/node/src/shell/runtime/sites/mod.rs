//! Operators' orders on sites, carried between members. [`crate::core::sites`] makes the decisions.
//!
//! | file | holds |
//! | --- | --- |
//! | `survey` | reports of other members, and the search for later timelines |
//! | `orders` | orders that this member takes |
//! | `operations` | switchover, failover and return, on the member that an operator has asked |
//! | `former_members` | members that a failover has removed |

mod former_members;
mod operations;
mod orders;
mod survey;

pub use former_members::FormerMemberCondition;

use crate::core::request::{MemberReply, MemberRequest, MemberStatus, Refusal};
use crate::core::sites::{FailoverOrder, SiteReport};
use crate::shell::handle::Handle;
use crate::shell::peer::HandshakeIdentity;
use oarlock_types::{Caller, MemberId};
use slog::Logger;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Instant;
use tokio::sync::Mutex;

/// Carries out operators' orders on sites. The caller must check the operator's permission.
pub struct SiteOperations {
    handle: Handle,
    local: HandshakeIdentity,
    data_dir: PathBuf,
    logger: Logger,
    /// The last order to begin a timeline that is in the data directory. Locked while an order is stored.
    order: Mutex<Option<FailoverOrder>>,
    /// Time at which the member ends, to carry out an order at its next start.
    restart_at: OnceLock<Instant>,
    /// Conditions of the members of other timelines that have answered the latest question.
    former_conditions: std::sync::Mutex<BTreeMap<MemberId, FormerMemberCondition>>,
}

impl SiteOperations {
    pub(super) fn new(
        handle: &Handle,
        local: &HandshakeIdentity,
        data_dir: &Path,
        order: Option<FailoverOrder>,
        logger: &Logger,
    ) -> Self {
        Self {
            handle: handle.clone(),
            local: local.clone(),
            data_dir: data_dir.to_owned(),
            logger: logger.clone(),
            order: Mutex::new(order),
            restart_at: OnceLock::new(),
            former_conditions: std::sync::Mutex::default(),
        }
    }

    /// Returns true once the member must restart.
    pub(super) fn must_restart(&self) -> bool {
        self.restart_at.get().is_some_and(|at| *at <= Instant::now())
    }

    async fn member_status(&self) -> Result<MemberStatus, Refusal> {
        match self.handle.call_as(&Caller::Server, MemberRequest::Status).await? {
            MemberReply::Status(status) => Ok(*status),
            _ => unreachable!("the reply to a request for the status is a status"),
        }
    }

    /// Creates this member's report. It includes an order that is stored but not carried out yet.
    async fn own_report(&self) -> Result<SiteReport, Refusal> {
        let mut status = self.member_status().await?;
        status.sites.told_timeline = self.handle.site_status().told_timeline;
        let stored = self.order.lock().await.clone();
        status.sites.order = stored.and_then(|order| order.pending_for(&status.sites.record));
        Ok(SiteReport::of(&status))
    }
}

fn refused(what: String) -> Refusal {
    Refusal::Invalid { what }
}
