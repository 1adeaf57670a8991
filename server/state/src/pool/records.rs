//! The records of pools, members and shards.

use crate::codec::outcome::NotStored;
use crate::codec::{Codec, FieldCodec, RecordReader, RecordWriter, RestOfRecord, impl_codec};
use bytes::Bytes;
use oarlock_types::ids::{Revision, SessionId};
use oarlock_types::level::{Gate, ReleaseLevel};
use oarlock_types::pool::reply::{
    PoolMemberInfo, PoolState, PoolSummary, ShardInfo, ShardOwner, ShardPrimary, ShardSecondary,
};
use oarlock_types::pool::{PoolMemberState, PoolPolicy, ShardSet, ZoneSpread};

const POOL_FORMAT: u8 = 1;
const MEMBER_FORMAT: u8 = 1;
/// Format of a member that departs, from release level 6 on: its state after the session, and then the usual fields.
const DEPARTING_MEMBER_FORMAT: u8 = 2;
const SHARD_FORMAT: u8 = 1;
/// Length of the time windows in which planned moves are counted, in milliseconds. Each begins with a move.
const WINDOW_MS: u64 = 60_000;

/// A pool, with the counts of its shards and members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PoolRecord {
    pub(super) shards: ShardSet,
    pub(super) policy: PoolPolicy,
    /// Revision that created the pool.
    pub(super) created: Revision,
    /// Revision of the last change, except for changes of loads, weights and pins. Plans are based on this revision.
    pub(super) changed: Revision,
    /// End of the pause, in milliseconds since 1970; zero when the pool is not paused.
    pub(super) paused_until_ms: u64,
    pub(super) pause_reason: String,
    pub(super) shard_count: u64,
    pub(super) member_count: u64,
    pub(super) owned: u64,
    pub(super) moving: u64,
    pub(super) withheld: u64,
    /// Start of the present time window for moves, in milliseconds since 1970.
    pub(super) window_start_ms: u64,
    /// Number of planned moves that began in this window.
    pub(super) moves_begun: u32,
}

impl PoolRecord {
    /// A pool without shards and members.
    pub(super) fn new(shards: ShardSet, policy: PoolPolicy, created: Revision) -> Self {
        Self {
            shards,
            policy,
            created,
            changed: created,
            paused_until_ms: 0,
            pause_reason: String::new(),
            shard_count: 0,
            member_count: 0,
            owned: 0,
            moving: 0,
            withheld: 0,
            window_start_ms: 0,
            moves_begun: 0,
        }
    }

    /// Number of planned moves that may still begin within this minute.
    pub(super) fn moves_left(&self, now_ms: u64, level: ReleaseLevel) -> u32 {
        let moves_begun = if self.window_is_over(now_ms) { 0 } else { self.moves_begun };
        let chosen = self.policy.moves_per_minute;
        // With the same number for all sizes, a large pool would stay unbalanced for long after members joined.
        let follows_shards = chosen == PoolPolicy::MOVES_PER_MINUTE && level.allows(Gate::MovesOfShards);
        let shards = u32::try_from(self.shard_count).unwrap_or(u32::MAX);
        let most = if follows_shards { chosen.max(shards) } else { chosen };
        most.saturating_sub(moves_begun)
    }

    /// Counts a planned move that begins now.
    pub(super) fn count_move(&mut self, now_ms: u64) {
        if self.window_is_over(now_ms) {
            (self.window_start_ms, self.moves_begun) = (now_ms, 0);
        }
        self.moves_begun = self.moves_begun.saturating_add(1);
    }

    fn window_is_over(&self, now_ms: u64) -> bool {
        now_ms >= self.window_start_ms.saturating_add(WINDOW_MS)
    }

    pub(super) fn summary(&self, pool: Bytes) -> PoolSummary {
        PoolSummary {
            pool,
            shards: self.shards,
            shard_count: self.shard_count,
            member_count: self.member_count,
            owned: self.owned,
            moving: self.moving,
            changed: self.changed,
        }
    }

