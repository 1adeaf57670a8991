//! Hashes all effects of an entry into a number, which every later release must reproduce.
//!
//! The number depends on the meaning of the effects alone, not on `Debug`, the order of fields or a protocol. Records
//! are hashed as the state stores them, and all other effects in the form that this file defines.
//!
//! **When a type gains a field or a variant,** this file no longer compiles. Give a new variant a name. Hash a new
//! field only if it differs from its default. Every old entry has the default, so the old numbers remain valid.

use super::refusals;
use oarlock_state::auth::AuthSettings;
use oarlock_state::{AppliedEntry, DigestCheck, Mutation};
use oarlock_types::command::{
    Alarm, ClusterConditions, ClusterMember, CommandReply, CommandResult, Invitation, KeyValue, KvOpReply,
    RangeReply, ReplyBody, TxnReply,
};
use oarlock_types::lock::LockReply;
use oarlock_types::pool::PoolReply;
use oarlock_types::site::{SiteId, SiteRecord, TimelineBreak};
use oarlock_types::tree::{TreeReply, ZnodeStat};
use oarlock_types::{Event, SessionChange};

/// Returns the hash of all effects of an entry.
pub fn number(applied: &AppliedEntry) -> u64 {
    let AppliedEntry {
        index,
        outcomes,
        events,
        // The access lists are copies of those in the records of the znodes.
        acls: _,
        sessions,
        mutations,
        members,
        auth,
        conditions,
        invitations,
        sites,
        digest_check,
        revision,
    } = applied;
    let mut form = EffectHasher::default();
    form.numbers([index.get(), revision.get(), outcomes.len() as u64]);
    for (id, outcome) in outcomes {
        form.numbers([id.node.get(), id.boot, id.count]);
        form.outcome(outcome);
    }
    events.iter().for_each(|event| form.event(event));
    sessions.iter().for_each(|change| form.session(change));
    form.mutations(mutations);
    if let Some(members) = members {
        form.members(members);
    }
    if let Some(AuthSettings { enabled, revision, secret, void_revisions }) = auth {
        form.word("auth");
        form.numbers([u64::from(*enabled), *revision]);
        form.bytes(&secret.0);
        void_revisions.iter().for_each(|(start, end)| form.numbers([*start, *end]));
    }
    if let Some(ClusterConditions { alarms, downgrade_to, etcd_move }) = conditions {
        form.word("conditions");
        alarms.iter().for_each(|Alarm { node, kind }| form.numbers([node.get(), *kind as u64]));
        form.word(downgrade_to);
        if let Some(progress) = etcd_move {
            form.numbers([progress.attempt, progress.opened_ms().unwrap_or(0)]);
        }
    }
    if let Some(invitations) = invitations {
        form.invitations(invitations);
    }
    if let Some(sites) = sites {
        form.sites(sites);
    }
    if let Some(DigestCheck { index, theirs, ours }) = digest_check {
        form.word("digest");
        form.numbers([index.get(), u64::from(ours.is_some())]);
        form.bytes(&theirs.to_le_bytes());
        form.bytes(&ours.unwrap_or_default().to_le_bytes());
    }
    form.hash
}

/// Hashes words, numbers and bytes, each with its length, so that two different sequences have different hashes.
#[derive(Debug)]
pub(super) struct EffectHasher {
    hash: u64,
}

impl Default for EffectHasher {
    fn default() -> Self {
        Self { hash: 0xcbf2_9ce4_8422_2325 }
    }
}

