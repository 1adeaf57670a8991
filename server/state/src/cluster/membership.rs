//! Stored members of the cluster. Consensus decides on the membership; these records let members and clients read it.

use crate::codec::{Codec, RecordReader, RecordWriter, damaged};
use crate::entry::overlay::EntryOverlay;
use crate::keys;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::{ClusterMember, MembershipChange, MembershipObstacle, Rejection};
use oarlock_types::ids::MemberId;
use oarlock_types::limits::{self, MEMBER_BYTES_MAX};
use oarlock_types::site::SiteId;
use std::ops::ControlFlow;

/// Format of a member of the first site.
const FORMAT: u8 = 1;
/// Format of a member of another site, whose id ends the record.
const FORMAT_WITH_SITE: u8 = 2;

fn encode(member: &ClusterMember) -> Bytes {
    let has_site = member.site != SiteId(0);
    let mut writer = RecordWriter::new(if has_site { FORMAT_WITH_SITE } else { FORMAT }, 128);
    writer.number(member.node.get());
    writer.text(&member.name);
    member.peer_urls.write(&mut writer);
    member.client_urls.write(&mut writer);
    writer.number(u64::from(member.learner) | u64::from(member.stay_learner) << 1);
    writer.text(&member.version);
    if has_site {
        member.site.write(&mut writer);
    }
    writer.finish()
}

fn decode(record: &Bytes) -> ClusterMember {
    let has_site = record.first() == Some(&FORMAT_WITH_SITE);
    let mut reader = RecordReader::new("member", if has_site { FORMAT_WITH_SITE } else { FORMAT }, record);
    let (node, name) = (MemberId(reader.number()), reader.text());
    let (peer_urls, client_urls) = (Vec::read(&mut reader), Vec::read(&mut reader));
    let flags = reader.number();
    let member = ClusterMember {
        node,
        name,
        peer_urls,
        client_urls,
        learner: flags & 1 != 0,
        stay_learner: flags & 2 != 0,
        version: reader.text(),
        site: if has_site { SiteId::read(&mut reader) } else { SiteId(0) },
    };
    reader.end();
    member
}

/// Encodes a member within another record.
impl Codec for ClusterMember {
    fn write(&self, writer: &mut RecordWriter) {
        writer.bytes(&encode(self));
    }

    fn read(reader: &mut RecordReader<'_>) -> Self {
        decode(&reader.bytes())
    }
}

/// Stores the first members of a new cluster.
pub(crate) fn store_founding_records(
    overlay: &mut EntryOverlay<'_>,
    members: &[ClusterMember],
    conf_state: Bytes,
    cluster_id: u64,
) {
    let cluster_id = Bytes::copy_from_slice(&cluster_id.to_be_bytes());
    overlay.put(Bytes::from_static(keys::CLUSTER_ID), cluster_id);
    overlay.put(Bytes::from_static(keys::CONF_STATE), conf_state);
    for member in members {
        overlay.put(keys::member(member.node), encode(member));
    }
}

/// Id of the cluster; zero before the cluster is founded.
pub(crate) fn cluster_id(view: &dyn View) -> u64 {
    let Some(record) = view.get(keys::CLUSTER_ID) else {
        return 0;
    };
    match <[u8; 8]>::try_from(record.as_ref()) {
        Ok(bytes) => u64::from_be_bytes(bytes),
        Err(_) => damaged("cluster id", "is not eight bytes long"),
    }
}

/// Returns the members, ordered by id.
pub(crate) fn all(view: &dyn View) -> Vec<ClusterMember> {
    let (from, to) = keys::MEMBER_SPAN;
    let mut members = Vec::new();
    view.scan(from, to, false, &mut |_, record| {
        members.push(decode(record));
        ControlFlow::Continue(())
    });
    members
}

/// Returns the ids of all members that were removed.
pub(crate) fn removed(view: &dyn View) -> Vec<MemberId> {
    let (from, to) = keys::REMOVED_MEMBER_SPAN;
    let mut ids = Vec::new();
    view.scan(from, to, false, &mut |key, _| {
        ids.extend(key.last_chunk().map(|id| MemberId(u64::from_be_bytes(*id))));
        ControlFlow::Continue(())
    });
    ids
}

