//! The rounds that follow a busy one.

use super::cluster::{SimulatedCluster, put, range};
use crate::core::io::CoreInput;
use crate::core::member_core::MemberCore;
use crate::core::request::{Consistency, MemberReply, MemberRequest, WriteRequest};

const CLIENT: u64 = 1;

fn core(cluster: &mut SimulatedCluster, id: u64) -> &mut MemberCore {
    &mut cluster.nodes.get_mut(&id).expect("it runs").core
}

#[test]
fn after_a_busy_round_a_keep_alive_is_passed_on_before_entries_are_applied() {
    let mut cluster = SimulatedCluster::new(3);
    let session = cluster.open_session(1, 3_000);
    core(&mut cluster, 2).withhold_entries(true);
    cluster.write(1, put("key", "value"));
    core(&mut cluster, 2).withhold_entries(false);

    core(&mut cluster, 2).note_busy_round();
    let origin = cluster.ask(2, CLIENT, MemberRequest::KeepAlive { session });
    cluster.round(2);
    assert!(!cluster.mail.is_empty(), "the keep-alive has left");
    assert!(cluster.revision(2) < cluster.revision(1), "the entry waits");

    cluster.settle();
    assert_eq!(cluster.reply(2, origin), Some(Ok(MemberReply::Alive { valid_for_ms: 3_000 })));
    assert_eq!(cluster.revision(2), cluster.revision(1));
}

#[test]
fn a_write_gets_through_although_every_round_is_busy_and_has_a_keep_alive() {
    let mut cluster = SimulatedCluster::new(3);
    let session = cluster.open_session(1, 3_000);
    let origin = cluster.ask(2, CLIENT, MemberRequest::Write(WriteRequest::of(put("key", "value"))));

    for _ in 0..40 {
        for id in 1..=3 {
            core(&mut cluster, id).note_busy_round();
            cluster.ask(id, CLIENT + 1, MemberRequest::KeepAlive { session });
        }
        cluster.step();
    }
    assert!(matches!(cluster.reply(2, origin), Some(Ok(MemberReply::Written(_)))));
}

#[test]
fn a_busy_member_answers_its_reads_before_it_stops() {
    let mut cluster = SimulatedCluster::new(3);
    let consistency = Consistency::Serializable;
    core(&mut cluster, 2).note_busy_round();
    let origin =
        cluster.ask(2, CLIENT, MemberRequest::Read { query: range("key"), consistency, timeout_ms: 0 });
    cluster.input(2, CoreInput::Shutdown);

    cluster.round(2);
    assert!(cluster.nodes[&2].stopped);
    assert!(matches!(cluster.reply(2, origin), Some(Ok(_))));
}
