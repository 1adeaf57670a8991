//! Checks databases and settings for problems before they do harm: `oarlock atomic check`.

use crate::core::{DomainSnapshot, TransactionProtocol};
use crate::error::Error;
use crate::operator::Operator;
use crate::resource::Problem;
use futures::future;
use oarlock_steps::{KeySnapshot, KeySpan};
use std::collections::BTreeSet;

impl Operator {
    /// Checks for problems that would do harm later. Returns each problem with the name of its database.
    ///
    /// # Errors
    /// [`Error`] if Oarlock refuses or does not answer. A database that does not answer is listed as a problem.
    pub async fn check(&self) -> Result<Vec<(String, Problem)>, Error> {
        let checks = self.protocol.resources.iter().map(|(name, resource)| async move {
            let problems = resource.check().await.unwrap_or_else(|failure| {
                let remedy = "Start it, or correct its address".to_owned();
                vec![Problem { what: failure.to_string(), remedy }]
            });
            problems.into_iter().map(|problem| (name.clone(), problem)).collect::<Vec<_>>()
        });
        let mut problems: Vec<(String, Problem)> =
            future::join_all(checks).await.into_iter().flatten().collect();
        problems.extend(self.check_root().await?);
        Ok(problems)
    }

    /// Returns notes on each database that are worth reading before going live. They may describe what is intended.
    /// There are no notes for a database that does not answer: [`check`](Self::check) lists it.
    pub async fn notes(&self) -> Vec<(String, String)> {
        let notes = self.protocol.resources.iter().map(|(name, resource)| async move {
            let notes = resource.notes().await.unwrap_or_default();
            notes.into_iter().map(|note| (name.clone(), note)).collect::<Vec<_>>()
        });
        future::join_all(notes).await.into_iter().flatten().collect()
    }

    /// Checks the records below the root.
    async fn check_root(&self) -> Result<Vec<(String, Problem)>, Error> {
        let mut spans = self.protocol.spans();
        spans.push(KeySpan::below(&self.protocol.keys.epochs()));
        let seen = self.protocol.environment.read(spans).await?;
        let Some(snapshot) = self.protocol.snapshot(&seen)? else { return Ok(Vec::new()) };
        let mut problems = Vec::new();
        let mut found = |name: &str, what: String, remedy: String| {
            problems.push((name.to_owned(), Problem { what, remedy }));
        };
        let root = self.protocol.keys.root();
        if !snapshot.is_home {
            let what = "This cluster has failed over, was restored from a backup, or is a copy: recent decisions may be missing";
            let remedy =
                "If it replaces the old one, run oarlock atomic confirm-cluster. Else use another root";
            found(root, what.to_owned(), remedy.to_owned());
        }
        let applications = applications(&self.protocol, &snapshot, &seen)?;
        if applications.len() > 1 {
            let each: Vec<String> = applications.iter().map(listed).collect();
            let what = format!(
                "Several applications seem to share this root: one uses {}",
                each.join(", another one ")
            );
            let remedy = format!(
                "Give each application a root of its own: atomic_root in the agent's file, --root or \
                 OARLOCK_ATOMIC_ROOT for this command, Coordinator::new in Rust. If it is one application, and some of \
                 these databases are gone for good, delete their keys below {}",
                self.protocol.keys.resources()
            );
            found(root, what, remedy);
        }
        let is_given = |name: &String| self.protocol.resources.contains_key(name);
        let foreign: BTreeSet<&String> =
            applications.iter().filter(|names| !names.iter().any(is_given)).flatten().collect();
        for name in snapshot.voters.iter().filter(|name| !is_given(name) && !foreign.contains(name)) {
            let what = "Transactions use it, and it was not given: what is in doubt there was not looked at";
            let key = self.protocol.keys.resource(name);
            found(
                name,
                what.to_owned(),
                format!("Give its address. If it is gone for good, delete the key {key}"),
            );
        }
        Ok(problems)
    }
}

/// Returns the databases of each application. Databases that one coordinator uses together belong to one application.
fn applications(
    protocol: &TransactionProtocol,
    snapshot: &DomainSnapshot,
    seen: &KeySnapshot,
) -> Result<Vec<BTreeSet<String>>, Error> {
    let used = protocol.used(seen)?;
    let is_known = |name: &&String| snapshot.voters.contains(*name);
    let groups = used.values().map(|names| names.iter().filter(is_known).cloned().collect());
    Ok(merge_overlapping(groups))
}

/// Merges sets that have an element in common.
fn merge_overlapping(groups: impl Iterator<Item = BTreeSet<String>>) -> Vec<BTreeSet<String>> {
    let mut joined: Vec<BTreeSet<String>> = Vec::new();
    for mut group in groups.filter(|group| !group.is_empty()) {
        let (same, others): (Vec<_>, Vec<_>) =
            joined.into_iter().partition(|known| !known.is_disjoint(&group));
        group.extend(same.into_iter().flatten());
        joined = others;
        joined.push(group);
    }
    joined.sort();
    joined
}

fn listed(names: &BTreeSet<String>) -> String {
    names.iter().map(String::as_str).collect::<Vec<_>>().join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn databases_that_are_used_together_are_one_applications() {
        let set = |names: &str| names.split(' ').map(str::to_owned).collect::<BTreeSet<_>>();
        let groups = ["bank shop", "crm", "shop mail", "crm", "mail"];
        assert_eq!(merge_overlapping(groups.into_iter().map(set)), [set("bank mail shop"), set("crm")]);
        assert_eq!(merge_overlapping([BTreeSet::new()].into_iter()), Vec::<BTreeSet<String>>::new());
    }
}