/// Stores a membership change. Returns all members.
///
/// The data that a member published (name, client URLs, version) is kept if the change does not contain it, for example
/// in a promotion.
pub(crate) fn change(overlay: &mut EntryOverlay<'_>, change: &MembershipChange) -> Vec<ClusterMember> {
    overlay.put(Bytes::from_static(keys::CONF_STATE), change.conf_state.clone());
    for member in &change.put {
        let mut member = member.clone();
        if let Some(record) = overlay.get(&keys::member(member.node)) {
            let before = decode(&record);
            crate::planted_bugs::promoted(&mut member, &before);
            // A member never changes its site.
            member.site = before.site;
            keep_published(&mut member, before);
        }
        overlay.put(keys::member(member.node), encode(&member));
    }
    for node in &change.remove {
        remove(overlay, *node);
    }
    all(overlay)
}

/// Removes a member. Its id is never used again.
pub(crate) fn remove(overlay: &mut EntryOverlay<'_>, node: MemberId) {
    overlay.delete(keys::member(node));
    overlay.put(keys::removed_member(node), Bytes::new());
}

fn keep_published(member: &mut ClusterMember, before: ClusterMember) {
    if member.name.is_empty() {
        member.name = before.name;
    }
    if member.client_urls.is_empty() {
        member.client_urls = before.client_urls;
    }
    if member.version.is_empty() {
        member.version = before.version;
    }
}

/// Stores the data that a member publishes after its start. Returns all members.
pub(crate) fn publish(
    overlay: &mut EntryOverlay<'_>,
    node: MemberId,
    name: &str,
    client_urls: &[String],
    version: &str,
) -> Result<Vec<ClusterMember>, Rejection> {
    edit(overlay, node, |member| {
        member.name = name.to_owned();
        member.client_urls = client_urls.to_vec();
        member.version = version.to_owned();
    })
}

/// Stores new peer URLs of a member. Returns all members.
pub(crate) fn update(
    overlay: &mut EntryOverlay<'_>,
    node: MemberId,
    peer_urls: &[String],
) -> Result<Vec<ClusterMember>, Rejection> {
    let others = all(overlay).into_iter().filter(|member| member.node != node);
    if others.flat_map(|member| member.peer_urls).any(|taken| peer_urls.contains(&taken)) {
        return Err(Rejection::MembershipRefused {
            obstacle: MembershipObstacle::AddressTaken,
            reason: "another member has one of these peer addresses; give each member its own".into(),
        });
    }
    edit(overlay, node, |member| member.peer_urls = peer_urls.to_vec())
}

fn edit(
    overlay: &mut EntryOverlay<'_>,
    node: MemberId,
    edit: impl FnOnce(&mut ClusterMember),
) -> Result<Vec<ClusterMember>, Rejection> {
    let key = keys::member(node);
    let stored = overlay.get(&key).ok_or(Rejection::MemberNotFound { node })?;
    let mut member = decode(&stored);
    edit(&mut member);
    let record = encode(&member);
    limits::check_limit("bytes that describe the member", record.len(), MEMBER_BYTES_MAX)?;
    overlay.replace(key, Some(stored), Some(record));
    Ok(all(overlay))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_is_pinned() {
        let member = ClusterMember {
            node: MemberId(1),
            name: "n".to_owned(),
            peer_urls: vec!["p".to_owned()],
            client_urls: vec!["c".to_owned(), "d".to_owned()],
            learner: true,
            stay_learner: false,
            version: "v".to_owned(),
            site: SiteId(0),
        };
        let record = encode(&member);
        assert_eq!(record, b"\x01\x01\x01n\x01\x01p\x02\x01c\x01d\x01\x01v".as_slice());
        assert_eq!(decode(&record), member);
        let stays = ClusterMember { stay_learner: true, ..member };
        let record = encode(&stays);
        assert_eq!(record, b"\x01\x01\x01n\x01\x01p\x02\x01c\x01d\x03\x01v".as_slice());
        assert_eq!(decode(&record), stays);
        let remote = ClusterMember { site: SiteId(5), ..stays };
        let record = encode(&remote);
        assert_eq!(record, b"\x02\x01\x01n\x01\x01p\x02\x01c\x01d\x03\x01v\x05".as_slice());
        assert_eq!(decode(&record), remote);
    }
}
