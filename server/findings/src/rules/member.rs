//! Rules about a single member: its disk, certificates, connections and logs.

use super::{CLUSTER, finding, replace_member};
use crate::code::FindingCode as Code;
use crate::diagnosis::Finding;
use crate::facts::{CertificateFacts, ClusterFacts, MemberFacts};
use crate::wording::{counted, duration, listed, size};

/// Mean time of a sync from which a disk is slow. It is the default interval of heartbeats.
const SLOW_SYNC_US: u64 = 100_000;
/// Remaining validity below which a certificate ends soon. The member's log warns from then on, too.
const CERTIFICATE_SOON_MS: u64 = 14 * 86_400_000;
/// Divisor of a short lifetime that replaces that time. Automatic renewal usually begins when a third is left.
const CERTIFICATE_LAST_PART: u64 = 4;
/// Part of `--quota-backend-bytes` from which little is left, in percent.
const QUOTA_PERCENT: u64 = 80;
/// Number of late heartbeats in the last seconds from which they are no accident.
const LATE_HEARTBEATS: u64 = 2;

const DISK_FULL: &str = "Writes that need space are refused.";

pub(super) fn findings(cluster: &ClusterFacts) -> Vec<Finding> {
    let mut all = Vec::new();
    for (member, facts) in cluster.reporting() {
        let rules = [damage, disk_space, backend_quota, slow_disk, heartbeats, lost_lines, force_flag];
        all.extend(rules.into_iter().filter_map(|rule| rule(&member.name, facts)));
        add_early_compaction(&member.name, facts, &mut all);
        for certificate in &facts.certificates {
            all.extend(certificate_end(&member.name, certificate, facts.now_ms));
            all.extend(certificate_expired(&member.name, certificate, facts.now_ms));
            all.extend(certificate_name(&member.name, certificate));
        }
        // Several members report the same twin or accuser, and several callers cause the same conflict.
        for new in facts.conflicts.iter().map(|conflict| conflict.finding(&member.name, &facts.data_dir)) {
            if !all.iter().any(|known| known.code == new.code && known.subject == new.subject) {
                all.push(new);
            }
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
            format!(
                "Check its disk and memory, and {}. Then run `etcdctl alarm disarm`.",
                replace_member(name)
            ),
        )
    }));
    all
}

fn damage(name: &str, facts: &MemberFacts) -> Option<Finding> {
    if facts.has_wrong_records {
        let says = format!("{name}'s data has a record that no write has made.");
        let remedy = format!("Check its disk and memory, and {}.", replace_member(name));
        return Some(finding(Code::DamagedData, name, says, "It may return wrong data.", remedy));
    }
    if facts.has_damaged_table {
        let says = format!("A table of {name}'s data is damaged.");
        let effect = "Some reads fail there, and it gives no backup or snapshot.";
        let remedy = "Check its disk. It repairs itself from an intact member. If there is none, keep its directory, \
            copy the keys that `oarlock export` can still read, and run `oarlock snapshot restore` with the last backup.";
        return Some(finding(Code::DamagedData, name, says, effect, remedy));
    }
    if facts.has_damaged_log {
        let says = format!("A file of {name}'s log is damaged.");
        let remedy = format!("Check its disk, and {}.", replace_member(name));
        return Some(finding(Code::DamagedData, name, says, "It works, but could not start again.", remedy));
    }
    facts.is_disputed.then(|| {
        let says =
            format!("{name}'s data differs from another member's, and no majority decides which is right.");
        let remedy = "Start the silent members. If none is left, see docs/findings.md#damaged-data (installed in /usr/share/doc/oarlock).";
        finding(Code::DamagedData, name, says, "It refuses reads and writes.", remedy)
    })
}

fn force_flag(name: &str, facts: &MemberFacts) -> Option<Finding> {
    facts.has_force_flag.then(|| {
        finding(
            Code::ForceFlagSet,
            name,
            format!("{name} still has --force-new-cluster."),
            "The flag is spent, so it would do nothing in the next disaster.",
            "Remove it from the settings, and restart the member. After that, it can be used again.",
        )
    })
}

