//! The report of an import: what was moved, what was left out, and what the operator must set up.

use super::quotas::ConvertedQuota;
use super::settings::SettingsOutput;
use super::{BUILT_IN, user_znodes};
use crate::args::CommonArgs;
use crate::output::{self, escaped_line, say};
use bytes::Bytes;
use oarlock_types::tree::{ZnodeKind, acl, path};
use oarlock_zookeeper_files::LoadedEnsemble;
use oarlock_zookeeper_files::settings::{BehaviorDifference, DifferenceKind, TranslatedSettings};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::Path;

/// Number of differences with one effect that the text names. The JSON has all.
const NAMED_MAX: usize = 20;
/// The directory of the files with secrets, in settings that are only printed.
const SECRETS_DIRECTORY: &str = "/etc/oarlock";

/// The facts about an import, named as in its JSON.
#[derive(Debug, Default, Serialize)]
pub(super) struct ImportSummary {
    server: String,
    last_zxid: String,
    transactions: u64,
    digest_checked: bool,
    /// Imported znodes, without the root.
    znodes: u64,
    containers: u64,
    ttl_znodes: u64,
    largest_znode_bytes: usize,
    dropped_sessions: usize,
    dropped_ephemerals: u64,
    /// Znodes that clients have created directly below `/zookeeper`.
    dropped_paths: Vec<String>,
    longest_session_timeout_ms: i32,
    acl_schemes: BTreeSet<String>,
    quota_commands: Vec<String>,
    quotas: Vec<ConvertedQuota>,
    /// Oarlock's settings; empty without `--zoo-cfg`.
    settings: toml::Table,
    settings_files: Vec<String>,
    differences: Vec<BehaviorDifference>,
}

impl ImportSummary {
    pub(super) fn of(ensemble: &LoadedEnsemble) -> Self {
        let sessions = &ensemble.tree.sessions;
        let mut summary = Self {
            server: ensemble.directory.display().to_string(),
            last_zxid: format!("{:#x}", ensemble.last_zxid),
            transactions: ensemble.transactions,
            digest_checked: ensemble.is_digest_checked,
            dropped_sessions: sessions.len(),
            longest_session_timeout_ms: sessions.values().copied().max().unwrap_or(0),
            ..Self::default()
        };

        let mut acls = BTreeSet::new();
        for (path, znode) in user_znodes(ensemble) {
            match znode.stat.kind() {
                ZnodeKind::Ephemeral(_) => {
                    summary.dropped_ephemerals += 1;
                    continue;
                }
                ZnodeKind::Container => summary.containers += 1,
                ZnodeKind::Ttl(_) => summary.ttl_znodes += 1,
                ZnodeKind::Persistent => {}
            }
            summary.znodes += u64::from(path != path::ROOT);
            summary.largest_znode_bytes =
                summary.largest_znode_bytes.max(znode.data.as_ref().map_or(0, Bytes::len));
            acls.insert(&znode.acl);
        }
        summary.acl_schemes =
            acls.into_iter().flat_map(acl::entries).map(|entry| escaped_line(&entry.scheme)).collect();

        summary.add_built_ins(ensemble);
        summary
    }

    /// Notes the quotas, and whatever else is left out with `/zookeeper`.
    fn add_built_ins(&mut self, ensemble: &LoadedEnsemble) {
        for (path, znode) in ensemble.tree.znodes.iter().filter(|(path, _)| path.starts_with(b"/zookeeper/"))
        {
            if let Some(quota) =
                ConvertedQuota::of(&ensemble.tree, path, znode.data.as_deref().unwrap_or_default())
            {
                self.quota_commands.extend(quota.command.clone());
                self.differences.push(quota.difference());
                self.quotas.push(quota);
            }
            if path::split(path)
                .is_some_and(|(parent, name)| parent == BUILT_IN && name != b"quota" && name != b"config")
            {
                let path = escaped_line(path);
                let effect = "it is left out, like everything below /zookeeper";
                self.differences.push(BehaviorDifference::new(
                    DifferenceKind::Clients,
                    "znode",
                    &path,
                    effect,
                ));
                self.dropped_paths.push(path);
            }
            if path == "/zookeeper/config"
                && !acl::permits(&znode.acl, acl::READ, &acl::Identities::default())
            {
                let effect = "on Oarlock, everybody can read this znode, which is empty";
                self.differences.push(BehaviorDifference::new(
                    DifferenceKind::Operation,
                    "ACL",
                    "/zookeeper/config",
                    effect,
                ));
            }
        }
    }

