//! doctor: says what is wrong with the cluster, or soon will be.

use crate::args::{CommonArgs, DoctorArgs};
use crate::error::{CommandError, ExitResult};
use crate::output::{self, say};
use oarlock_client::wire::{DiagnoseResponse, DiagnosedFinding, DiagnosedMember};
use oarlock_client::{Client, Error};
use oarlock_findings::{
    COUNTS_AFTER_MS, ClusterVerdict, Finding, FindingCode, Severity, split_brain_finding,
};
use serde_json::{Value, json};
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime};

/// Exit code for a finding that is worse than advice: a condition is false.
const UNHEALTHY: u8 = 4;
/// Label of the parts that were not checked. No other label is longer.
const UNCHECKED: &str = "UNCHECKED";
/// Label of the findings that are too young to count.
const PENDING: &str = "JUST NOW";
/// Findings about the majority, which `--before-restart` exists to protect.
const MAJORITY_CODES: [FindingCode; 3] =
    [FindingCode::NoMajority, FindingCode::NoLeader, FindingCode::MajorityAtRisk];
/// Findings that a restart does not make worse, or even ends. They must not hold up an upgrade.
const UNAFFECTED_CODES: [FindingCode; 4] = [
    FindingCode::JobOverdue,
    FindingCode::ClientCertificateEnds,
    FindingCode::TrustDiffers,
    FindingCode::ShardsUnowned,
];
/// End of the advice for endpoints that disagree. The old site's members alone would hide a split brain.
const WHICH_MEMBERS: &str = "one cluster only (after a failover, the site that has taken over)";
/// Smallest number of voters that keeps a majority without one of them.
const VOTERS_MIN: usize = 3;
/// Shortest pause of `--watch`. A member answers with the same result for that long.
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// Prints the findings once, or with `--watch` whenever they change.
pub async fn run(common: &CommonArgs, args: DoctorArgs) -> ExitResult {
    // `connect` would wait for a login, which needs a leader.
    let client = common.builder()?.connect_lazy(common.endpoints.clone())?;
    if let Some(pause) = args.watch {
        return watch(common, &client, &args, pause.max(PAUSE_MIN)).await;
    }
    if args.before_restart {
        return before_restart(common, &client, &args.ignore).await;
    }
    let (diagnosis, disagreement) =
        tokio::join!(diagnose_outage(&client, &args.ignore), client.compare_endpoints());
    if let Some(disagreement) = disagreement {
        eprintln!("warning: {disagreement}; list the members of {WHICH_MEMBERS}");
    }
    let diagnosis = with_outboxes(&args, diagnosis?).await?;
    if common.is_json() {
        output::print_json(&as_json(&diagnosis));
    } else {
        say!("{}", as_text(&diagnosis));
    }
    Ok(if worst(&diagnosis) > Some(Severity::Advice) { ExitCode::from(UNHEALTHY) } else { ExitCode::SUCCESS })
}

/// Answers whether one member, whichever it is, may be restarted now.
async fn before_restart(common: &CommonArgs, client: &Client, ignored: &[String]) -> ExitResult {
    if let Some(code) = ignored.iter().find(|code| MAJORITY_CODES.iter().any(|one| one.name() == *code)) {
        return Err(CommandError::Usage(format!(
            "--before-restart protects the majority, so it cannot ignore {code}"
        )));
    }

    let (diagnosis, disagreement) = tokio::join!(client.diagnose_fresh(), client.compare_endpoints());
    let diagnosis = without(ignored, diagnosis.map_err(with_hint)?);
    let blocker = match disagreement {
        // The findings may be those of the cluster that is not restarted.
        Some(disagreement) => Some(format!("{disagreement}. List the members of {WHICH_MEMBERS}.")),
        None => restart_blocker(&diagnosis),
    };

    if common.is_json() {
        let mut result = as_json(&diagnosis);
        result["may_restart"] = json!(blocker.is_none());
        result["restart_blocker"] = json!(blocker);
        output::print_json(&result);
    } else {
        let answer = match &blocker {
            Some(reason) => {
                format!("Do not restart a member now: {}", output::escaped_line(reason.as_bytes()))
            }
            None => "You may restart one member now.".to_owned(),
        };
        say!("{}\n\n{answer}", as_text(&diagnosis));
    }
    Ok(if blocker.is_some() { ExitCode::from(UNHEALTHY) } else { ExitCode::SUCCESS })
}

