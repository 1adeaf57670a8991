//! Compares the bytes of the format with stored ones, and checks that all commands can be decoded again.

use super::samples::{
    additions, commands, etcd_move_samples, guarded_by_a_shard, guarded_put, invitation_effects, proposal,
    site_samples, whole_read, znode_additions, zookeeper_ops,
};
use super::*;
use bytes::Bytes;
use oarlock_proto::unstable::log as pb;
use oarlock_types::EntryStamp;
use oarlock_types::command::{
    ClusterMember, CompareOp, InvitationEffect, KeyRange, KvOp, KvPut, KvTxn, Update,
};
use oarlock_types::pool::PoolOp;
use oarlock_types::site::{SiteId, SiteRecord, Timeline, TimelineBreak};
use oarlock_types::tree::{CreateZnode, TreeOp, ZnodeKind};
use oarlock_types::{Caller, Command, Index, MemberId, Proposal, ProposalId, RequestId, Revision, SessionId};
use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message;
use std::fmt::Write as _;

const PINNED: &str = include_str!("pinned.txt");

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a String takes everything");
        text
    })
}

fn membership() -> MembershipProposal {
    let member = ClusterMember {
        node: MemberId(3),
        name: "n3".to_owned(),
        peer_urls: vec!["http://p".to_owned()],
        client_urls: vec!["http://c".to_owned()],
        learner: true,
        stay_learner: false,
        version: "0.1.0".to_owned(),
        site: SiteId(0),
    };
    MembershipProposal {
        put: vec![member],
        remove: vec![MemberId(4)],
        id: ProposalId { node: MemberId(1), boot: 2, count: 3 },
        invited: InvitationEffect::None,
    }
}

fn departure() -> Proposal {
    proposal(Command::Pool(PoolOp::Depart { pool: "p".into(), instance: "x".into(), session: SessionId(4) }))
}

/// Expected content of `pinned.txt`.
fn page() -> String {
    let mut lines = vec![("guarded put", encode_batch(EntryStamp::single(1000), &[guarded_put()]))];
    for (name, command) in commands() {
        lines.push((name, encode_batch(EntryStamp::single(1000), &[proposal(command)])));
    }
    lines.push(("membership", encode_membership(&membership())));
    lines.extend(
        additions()
            .into_iter()
            .map(|(name, proposal)| (name, encode_batch(EntryStamp::single(1000), &[proposal]))),
    );
    for (name, invited) in invitation_effects() {
        lines.push((name, encode_membership(&MembershipProposal { invited, ..membership() })));
    }
    lines.extend(
        site_samples()
            .into_iter()
            .map(|(name, proposal)| (name, encode_batch(EntryStamp::single(1000), &[proposal]))),
    );
    let mut remote = membership();
    remote.put[0].site = SiteId(1);
    lines.push(("membership at a site", encode_membership(&remote)));
    for (name, op) in zookeeper_ops() {
        lines.push((name, encode_batch(EntryStamp::single(1000), &[proposal(Command::ZooKeeper(op))])));
    }
    for (name, proposal) in etcd_move_samples() {
        lines.push((name, encode_batch(EntryStamp::single(1000), &[proposal])));
    }
    for (name, command) in znode_additions() {
        lines.push((name, encode_batch(EntryStamp::single(1000), &[proposal(command)])));
    }
    lines.push(("depart", encode_batch(EntryStamp::single(1000), &[departure()])));
    lines.iter().map(|(name, bytes)| format!("{name}: {}\n", hex(bytes))).collect()
}

/// Bytes in old logs must stay readable. If this test fails, correct the code, not the file: fields are only ever
/// added, and new samples go to the end.
#[test]
fn bytes_are_pinned() {
    assert_eq!(page(), PINNED, "the page would be:\n{}", page());
}

#[test]
fn every_command_is_read_back() {
    let mut proposals: Vec<_> = commands().into_iter().map(|(_, command)| proposal(command)).collect();
    proposals.extend([guarded_put(), departure()]);
    proposals.extend(additions().into_iter().chain(site_samples()).map(|(_, proposal)| proposal));
    proposals.extend(etcd_move_samples().map(|(_, proposal)| proposal));
    proposals.extend(znode_additions().map(|(_, command)| proposal(command)));
    proposals.extend(zookeeper_ops().map(|(_, op)| proposal(Command::ZooKeeper(op))));
    proposals.push(Proposal { caller: Caller::user("u", 300), ..guarded_put() });
    proposals.push(Proposal { caller: Caller::Server, ..guarded_put() });
    let payload = encode_batch(EntryStamp::single(1000), &proposals);
    assert_eq!(decode_batch(payload), Ok((EntryStamp::single(1000), proposals)));
    for invited in
        invitation_effects().into_iter().map(|(_, invited)| invited).chain([InvitationEffect::None])
    {
        let membership = MembershipProposal { invited, ..membership() };
        assert_eq!(decode_membership(encode_membership(&membership)), Ok(membership));
    }
}