impl EffectHasher {
    /// Hashes bytes by FNV-1a.
    fn raw(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.hash = (self.hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }

    pub(super) fn numbers<const N: usize>(&mut self, numbers: [u64; N]) {
        numbers.iter().for_each(|number| self.raw(&number.to_le_bytes()));
    }

    pub(super) fn bytes(&mut self, bytes: &[u8]) {
        self.numbers([bytes.len() as u64]);
        self.raw(bytes);
    }

    pub(super) fn word(&mut self, word: &str) {
        self.bytes(word.as_bytes());
    }

    fn event(&mut self, event: &Event) {
        for (key, value) in std::iter::once(oarlock_state::codec::event::history_record(event))
            .chain(oarlock_state::codec::event::version_record(event))
        {
            self.word("event");
            self.bytes(&key);
            self.bytes(&value);
        }
    }

    fn session(&mut self, change: &SessionChange) {
        match change {
            SessionChange::Opened { session, timeout_ms, last_touch, principal: _ } => {
                // The session's owner is in its record.
                self.word("opened");
                self.numbers([session.get(), *timeout_ms, last_touch.get()]);
            }
            SessionChange::Touched { session, last_touch } => {
                self.word("touched");
                self.numbers([session.get(), last_touch.get()]);
            }
            SessionChange::Reattached { session, timeout_ms, last_touch } => {
                self.word("reattached");
                self.numbers([session.get(), *timeout_ms, last_touch.get()]);
            }
            SessionChange::Ended { session, cause } => {
                self.word("ended");
                // These numbers of causes are also those of the stored history.
                self.numbers([session.get(), *cause as u64]);
            }
        }
    }

    /// Hashes changes of records, independent of their order. Each key occurs once.
    fn mutations(&mut self, mutations: &[Mutation]) {
        let mut sorted: Vec<_> = mutations.iter().collect();
        sorted.sort_by(|one, other| one.key.cmp(&other.key));
        for Mutation { key, value, creates: _ } in sorted {
            self.word(if value.is_some() { "put" } else { "remove" });
            self.bytes(key);
            self.bytes(value.as_deref().unwrap_or_default());
        }
    }

    fn members(&mut self, members: &[ClusterMember]) {
        self.word("members");
        for ClusterMember { node, name, peer_urls, client_urls, learner, stay_learner, version, site } in
            members
        {
            self.numbers([node.get(), u64::from(*learner), u64::from(*stay_learner)]);
            self.word(name);
            self.word(version);
            for urls in [peer_urls, client_urls] {
                self.numbers([urls.len() as u64]);
                urls.iter().for_each(|url| self.word(url));
            }
            self.site(*site);
        }
    }

    fn invitations(&mut self, invitations: &[Invitation]) {
        self.word("invitations");
        for Invitation { name, peer_urls, secret, until_ms, used_by, site } in invitations {
            self.word(name);
            self.numbers([peer_urls.len() as u64, *until_ms, used_by.get()]);
            peer_urls.iter().for_each(|url| self.word(url));
            self.bytes(&secret.0);
            self.site(*site);
        }
    }

    fn site(&mut self, site: SiteId) {
        if site != SiteId(0) {
            self.word("site");
            self.numbers([site.0.into()]);
        }
    }

    fn sites(&mut self, sites: &SiteRecord) {
        let SiteRecord {
            names,
            leading,
            timeline,
            counted,
            former_members,
            breaks,
            pause_ms,
            succeeded_by,
            anchor,
            lineage,
        } = sites;
        self.word("sites");
        names.iter().for_each(|name| self.word(name));
        self.numbers([leading.0.into(), timeline.get(), *pause_ms, succeeded_by.unwrap_or_default().get()]);
        counted.iter().for_each(|node| self.numbers([node.get()]));
        self.members(former_members);
        if let Some(lineage) = lineage {
            self.word(&lineage.to_string());
            self.numbers([anchor.get()]);
        }
        for TimelineBreak { timeline, next, index, revision, stamp_ms, cluster_id, offset } in breaks {
            self.numbers([timeline.get(), next.get(), index.get(), revision.get(), *stamp_ms, *cluster_id]);
            // Logs of earlier releases have no offsets, and must give the same words as then.
            if *offset != 0 {
                self.numbers([*offset]);
            }
        }
    }

    fn outcome(&mut self, outcome: &CommandResult) {
        match outcome {
            Ok(CommandReply { revision, index, repeated, key_reused, body }) => {
                self.word("yes");
                self.numbers([revision.get(), index.get(), u64::from(*repeated)]);
                if *key_reused {
                    self.word("reused");
                }
                self.body(body);
            }
            Err(rejection) => {
                self.word("no");
                refusals::write(self, rejection);
            }
        }
    }

    fn body(&mut self, body: &ReplyBody) {
        match body {
            ReplyBody::Done => self.word("done"),
            ReplyBody::Txn(reply) => self.txn(reply),
            ReplyBody::Tree(reply) => self.tree(reply),
            ReplyBody::Lock(reply) => self.object(reply),
            ReplyBody::Pool(reply) => self.pool(reply),
            ReplyBody::SessionOpened { session, timeout_ms } => {
                self.word("session");
                self.numbers([session.get(), *timeout_ms]);
            }
            ReplyBody::SessionConnected { session, timeout_ms, last_sequence } => {
                self.word("connected");
                self.numbers([session.get(), *timeout_ms, *last_sequence]);
            }
            ReplyBody::Expired { ended } => {
                self.word("expired");
                ended.iter().for_each(|session| self.numbers([session.get()]));
            }
            ReplyBody::Members(members) => self.members(members),
        }
    }

    fn txn(&mut self, TxnReply { succeeded, results }: &TxnReply) {
        self.word("txn");
        self.numbers([u64::from(*succeeded), results.len() as u64]);
        for result in results {
            match result {
                KvOpReply::Range(RangeReply { records, more, count }) => {
                    self.word("range");
                    self.numbers([u64::from(*more), *count]);
                    self.key_values(records);
                }
                KvOpReply::Put { previous } => {
                    self.word("put");
                    self.key_values(previous.as_slice());
                }
                KvOpReply::Delete { deleted, previous } => {
                    self.word("delete");
                    self.numbers([*deleted]);
                    self.key_values(previous);
                }
                KvOpReply::Txn(reply) => self.txn(reply),
                KvOpReply::Update { value } => {
                    self.word("update");
                    self.bytes(value);
                }
                KvOpReply::PutSequential { key } => {
                    self.word("put sequential");
                    self.bytes(key);
                }
            }
        }
    }

    fn key_values(&mut self, records: &[KeyValue]) {
        self.numbers([records.len() as u64]);
        for KeyValue { key, value, create_revision, mod_revision, version, owner } in records {
            self.bytes(key);
            self.bytes(value);
            self.numbers([create_revision.get(), mod_revision.get(), *version, owner.get()]);
        }
    }

    fn tree(&mut self, reply: &TreeReply) {
        match reply {
            TreeReply::Created { path, stat } => {
                self.word("created");
                self.bytes(path);
                stat.iter().for_each(|stat| self.stat(stat));
            }
            TreeReply::Deleted => self.word("deleted"),
            TreeReply::DataSet(stat) => {
                self.word("data set");
                self.stat(stat);
            }
            TreeReply::AclSet(stat) => {
                self.word("acl set");
                self.stat(stat);
            }
            TreeReply::Checked => self.word("checked"),
            TreeReply::Multi(replies) => {
                self.word("multi");
                self.numbers([replies.len() as u64]);
                replies.iter().for_each(|reply| self.tree(reply));
            }
            TreeReply::Exists(_)
            | TreeReply::Data { .. }
            | TreeReply::Acl { .. }
            | TreeReply::Children { .. }
            | TreeReply::Count(_)
            | TreeReply::Ephemerals { .. }
            | TreeReply::Idle { .. }
            | TreeReply::List { .. }
            | TreeReply::History(_)
            | TreeReply::Watches(_)
            | TreeReply::MultiRead(_) => unreachable!("reads do not go through the log: {reply:?}"),
        }
    }

    fn stat(&mut self, stat: &ZnodeStat) {
        let ZnodeStat {
            czxid,
            mzxid,
            pzxid,
            ctime_ms,
            mtime_ms,
            version,
            cversion,
            aversion,
            ephemeral_owner,
            data_length,
            num_children,
        } = stat;
        self.numbers([czxid.get(), mzxid.get(), pzxid.get(), *ctime_ms, *mtime_ms, ephemeral_owner.get()]);
        self.numbers([version, cversion, aversion].map(|version| i64::from(*version) as u64));
        self.numbers([u64::from(*data_length), u64::from(*num_children)]);
    }

    fn object(&mut self, reply: &LockReply) {
        match reply {
            LockReply::Done => self.word("object done"),
            LockReply::Granted { token } => {
                self.word("granted");
                self.numbers([token.get()]);
            }
            LockReply::Queued { ticket, ahead } => {
                self.word("queued");
                self.numbers([ticket.get()]);
                for (name, ahead) in ahead {
                    self.bytes(name);
                    self.numbers([*ahead]);
                }
            }
            LockReply::Described(_)
            | LockReply::Listed { .. }
            | LockReply::OfSession { .. }
            | LockReply::WaitForGraph(_)
            | LockReply::NextDue(_) => unreachable!("reads do not go through the log: {reply:?}"),
        }
    }

    fn pool(&mut self, reply: &PoolReply) {
        match reply {
            PoolReply::Done => self.word("pool done"),
            PoolReply::Joined { owned } => {
                self.word("joined");
                for (shard, epoch) in owned {
                    self.bytes(shard);
                    self.numbers([epoch.get()]);
                }
            }
            PoolReply::Listed { .. } | PoolReply::State(_) | PoolReply::Shard(_) | PoolReply::NextDue(_) => {
                unreachable!("reads do not go through the log: {reply:?}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_types::command::Rejection;
    use oarlock_types::{Index, ProposalId, Revision, SessionId};

    fn applied() -> AppliedEntry {
        let reply = CommandReply {
            revision: Revision(5),
            index: Index(7),
            repeated: false,
            key_reused: false,
            body: ReplyBody::Done,
        };
        AppliedEntry {
            index: Index(7),
            outcomes: vec![(ProposalId::default(), Ok(reply))],
            events: Vec::new(),
            acls: Vec::new(),
            sessions: Vec::new(),
            mutations: ["a", "b"].map(|key| Mutation::new(key.into(), Some("v".into()))).to_vec(),
            members: None,
            auth: None,
            conditions: None,
            invitations: None,
            sites: None,
            digest_check: None,
            revision: Revision(5),
        }
    }

    /// The recorded logs of earlier releases contain such numbers.
    #[test]
    fn the_number_is_pinned() {
        assert_eq!(number(&applied()), 0x682a_bbf3_d961_267f, "{:#x}", number(&applied()));
    }

    #[test]
    fn whatever_is_said_counts() {
        let same = |change: &dyn Fn(&mut AppliedEntry)| {
            let mut changed = applied();
            change(&mut changed);
            number(&changed) == number(&applied())
        };
        assert!(same(&|applied| applied.mutations.reverse()), "their order says nothing");
        assert!(!same(&|applied| applied.mutations[0].value = None));
        assert!(!same(&|applied| applied.mutations[0].value = Some("".into())));
        assert!(!same(&|applied| applied.outcomes[0].1 = Err(Rejection::KeyEmpty)));
        let (session, timeout_ms) = (SessionId(1), 2);
        let opened =
            SessionChange::Opened { session, timeout_ms, last_touch: Index(7), principal: String::new() };
        assert!(!same(&|applied| applied.sessions.push(opened.clone())));
        assert!(!same(&|applied| applied.members = Some(Vec::new())));
        assert!(!same(&|applied| applied.revision = Revision(6)));
    }
}