/// Returns the reason why no member may be restarted now, if there is one.
fn restart_blocker(diagnosis: &DiagnoseResponse) -> Option<String> {
    // A member that was stopped a moment ago is only a pending finding, and is missing all the same.
    let mut findings = diagnosis.findings.iter().chain(&diagnosis.pending);
    let is_harmless =
        |finding: &DiagnosedFinding| UNAFFECTED_CODES.iter().any(|code| code.name() == finding.code);
    if let Some(finding) =
        findings.find(|finding| severity(finding) > Severity::Advice && !is_harmless(finding))
    {
        return Some(finding.says.clone());
    }
    // The others count a member that hangs as running for another second or two. Only its own facts prove it.
    let mut running = diagnosis.members.iter().filter(|member| member.role != "silent");
    if let Some(member) = running.find(|member| member.entries_behind.is_none()) {
        return Some(format!("{} was not checked.", member.name));
    }
    // One or two voters have no finding, although the cluster stops without either.
    let voters =
        diagnosis.members.iter().filter(|member| matches!(member.role.as_str(), "leader" | "follower"));
    (voters.count() < VOTERS_MIN)
        .then(|| "With fewer than three voting members, every restart stops the cluster.".to_owned())
}

async fn diagnose(client: &Client, ignored: &[String]) -> Result<DiagnoseResponse, Error> {
    let mut diagnosis = client.diagnose().await.map_err(with_hint)?;
    add_split_brain(client, &mut diagnosis).await;
    Ok(without(ignored, diagnosis))
}

/// Asks the client ports of the members that a failover has removed. Behind a broken link, no member sees them.
async fn add_split_brain(client: &Client, diagnosis: &mut DiagnoseResponse) {
    let mut findings = diagnosis.findings.iter().chain(&diagnosis.pending);
    let Some(removed) = findings.find(|finding| finding.code == FindingCode::SiteRemoved.name()) else {
        return;
    };
    // Without an answer, the finding `site-removed` says that they may take writes.
    let Ok(answers) = client.site_statuses().await else { return };
    let writing = super::site::split_brain(&answers);
    if !writing.is_empty() {
        let Finding { code, subject, says, follows, remedy, lasted_ms } =
            split_brain_finding(&removed.subject, &writing.join(", "));
        let severity = code.severity().name().to_owned();
        let code = code.name().to_owned();
        diagnosis
            .findings
            .insert(0, DiagnosedFinding { code, severity, subject, says, follows, remedy, lasted_ms });
    }
}

/// Adds the findings about the outboxes of the known databases.
#[cfg(feature = "atomic")]
async fn with_outboxes(
    args: &DoctorArgs,
    mut diagnosis: DiagnoseResponse,
) -> Result<DiagnoseResponse, CommandError> {
    super::outbox::add_held_keys(args, &mut diagnosis).await?;
    Ok(diagnosis)
}

#[cfg(not(feature = "atomic"))]
async fn with_outboxes(
    args: &DoctorArgs,
    diagnosis: DiagnoseResponse,
) -> Result<DiagnoseResponse, CommandError> {
    if args.resources.is_empty() && args.config.is_none() {
        return Ok(diagnosis);
    }
    Err(CommandError::Usage("this oarlock was built without the drivers of databases".to_owned()))
}

fn without(ignored: &[String], mut diagnosis: DiagnoseResponse) -> DiagnoseResponse {
    for findings in [&mut diagnosis.findings, &mut diagnosis.pending] {
        findings.retain(|finding| !ignored.contains(&finding.code));
    }
    diagnosis
}

/// Waits to see whether an outage is only an election. The time is counted here, too, because a member that restarts
/// again and again never sees an outage last.
async fn diagnose_outage(client: &Client, ignored: &[String]) -> Result<DiagnoseResponse, Error> {
    let (begun, is_broken) =
        (Instant::now(), |finding: &DiagnosedFinding| severity(finding) == Severity::Broken);
    loop {
        let mut diagnosis = diagnose(client, ignored).await?;
        if diagnosis.available || !diagnosis.pending.iter().any(is_broken) {
            return Ok(diagnosis);
        }
        if begun.elapsed() >= Duration::from_millis(COUNTS_AFTER_MS) {
            let broken = diagnosis.pending.extract_if(.., |finding| is_broken(finding));
            diagnosis.findings.splice(..0, broken);
            return Ok(diagnosis);
        }
        tokio::time::sleep(PAUSE_MIN).await;
    }
}

/// Names the missing role, which the refusal of a member of release 0.3 does not.
fn with_hint(mut error: Error) -> Error {
    if let Error::Rejected { message, .. } = &mut error
        && message.ends_with("permission denied")
    {
        message.push_str("; doctor needs the role operator");
    }
    error
}

