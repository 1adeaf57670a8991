//! The first page: the verdict on the cluster, the doctor's findings, and the members.

use crate::address::page;
use crate::error::{PageResult, explanation};
use crate::text::{counted, duration, name, number, prose, relative, size};
use crate::visit::Visit;
use crate::widgets::TableColumn::{Number, Text};
use crate::widgets::{PageContent, Tone, facts, fitting, none, notice, optional, section, state, table};
use maud::{Markup, html};
use oarlock_findings::{
    ClusterFacts, ClusterHealth, Diagnosis, Finding, FindingCode, MemberAnswer, ObservedMember, Severity,
};
use oarlock_types::MemberId;
use oarlock_types::auth::{Duty, MissingAccess};

/// Bytes of markup for findings.
const FINDINGS_BUDGET: usize = 48 << 10;

/// Renders the page.
pub async fn overview(visit: &Visit) -> PageResult<PageContent> {
    // Asked first, because each refusal of the doctor is a line in the audit log.
    if !visit.has_duty(Duty::Operation).await {
        return Ok(unchecked(visit));
    }
    let diagnosis = visit.console.doctor.diagnose(&visit.caller).await?;
    let cluster = &diagnosis.facts;
    let body = html! {
        p.lead { (prose(&diagnosis.headline)) }
        (summary(visit, cluster))
        (findings(&diagnosis))
        (section("Members", Ok(members(cluster))))
        @if !cluster.sites.is_empty() { (section("Sites", Ok(sites(cluster)))) }
        @if !cluster.archives.is_empty() { (section("Archives", Ok(archives(cluster)))) }
        @if !cluster.upgrade_blockers.is_empty() {
            section {
                h2 { "The next release level waits" }
                ul { @for blocker in &cluster.upgrade_blockers { li { (with_commands(blocker)) } } }
            }
        }
    };
    Ok(PageContent { heading: verdict(visit, &diagnosis), body, command: "oarlock doctor".to_owned() })
}

/// Shows "Healthy", or the worst problem.
fn verdict(visit: &Visit, diagnosis: &Diagnosis) -> Markup {
    let verdict = diagnosis.verdict();
    let (tone, sentence) = match verdict.health {
        // The members' facts may be a second old, but this visit has just asked for a majority.
        ClusterHealth::Healthy | ClusterHealth::Unchecked if !visit.is_current => {
            (Tone::Bad, format!("Just now: {} reaches no majority.", diagnosis.facts.observer))
        }
        _ if !visit.is_current => (Tone::Bad, verdict.sentence),
        ClusterHealth::Healthy => (Tone::Good, verdict.sentence),
        ClusterHealth::Unchecked => (Tone::Plain, verdict.sentence),
        ClusterHealth::Pending | ClusterHealth::AtRisk => (Tone::Warning, verdict.sentence),
        ClusterHealth::Broken => (Tone::Bad, verdict.sentence),
    };
    html! { h1 class={ "verdict " (tone.class()) } { (prose(&sentence)) } }
}

/// The page for a caller that may list the members, but not examine them.
fn unchecked(visit: &Visit) -> PageContent {
    let status = visit.console.handle.status_now();
    let row = |member: &oarlock_types::command::ClusterMember| {
        let role = match member.learner {
            _ if member.node == status.leader => "leader",
            true => "learner",
            false => "follower",
        };
        html! {
            td { (name(visit.console.member_name(member.node))) }
            td { (role) }
            td { (addresses(&member.client_urls)) }
            td { (optional(&member.version)) }
        }
    };
    let rows: Vec<Markup> = status.members.iter().map(row).collect();
    let body = html! {
        (notice(Tone::Plain, "Not checked", explanation(&visit.denial(MissingAccess::Duty(Duty::Operation)))))
        (table("Members", &[Text("Member"), Text("Role"), Text("Address"), Text("Version")], &rows))
    };
    let heading = html! { h1.verdict.plain { "You may not see the health of this cluster of " (counted(rows.len() as u64, "member")) "." } };
    PageContent { heading, body, command: "oarlock member list".to_owned() }
}

fn addresses(urls: &[String]) -> Markup {
    html! { @if urls.is_empty() { (none()) } @for url in urls { div { (name(url)) } } }
}

fn summary(visit: &Visit, cluster: &ClusterFacts) -> Markup {
    let status = visit.console.handle.status_now();
    let has_leader = status.leader != MemberId(0);
    let own =
        cluster.members.iter().find(|member| member.name == cluster.observer).and_then(ObservedMember::facts);
    facts(&[
        ("Leader", if has_leader { name(visit.console.member_name(status.leader)) } else { none() }),
        ("Revision", html! { (visit.revision.0) }),
        ("Sessions", html! { (number(status.sessions)) }),
        (
            "State",
            own.map_or_else(none, |own| {
                html! {
                    (size(own.state_bytes)) @if let Some(quota) = own.quota_bytes { " of " (size(quota)) }
                }
            }),
        ),
        ("Log, with reserved space", own.map_or_else(none, |own| html! { (size(own.log_bytes)) })),
        ("Release level", html! { (cluster.release_level) }),
        ("Authentication", html! { @if cluster.is_auth_enabled { "on" } @else { "off" } }),
    ])
}

fn label(severity: Severity) -> (Tone, &'static str) {
    match severity {
        Severity::Broken => (Tone::Bad, "Broken"),
        Severity::AtRisk => (Tone::Warning, "At risk"),
        Severity::Advice => (Tone::Plain, "Advice"),
    }
}

/// Shows a message whose commands are between backticks.
fn with_commands(text: &str) -> Markup {
    html! {
        @for (position, part) in text.split('`').enumerate() {
            @if position % 2 == 1 { code { (prose(part)) } } @else { (prose(part)) }
        }
    }
}