    pub(super) fn state(self, pool: Bytes, stamp_ms: u64, level: ReleaseLevel) -> PoolState {
        PoolState {
            pool,
            moves_left: self.moves_left(stamp_ms, level),
            shards_of: self.shards,
            policy: self.policy,
            created: self.created,
            changed: self.changed,
            stamp_ms,
            paused_until_ms: self.paused_until_ms,
            pause_reason: self.pause_reason,
            members: Vec::new(),
            shards: Vec::with_capacity(self.shard_count as usize),
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        self.to_record(POOL_FORMAT, 64 + self.pause_reason.len())
    }

    pub(super) fn decode(record: &Bytes) -> Self {
        Self::of_record("pool", POOL_FORMAT, record)
    }
}

impl_codec! { struct PoolRecord {
    shards, policy, created, changed, paused_until_ms, shard_count, member_count, owned, moving, withheld,
    window_start_ms, moves_begun, pause_reason,
} }

impl_codec! { struct PoolPolicy {
    secondaries, spread, lock_delay_ms, reassign_delay_ms, handoff_ms, moves_max, moves_per_minute,
    tolerance_percent, sticky,
} }

impl_codec! { enum ZoneSpread: "spread" { 0 => Ignore, 1 => Prefer, 2 => Require } }

/// Encodes the number of slots, or zero for named shards.
impl Codec for ShardSet {
    fn write(&self, writer: &mut RecordWriter) {
        match self {
            Self::Slots(count) => count.write(writer),
            Self::Named => writer.number(0),
        }
    }

    fn read(reader: &mut RecordReader<'_>) -> Self {
        match reader.number32() {
            0 => Self::Named,
            count @ 1.. => Self::Slots(count),
        }
    }
}

/// Encoding of an optional instance. `None` is stored as an empty name, which no instance has.
pub(super) struct OptionalInstance;

impl FieldCodec<Option<Bytes>> for OptionalInstance {
    fn write(pin: &Option<Bytes>, writer: &mut RecordWriter) {
        writer.bytes(pin.as_deref().unwrap_or_default());
    }

    fn read(reader: &mut RecordReader<'_>) -> Option<Bytes> {
        Some(reader.bytes()).filter(|instance| !instance.is_empty())
    }
}

/// A member of a pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PoolMemberRecord {
    /// Session under which the member joined; zero while the member is absent.
    pub(super) session: SessionId,
    pub(super) zone: String,
    pub(super) capacity: u32,
    pub(super) address: String,
    pub(super) metadata: Bytes,
    pub(super) state: PoolMemberState,
    /// State to which a departing member returns when its session ends; `None` unless it departs.
    pub(super) state_after_session: Option<PoolMemberState>,
    pub(super) joined: Revision,
    /// End of the member's absence; zero while it is present, and `u64::MAX` while shards are withheld for it without a
    /// limit.
    pub(super) away_until_ms: u64,
    /// Deadline of an absent member: the end of its absence, or of a pause if that is later; zero for none.
    pub(super) note_ms: u64,
}

impl PoolMemberRecord {
    pub(super) fn is_present(&self) -> bool {
        self.session != SessionId(0)
    }

    pub(super) fn info(self, instance: Bytes) -> PoolMemberInfo {
        PoolMemberInfo {
            instance,
            session: self.session,
            zone: self.zone,
            capacity: self.capacity,
            address: self.address,
            metadata: self.metadata,
            state: self.state,
            joined: self.joined,
            away_until_ms: self.away_until_ms,
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        let texts = self.zone.len() + self.address.len() + self.metadata.len();
        let Some(state) = self.state_after_session else { return self.to_record(MEMBER_FORMAT, 40 + texts) };
        let mut writer = RecordWriter::new(DEPARTING_MEMBER_FORMAT, 41 + texts);
        state.write(&mut writer);
        self.write(&mut writer);
        writer.finish()
    }

    pub(super) fn decode(record: &Bytes) -> Self {
        const NAME: &str = "member of a pool";
        if record.first() != Some(&DEPARTING_MEMBER_FORMAT) {
            return Self::of_record(NAME, MEMBER_FORMAT, record);
        }
        let mut reader = RecordReader::new(NAME, DEPARTING_MEMBER_FORMAT, record);
        let state_after_session = Some(PoolMemberState::read(&mut reader));
        Self { state_after_session, ..Self::read(&mut reader) }
    }
}

impl_codec! { struct PoolMemberRecord {
    state, session, capacity, joined, away_until_ms, note_ms, zone, address, metadata as RestOfRecord,
    state_after_session as NotStored,
} }

impl_codec! { enum PoolMemberState: "state of a member" { 0 => Active, 1 => Cordoned, 2 => Draining } }

/// A shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ShardRecord {
    pub(super) weight: u32,
    pub(super) load: u32,
    pub(super) pin: Option<Bytes>,
    pub(super) retired: bool,
    pub(super) primary: ShardPrimary,
    /// Secondary copies, in order of their members' names.
    pub(super) secondaries: Vec<ShardSecondary>,
    /// End of the lock-delay of a withheld shard. Before this time, no member is granted the shard, not even its former
    /// owner.
    pub(super) lock_ms: u64,
    /// Deadline of a withheld shard; zero for none.
    pub(super) note_ms: u64,
}

