//! The rules. Each looks at the facts of one moment; [`crate::FindingTimer`] adds the time.

mod changes;
mod cluster;
mod connections;
mod jobs;
mod member;
mod memory;
mod pools;
mod recurring;
mod setup;
mod sites;
mod work;
mod zookeeper;

pub use sites::split_brain_finding;

use crate::code::FindingCode;
use crate::diagnosis::Finding;
use crate::facts::{ClusterFacts, MemberAnswer, UncheckedPart};

/// Subject of findings that concern no single member.
const CLUSTER: &str = "cluster";

/// Returns the findings of all rules, the worst first.
pub(crate) fn findings(facts: &ClusterFacts) -> Vec<Finding> {
    let groups = [
        changes::findings,
        cluster::findings,
        connections::findings,
        member::findings,
        memory::findings,
        recurring::findings,
        sites::findings,
        work::findings,
        jobs::findings,
        pools::findings,
        setup::findings,
        zookeeper::findings,
    ];
    let mut all = groups.map(|rules| rules(facts)).concat();
    all.sort_by(|a, b| (a.code, &a.subject).cmp(&(b.code, &b.subject)));
    all
}

/// Returns the parts about which the rules had no facts.
pub(crate) fn unchecked(facts: &ClusterFacts) -> Vec<UncheckedPart> {
    let members = facts.members.iter().filter_map(|member| {
        let cause = match &member.answer {
            MemberAnswer::Facts { .. } => return None,
            MemberAnswer::OlderRelease => "its release does not report them".to_owned(),
            MemberAnswer::Silent(_) => format!("it does not answer {}", facts.observer),
        };
        let reason = format!("Its progress, disk, clock and certificates were not checked: {cause}.");
        Some(UncheckedPart { subject: member.name.clone(), reason })
    });
    members.chain(facts.records.unchecked.iter().cloned()).collect()
}

pub(crate) fn finding(
    code: FindingCode,
    subject: &str,
    says: impl Into<String>,
    follows: impl Into<String>,
    remedy: impl Into<String>,
) -> Finding {
    let (says, follows, remedy) = (says.into(), follows.into(), remedy.into());
    Finding { code, subject: subject.to_owned(), says, follows, remedy, lasted_ms: 0 }
}

/// Returns the advice to replace a member, as a part of a sentence.
fn replace_member(name: &str) -> String {
    format!("run `oarlock member replace {name}`, or with a plan `oarlock plan FOLDER --replace {name}`")
}