/// Shows the link to the page with the details of a finding, if that is another page.
fn details_link(code: FindingCode) -> Markup {
    let (path, text) = match code {
        FindingCode::TransactionDamaged
        | FindingCode::TransactionInDoubt
        | FindingCode::UnknownCalls
        | FindingCode::JobOverdue
        | FindingCode::JobFailing
        | FindingCode::SetAside => ("work", "Show the unfinished work"),
        FindingCode::QuotaFull => ("access", "Show the quotas"),
        FindingCode::OpenAccess => ("access", "Show users and roles"),
        FindingCode::SiteBehind | FindingCode::SiteRemoved | FindingCode::SplitBrain => {
            ("recovery", "Show the sites")
        }
        _ => return html! {},
    };
    html! { " " a href=(page(path)) { (text) } }
}

fn findings(diagnosis: &Diagnosis) -> Markup {
    let card = |finding: &Finding| {
        let (tone, word) = label(finding.code.severity());
        html! {
            div.card.finding data-finding=(finding.code.name()) {
                (state(tone, word))
                div {
                    p { span.id.muted { (finding.code.name()) } (prose(&finding.says)) " " (prose(&finding.follows)) }
                    p.muted { (with_commands(&finding.remedy)) (details_link(finding.code)) }
                }
            }
        }
    };
    let mut cards: Vec<Markup> = diagnosis.findings.iter().map(card).collect();
    cards.extend(diagnosis.pending.iter().map(|finding| {
        html! { div.card.finding { (state(Tone::Plain, "Just now")) p { (prose(&finding.says)) (details_link(finding.code)) } } }
    }));
    // A silent member has a finding and a row that say so.
    let is_silent = |name: &str| {
        diagnosis.facts.members.iter().any(|member| member.name == name && !member.has_answered())
    };
    cards.extend(diagnosis.unchecked.iter().filter(|part| !is_silent(&part.subject)).map(|part| {
        html! { div.card.finding { (state(Tone::Plain, "Unchecked")) p { (prose(&part.subject)) ": " (prose(&part.reason)) } } }
    }));
    let shown = fitting(&cards, FINDINGS_BUDGET);
    html! {
        section {
            @if !cards.is_empty() { h2 { "Findings" } }
            @for card in &cards[..shown] { (card) }
            @if shown < cards.len() { p.muted { (cards.len() - shown) " more are not shown." } }
        }
    }
}

fn members(cluster: &ClusterFacts) -> Markup {
    let rows: Vec<Markup> = cluster.members.iter().map(|member| member_row(cluster, member)).collect();
    let columns = [
        Text("Member"),
        Text("State"),
        Text("Role"),
        Text("Address"),
        Number("Entries behind"),
        Number("Log sync"),
        Number("Disk free"),
        Text("Version"),
        Text("Certificates end"),
    ];
    table("Members", &columns, &rows)
}

fn member_row(cluster: &ClusterFacts, member: &ObservedMember) -> Markup {
    let known = member.facts();
    let condition = match &member.answer {
        MemberAnswer::Silent(_) => state(Tone::Bad, "silent"),
        MemberAnswer::OlderRelease => state(Tone::Plain, "older release"),
        MemberAnswer::Facts { facts, .. }
            if facts.has_wrong_records
                || facts.has_damaged_log
                || facts.has_damaged_table
                || cluster.damage_alarms.contains(&member.id) =>
        {
            state(Tone::Bad, "damaged")
        }
        MemberAnswer::Facts { facts, .. } if facts.is_full || cluster.space_alarms.contains(&member.id) => {
            state(Tone::Bad, "out of space")
        }
        MemberAnswer::Facts { facts, .. } if facts.is_stopping => state(Tone::Warning, "stopping"),
        MemberAnswer::Facts { facts, .. } if facts.leader == 0 => state(Tone::Warning, "no leader"),
        MemberAnswer::Facts { facts, .. } if facts.applied < cluster.committed_earlier => {
            state(Tone::Warning, "behind")
        }
        MemberAnswer::Facts { .. } => state(Tone::Good, "up to date"),
    };
    let or_none = |text: Option<String>| text.map_or_else(none, |text| html! { (text) });
    let first_end_ms = known.and_then(|facts| facts.certificates.iter().map(|one| one.ends_ms).min());
    html! {
        td { b { (name(&member.name)) } @if !member.site.is_empty() { " " span.muted { (name(&member.site)) } } }
        td { (condition) }
        td { @if member.has_answered() { (cluster.role(member)) } @else { (none()) } }
        td { (addresses(&member.client_urls)) }
        td.n { (or_none(cluster.entries_behind(member).map(number))) }
        td.n { (or_none(known.and_then(|facts| facts.sync_us).map(|us| format!("{:.1} ms", us as f64 / 1000.0)))) }
        td.n { (or_none(known.map(|facts| size(facts.disk_left_bytes)))) }
        td { (optional(&member.version)) }
        td { (first_end_ms.map_or_else(none, relative)) }
    }
}

fn sites(cluster: &ClusterFacts) -> Markup {
    let rows = cluster.sites.iter().map(|site| {
        html! {
            td { (name(&site.name)) }
            td { @if site.leads { "leads" } @else { "follows" } }
            td.n { (site.lag_ms.map_or_else(|| "unknown".to_owned(), duration)) }
        }
    });
    table("Sites", &[Text("Site"), Text("Role"), Number("Behind at most")], &rows.collect::<Vec<_>>())
}

fn archives(cluster: &ClusterFacts) -> Markup {
    let rows = cluster
        .archives
        .iter()
        .map(|archive| html! { td { (name(&archive.name)) } td.n { (duration(archive.age_ms)) } });
    table("Archives", &[Text("Archive"), Number("Age")], &rows.collect::<Vec<_>>())
}
