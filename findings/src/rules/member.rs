//! Rules about a single member: its disk, certificates, connections and logs.

use super::{CLUSTER, finding};
use crate::code::FindingCode as Code;
use crate::diagnosis::Finding;
use crate::facts::{CertificateFacts, ClusterFacts, MemberFacts};
use crate::wording::{counted, duration, listed, size};

/// Mean time of a sync from which a disk is slow. It is the default interval of heartbeats.
const SLOW_SYNC_US: u64 = 100_000;
/// Remaining validity below which a certificate ends soon. The member's log warns from then on, too.
const CERTIFICATE_SOON_MS: u64 = 14 * 86_400_000;
/// Part of the allowed connections from which few are left, in percent.
const CONNECTIONS_PERCENT: u64 = 80;
/// Number of late heartbeats in the last seconds from which they are no accident.
const LATE_HEARTBEATS: u64 = 2;

const DISK_FULL: &str = "Writes that need space are refused.";

pub(super) fn findings(cluster: &ClusterFacts) -> Vec<Finding> {
    let mut all = Vec::new();
    for (member, facts) in cluster.reporting() {
        let rules = [damage, disk_space, slow_disk, connections, heartbeats, lost_lines];
        all.extend(rules.into_iter().filter_map(|rule| rule(&member.name, facts)));
        for certificate in &facts.certificates {
            all.extend(certificate_end(&member.name, certificate, facts.now_ms));
            all.extend(certificate_name(&member.name, certificate));
        }
    }
    let name = |id: &u64| {
        cluster.members.iter().find(|member| member.id == *id).map_or(CLUSTER, |member| member.name.as_str())
    };
    for name in cluster.space_alarms.iter().map(name) {
        if !all.iter().any(|known| known.code == Code::DiskFull && known.subject == name) {
            let remedy = "Free space, or raise --quota-backend-bytes. Then run `etcdctl alarm disarm`.";
            all.push(finding(
                Code::DiskFull,
                name,
                format!("The alarm NOSPACE is raised for {name}."),
                DISK_FULL,
                remedy,
            ));
        }
    }
    all.extend(cluster.damage_alarms.iter().map(name).map(|name| {
        finding(
            Code::DamagedData,
            name,
            format!("The alarm CORRUPT is raised for {name}."),
            "The cluster refuses all writes, because data may differ between members.",
            "Check its disk and memory, and run `oarlock member replace`. Then run `etcdctl alarm disarm`.",
        )
    }));
    all
}

fn damage(name: &str, facts: &MemberFacts) -> Option<Finding> {
    if facts.has_wrong_records {
        let says = format!("{name}'s data has a record that no write has made.");
        let remedy = format!("Check its disk and memory, and run `oarlock member replace {name}`.");
        return Some(finding(Code::DamagedData, name, says, "It may return wrong data.", remedy));
    }
    if facts.has_damaged_log {
        let says = format!("A file of {name}'s log is damaged.");
        let remedy = format!("Check its disk, and run `oarlock member replace {name}`.");
        return Some(finding(Code::DamagedData, name, says, "It works, but could not start again.", remedy));
    }
    facts.is_disputed.then(|| {
        let says =
            format!("{name}'s data differs from another member's, and no majority decides which is right.");
        let remedy = "Start the silent members. If none is left, see docs/findings.md#damaged-data.";
        finding(Code::DamagedData, name, says, "It refuses reads and writes.", remedy)
    })
}

fn disk_space(name: &str, facts: &MemberFacts) -> Option<Finding> {
    let left = size(facts.disk_left_bytes);
    let remedy = "Free space or enlarge the disk; or delete keys, and run `oarlock compact`.";
    if facts.is_full {
        let says =
            format!("{name} is out of space: its data has {}, and {left} are free.", size(facts.data_bytes));
        return Some(finding(Code::DiskFull, name, says, DISK_FULL, remedy));
    }
    (facts.disk_left_bytes < facts.disk_low_bytes).then(|| {
        let follows = "It refuses writes when the disk is full.";
        finding(Code::DiskLow, name, format!("{name}'s disk has only {left} left."), follows, remedy)
    })
}

fn slow_disk(name: &str, facts: &MemberFacts) -> Option<Finding> {
    let sync_us = facts.sync_us.filter(|sync_us| *sync_us >= SLOW_SYNC_US)?;
    Some(finding(
        Code::SlowDisk,
        name,
        format!("{name}'s disk needs {} for a sync.", duration(sync_us / 1_000)),
        "Writes wait that long whenever the majority needs this member.",
        "Give it an SSD that no other busy program uses.",
    ))
}

fn connections(name: &str, facts: &MemberFacts) -> Option<Finding> {
    let (open, limit) = (facts.connections, facts.connections_max);
    (limit > 0 && open.saturating_mul(100) / limit >= CONNECTIONS_PERCENT).then(|| {
        finding(
            Code::FilesLow,
            name,
            format!("{name} has {open} connections of clients, and room for {limit}."),
            "At the limit, new clients cannot connect.",
            "Raise its limit of open files and --max-connections, or find the client that leaks connections.",
        )
    })
}

fn heartbeats(name: &str, facts: &MemberFacts) -> Option<Finding> {
    (facts.late_heartbeats >= LATE_HEARTBEATS).then(|| {
        finding(
            Code::LateHeartbeats,
            name,
            format!("{name} has sent {} heartbeats late in the last seconds.", facts.late_heartbeats),
            "Requests wait, and the other members may elect a new leader.",
            "Give it more processor time, and keep it from swapping.",
        )
    })
}

fn lost_lines(name: &str, facts: &MemberFacts) -> Option<Finding> {
    let logs = [(facts.lost_log_lines, "log"), (facts.lost_audit_lines, "audit log")];
    let lost = logs.into_iter().filter(|(lines, _)| *lines > 0);
    let lost = listed(lost.map(|(lines, log)| format!("{} of its {log}", counted(lines, "line", "lines"))));
    (!lost.is_empty()).then(|| {
        finding(
            Code::LogLost,
            name,
            format!("{name} has lost {lost} in the last minute."),
            "Nobody can find out later what happened in that time.",
            "Make room on the log's disk, or repair the program that reads the log.",
        )
    })
}

fn certificate_end(name: &str, certificate: &CertificateFacts, now_ms: u64) -> Option<Finding> {
    let whom = &certificate.shown_to;
    let (when, follows) = match certificate.ends_ms.checked_sub(now_ms) {
        Some(left) if left >= CERTIFICATE_SOON_MS => return None,
        Some(left) => {
            (format!("ends in {}", duration(left)), format!("After that, {whom} cannot connect to it."))
        }
        None => {
            let ago = duration(now_ms - certificate.ends_ms);
            (format!("ended {ago} ago"), format!("New connections of {whom} fail."))
        }
    };
    let says = format!("{name}'s certificate for {whom} {when}.");
    Some(finding(Code::CertificateEnds, name, says, follows, replace_certificate(name)))
}

fn certificate_name(name: &str, certificate: &CertificateFacts) -> Option<Finding> {
    let (whom, hosts) = (&certificate.shown_to, listed(&certificate.missing_hosts));
    (!hosts.is_empty()).then(|| {
        let says = format!("{name}'s certificate for {whom} is not valid for {hosts}, which it advertises.");
        let follows = format!("Connections of {whom} to that address fail.");
        finding(Code::CertificateName, name, says, follows, replace_certificate(name))
    })
}

fn replace_certificate(name: &str) -> String {
    format!("Put a new certificate in its place; {name} reads it without a restart.")
}