/// Goes on while no member answers, and ends only with a refusal.
async fn watch(common: &CommonArgs, client: &Client, args: &DoctorArgs, pause: Duration) -> ExitResult {
    let (mut shown, mut is_failing) = (None, false);
    loop {
        match diagnose(client, &args.ignore).await {
            Ok(diagnosis) => {
                let diagnosis = with_outboxes(args, diagnosis).await?;
                let state = Some(state(&diagnosis));
                if state != shown && common.is_json() {
                    output::print_json(&as_json(&diagnosis));
                } else if state != shown {
                    say!(
                        "{}  {}\n",
                        humantime::format_rfc3339_seconds(SystemTime::now()),
                        as_text(&diagnosis)
                    );
                }
                (shown, is_failing) = (state, false);
            }
            Err(error) if !error.is_passing() => return Err(error.into()),
            Err(_) if is_failing => {}
            Err(error) => {
                CommandError::from(error).report(common.is_json());
                (shown, is_failing) = (None, true);
            }
        }
        tokio::time::sleep(pause).await;
    }
}

/// Returns the parts of a result whose change is worth printing. Sentences are not: their numbers change all the time.
fn state(diagnosis: &DiagnoseResponse) -> Vec<String> {
    let findings = diagnosis.findings.iter().map(|finding| format!("{} {}", finding.code, finding.subject));
    let unchecked = diagnosis.unchecked.iter().map(|part| part.subject.clone());
    let pending =
        diagnosis.pending.iter().map(|finding| format!("{PENDING} {} {}", finding.code, finding.subject));
    findings.chain(pending).chain(unchecked).chain([diagnosis.headline.clone()]).collect()
}

/// A severity of a later release counts as the worst.
fn severity(finding: &DiagnosedFinding) -> Severity {
    Severity::from_name(&finding.severity).unwrap_or(Severity::Broken)
}

fn worst(diagnosis: &DiagnoseResponse) -> Option<Severity> {
    diagnosis.findings.iter().map(severity).max()
}

/// Judges the findings here, because the member does not know which of them are ignored.
fn verdict(diagnosis: &DiagnoseResponse) -> ClusterVerdict {
    let described = |finding: &DiagnosedFinding| (severity(finding), finding.says.clone());
    ClusterVerdict::new(
        diagnosis.findings.iter().map(described),
        diagnosis.pending.iter().map(described),
        diagnosis.unchecked.len(),
    )
}

fn as_text(diagnosis: &DiagnoseResponse) -> String {
    // Sentences contain the names of keys, which any client may have chosen.
    let safe = |text: &str| output::escaped_line(text.as_bytes());
    let line = |label: &str, text: String| format!("{label:0$}  {text}", UNCHECKED.len());
    let mut blocks = vec![format!("{}\n{}", safe(&diagnosis.headline), safe(&verdict(diagnosis).sentence))];
    for finding in &diagnosis.findings {
        let first = line(severity(finding).label(), safe(&format!("{}: {}", finding.code, finding.says)));
        blocks.push([first, line("", safe(&finding.follows)), line("", safe(&finding.remedy))].join("\n"));
    }
    let pending = diagnosis.pending.iter();
    blocks.extend(pending.map(|finding| line(PENDING, safe(&format!("{}: {}", finding.code, finding.says)))));
    let unchecked = diagnosis.unchecked.iter();
    blocks.extend(unchecked.map(|part| line(UNCHECKED, safe(&format!("{}: {}", part.subject, part.reason)))));
    blocks.join("\n\n")
}

fn as_json(diagnosis: &DiagnoseResponse) -> Value {
    let finding = |finding: &DiagnosedFinding| {
        let DiagnosedFinding { code, severity, subject, says, follows, remedy, lasted_ms } = finding;
        json!({
            "code": code, "severity": severity, "subject": subject, "says": says, "follows": follows, "do": remedy,
            "lasted_ms": lasted_ms,
        })
    };
    let member = |member: &DiagnosedMember| {
        let DiagnosedMember { id, name, role, version, site, entries_behind, client_urls: _ } = member;
        json!({
            "id": format!("{id:x}"), "name": name, "role": role, "version": version, "site": site,
            "entries_behind": entries_behind,
        })
    };
    let silent = diagnosis.members.iter().filter(|member| member.role == "silent");
    let unchecked = diagnosis.unchecked.iter();
    let verdict = verdict(diagnosis);
    json!({
        "headline": diagnosis.headline,
        "verdict": verdict.sentence,
        "health": verdict.health.name(),
        "worst": worst(diagnosis).map(Severity::name),
        "observer": diagnosis.observer,
        "members": diagnosis.members.iter().map(member).collect::<Value>(),
        "silent": silent.map(|member| member.name.as_str()).collect::<Value>(),
        "findings": diagnosis.findings.iter().map(finding).collect::<Value>(),
        "pending": diagnosis.pending.iter().map(finding).collect::<Value>(),
        "unchecked": unchecked.map(|part| json!({ "subject": part.subject, "reason": part.reason })).collect::<Value>(),
    })
}
