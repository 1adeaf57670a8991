//! The stored site record, and the operations that change nothing else. `machine/failover.rs` executes a failover.
//!
//! A cluster with the default record stores none, so its state is the same as before sites were introduced.

use super::membership;
use crate::codec::outcome::NotStored;
use crate::codec::{Codec, RecordReader, RecordWriter, impl_codec};
use crate::entry::overlay::EntryOverlay;
use crate::keys;
use crate::view::View;
use bytes::Bytes;
use oarlock_types::command::{ClusterMember, Command, MembershipObstacle, Rejection};
use oarlock_types::ids::{MemberId, Revision};
use oarlock_types::limits::SITES_MAX;
use oarlock_types::site::{Lineage, SiteId, SiteRecord, Timeline, TimelineBreak, check_site_name};

const FORMAT: u8 = 1;
/// Format of a record in which a break has an offset. The offsets of all breaks follow the other fields.
const FORMAT_WITH_OFFSETS: u8 = 2;
/// Format of a record with an anchor or a lineage, which follow the offsets.
const FORMAT_WITH_ANCHOR: u8 = 3;

impl_codec! { struct SiteRecord {
    names, leading, timeline, counted, former_members, breaks, pause_ms, succeeded_by,
    anchor as NotStored, lineage as NotStored,
} }

impl_codec! { struct TimelineBreak { timeline, next, index, revision, stamp_ms, cluster_id, offset as NotStored } }

impl_codec! { struct Timeline(number) }

impl_codec! { struct Lineage(bits) }

impl Codec for SiteId {
    fn write(&self, writer: &mut RecordWriter) {
        writer.byte(self.0);
    }

    fn read(reader: &mut RecordReader<'_>) -> Self {
        Self(reader.byte())
    }
}

/// Loads the site record.
pub(crate) fn load(view: &dyn View) -> SiteRecord {
    view.get(keys::SITES).map(|record| decode(&record)).unwrap_or_default()
}

fn decode(record: &Bytes) -> SiteRecord {
    let Some(&format @ (FORMAT_WITH_OFFSETS | FORMAT_WITH_ANCHOR)) = record.first() else {
        return SiteRecord::of_record("sites", FORMAT, record);
    };
    let mut reader = RecordReader::new("sites", format, record);
    let mut sites = SiteRecord::read(&mut reader);
    sites.breaks.iter_mut().for_each(|one| one.offset = reader.number());
    if format == FORMAT_WITH_ANCHOR {
        sites.anchor = Codec::read(&mut reader);
        sites.lineage = Codec::read(&mut reader);
    }
    reader.end();
    sites
}

fn encode(sites: &SiteRecord) -> Bytes {
    let format = if sites.anchor > Timeline(0) || sites.lineage.is_some() {
        FORMAT_WITH_ANCHOR
    } else if sites.breaks.iter().any(|one| one.offset != 0) {
        FORMAT_WITH_OFFSETS
    } else {
        return sites.to_record(FORMAT, 128);
    };

    let mut writer = RecordWriter::new(format, 128);
    sites.write(&mut writer);
    sites.breaks.iter().for_each(|one| writer.number(one.offset));
    if format == FORMAT_WITH_ANCHOR {
        sites.anchor.write(&mut writer);
        sites.lineage.write(&mut writer);
    }
    writer.finish()
}

/// Stores the site record.
pub(crate) fn store(overlay: &mut EntryOverlay<'_>, sites: &SiteRecord) {
    let key = Bytes::from_static(keys::SITES);
    if *sites == SiteRecord::default() {
        overlay.delete(key);
    } else {
        overlay.put(key, encode(sites));
    }
}

/// Returns the timeline with which a site takes over: [`Timeline::next_for`], unless a bug is planted.
pub fn next_timeline(site: SiteId, above: Timeline, revision: Revision) -> Timeline {
    let site = if crate::planted("timeline_of_any_site") { above.next().site() } else { site };
    Timeline::next_for(site, above, revision)
}

/// Rejects a command that a pause, or a later timeline of another site, forbids.
pub(crate) fn admit(sites: &SiteRecord, command: &Command) -> Result<(), Rejection> {
    if let Some(by) = sites.succeeded_by {
        let keeps_members_running =
            matches!(command, Command::Site(_) | Command::CheckDigest { .. } | Command::PublishMember { .. });
        return if keeps_members_running { Ok(()) } else { Err(Rejection::Succeeded { by }) };
    }
    let may_pass_a_hold_on = matches!(
        command,
        Command::CloseSession { .. }
            | Command::ExpireSessions { .. }
            | Command::Lock(_)
            | Command::Pool(_)
            | Command::ZooKeeper(_)
    );
    if sites.is_paused() && may_pass_a_hold_on { Err(Rejection::Paused) } else { Ok(()) }
}

