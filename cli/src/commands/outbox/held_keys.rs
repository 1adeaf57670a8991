//! Finding of `oarlock doctor` about messages that hold their key. Servers know nothing of databases, so the command
//! line asks them itself.

use super::open_tables;
use crate::args::DoctorArgs;
use crate::commands::agent_file;
use crate::commands::atomic::KnownDatabases;
use crate::error::CommandError;
use oarlock_atomic::Failure;
use oarlock_atomic::outbox::{EntryFilter, OutboxEntry, Table};
use oarlock_client::wire::{DiagnoseResponse, DiagnosedFinding, UncheckedSubject};
use oarlock_findings::FindingCode;
use std::time::Duration;

/// Time limit for all questions to one database.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Messages that one query reads.
const PAGE: usize = 1000;

/// Adds a finding for each outbox with messages that hold their key, and names the outboxes that could not be read.
pub async fn add_held_keys(args: &DoctorArgs, diagnosis: &mut DiagnoseResponse) -> Result<(), CommandError> {
    let DiagnoseResponse { findings, unchecked, .. } = diagnosis;
    if args.ignore.iter().any(|code| code == FindingCode::SetAside.name()) {
        return Ok(());
    }
    let (_, resources) = args.config.as_deref().map(agent_file::resources).transpose()?.unwrap_or_default();
    let tables = match KnownDatabases::from_environment(resources, &args.resources) {
        Ok(known) => open_tables(&known),
        // A mistake in the environment must not hide the findings about the cluster.
        Err(error) if args.resources.is_empty() => vec![Err(error)],
        Err(error) => return Err(error),
    };

    for opened in tables {
        let (name, table) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                unchecked
                    .push(UncheckedSubject { subject: "an outbox".to_owned(), reason: error.to_string() });
                continue;
            }
        };

        let subject = format!("the outbox of {name}");
        match tokio::time::timeout(TIMEOUT, holding(&*table)).await {
            Ok(Ok(entries)) => findings.extend(finding(&name, &entries)),
            Ok(Err(failure)) => unchecked.push(UncheckedSubject { subject, reason: failure.to_string() }),
            Err(_) => {
                unchecked.push(UncheckedSubject { subject, reason: format!("no answer for {TIMEOUT:?}") })
            }
        }
    }
    Ok(())
}

async fn holding(table: &dyn Table) -> Result<Vec<OutboxEntry>, Failure> {
    let mut holding = Vec::new();
    if !table.exists().await? {
        return Ok(holding);
    }
    let mut after = i64::MIN;
    loop {
        let page = table.list(EntryFilter::Aside, after, PAGE).await?;
        let Some(last) = page.last() else { return Ok(holding) };
        after = last.number;
        holding.extend(page.into_iter().filter(OutboxEntry::holds_key));
    }
}

fn finding(name: &str, holding: &[OutboxEntry]) -> Option<DiagnosedFinding> {
    let OutboxEntry { number, key, since, .. } = holding.first()?;
    let key = key.as_deref().unwrap_or_default();
    let others = match holding.len() {
        1 => String::new(),
        count => format!(" In all, {count} messages hold their keys."),
    };
    let age = since.and_then(|since| since.elapsed().ok()).unwrap_or_default();
    Some(DiagnosedFinding {
        code: FindingCode::SetAside.name().to_owned(),
        severity: FindingCode::SetAside.severity().name().to_owned(),
        subject: format!("outbox {name}"),
        says: format!(
            "Message {number} in the outbox of {name} was set aside, and holds the key {key:?}.{others}"
        ),
        follows: "Later messages with such a key are not sent.".to_owned(),
        remedy: format!(
            "`oarlock outbox ls --aside` says why. Remove the cause and run `oarlock outbox retry {number} --resource \
             {name}`, or use `discard`."
        ),
        lasted_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
    })
}
