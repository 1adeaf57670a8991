//! Removes the facts that a caller may not see, and lists them as unchecked. The role `operator` permits neither
//! reading keys nor listing quotas.

use super::read_state;
use super::records::{PREFIXES, name, read_range};
use oarlock_findings::{RecordFacts, UncheckedPart};
use oarlock_node::core::request::Refusal;
use oarlock_node::shell::handle::Handle;
use oarlock_proto::records::jobs::JOBS_PREFIX;
use oarlock_types::auth::kind::ResourceKind;
use oarlock_types::auth::{AuthQuery, AuthReply, ROOT_ROLE};
use oarlock_types::command::{KeyRange, QueryReply, RangeQuery};
use oarlock_types::{Caller, Query};

/// Restricts the facts to those that the caller may see. The permissions are looked up instead of tried, so that the
/// audit log gets no refusals.
pub(super) async fn restrict(
    handle: &Handle,
    caller: &Caller,
    facts: &mut RecordFacts,
) -> Result<(), Refusal> {
    let Some(user) = caller.name().filter(|_| handle.auth_enabled()) else { return Ok(()) };
    for prefix in PREFIXES {
        let range = KeyRange::prefix(prefix.as_bytes());
        let reading = reading_roles(handle, user, ResourceKind::Key, &range).await?;
        if reading.iter().any(|role| role == ROOT_ROLE) {
            return Ok(());
        }
        if !reading.is_empty() {
            continue;
        }
        let is_below = |path: &str| format!("{path}/").starts_with(prefix);
        facts.stuck_work.retain(|work| !is_below(&work.root));
        facts.unchecked.retain(|part| !is_below(&part.subject));
        let first = RangeQuery { limit: 1, keys_only: true, ..RangeQuery::of(range) };
        if !read_range(handle, first).await?.records.is_empty() {
            let reason =
                format!("Its records were not checked: {user} may not read all keys below {prefix}.");
            facts.unchecked.push(UncheckedPart { subject: name(prefix), reason });
        }
    }
    // That a job fails is no secret: `/metrics` has it.
    if reading_roles(handle, user, ResourceKind::Key, &KeyRange::prefix(JOBS_PREFIX.as_bytes()))
        .await?
        .is_empty()
    {
        for job in &mut facts.jobs {
            job.name = None;
            job.problem = job.problem.take().map(|_| {
                format!("its name and the cause are shown only to those who may read {JOBS_PREFIX}")
            });
        }
    }
    if reading_roles(handle, user, ResourceKind::Pool, &KeyRange::prefix(b"")).await?.is_empty() {
        facts.blocked_pools.iter_mut().for_each(|pool| pool.name = None);
    }
    // The number of full quotas is no secret: `/metrics` has it.
    if !facts.full_quotas.is_empty() {
        facts.full_quotas =
            vec![format!("{} of the tenants (log in as root to see their names)", facts.full_quotas.len())];
    }
    Ok(())
}

/// Returns the roles with which a user may read everything of a kind in a range.
async fn reading_roles(
    handle: &Handle,
    user: &str,
    kind: ResourceKind,
    range: &KeyRange,
) -> Result<Vec<String>, Refusal> {
    let explain = AuthQuery::Explain { user: user.to_owned(), kind, range: range.clone() };
    Ok(match read_state(handle, Query::Auth(explain)).await? {
        QueryReply::Auth(AuthReply::Explanation(explanation)) => explanation.reading,
        _ => Vec::new(),
    })
}