impl ShardRecord {
    /// A shard that had no owner yet.
    pub(super) const fn new(weight: u32, since_ms: u64) -> Self {
        Self {
            weight,
            load: 0,
            pin: None,
            retired: false,
            primary: ShardPrimary::Unassigned { since_ms },
            secondaries: Vec::new(),
            lock_ms: 0,
            note_ms: 0,
        }
    }

    pub(super) fn info(self, shard: Bytes) -> ShardInfo {
        ShardInfo {
            shard,
            weight: self.weight,
            load: self.load,
            pin: self.pin,
            retired: self.retired,
            primary: self.primary,
            secondaries: self.secondaries,
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        self.to_record(SHARD_FORMAT, 64)
    }

    pub(super) fn decode(record: &Bytes) -> Self {
        Self::of_record("shard of a pool", SHARD_FORMAT, record)
    }
}

impl_codec! { struct ShardRecord {
    weight, load, pin as OptionalInstance, retired, lock_ms, note_ms, primary, secondaries,
} }

impl_codec! { enum ShardPrimary: "state of a primary" {
    0 => Unassigned { since_ms },
    1 => Owned(owner),
    2 => Moving { from, to, session, draining, deadline_ms },
    3 => Withheld { instance, epoch, until_ms },
} }

impl_codec! { struct ShardOwner { instance, session, epoch, granted_ms } }

impl_codec! { struct ShardSecondary { instance, session, epoch, ready } }

#[cfg(test)]
mod tests {
    use super::*;

    fn policy() -> PoolPolicy {
        PoolPolicy {
            secondaries: 1,
            spread: ZoneSpread::Require,
            lock_delay_ms: 2,
            reassign_delay_ms: 300,
            handoff_ms: 4,
            moves_max: 5,
            moves_per_minute: 6,
            tolerance_percent: 7,
            sticky: true,
        }
    }

    #[test]
    fn pools_are_pinned() {
        let pool = PoolRecord {
            shards: ShardSet::Slots(300),
            policy: policy(),
            created: Revision(8),
            changed: Revision(9),
            paused_until_ms: 10,
            pause_reason: "r".to_owned(),
            shard_count: 11,
            member_count: 12,
            owned: 13,
            moving: 14,
            withheld: 15,
            window_start_ms: 16,
            moves_begun: 17,
        };
        let pinned =
            b"\x01\xac\x02\x01\x02\x02\xac\x02\x04\x05\x06\x07\x01\x08\x09\x0a\x0b\x0c\x0d\x0e\x0f\x10\x11\x01r";
        assert_eq!(pool.encode(), pinned.as_slice());
        for spread in [ZoneSpread::Ignore, ZoneSpread::Prefer, ZoneSpread::Require] {
            let policy = PoolPolicy { spread, ..policy() };
            let pool = PoolRecord { shards: ShardSet::Named, policy, ..pool.clone() };
            assert_eq!(PoolRecord::decode(&pool.encode()), pool);
        }
    }

    #[test]
    fn as_many_shards_may_be_moved_as_there_are_unless_a_number_was_chosen() {
        let left = |moves_per_minute, shard_count, level| {
            let policy = PoolPolicy { moves_per_minute, ..PoolPolicy::default() };
            let pool = PoolRecord::new(ShardSet::Named, policy, Revision(2));
            PoolRecord { shard_count, window_start_ms: 50, moves_begun: 100, ..pool }.moves_left(60, level)
        };
        assert_eq!((left(600, 4_096, ReleaseLevel::KNOWN), left(600, 16, ReleaseLevel::KNOWN)), (3_996, 500));
        assert_eq!(
            (left(601, 4_096, ReleaseLevel::KNOWN), left(600, 4_096, ReleaseLevel::FIRST)),
            (501, 500)
        );
    }