    pub(super) fn with_settings(
        mut self,
        translated: TranslatedSettings,
        output: Option<&SettingsOutput>,
    ) -> Self {
        self.settings =
            translated.table(output.map_or(Path::new(SECRETS_DIRECTORY), |output| &output.directory));
        self.settings_files = output.map(SettingsOutput::paths).unwrap_or_default();
        self.differences.extend(translated.differences);
        if let Some(rules) = self.settings.get("zookeeper-kerberos-rules").and_then(toml::Value::as_str)
            && let Err(reason) = oarlock_zookeeper::check_name_rules(rules)
        {
            let effect = format!(
                "a member does not start with these rules; rewrite zookeeper-kerberos-rules: {reason}"
            );
            let subject = "security.auth_to_local";
            self.differences.push(BehaviorDifference::new(
                DifferenceKind::Clients,
                subject,
                "Kerberos",
                &effect,
            ));
        }
        self.differences.sort_by(|one, other| (one.kind, &one.effect).cmp(&(other.kind, &other.effect)));
        self
    }

    pub(super) fn print(&self, common: &CommonArgs, file: &Path, state_digest: u128) {
        self.print_differences();
        if common.is_json() {
            let mut document = json!(self);
            document["path"] = json!(file.display().to_string());
            document["state_digest"] = json!(format!("{state_digest:032x}"));
            return output::print_json(&document);
        }

        let Self { server, last_zxid, znodes, containers, ttl_znodes, .. } = self;
        say!("{}: imported {znodes} znodes from {server}, up to zxid {last_zxid}", file.display());
        say!("containers: {containers}; TTL znodes: {ttl_znodes}");
        say!("left out: {} sessions, {} ephemeral znodes", self.dropped_sessions, self.dropped_ephemerals);
        say!("ZooKeeper's digest: {}", if self.digest_checked { "matches" } else { "not confirmed" });
        say!("longest session timeout: {} ms", self.longest_session_timeout_ms);
        say!("ACL schemes: {}", Vec::from_iter(self.acl_schemes.iter().map(String::as_str)).join(", "));
        self.print_quotas();
        self.print_settings();
    }

    fn print_differences(&self) {
        for group in self.differences.chunk_by(|one, next| one.effect == next.effect) {
            let mut names = Vec::from_iter(
                group.iter().take(NAMED_MAX).map(|one| format!("{} ({})", one.subject, one.source)),
            );
            if group.len() > NAMED_MAX {
                names.push(format!("and {} more in --output json", group.len() - NAMED_MAX));
            }
            let level = if group[0].kind == DifferenceKind::Clients { "warning" } else { "note" };
            eprintln!(
                "{level}: {}: {}",
                escaped_line(names.join(", ").as_bytes()),
                escaped_line(group[0].effect.as_bytes())
            );
        }
    }

    fn print_quotas(&self) {
        if !self.quota_commands.is_empty() {
            say!(
                "quotas are not imported. Oarlock enforces even those that ZooKeeper only logs. It also counts paths and \
                 ACLs, so limits of bytes are raised by an estimate. To set them, run:"
            );
        }
        for ConvertedQuota { command, used_keys, used_bytes, .. } in &self.quotas {
            if let Some(command) = command {
                say!("  {command}  # in use: {used_keys} keys, {used_bytes} bytes");
            }
        }
    }

    fn print_settings(&self) {
        if self.settings.is_empty() {
            say!("settings: not compared; add --zoo-cfg, --jvm-options and --jaas");
            return;
        }

        say!("settings for each member:");
        self.settings.to_string().lines().for_each(|line| say!("  {line}"));
        if self.settings_files.is_empty() {
            say!("to write them, and the files with passwords, add --settings-to DIR");
        }
        self.settings_files.iter().for_each(|file| say!("wrote {file}"));
        say!("with Oarlock's authentication on, clients without a certificate also need zookeeper-user");
        let warnings = self.differences.iter().filter(|one| one.kind == DifferenceKind::Clients).count();
        say!(
            "differences: {warnings} that can stop clients or widen access, {} others",
            self.differences.len() - warnings
        );
    }
}