#[test]
fn the_site_record_is_read_back() {
    let (timeline, next) = (Timeline(1), Timeline(18));
    let ended = TimelineBreak {
        timeline,
        next,
        index: Index(3),
        revision: Revision(4),
        stamp_ms: 5,
        cluster_id: 6,
        offset: 7,
    };
    let sites = SiteRecord {
        names: vec!["a".to_owned(), "b".to_owned(), "c".to_owned()],
        leading: SiteId(2),
        timeline: next,
        counted: vec![MemberId(7)],
        former_members: vec![ClusterMember { site: SiteId(1), ..membership().put.remove(0) }],
        breaks: vec![ended],
        pause_ms: 8,
        succeeded_by: Some(Timeline(32)),
        ..SiteRecord::default()
    };
    assert_eq!(sites_from_proto(sites_to_proto(&sites)), sites);
    assert_eq!(sites_from_proto(pb::SiteRecord::default()), SiteRecord::default());
}

/// Decodes a batch as a single message, as the schema defines it.
fn decode_as_one_message(payload: &Bytes) -> FormatResult<(EntryStamp, Vec<Proposal>)> {
    let batch = pb::Batch::decode(payload.clone())?;
    let proposals = batch.proposals.into_iter().map(proposal_from_proto).collect::<FormatResult<_>>()?;
    Ok((EntryStamp { log_ms: batch.stamp_ms, wall_ms: batch.wall_ms }, proposals))
}

#[test]
fn a_batch_is_the_message_of_the_schema() {
    let proposals: Vec<_> = commands().into_iter().map(|(_, command)| proposal(command)).collect();
    for (stamp_ms, wall_ms) in [(0, None), (1_000, None), (1_000, Some(7))] {
        let message =
            pb::Batch { stamp_ms, wall_ms, proposals: proposals.iter().map(proposal_to_proto).collect() };
        assert_eq!(
            encode_batch(EntryStamp { log_ms: stamp_ms, wall_ms }, &proposals),
            message.encode_to_vec()
        );
    }
}

proptest! {
    /// Damaged bytes have the same result in both ways of decoding: proposal by proposal, and as a single message.
    #[test]
    fn damaged_batches_are_read_alike(changes in vec((any::<prop::sample::Index>(), any::<u8>()), 0..4), cut in 0..40_usize) {
        let proposals = [guarded_put(), proposal(whole_read()), guarded_by_a_shard(), guarded_put()];
        let mut payload = encode_batch(EntryStamp::single(1_000), &proposals).to_vec();
        for (place, byte) in changes {
            let place = place.index(payload.len());
            payload[place] = byte;
        }
        payload.truncate(payload.len() - if cut < 20 { 0 } else { cut });
        let payload = Bytes::from(payload);
        prop_assert_eq!(decode_batch(payload.clone()).ok(), decode_as_one_message(&payload).ok());
    }
}

#[test]
fn a_lone_put_is_written_short() {
    let short = encode_batch(EntryStamp::single(0), &[guarded_put()]);
    let Command::Txn(txn) = guarded_put().command else { unreachable!("the sample is a put") };
    let nested = KvTxn { then: vec![KvOp::Txn(txn)], ..KvTxn::default() };
    let long =
        encode_batch(EntryStamp::single(0), &[Proposal { command: Command::Txn(nested), ..guarded_put() }]);
    assert!(short.len() < long.len());
    assert_eq!(decode_batch(short), Ok((EntryStamp::single(0), vec![guarded_put()])));
}

#[test]
fn values_are_not_copied() {
    let payload = encode_batch(EntryStamp::single(0), &[guarded_put()]);
    let range = payload.as_ptr_range();
    let (_, proposals) = decode_batch(payload.clone()).expect("it was just written");
    let name = proposals[0].idempotency.as_ref().expect("the sample has a name");
    assert!(range.contains(&name.key.as_ptr()));
}

