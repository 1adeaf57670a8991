//! The first page: the cluster in one sentence, the doctor's findings, and the members.

use crate::error::PageResult;
use crate::text::{counted, duration, name, number, prose, relative, size};
use crate::visit::Visit;
use crate::widgets::TableColumn::{Number, Text};
use crate::widgets::{
    PageContent, Tone, commas, facts, fitting, none, notice, optional, section, state, table,
};
use maud::{Markup, html};
use oarlock_findings::{ClusterFacts, Diagnosis, Finding, MemberAnswer, ObservedMember, Severity};
use oarlock_types::MemberId;
use oarlock_types::auth::Duty;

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
        (summary(visit, cluster))
        (findings(&diagnosis))
        (section("Members", Ok(members(cluster))))
        @if !cluster.sites.is_empty() { (section("Sites", Ok(sites(cluster)))) }
        @if !cluster.archives.is_empty() { (section("Archives", Ok(archives(cluster)))) }
        @if !cluster.upgrade_blockers.is_empty() {
            section {
                h2 { "The next release level waits" }
                ul { @for blocker in &cluster.upgrade_blockers { li { (prose(blocker)) } } }
            }
        }
    };
    // Findings that are too young to be listed still keep the page from looking healthy.
    let worst = diagnosis.findings.iter().chain(&diagnosis.pending).map(|one| one.code.severity()).max();
    let tone = match worst {
        _ if !visit.is_current => Tone::Bad,
        None | Some(Severity::Advice) => Tone::Good,
        Some(severity) => label(severity).0,
    };
    let heading = html! { h1 class={ "verdict " (tone.class()) } { (prose(&diagnosis.headline)) } };
    Ok(PageContent { heading, body, command: "oarlock doctor".to_owned() })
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
        html! { td { (name(visit.console.member_name(member.node))) } td { (role) } td { (optional(&member.version)) } }
    };
    let rows: Vec<Markup> = status.members.iter().map(row).collect();
    let body = html! {
        (notice(Tone::Plain, "Not checked", html! { "To see the cluster's health, you need the role operator." }))
        (table("Members", &[Text("Member"), Text("Role"), Text("Version")], &rows))
    };
    let heading =
        html! { h1.verdict.plain { "The cluster has " (counted(rows.len() as u64, "member")) "." } };
    PageContent { heading, body, command: "oarlock member list".to_owned() }
}

fn summary(visit: &Visit, cluster: &ClusterFacts) -> Markup {
    let status = visit.console.handle.status_now();
    let has_leader = status.leader != MemberId(0);
    facts(&[
        ("Leader", if has_leader { name(visit.console.member_name(status.leader)) } else { none() }),
        ("Revision", html! { (visit.revision.0) }),
        ("Sessions", html! { (number(status.sessions)) }),
        ("Data", html! { (size(status.state_bytes + status.log_bytes)) }),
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

fn findings(diagnosis: &Diagnosis) -> Markup {
    let card = |finding: &Finding| {
        let (tone, word) = label(finding.code.severity());
        html! {
            div.card.finding data-finding=(finding.code.name()) {
                (state(tone, word))
                div {
                    p { span.id.muted { (finding.code.name()) } (prose(&finding.says)) " " (prose(&finding.follows)) }
                    p.muted { (prose(&finding.remedy)) }
                }
            }
        }
    };
    let mut cards: Vec<Markup> = diagnosis.findings.iter().map(card).collect();
    cards.extend(diagnosis.unchecked.iter().map(|part| {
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
        MemberAnswer::Facts { facts, .. } if facts.leader == 0 => state(Tone::Warning, "no leader"),
        MemberAnswer::Facts { facts, .. } if facts.applied < cluster.committed_earlier => {
            state(Tone::Warning, "behind")
        }
        MemberAnswer::Facts { .. } => state(Tone::Good, "up to date"),
    };
    let or_none = |text: Option<String>| text.map_or_else(none, |text| html! { (text) });
    let certificates = known.map_or(&[][..], |facts| &facts.certificates);
    let ends =
        certificates.iter().map(|one| html! { (relative(one.ends_ms)) " (" (prose(&one.shown_to)) ")" });
    html! {
        td { b { (name(&member.name)) } @if !member.site.is_empty() { " " span.muted { (name(&member.site)) } } }
        td { (condition) }
        td { @if member.has_answered() { (cluster.role(member)) } @else { (none()) } }
        td.n { (or_none(cluster.entries_behind(member).map(number))) }
        td.n { (or_none(known.and_then(|facts| facts.sync_us).map(|us| format!("{:.1} ms", us as f64 / 1000.0)))) }
        td.n { (or_none(known.map(|facts| size(facts.disk_left_bytes)))) }
        td { (optional(&member.version)) }
        td { @if certificates.is_empty() { (none()) } @else { (commas(ends)) } }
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