/// A rejection of an operation on sites.
pub(crate) fn rejection(reason: String) -> Rejection {
    Rejection::MembershipRefused { obstacle: MembershipObstacle::Other, reason }
}

/// Rejects an id that no site has.
pub(crate) fn check_site_exists(sites: &SiteRecord, site: SiteId) -> Result<(), Rejection> {
    if sites.has_site(site) { Ok(()) } else { Err(rejection(format!("no site has the id {site}"))) }
}

/// Adds a site, unless one has this name.
pub(crate) fn add(view: &dyn View, sites: &mut SiteRecord, name: &str) -> Result<(), Rejection> {
    check_site_name(name)?;
    if sites.find(name).is_some() {
        return Ok(());
    }
    if sites.names.len() >= SITES_MAX {
        return Err(rejection(format!(
            "a cluster has at most {SITES_MAX} sites; `oarlock site rename` gives an unused one a new name"
        )));
    }
    if !sites.has_several_sites() {
        sites.counted = voter_ids(&membership::all(view));
    }
    sites.names.push(name.to_owned());
    Ok(())
}

/// Ids of the members that vote, in order.
pub(crate) fn voter_ids(members: &[ClusterMember]) -> Vec<MemberId> {
    let mut voters: Vec<_> = members.iter().filter(|one| !one.learner).map(|one| one.node).collect();
    voters.sort_unstable();
    voters
}

/// Renames a site.
pub(crate) fn rename(sites: &mut SiteRecord, from: &str, to: &str) -> Result<(), Rejection> {
    check_site_name(from)?;
    check_site_name(to)?;
    let Some(site) = sites.find(from) else {
        return Err(rejection(format!("there is no site {from}; the sites are {}", sites.names.join(", "))));
    };
    if sites.find(to).is_some_and(|other| other != site) {
        return Err(rejection(format!("there is a site {to} already; choose another name")));
    }
    to.clone_into(&mut sites.names[usize::from(site.0)]);
    Ok(())
}

/// Makes a member count for the majority of its site.
pub(crate) fn count(view: &dyn View, sites: &mut SiteRecord, node: MemberId) -> Result<(), Rejection> {
    view.get(&keys::member(node)).ok_or(Rejection::MemberNotFound { node })?;
    if let Err(position) = sites.counted.binary_search(&node) {
        sites.counted.insert(position, node);
    }
    forget_returned(sites, &membership::all(view));
    Ok(())
}

/// Forgets the former members whose address a counted member has. A member that was only added proves nothing: the old
/// one may still run there, and can still be ordered to take over.
pub(crate) fn forget_returned(sites: &mut SiteRecord, members: &[ClusterMember]) {
    let counted = || members.iter().filter(|member| sites.counted.contains(&member.node));
    let is_taken = |url: &String| counted().any(|member| member.peer_urls.contains(url));
    sites.former_members.retain(|former| !former.peer_urls.iter().any(is_taken));
}

/// Records that another site has taken over, if its timeline is a later one.
pub(crate) fn note_successor(sites: &mut SiteRecord, by: Timeline) {
    if by > sites.timeline {
        sites.succeeded_by = sites.succeeded_by.max(Some(by));
    }
}

/// Adapts the record to a membership change. `members` are all members after it.
pub(crate) fn follow_members(sites: &mut SiteRecord, members: &[ClusterMember]) {
    sites.counted.retain(|node| members.iter().any(|member| member.node == *node));
    forget_returned(sites, members);
    let mut voting = members.iter().filter(|member| !member.learner).map(|member| member.site);
    if let Some(first) = voting.next()
        && voting.all(|site| site == first)
    {
        sites.leading = first;
    }
}

