//! pool drain: begins to move all shards away from a member, and waits for the end if asked to.

use super::{print_revision, show, with_not_found};
use crate::args::{CommonArgs, PoolDrainArgs};
use crate::error::{CommandError, ExitResult};
use crate::text::shell_word;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Pause between two reads of the pool.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Drains a member, and says whether it still owns shards.
pub(super) async fn run(common: &CommonArgs, args: PoolDrainArgs) -> ExitResult {
    let (pool, instance) = (&args.member.pool, &args.member.instance);
    let pools = common.connect().await?.pools();
    let drained = pools.drain(pool.clone(), instance.clone().into()).await;
    print_revision(common, drained.map_err(|error| with_not_found(error.into()))?);
    let status = format!("oarlock pool status {}", shell_word(pool));
    let Some(patience) = args.wait else {
        eprintln!("{instance} is draining. Add --wait 5m to wait for the end, or see `{status}`");
        return Ok(ExitCode::SUCCESS);
    };
    let begun = Instant::now();
    loop {
        let (info, _) = pools.describe(pool.clone()).await.map_err(|error| with_not_found(error.into()))?;
        let owners = info.shards.iter().filter_map(show::owner);
        let owned = owners.filter(|owner| owner.instance == instance.as_bytes()).count();
        if owned == 0 {
            eprintln!("{instance} is drained: it owns no shards");
            return Ok(ExitCode::SUCCESS);
        }
        let left = patience.saturating_sub(begun.elapsed());
        if left.is_zero() {
            return Err(CommandError::ConditionFailed(format!(
                "{instance} still owns {owned} of the shards after {patience:?}, and continues to drain. Can another \
                 member take them? See `{status}`"
            )));
        }
        tokio::time::sleep(left.min(POLL_INTERVAL)).await;
    }
}
