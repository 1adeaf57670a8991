//! Limits of the state, with compile-time checks of their relations.

use crate::command::Rejection;

/// Rejects a size above `limit`. `what` describes the size in the rejection.
pub fn check_limit(what: &'static str, size: usize, limit: usize) -> Result<(), Rejection> {
    if size > limit {
        return Err(Rejection::TooLarge { what, size: size as u64, limit: limit as u64 });
    }
    Ok(())
}

/// Bytes in a key or a znode's path.
pub const KEY_BYTES_MAX: usize = 16 * 1024;
/// Bytes in a znode, and in a value that grows. etcd's default request limit is 1.5 MiB, and a value may take all of
/// it.
pub const VALUE_BYTES_MAX: usize = 1536 * 1024;
/// Bytes in a value that is written as a whole, once all members support it: the largest request that etcd recommends.
pub const LARGE_VALUE_BYTES_MAX: usize = 10 * 1024 * 1024;
/// Bytes in a znode's access list.
pub const ACL_BYTES_MAX: usize = 64 * 1024;
/// Longest time to live of a znode, in milliseconds: ZooKeeper's 40 bits.
pub const TTL_MS_MAX: u64 = (1 << 40) - 1;
/// Bytes in one proposal, as the log stores it.
pub const PROPOSAL_BYTES_MAX: usize = LARGE_VALUE_BYTES_MAX + 512 * 1024;
/// Operations and comparisons in one transaction, nested ones included.
pub const TXN_OPS_MAX: usize = 1024;
/// Depth of nested transactions.
pub const TXN_DEPTH_MAX: usize = 8;
/// Default maximum of bytes that one read returns.
pub const RANGE_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Keys that one deletion of a range may remove. Callers must split larger deletions.
pub const DELETE_RANGE_KEYS_MAX: usize = 1_000_000;
/// Unacknowledged writes of a session.
pub const SESSION_WINDOW: u64 = 4096;
/// Bytes of a remembered result. Larger results are not stored.
pub const OUTCOME_BYTES_MAX: usize = 1024;
/// Milliseconds for which the outcomes of an ended session are kept.
pub const OUTCOME_RETENTION_MS: u64 = 15 * 60 * 1000;
/// Longest retention of an idempotency key, in milliseconds.
pub const IDEMPOTENCY_RETENTION_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// Bytes in an idempotency key.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 256;
/// Shortest session timeout, in milliseconds.
pub const SESSION_TIMEOUT_MS_MIN: u64 = 500;
/// Longest session timeout, in milliseconds: the 9,000,000,000 seconds that etcd allows a lease.
pub const SESSION_TIMEOUT_MS_MAX: u64 = 9_000_000_000 * 1000;
/// Guards on one proposal.
pub const GUARDS_MAX: usize = 64;
/// Sessions named by one touch or expiry entry.
pub const SESSIONS_PER_ENTRY_MAX: usize = 4096;
/// Remembered outcomes that one entry deletes. The limit keeps entries fast.
pub const PURGES_PER_ENTRY_MAX: usize = 256;
/// Bytes of a key in a remembered rejection. Longer keys are cut, as they are only informative.
pub const OUTCOME_KEY_BYTES_MAX: usize = 256;
/// Bytes in the name of a session's owner.
pub const PRINCIPAL_BYTES_MAX: usize = 1024;
/// Bytes in the name of a user or a role.
pub const AUTH_NAME_BYTES_MAX: usize = 1024;
/// Bytes in the hash of a password, and in the key that signs tokens.
pub const AUTH_SECRET_BYTES_MAX: usize = 1024;
/// Permissions of one role.
pub const ROLE_PERMISSIONS_MAX: usize = 10_000;
/// Roles of one user.
pub const USER_ROLES_MAX: usize = 1_000;
/// Bytes that describe one member.
pub const MEMBER_BYTES_MAX: usize = 16 * 1024;
/// Invitations that are valid or ended recently.
pub const INVITATIONS_MAX: usize = 64;
/// Longest validity of an invitation in milliseconds: a week.
pub const INVITATION_MS_MAX: u64 = 7 * 86_400_000;
/// Milliseconds for which an invitation is kept after its end, so that a late member gets the reason for the refusal.
pub const INVITATION_KEPT_MS: u64 = 86_400_000;
/// Sites that a cluster can have in its life. Timelines and session ids name their site in four bits.
pub const SITES_MAX: usize = 16;
/// Bytes in the name of a site.
pub const SITE_NAME_BYTES_MAX: usize = 63;
/// Members that the site record lists as removed by a failover. The oldest are dropped.
pub const FORMER_MEMBERS_MAX: usize = 64;
/// Timelines that a recovery skips if the old cluster may have begun some that the recovered state does not know.
pub const RESTORE_TIMELINE_GAP: u64 = 256;
/// Interval of indexes at which the state's digest is remembered.
pub const DIGEST_EVERY: u64 = 1024;
/// Number of remembered digests.
pub const DIGESTS_KEPT: usize = 16;
/// Increase of the revision when a saved state founds a new cluster, at release levels without timelines. It must be
/// larger than the number of revisions that the old cluster can have created since the save.
pub const REVISION_JUMP: u64 = 1_000_000_000;
/// Bytes in the name of a lock, an election, a pool or an instance.
pub const NAME_BYTES_MAX: usize = 1024;
/// Bytes of metadata of a claim or a pool member.
pub const METADATA_BYTES_MAX: usize = 4096;
/// Bytes in a text such as a reason, a zone or an address.
pub const TEXT_BYTES_MAX: usize = 1024;
/// Locks in one request.
pub const ACQUIRE_LOCKS_MAX: usize = 64;
/// Holders of one lock; further claims wait. The limit is also the capacity of a read/write lock, and therefore part of
/// the state's format.
pub const HOLDERS_MAX: u64 = 4096;
/// Waiting claims of one lock; further ones are rejected.
pub const WAITERS_MAX: u64 = 16 * 1024;
/// Largest capacity of a semaphore.
pub const CAPACITY_MAX: u64 = u32::MAX as u64;
/// Longest lock delay in milliseconds: an hour.
pub const LOCK_DELAY_MS_MAX: u64 = 60 * 60 * 1000;
/// Lock delays that one entry ends. The limit keeps entries fast.
pub const ELAPSED_PER_ENTRY_MAX: usize = 256;
/// Edges of a wait-for graph in one reply.
pub const WAITS_MAX: usize = 10_000;
/// Shards of one pool.
pub const POOL_SHARDS_MAX: u32 = 16 * 1024;
/// Members of one pool, including absent ones.
pub const POOL_MEMBERS_MAX: usize = 1024;
/// Secondaries of one shard.
pub const SECONDARIES_MAX: u32 = 8;
/// Bytes in a shard's name.
pub const SHARD_NAME_BYTES_MAX: usize = 128;
/// Longest reassign delay, and longest time for one phase of a planned move, in milliseconds: a day.
pub const POOL_DELAY_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// Longest pause of a pool in milliseconds: a week.
pub const POOL_PAUSE_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1000;
/// Steps of one plan, and shards in one operation of a pool.
pub const POOL_STEPS_MAX: usize = 1024;
/// Delays that one entry ends in all pools together. The limit keeps entries fast.
pub const POOL_ELAPSED_PER_ENTRY_MAX: usize = 256;
/// Quotas of one cluster. One reply lists all of them.
pub const QUOTAS_MAX: usize = 2_000;
/// Records that one entry counts for new quotas. The limit keeps entries fast.
pub const QUOTA_RECORDS_PER_ENTRY_MAX: usize = 4_096;
/// Bytes of records that one entry counts for new quotas.
pub const QUOTA_BYTES_PER_ENTRY_MAX: usize = 4 * 1024 * 1024;

const _: () = assert!(VALUE_BYTES_MAX + KEY_BYTES_MAX + ACL_BYTES_MAX < PROPOSAL_BYTES_MAX);
const _: () = assert!(VALUE_BYTES_MAX < LARGE_VALUE_BYTES_MAX);
const _: () = assert!(LARGE_VALUE_BYTES_MAX + KEY_BYTES_MAX < PROPOSAL_BYTES_MAX);
const _: () = assert!(AUTH_NAME_BYTES_MAX <= PRINCIPAL_BYTES_MAX);
// Deadlines are stored in microseconds, and nine eighths of a timeout are added to the time since the start.
const _: () = assert!(SESSION_TIMEOUT_MS_MAX < i64::MAX as u64 / 4_000);
const _: () = assert!(SESSION_TIMEOUT_MS_MIN < SESSION_TIMEOUT_MS_MAX);
const _: () = assert!(ACQUIRE_LOCKS_MAX * (NAME_BYTES_MAX + 64) + METADATA_BYTES_MAX < PROPOSAL_BYTES_MAX);
const _: () = assert!(NAME_BYTES_MAX < KEY_BYTES_MAX && HOLDERS_MAX < CAPACITY_MAX);