/// Checks the site record against the members and the revision. `cached` is the machine's copy of the record.
pub(crate) fn check(view: &dyn View, cached: &SiteRecord, revision: Revision) -> Result<(), String> {
    let (sites, members) = (load(view), membership::all(view));
    let ensure = |holds: bool, what: &str| if holds { Ok(()) } else { Err(format!("{what}: {sites:?}")) };
    ensure(sites == *cached, "the machine has another site record than the stored one")?;
    let is_unique = |(id, name): (u8, &String)| sites.find(name) == Some(SiteId(id));
    ensure(sites.names.len() <= SITES_MAX && (0..).zip(&sites.names).all(is_unique), "bad names of sites")?;
    let mut used = members.iter().chain(&sites.former_members).map(|member| member.site);
    ensure(sites.has_site(sites.leading) && used.all(|site| sites.has_site(site)), "a site has no name")?;
    let is_member = |node: &MemberId| members.iter().any(|member| member.node == *node);
    ensure(sites.counted.is_sorted_by(|a, b| a < b), "counted members are out of order")?;
    ensure(sites.counted.iter().all(is_member), "a counted member does not exist")?;
    ensure(!sites.former_members.iter().any(|one| is_member(&one.node)), "a former member is a member")?;
    let begun = sites.breaks.iter().skip(1).map(|one| one.timeline).chain([sites.timeline]);
    let is_chain = sites.breaks.iter().zip(begun).all(|(one, next)| one.timeline < next && one.next == next);
    ensure(is_chain, "the breaks do not lead to the present timeline")?;
    ensure(revision >= sites.timeline.first_revision(), "the revision is below its timeline")?;
    ensure(sites.succeeded_by.is_none_or(|by| by > sites.timeline), "the successor is not later")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::counters::Counters;
    use crate::view::MemoryView;
    use oarlock_types::ids::Index;

    #[test]
    fn the_record_is_pinned() {
        let former = ClusterMember {
            node: MemberId(1),
            name: "n".to_owned(),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            learner: false,
            stay_learner: false,
            version: String::new(),
            site: SiteId(0),
        };
        let (timeline, next) = (Timeline(0), Timeline(17));
        let mut sites = SiteRecord {
            names: vec!["a".to_owned(), "b".to_owned()],
            leading: SiteId(1),
            timeline: next,
            counted: vec![MemberId(4)],
            former_members: vec![former],
            breaks: vec![TimelineBreak {
                timeline,
                next,
                index: Index(5),
                revision: Revision(6),
                stamp_ms: 7,
                cluster_id: 8,
                offset: 0,
            }],
            pause_ms: 300,
            succeeded_by: Some(Timeline(32)),
            anchor: Timeline(0),
            lineage: None,
        };
        let view = MemoryView::default();
        let mut overlay = EntryOverlay::new(&view, Counters::FRESH);
        store(&mut overlay, &sites);
        let expected: [&[u8]; 4] = [
            b"\x01\x02\x01a\x01b\x01\x11\x01\x04",
            b"\x01\x08\x01\x01\x01n\0\0\0\0",
            b"\x01\0\x11\x05\x06\x07\x08",
            b"\xac\x02\x01\x20",
        ];
        assert_eq!(overlay.get(b"ms"), Some(expected.concat().into()));
        assert_eq!(load(&overlay), sites);
        sites.breaks[0].offset = 9;
        store(&mut overlay, &sites);
        assert_eq!(overlay.get(b"ms"), Some([b"\x02", &expected.concat()[1..], b"\x09"].concat().into()));
        assert_eq!(load(&overlay), sites);

        sites.anchor = Timeline(10);
        sites.lineage = Some(Lineage(11));
        store(&mut overlay, &sites);
        let with_anchor = [b"\x03", &expected.concat()[1..], b"\x09\x0a\x01\x0b", &[0; 15]].concat();
        assert_eq!(overlay.get(b"ms"), Some(with_anchor.into()));
        assert_eq!(load(&overlay), sites);

        store(&mut overlay, &SiteRecord::default());
        assert_eq!(overlay.finish().mutations, [], "the default is not stored");
    }

    #[test]
    fn a_cluster_has_sixteen_sites_at_most() {
        let (view, mut sites) = (MemoryView::default(), SiteRecord::default());
        (1..SITES_MAX)
            .for_each(|number| add(&view, &mut sites, &format!("s{number}")).expect("there is room"));
        let refused = add(&view, &mut sites, "more").expect_err("all ids are taken");
        assert!(refused.to_string().contains("at most 16 sites"), "{refused}");
        assert_eq!((add(&view, &mut sites, "s15"), sites.find("s15")), (Ok(()), Some(SiteId(15))));
    }
}
