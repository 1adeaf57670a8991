//! zookeeper verify: compares every znode in ZooKeeper's files with a running server.
//!
//! Only changes that need no client are allowed: the end of ephemerals, of emptied containers and of expired TTL
//! znodes, and their effect on the parents.

use super::connection::{ZnodeRead, ZnodeReader, ZnodeReply, ZnodeServer};
use super::{restricted_built_ins, user_znodes, znode_progress};
use crate::args::CommonArgs;
use crate::error::CommandError;
use crate::output::{self, escaped_line, say};
use bytes::Bytes;
use oarlock_types::tree::acl::{self, AclEntry};
use oarlock_types::tree::jute::{JuteReader, MalformedJute};
use oarlock_types::tree::{ZnodeKind, path};
use oarlock_zookeeper_files::{LoadedEnsemble, PersistedStat, PersistedZnode};
use serde_json::json;
use std::collections::{BTreeMap, HashSet};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

const NO_NODE: i32 = -101;
const NO_AUTH: i32 = -102;
/// Bytes of requests that are sent at once. Two batches must fit into the socket's buffers, or this program and the
/// server could both wait to write.
const BATCH_BYTES: usize = 16 * 1024;
/// Bytes of a request beside its path.
const REQUEST_OVERHEAD: usize = 17;
/// Number of differences that are listed. All are counted.
const LISTED_MAX: usize = 1_000;
const NEEDS_SUPER: &str = "--super-password-file needs the password of the server's super digest";

