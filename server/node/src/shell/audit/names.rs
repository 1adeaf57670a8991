//! Names for the audit log: the keys, users, members and locks in a request. Commands and queries collect their names
//! themselves, in `oarlock-types`.

use crate::core::request::{AdminRequest, InvitedMember, MemberRequest, ZnodeRequest, ZnodeWatch};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use oarlock_types::audit::{AuditedName, AuditedNames, AuditedPrefixes};
use oarlock_types::command::KeyRange;
use serde_json::{Map, Value};
use std::sync::Arc;

/// Collects the names in a request.
pub(super) fn of(ask: &MemberRequest, listed: &Arc<AuditedPrefixes>) -> AuditedNames {
    let mut names = AuditedNames::new(listed.clone());
    match ask {
        MemberRequest::Write(write) => write.command.add_audited_names(&mut names),
        MemberRequest::Read { query, .. } => query.add_audited_names(&mut names),
        MemberRequest::KeepAlive { session }
        | MemberRequest::RenewLease { session }
        | MemberRequest::SessionTimeLeft { session } => {
            names.session(*session);
        }
        MemberRequest::Watch(spec) => match (spec.keyspace.audited_kind(), &spec.range) {
            (Some(kind), KeyRange::Key(name)) => names.text(kind, name),
            (Some(kind), range) => names.objects(kind, range),
            (None, range) => names.keys(range),
        },
        MemberRequest::Znodes(request) => add_paths(request, &mut names),
        MemberRequest::Admin(AdminRequest::AddMember { peer_urls, name, .. }) => {
            names.new_member(name, peer_urls);
        }
        MemberRequest::Admin(AdminRequest::Join(joining)) => return of_joining_member(joining),
        MemberRequest::Admin(AdminRequest::ReplaceMember { node, successor }) => {
            names.member(*node);
            names.new_member(&successor.name, &successor.peer_urls);
        }
        MemberRequest::Admin(
            AdminRequest::RemoveMember(node)
            | AdminRequest::PromoteMember(node)
            | AdminRequest::MoveLeader(node),
        ) => {
            names.member(*node);
        }
        MemberRequest::Admin(AdminRequest::Switchover { promote, demote: _ }) => {
            promote.iter().for_each(|node| names.member(*node));
        }
        MemberRequest::CancelWatch
        | MemberRequest::WatchProgress
        | MemberRequest::ConnProgress
        | MemberRequest::Status => {}
    }
    names
}

/// Adds the paths that a ZooKeeper client reads or watches.
fn add_paths(request: &ZnodeRequest, names: &mut AuditedNames) {
    let mut add_watch = |kind: &ZnodeWatch, path: &Bytes| match kind {
        ZnodeWatch::Recursive => names.znode_subtree(path),
        ZnodeWatch::Data | ZnodeWatch::Creation | ZnodeWatch::Children | ZnodeWatch::Persistent => {
            names.znode(path);
        }
    };
    match request {
        ZnodeRequest::AddWatch(kind, path) => add_watch(kind, path),
        ZnodeRequest::SetWatches { watches, .. } => {
            for (kind, path) in watches {
                add_watch(kind, path);
            }
        }
        other => other.paths().into_iter().for_each(|path| names.znode(path)),
    }
}

/// Name and addresses of a joining member.
pub(super) fn of_joining_member(joining: &InvitedMember) -> AuditedNames {
    let mut names = AuditedNames::default();
    names.new_member(&joining.name, &joining.peer_urls);
    names
}

/// Converts names into JSON values.
pub(crate) fn as_json(names: &AuditedNames) -> Vec<Value> {
    let mut values: Vec<Value> = names.all().iter().map(name_as_json).collect();
    if names.more() > 0 {
        values.push(serde_json::json!({ "more": names.more() }));
    }
    values
}

fn name_as_json(name: &AuditedName) -> Value {
    let mut of = Map::new();
    match name {
        AuditedName::Keys(range) | AuditedName::Objects(range) => put_range(&mut of, range),
        AuditedName::Text(what, text) => put(&mut of, what, text),
        // Ids are written as text, because many programs cannot represent large numbers exactly.
        AuditedName::Session(session) => put(&mut of, "session", session.to_string().as_bytes()),
        AuditedName::Member(node) => put(&mut of, "member", format!("{:x}", node.get()).as_bytes()),
    }
    Value::Object(of)
}