    #[test]
    fn members_are_pinned() {
        let member = PoolMemberRecord {
            session: SessionId(1),
            zone: "z".to_owned(),
            capacity: 2,
            address: "a".to_owned(),
            metadata: Bytes::from_static(b"m"),
            state: PoolMemberState::Draining,
            state_after_session: None,
            joined: Revision(3),
            away_until_ms: 4,
            note_ms: 5,
        };
        assert_eq!(member.encode(), b"\x01\x02\x01\x02\x03\x04\x05\x01z\x01am".as_slice());
        for state in [PoolMemberState::Active, PoolMemberState::Cordoned, PoolMemberState::Draining] {
            let member = PoolMemberRecord { state, ..member.clone() };
            assert_eq!(PoolMemberRecord::decode(&member.encode()), member);
        }

        let departing = PoolMemberRecord { state_after_session: Some(PoolMemberState::Cordoned), ..member };
        assert_eq!(departing.encode(), b"\x02\x01\x02\x01\x02\x03\x04\x05\x01z\x01am".as_slice());
        assert_eq!(PoolMemberRecord::decode(&departing.encode()), departing);
    }

    #[test]
    fn shards_are_pinned() {
        let x = || Bytes::from_static(b"x");
        let owner = || ShardOwner { instance: x(), session: SessionId(6), epoch: Revision(7), granted_ms: 8 };
        let shard = ShardRecord {
            weight: 1,
            load: 2,
            pin: Some(x()),
            retired: true,
            primary: ShardPrimary::Moving {
                from: owner(),
                to: Bytes::from_static(b"y"),
                session: SessionId(9),
                draining: true,
                deadline_ms: 10,
            },
            secondaries: vec![ShardSecondary {
                instance: x(),
                session: SessionId(3),
                epoch: Revision(4),
                ready: true,
            }],
            lock_ms: 11,
            note_ms: 12,
        };
        let pinned =
            b"\x01\x01\x02\x01x\x01\x0b\x0c\x02\x01x\x06\x07\x08\x01y\x09\x01\x0a\x01\x01x\x03\x04\x01";
        assert_eq!(shard.encode(), pinned.as_slice());
        for primary in [
            shard.primary.clone(),
            ShardPrimary::Unassigned { since_ms: 1 },
            ShardPrimary::Owned(owner()),
            ShardPrimary::Withheld { instance: x(), epoch: Revision(1), until_ms: 2 },
        ] {
            let shard = ShardRecord { primary, pin: None, secondaries: Vec::new(), ..shard.clone() };
            assert_eq!(ShardRecord::decode(&shard.encode()), shard);
        }
    }

    #[test]
    fn all_kinds_are_pinned() {
        let spreads = [ZoneSpread::Ignore, ZoneSpread::Prefer, ZoneSpread::Require].map(|spread| {
            PoolRecord::new(ShardSet::Named, PoolPolicy { spread, ..policy() }, Revision(1)).encode()[3]
        });
        assert_eq!(spreads, [0, 1, 2]);
        let x = || Bytes::from_static(b"x");
        let owner = ShardOwner { instance: x(), session: SessionId(6), epoch: Revision(7), granted_ms: 8 };
        let primaries: [(ShardPrimary, &[u8]); 3] = [
            (ShardPrimary::Unassigned { since_ms: 300 }, b"\0\xac\x02"),
            (ShardPrimary::Owned(owner), b"\x01\x01x\x06\x07\x08"),
            (
                ShardPrimary::Withheld { instance: x(), epoch: Revision(7), until_ms: 300 },
                b"\x03\x01x\x07\xac\x02",
            ),
        ];
        for (primary, bytes) in primaries {
            let record = ShardRecord { primary, ..ShardRecord::new(1, 0) }.encode();
            assert_eq!(record, [b"\x01\x01\0\0\0\0\0", bytes, b"\0"].concat());
        }
    }
}