fn disk_space(name: &str, facts: &MemberFacts) -> Option<Finding> {
    let left = size(facts.disk_left_bytes);
    let remedy = "Free space or enlarge the disk; or delete keys, and run `oarlock compact`.";
    let is_low = facts.disk_left_bytes < facts.disk_low_bytes;
    if facts.is_full && !is_quota_the_cause(facts) {
        // Release 0.3 does not report its quota, but nothing else fills a member whose disk has room.
        if !is_low && facts.state_bytes == 0 {
            let says = format!("{name} refuses writes: its state is over --quota-backend-bytes.");
            let remedy = "Delete keys and run `oarlock compact`, or raise --quota-backend-bytes.";
            return Some(finding(Code::DiskFull, name, says, DISK_FULL, remedy));
        }
        let says = format!("{name} is full: its disk has only {left} left.");
        let follows = "It may fall behind. Once most members are full, writes that need space are refused.";
        return Some(finding(Code::DiskFull, name, says, follows, remedy));
    }
    is_low.then(|| {
        let follows = "Writes are refused once the disks of most members are full.";
        finding(Code::DiskLow, name, format!("{name}'s disk has only {left} left."), follows, remedy)
    })
}

/// Returns true if the quota explains why a member refuses writes. The member compares its size with the quota only
/// once a second, so a state that has just shrunk may still be the cause.
fn is_quota_the_cause(facts: &MemberFacts) -> bool {
    let has_disk_room = facts.disk_left_bytes >= facts.disk_low_bytes;
    facts.is_full && facts.quota_bytes.is_some_and(|quota| facts.state_bytes > quota || has_disk_room)
}

fn backend_quota(name: &str, facts: &MemberFacts) -> Option<Finding> {
    let quota = facts.quota_bytes?;
    let usage = format!("{}, and --quota-backend-bytes allows {}", size(facts.state_bytes), size(quota));
    let remedy = format!(
        "Delete keys and run `oarlock compact`, or raise --quota-backend-bytes. With a plan in the folder prod, type \
         `oarlock plan prod --set quota-backend-bytes={}MiB && sh prod/apply.sh`.",
        (2 * facts.state_bytes.max(quota).div_ceil(1 << 20)).next_power_of_two()
    );
    if is_quota_the_cause(facts) {
        let says = format!("{name} refuses writes: its state takes {usage}.");
        return Some(finding(Code::DiskFull, name, says, DISK_FULL, remedy));
    }
    let percent = facts.state_bytes.saturating_mul(100).checked_div(quota)?;
    (percent >= QUOTA_PERCENT).then(|| {
        let says = format!("{name} has used {percent} % of its quota: its state takes {usage}.");
        finding(Code::BackendQuotaLow, name, says, "It refuses writes above the quota.", remedy)
    })
}

/// Reports an early compaction, in place of the member's plain warning about the same limit.
fn add_early_compaction(name: &str, facts: &MemberFacts, all: &mut Vec<Finding>) {
    let (code, limit, warning) = if facts.has_compacted_for_quota {
        (Code::BackendQuotaLow, "--quota-backend-bytes", backend_quota(name, facts))
    } else if facts.has_compacted_for_disk {
        (Code::DiskLow, "the disks", disk_space(name, facts))
    } else {
        return;
    };
    all.retain(|found| found.code != code || Some(found) != warning.as_ref());
    all.push(finding(
        code,
        name,
        format!("{name} has compacted history early within the last hour, to stay within {limit}."),
        "Watches and restores reach back less far than --auto-compaction-retention says.",
        "Add space, or shorten the retention. With --early-compaction=false, writes are refused instead.",
    ));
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
    let lifetime_ms = certificate.ends_ms.saturating_sub(certificate.begins_ms);
    let soon_ms = CERTIFICATE_SOON_MS.min(lifetime_ms / CERTIFICATE_LAST_PART);
    // The finding lasts beyond the end, because the alert rules of release 0.5 lack `certificate-expired`.
    let when = match certificate.ends_ms.checked_sub(now_ms) {
        Some(left_ms) if left_ms >= soon_ms => return None,
        Some(left_ms) => format!("ends in {}", duration(left_ms)),
        None => "has ended".to_owned(),
    };
    let says = format!("{name}'s certificate for {whom} {when}.");
    let follows = format!("After its end, {whom} cannot connect to it.");
    Some(finding(Code::CertificateEnds, name, says, follows, replace_certificate(name)))
}

fn certificate_expired(name: &str, certificate: &CertificateFacts, now_ms: u64) -> Option<Finding> {
    let whom = &certificate.shown_to;
    let ago_ms = now_ms.checked_sub(certificate.ends_ms).filter(|ago_ms| *ago_ms > 0)?;
    let says = format!("{name}'s certificate for {whom} ended {} ago.", duration(ago_ms));
    let follows = format!("New connections of {whom} fail.");
    Some(finding(Code::CertificateExpired, name, says, follows, replace_certificate(name)))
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