fn put_range(into: &mut Map<String, Value>, range: &KeyRange) {
    match range {
        KeyRange::Key(key) => put(into, "key", key),
        // A zero byte is the smallest key, so this range includes all keys. Some clients use it.
        KeyRange::Span { start, end: None } if start.as_ref() <= b"\0".as_slice() => put(into, "prefix", b""),
        KeyRange::Span { start, .. } if *range == KeyRange::prefix(start) => put(into, "prefix", start),
        KeyRange::Span { start, end } => {
            put(into, "from", start);
            end.iter().for_each(|end| put(into, "to", end));
        }
    }
}

/// Adds a name as text. If it is not valid UTF-8, it is also added in base64.
fn put(into: &mut Map<String, Value>, what: &str, name: &[u8]) {
    let is_cut = name.len() > AuditedName::BYTES_MAX;
    let mut shown = &name[..name.len().min(AuditedName::BYTES_MAX)];
    if let Err(error) = std::str::from_utf8(shown)
        && is_cut
        && error.error_len().is_none()
    {
        // The name was cut inside a character.
        shown = &shown[..error.valid_up_to()];
    }
    let mut text = String::from_utf8_lossy(shown).into_owned();
    if is_cut {
        text.push('…');
    }
    into.insert(what.to_owned(), Value::String(text));
    if std::str::from_utf8(shown).is_err() {
        into.insert(format!("{what}_base64"), Value::String(STANDARD.encode(shown)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::request::{WatchSpec, WriteRequest};
    use oarlock_types::command::{KvOp, KvPut, KvTxn};
    use oarlock_types::event::Keyspace;
    use oarlock_types::{Command, Revision};
    use serde_json::json;

    fn listed() -> Arc<AuditedPrefixes> {
        Arc::new(AuditedPrefixes { keys: vec!["/pay/".into()], znodes: vec!["/solr/secret".into()] })
    }

    #[test]
    fn a_listed_key_is_found_although_its_name_is_left_out() {
        let names_with = |last: &str| {
            let keys = (0..20).map(|n| format!("/other/{n}")).chain([last.to_owned()]);
            let then = keys.map(|key| KvOp::Put(KvPut { key: key.into(), ..KvPut::default() })).collect();
            let txn = Command::Txn(KvTxn { then, ..KvTxn::default() });
            of(&MemberRequest::Write(WriteRequest::of(txn)), &listed())
        };
        let names = names_with("/pay/1");
        assert_eq!(as_json(&names).last(), Some(&json!({"more": 13})));
        assert!(names.has_listed_name());
        assert!(!names_with("/paper").has_listed_name());
    }

    #[test]
    fn only_a_recursive_watch_covers_listed_descendants() {
        let is_listed = |kind, path: &'static str| {
            of(&MemberRequest::Znodes(ZnodeRequest::AddWatch(kind, path.into())), &listed()).has_listed_name()
        };
        let paths = ["/", "/solr", "/solr/secrets/a", "/sol", "/solr/other", "/pay/1"];
        let recursive = paths.map(|path| is_listed(ZnodeWatch::Recursive, path));
        assert_eq!(recursive, [true, true, true, false, false, false]);
        let persistent = paths.map(|path| is_listed(ZnodeWatch::Persistent, path));
        assert_eq!(persistent, [false, false, true, false, false, false]);
    }

    #[test]
    fn watched_ranges_of_locks_and_pools_are_not_keys() {
        let watched = |keyspace| {
            let watch = WatchSpec::of(keyspace, KeyRange::prefix(b"/pay/"), Revision(0));
            let names = of(&MemberRequest::Watch(watch), &listed());
            (as_json(&names), names.has_listed_name())
        };
        let prefix = json!({"prefix": "/pay/"});
        assert_eq!(watched(Keyspace::Kv), (vec![prefix.clone()], true));
        assert_eq!(watched(Keyspace::Lock), (vec![json!({"kind": "lock"}), prefix.clone()], false));
        assert_eq!(watched(Keyspace::Pool), (vec![json!({"kind": "pool"}), prefix], false));
    }
}