#[test]
fn unknown_values_are_refused() {
    let decode = |change: &dyn Fn(&mut pb::Proposal)| {
        let mut proposal = proposal_to_proto(&guarded_put());
        change(&mut proposal);
        proposal_from_proto(proposal)
    };
    let missing = |what| Err(FormatError::Missing { what });
    assert_eq!(decode(&|proposal| proposal.command = None), missing("a proposal's command"));
    assert_eq!(decode(&|proposal| proposal.id = None), missing("a proposal's id"));
    assert_eq!(decode(&|proposal| proposal.guards[0].scope = None), missing("a guard's scope"));
    let tree = |kind, mode, version| {
        let op = pb::Tree { kind, mode, version, ..pb::Tree::default() };
        decode(&move |proposal| proposal.command = Some(pb::proposal::Command::Tree(op.clone())))
    };
    for (kind, mode, version) in [(0, 0, 0), (9, 0, 0), (1, 4, 0), (1, 32, 0), (2, 0, 1 << 40)] {
        let refusal = tree(kind, mode, version);
        assert!(matches!(refusal, Err(FormatError::Unknown { .. })), "{kind} {mode} {version}: {refusal:?}");
    }
    let part = pb::ObjectPart::default();
    let objects = [
        pb::Object { kind: 12, ..pb::Object::default() },
        pb::Object {
            kind: 1,
            parts: vec![pb::ObjectPart { kind: 4, ..part.clone() }],
            ..pb::Object::default()
        },
        pb::Object { kind: 1, parts: vec![pb::ObjectPart { mode: 3, ..part }], ..pb::Object::default() },
    ];
    for op in objects {
        let refusal = decode(&|proposal| {
            proposal.command = Some(pb::proposal::Command::Object(op.clone()));
        });
        assert!(matches!(refusal, Err(FormatError::Unknown { .. })), "{op:?}: {refusal:?}");
    }
    let policy = Some(pb::PoolPolicy { spread: 3, ..pb::PoolPolicy::default() });
    let pools = [
        pb::Pool { kind: 20, ..pb::Pool::default() },
        pb::Pool { kind: 2, policy, ..pb::Pool::default() },
        pb::Pool { kind: 11, state: 3, ..pb::Pool::default() },
        pb::Pool { kind: 17, steps: vec![pb::PoolStep::default()], ..pb::Pool::default() },
    ];
    for op in pools {
        let refusal = decode(&|proposal| {
            proposal.command = Some(pb::proposal::Command::Pool(op.clone()));
        });
        assert!(matches!(refusal, Err(FormatError::Unknown { .. })), "{op:?}: {refusal:?}");
    }
    let lawless = pb::Pool { kind: 1, ..pb::Pool::default() };
    let refusal = decode(&|proposal| proposal.command = Some(pb::proposal::Command::Pool(lawless.clone())));
    assert_eq!(refusal, missing("a pool's policy"));
    let unclaimed = pb::Object { kind: 3, ..pb::Object::default() };
    let refusal =
        decode(&|proposal| proposal.command = Some(pb::proposal::Command::Object(unclaimed.clone())));
    assert_eq!(refusal, missing("a claim"));
    let short = pb::CheckDigest { index: 1, digest: Bytes::from_static(b"short") };
    let refusal =
        decode(&|proposal| proposal.command = Some(pb::proposal::Command::CheckDigest(short.clone())));
    assert!(matches!(refusal, Err(FormatError::WrongLength { length: 5, expected: 16, .. })));
    assert!(matches!(decode_batch(Bytes::from_static(b"\xff\xff")), Err(FormatError::Malformed(_))));
}

fn any_bytes() -> impl Strategy<Value = Bytes> + Clone {
    vec(any::<u8>(), 0..20).prop_map(Bytes::from)
}

fn any_range() -> impl Strategy<Value = KeyRange> {
    prop_oneof![
        any_bytes().prop_map(KeyRange::Key),
        (any_bytes(), proptest::option::of(any_bytes()))
            .prop_map(|(start, end)| KeyRange::Span { start, end }),
    ]
}

fn any_put() -> impl Strategy<Value = KvPut> {
    (any_bytes(), any_bytes(), any::<u64>(), any::<[bool; 4]>()).prop_map(|(key, value, owner, flags)| {
        KvPut {
            key,
            value,
            owner: SessionId(owner),
            want_previous: flags[0],
            keep_value: flags[1],
            keep_owner: flags[2],
            if_absent: flags[3],
        }
    })
}

fn any_op() -> impl Strategy<Value = KvOp> {
    let update = prop_oneof![
        any::<i64>().prop_map(Update::Add),
        any::<i64>().prop_map(Update::Max),
        any::<i64>().prop_map(Update::Min),
        any_bytes().prop_map(Update::Append),
    ];
    let leaf =
        prop_oneof![
            any_range().prop_map(|range| KvOp::Range(oarlock_types::command::RangeQuery::of(range))),
            any_put().prop_map(KvOp::Put),
            (any_range(), any::<bool>(), any::<u64>())
                .prop_map(|(range, want_previous, limit)| KvOp::Delete { range, want_previous, limit }),
            (any_bytes(), update).prop_map(|(key, update)| KvOp::Update { key, update }),
            (any_bytes(), any_bytes(), any::<u64>()).prop_map(|(prefix, value, owner)| KvOp::PutSequential {
                prefix,
                value,
                owner: SessionId(owner)
            }),
        ];
    leaf.prop_recursive(3, 12, 4, |inner| {
        (vec(inner.clone(), 0..4), vec(inner, 0..4))
            .prop_map(|(then, otherwise)| KvOp::Txn(KvTxn { compare: Vec::new(), then, otherwise }))
    })
}

