//! site failover: lets a site take over, and reports what was kept.

use super::{print, seconds};
use crate::args::{CommonArgs, FailoverArgs};
use crate::confirm::confirm;
use crate::error::CommandError;
use crate::moment::Moment;
use crate::text;
use oarlock_client::Client;
use oarlock_client::site::{Failover, FailoverOutcome, first_revision_of};
use oarlock_client::wire::TimelineBreak;
use serde_json::{Value, json};

/// Orders the failover, and waits until its timeline has begun.
pub async fn run(common: &CommonArgs, client: &Client, args: FailoverArgs) -> Result<(), CommandError> {
    let members = text::list(&args.members.join(","));
    if members.is_empty() && !args.members.is_empty() {
        return Err(CommandError::Usage(
            "--members is empty; leave it out to go on with the whole site".into(),
        ));
    }
    if !members.is_empty() {
        let warning = format!(
            "Site {} goes on with only {}, and its other members are removed. Writes that were called covered may be \
             missing.",
            args.site,
            members.join(", ")
        );
        if args.yes { eprintln!("warning: {warning}") } else { confirm(&warning)? }
    }
    let mut failover = Failover::to(&args.site).members(members);
    if let Some(timeline) = args.above {
        failover = failover.above(timeline);
    }
    if let Some(pause) = args.pause {
        failover = failover.pause(pause);
    }
    let outcome = client.failover(failover).await?;
    print(common, &as_json(&outcome), &as_text(&outcome));
    Ok(())
}

fn ended(outcome: &FailoverOutcome) -> TimelineBreak {
    outcome.after.breaks.last().copied().unwrap_or_default()
}

/// Returns the upper bound of the site's lag before the order.
fn lag_ms(outcome: &FailoverOutcome) -> Option<u64> {
    outcome.before.sites.iter().find(|site| site.name == outcome.before.site)?.lag_ms
}

fn as_json(outcome: &FailoverOutcome) -> Value {
    let (after, ended) = (&outcome.after, ended(outcome));
    let voters = after.members.iter().filter(|member| !member.learner);
    json!({
        "site": after.leading_site,
        "timeline": after.timeline,
        "first_revision": ended.next_revision.max(first_revision_of(after.timeline)),
        "cluster_id": format!("{:x}", after.header.unwrap_or_default().cluster_id),
        "ended_timeline": ended.timeline,
        "kept_revision": ended.revision,
        "kept_unix_ms": ended.unix_ms,
        "lag_ms": lag_ms(outcome),
        "pause_ms": u64::try_from(outcome.pause.as_millis()).unwrap_or(u64::MAX),
        "voters": voters.map(|member| &member.name).collect::<Vec<_>>(),
    })
}

fn as_text(outcome: &FailoverOutcome) -> String {
    let (after, ended) = (&outcome.after, ended(outcome));
    let site = &after.leading_site;
    let lag = match lag_ms(outcome) {
        Some(ms) => format!("site {site} had every write that was older than {} at the order", seconds(ms)),
        None => "not known".to_owned(),
    };
    let pause = match outcome.pause.is_zero() {
        true => "none".to_owned(),
        false => format!(
            "for {}, no session ends and no lock or shard changes hands. Keys can be written now. If the clients of the \
             lost site are certainly dead, `oarlock site resume` ends the pause",
            humantime::format_duration(outcome.pause)
        ),
    };
    let mut lines = vec![
        format!("site {site} leads, in timeline {}", after.timeline),
        format!(
            "kept:  timeline {} up to revision {}, of {}",
            ended.timeline,
            ended.revision,
            Moment::from_unix_ms(ended.unix_ms)
        ),
        format!("lag:   {lag}"),
        format!("pause: {pause}"),
        "next steps:".to_owned(),
        "  if you use transactions over databases, run: oarlock atomic confirm-cluster".to_owned(),
    ];
    let mut former: Vec<&str> = after.former_members.iter().map(|member| member.site.as_str()).collect();
    former.sort_unstable();
    former.dedup();
    lines.extend(former.iter().map(|site| {
        format!("  when the removed members of site {site} are back, run: oarlock site return {site}")
    }));
    lines.join("\n")
}