/// Returns `user:password`, with the password from a file.
pub(super) fn read_login(user: &str, file: &Path) -> Result<String, CommandError> {
    let text = std::fs::read_to_string(file).map_err(|error| CommandError::local("read", file, error))?;
    Ok(format!("{user}:{}", text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n'])))
}

/// Compares the files with each server, and prints the differences of the first that has any.
pub(super) async fn run(
    common: &CommonArgs,
    ensemble: &LoadedEnsemble,
    servers: &[ZnodeServer],
) -> Result<(), CommandError> {
    for server in servers {
        compare_server(common, ensemble, server).await?;
    }
    Ok(())
}

async fn compare_server(
    common: &CommonArgs,
    ensemble: &LoadedEnsemble,
    server: &ZnodeServer,
) -> Result<(), CommandError> {
    let address = &server.address;
    let failed =
        |error: io::Error| CommandError::Local(format!("cannot read the znodes of {address}: {error}"));
    let mut reader = ZnodeReader::connect(server).await.map_err(failed)?;
    let mut comparison = TreeComparison::new(ensemble);
    comparison.compare_znodes(&mut reader).await.map_err(failed)?;
    comparison.compare_built_in_acls(&mut reader).await.map_err(failed)?;
    comparison.find_additional_znodes(&mut reader).await.map_err(failed)?;
    reader.close().await;

    let TreeComparison { compared, ended, differences, listed, .. } = comparison;
    if common.is_json() {
        let listed =
            Vec::from_iter(listed.iter().map(|(path, what)| json!({ "path": path, "difference": what })));
        output::print_json(
            &json!({ "compared": compared, "ended": ended, "differences": differences, "listed": listed }),
        );
    } else if differences == 0 {
        say!("no differences in {compared} znodes; {ended} ephemeral, container or TTL znodes have ended");
    } else {
        listed.iter().for_each(|(path, what)| say!("{path}: {what}"));
    }
    if differences > 0 {
        let cut = if differences > listed.len() {
            format!("; the first {LISTED_MAX} are listed")
        } else {
            String::new()
        };
        return Err(CommandError::ConditionFailed(format!(
            "differences between the files and {address}: {differences}{cut}"
        )));
    }
    Ok(())
}

/// The state of a comparison.
struct TreeComparison<'a> {
    ensemble: &'a LoadedEnsemble,
    /// The parents of znodes that can end without a client.
    changing_parents: HashSet<&'a [u8]>,
    /// For each parent, the number of children that the server reports, less those that were found there.
    unexplained_children: BTreeMap<&'a [u8], i64>,
    compared: u64,
    ended: u64,
    differences: usize,
    /// The first differences, each with its path.
    listed: Vec<(String, String)>,
}

impl<'a> TreeComparison<'a> {
    fn new(ensemble: &'a LoadedEnsemble) -> Self {
        let temporary = user_znodes(ensemble).filter(|(_, znode)| znode.stat.kind() != ZnodeKind::Persistent);
        Self {
            ensemble,
            changing_parents: temporary.filter_map(|(path, _)| Some(path::split(path)?.0)).collect(),
            // Of `/zookeeper`, only the ACLs are compared.
            unexplained_children: BTreeMap::from([(path::ROOT, -1)]),
            compared: 0,
            ended: 0,
            differences: 0,
            listed: Vec::new(),
        }
    }

    /// Reads every znode of the files. The server works on one batch while the one before is compared.
    async fn compare_znodes(&mut self, reader: &mut ZnodeReader<'_>) -> io::Result<()> {
        let bar = znode_progress("comparing the znodes", self.ensemble);
        let mut znodes = bar.wrap_iter(user_znodes(self.ensemble));
        let mut open: Vec<(&Bytes, &PersistedZnode)> = Vec::new();
        loop {
            let mut next = Vec::new();
            let mut batch_bytes = 0;
            while batch_bytes < BATCH_BYTES
                && let Some((path, znode)) = znodes.next()
            {
                reader.request(ZnodeRead::Data, path);
                reader.request(ZnodeRead::Acl, path);
                batch_bytes += 2 * (path.len() + REQUEST_OVERHEAD);
                next.push((path, znode));
            }
            for (path, znode) in std::mem::replace(&mut open, next) {
                let data = reader.reply().await?;
                let acl = reader.reply().await?;
                self.compare(path, znode, data, acl).map_err(io::Error::other)?;
            }
            if open.is_empty() {
                bar.finish_and_clear();
                return Ok(());
            }
        }
    }

    async fn compare_built_in_acls(&mut self, reader: &mut ZnodeReader<'_>) -> io::Result<()> {
        for (path, znode) in restricted_built_ins(self.ensemble) {
            reader.request(ZnodeRead::Acl, path);
            match reader.reply().await? {
                Ok(mut reply) => {
                    self.compare_acl(path, &znode.acl, &reply.list(AclEntry::read).map_err(io::Error::other)?)
                }
                Err(code) => self.note(path, error_text(code)),
            }
        }
        Ok(())
    }

    fn compare(
        &mut self,
        path: &'a [u8],
        znode: &PersistedZnode,
        data: ZnodeReply,
        acl: ZnodeReply,
    ) -> Result<(), MalformedJute> {
        self.compared += 1;
        if !matches!(data, Err(NO_NODE))
            && let Some((parent, _)) = path::split(path)
        {
            *self.unexplained_children.entry(parent).or_default() -= 1;
        }
        match (data, acl) {
            (Ok(mut data), Ok(mut acl)) => {
                self.compare_data(path, znode.data.as_ref(), data.nullable()?.as_ref());
                self.compare_stat(path, &znode.stat, &mut data)?;
                self.compare_acl(path, &znode.acl, &acl.list(AclEntry::read)?);
            }
            (Err(NO_NODE), _) | (_, Err(NO_NODE)) if may_have_ended(&znode.stat) => self.ended += 1,
            (Err(code), _) | (_, Err(code)) => self.note(path, error_text(code)),
        }
        Ok(())
    }

    fn compare_data(&mut self, path: &[u8], expected: Option<&Bytes>, found: Option<&Bytes>) {
        if found != expected {
            let size =
                |data: Option<&Bytes>| data.map_or("null".to_owned(), |data| format!("{} bytes", data.len()));
            self.note(
                path,
                format!("the data differs: {} on the server, {} in the files", size(found), size(expected)),
            );
        }
    }

    fn compare_acl(&mut self, path: &[u8], expected: &Bytes, found: &[AclEntry]) {
        if acl::encode(found) == expected {
            return;
        }
        if acl::entries(expected).into_iter().map(AclEntry::without_hash).eq(found.iter().cloned()) {
            self.note(path, format!("the server hides the password hashes in the ACL; {NEEDS_SUPER}"));
        } else {
            self.note(path, "the ACL differs".to_owned());
        }
    }

    fn compare_stat(
        &mut self,
        path: &'a [u8],
        expected: &PersistedStat,
        found: &mut JuteReader,
    ) -> Result<(), MalformedJute> {
        self.compare_number(path, "czxid", expected.czxid, found.long()?);
        self.compare_number(path, "mzxid", expected.mzxid, found.long()?);
        self.compare_number(path, "ctime", expected.ctime_ms, found.long()?);
        self.compare_number(path, "mtime", expected.mtime_ms, found.long()?);
        self.compare_number(path, "version", expected.version.into(), found.int()?.into());
        let cversion = found.int()?;
        self.compare_number(path, "aversion", expected.aversion.into(), found.int()?.into());
        // Clients do not see the marks of containers and TTL znodes.
        let owner = if let ZnodeKind::Ephemeral(_) = expected.kind() { expected.owner } else { 0 };
        self.compare_number(path, "ephemeralOwner", owner, found.long()?);
        let _data_length = found.int()?;
        let children = found.int()?;
        if children != 0 {
            *self.unexplained_children.entry(path).or_default() += i64::from(children);
        }
        // `cversion` counts creates and deletes, so the end of a child leaves this sum as it is: twice the creates.
        let halved = |doubled: i32| i64::from(doubled.cast_unsigned() / 2);
        let creates = halved(cversion.wrapping_add(children));
        self.compare_number(
            path,
            "the next sequence number",
            halved(expected.creates.wrapping_mul(2)),
            creates,
        );
        let pzxid = found.long()?;
        let has_lost_child = pzxid > self.ensemble.last_zxid && self.changing_parents.contains(path);
        if !has_lost_child {
            self.compare_number(path, "pzxid", expected.pzxid, pzxid);
        }
        Ok(())
    }

    fn compare_number(&mut self, path: &[u8], name: &str, expected: i64, found: i64) {
        if found != expected {
            self.note(path, format!("{name} is {found} on the server, {expected} in the files"));
        }
    }

    /// Lists the children of the parents that have more than were found. Other lists are not read, because they may
    /// be too long for one reply.
    async fn find_additional_znodes(&mut self, reader: &mut ZnodeReader<'_>) -> io::Result<()> {
        for (parent, _) in
            std::mem::take(&mut self.unexplained_children).into_iter().filter(|(_, count)| *count > 0)
        {
            reader.request(ZnodeRead::Children, parent);
            let names = match reader.reply().await? {
                Ok(mut reply) => reply.list(JuteReader::bytes).map_err(io::Error::other)?,
                // A container has ended since it was compared.
                Err(NO_NODE) => continue,
                Err(code) => {
                    self.note(parent, format!("its list of children {}", error_text(code)));
                    continue;
                }
            };
            let prefix = if parent == path::ROOT { &[][..] } else { parent };
            for child in names.iter().map(|name| [prefix, b"/", name].concat()) {
                if !self.ensemble.tree.znodes.contains_key(child.as_slice()) {
                    self.note(&child, "exists only on the server".to_owned());
                }
            }
        }
        Ok(())
    }

    fn note(&mut self, path: &[u8], difference: String) {
        self.differences += 1;
        if self.listed.len() < LISTED_MAX {
            self.listed.push((escaped_line(path), difference));
        }
    }
}

/// Returns true if a server may have removed the znode by itself. Children that should have kept it alive are
/// reported as missing in their turn.
fn may_have_ended(stat: &PersistedStat) -> bool {
    match stat.kind() {
        ZnodeKind::Persistent => false,
        ZnodeKind::Ephemeral(_) => true,
        // A container stays until it has had a child.
        ZnodeKind::Container => stat.creates != 0,
        ZnodeKind::Ttl(ttl_ms) => {
            let expiry = Duration::from_millis(stat.mtime_ms.cast_unsigned().saturating_add(ttl_ms));
            SystemTime::UNIX_EPOCH.elapsed().is_ok_and(|now| expiry <= now)
        }
    }
}

fn error_text(code: i32) -> String {
    match code {
        NO_NODE => "is missing on the server".to_owned(),
        NO_AUTH => format!("cannot be read; {NEEDS_SUPER}, and an Oarlock user needs the permission"),
        _ => format!("cannot be read: error {code}"),
    }
}