fn any_compare() -> impl Strategy<Value = oarlock_types::command::Compare> {
    use oarlock_types::command::{Compare, CompareTarget};
    let target = prop_oneof![
        any::<u64>().prop_map(CompareTarget::Version),
        any::<u64>().prop_map(|number| CompareTarget::CreateRevision(Revision(number))),
        any::<u64>().prop_map(|number| CompareTarget::ModRevision(Revision(number))),
        any_bytes().prop_map(CompareTarget::Value),
        any::<u64>().prop_map(|number| CompareTarget::Owner(SessionId(number))),
        any::<u64>().prop_map(CompareTarget::Count),
    ];
    let op = prop_oneof![
        Just(CompareOp::Equal),
        Just(CompareOp::NotEqual),
        Just(CompareOp::Greater),
        Just(CompareOp::Less)
    ];
    (any_range(), target, op).prop_map(|(range, target, op)| Compare { range, target, op })
}

fn any_tree_op() -> impl Strategy<Value = TreeOp> {
    let kind = prop_oneof![
        Just(ZnodeKind::Persistent),
        any::<u64>().prop_map(|session| ZnodeKind::Ephemeral(SessionId(session))),
        Just(ZnodeKind::Container),
        any::<u64>().prop_map(ZnodeKind::Ttl),
    ];
    let create = (any_bytes(), any_bytes(), any_bytes(), kind, any::<[bool; 2]>()).prop_map(
        |(path, data, acl, kind, [sequential, want_stat])| {
            TreeOp::Create(CreateZnode {
                path,
                is_null: data.is_empty(),
                data,
                acl,
                kind,
                sequential,
                want_stat,
            })
        },
    );
    let named = (any_bytes(), any::<i32>());
    let leaf = prop_oneof![
        create,
        named.clone().prop_map(|(path, version)| TreeOp::Delete { path, version }),
        (any_bytes(), named.clone()).prop_map(|(data, (path, version))| TreeOp::SetData {
            path,
            is_null: data.is_empty(),
            data,
            version
        }),
        (any_bytes(), named.clone()).prop_map(|(acl, (path, version))| TreeOp::SetAcl { path, acl, version }),
        named.clone().prop_map(|(path, version)| TreeOp::Check { path, version }),
        (named, any::<u64>()).prop_map(|((path, cversion), mzxid)| TreeOp::DeleteIdle {
            path,
            cversion,
            mzxid: Revision(mzxid)
        }),
    ];
    leaf.prop_recursive(2, 8, 4, |inner| vec(inner, 0..4).prop_map(TreeOp::Multi))
}

fn any_command() -> impl Strategy<Value = Command> {
    let txn = (vec(any_compare(), 0..3), vec(any_op(), 0..3), vec(any_op(), 0..3))
        .prop_map(|(compare, then, otherwise)| Command::Txn(KvTxn { compare, then, otherwise }));
    let expire = vec((any::<u64>().prop_map(SessionId), any::<u64>().prop_map(Index)), 0..5)
        .prop_map(|sessions| Command::ExpireSessions { sessions });
    prop_oneof![txn, any_tree_op().prop_map(Command::Tree), expire]
}

proptest! {
    #[test]
    fn whatever_is_written_is_read_back(
        stamp_ms in any::<u64>(),
        commands in vec((any_command(), proptest::option::of(any::<[u64; 3]>())), 0..4),
    ) {
        let proposals: Vec<Proposal> = commands
            .into_iter()
            .map(|(command, request)| Proposal {
                request: request.map(|[session, sequence, acked_up_to]| RequestId {
                    session: SessionId(session),
                    sequence,
                    acked_up_to,
                }),
                ..proposal(command)
            })
            .collect();
        let stamp = EntryStamp { log_ms: stamp_ms, wall_ms: Some(!stamp_ms) };
        prop_assert_eq!(decode_batch(encode_batch(stamp, &proposals)), Ok((stamp, proposals)));
    }

    #[test]
    fn damage_never_panics(bytes in vec(any::<u8>(), 0..200)) {
        let _ = decode_batch(Bytes::from(bytes.clone()));
        let _ = decode_membership(Bytes::from(bytes));
    }
}
