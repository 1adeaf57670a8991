//! doctor: says what is wrong with the cluster, or soon will be.

use crate::args::{CommonArgs, DoctorArgs};
use crate::error::{CommandError, ExitResult};
use crate::output::{self, say};
use oarlock_client::Client;
use oarlock_client::wire::{DiagnoseResponse, DiagnosedFinding, DiagnosedMember};
use oarlock_findings::Severity;
use serde_json::{Value, json};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

/// Exit code for a finding that is worse than advice: a condition is false.
const UNHEALTHY: u8 = 4;
/// Label of the parts that were not checked. No other label is longer.
const UNCHECKED: &str = "UNCHECKED";
/// Shortest pause of `--watch`. A member answers with the same result for that long.
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// Prints the findings once, or with `--watch` whenever they change.
pub async fn run(common: &CommonArgs, args: DoctorArgs) -> ExitResult {
    // `connect` would wait for a login, which needs a leader.
    let client = common.builder()?.connect_lazy(common.endpoints.clone())?;
    if let Some(pause) = args.watch {
        return watch(common, &client, &args.ignore, pause.max(PAUSE_MIN)).await;
    }
    let diagnosis = diagnose(&client, &args.ignore).await?;
    if common.is_json() {
        output::print_json(&as_json(&diagnosis));
    } else {
        say!("{}", as_text(&diagnosis));
    }
    Ok(if worst(&diagnosis) > Some(Severity::Advice) { ExitCode::from(UNHEALTHY) } else { ExitCode::SUCCESS })
}

async fn diagnose(client: &Client, ignored: &[String]) -> Result<DiagnoseResponse, oarlock_client::Error> {
    let mut diagnosis = client.diagnose().await?;
    for findings in [&mut diagnosis.findings, &mut diagnosis.pending] {
        findings.retain(|finding| !ignored.contains(&finding.code));
    }
    Ok(diagnosis)
}

/// Goes on while no member answers, and ends only with a refusal.
async fn watch(common: &CommonArgs, client: &Client, ignored: &[String], pause: Duration) -> ExitResult {
    let (mut shown, mut is_failing) = (None, false);
    loop {
        match diagnose(client, ignored).await {
            Ok(diagnosis) => {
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
    findings.chain(unchecked).chain([diagnosis.headline.clone()]).collect()
}

/// A severity of a later release counts as the worst.
fn severity(finding: &DiagnosedFinding) -> Severity {
    Severity::from_name(&finding.severity).unwrap_or(Severity::Broken)
}

fn worst(diagnosis: &DiagnoseResponse) -> Option<Severity> {
    diagnosis.findings.iter().map(severity).max()
}

fn as_text(diagnosis: &DiagnoseResponse) -> String {
    // Sentences contain the names of keys, which any client may have chosen.
    let safe = |text: &str| output::escaped_line(text.as_bytes());
    let line = |label: &str, text: String| format!("{label:0$}  {text}", UNCHECKED.len());
    let mut blocks = vec![safe(&diagnosis.headline)];
    for finding in &diagnosis.findings {
        let first = line(severity(finding).label(), safe(&format!("{}: {}", finding.code, finding.says)));
        blocks.push([first, line("", safe(&finding.follows)), line("", safe(&finding.remedy))].join("\n"));
    }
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
    json!({
        "headline": diagnosis.headline,
        "worst": worst(diagnosis).map(Severity::name),
        "observer": diagnosis.observer,
        "members": diagnosis.members.iter().map(member).collect::<Value>(),
        "silent": silent.map(|member| member.name.as_str()).collect::<Value>(),
        "findings": diagnosis.findings.iter().map(finding).collect::<Value>(),
        "pending": diagnosis.pending.iter().map(finding).collect::<Value>(),
        "unchecked": unchecked.map(|part| json!({ "subject": part.subject, "reason": part.reason })).collect::<Value>(),
    })
}
