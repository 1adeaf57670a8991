//! Tests of watches that are open while a failover begins a timeline.

use super::{KEEP_ALL, TestHub, put, span, spec};
use crate::core::request::WatchSpec;
use oarlock_types::command::KeyRange;
use oarlock_types::site::{SiteId, SiteOp, Timeline};
use oarlock_types::{Command, ReleaseLevel};

#[test]
fn no_watch_goes_on_over_a_break() {
    let mut world = TestHub::new(KEEP_ALL);
    world.apply(vec![Command::RaiseReleaseLevel { level: ReleaseLevel::KNOWN }, put("a", "1")]);
    // Synced, on a key that never changes, waiting for a lost revision, with a resync, and behind.
    world.watch(1, spec(span("a", "z"), 0));
    world.watch(2, spec(KeyRange::Key("quiet".into()), 0));
    world.watch(3, spec(span("a", "z"), 500));
    world.watch(4, WatchSpec { resync: true, ..spec(span("a", "z"), 0) });
    world.watch(5, spec(span("a", "z"), 2));
    world.out.clear();
    let timeline = Timeline(16);
    world.apply(vec![Command::Site(SiteOp::Failover {
        timeline,
        site: SiteId(0),
        cluster_id: 2,
        conf_state: "new".into(),
        voters: Vec::new(),
        learners: Vec::new(),
        pause_ms: 0,
    })]);
    world.catch_up();
    world.watch(6, spec(span("a", "z"), 0));
    world.apply(vec![put("b", "2")]);
    let (first, next) = (timeline.first_revision(), timeline.first_revision().next());
    for tag in [1, 2, 3, 5] {
        assert_eq!(world.texts(tag), [format!("compacted {first}")], "watch {tag}");
    }
    let event = format!("{next}=b through {next}");
    assert_eq!(world.texts(4), [format!("resync {first} a last=true"), event.clone()]);
    assert_eq!(world.texts(6), [format!("created {next}"), event]);
}
