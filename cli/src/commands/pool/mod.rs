//! pool: manages shard pools, and takes part in them.

mod drain;
mod join;
mod plan;
mod routes;
mod show;

use crate::args::{CommonArgs, PoolVerb};
use crate::error::CommandError;
use crate::output::{self, say};
use bytes::Bytes;
use oarlock_client::pool::{Policy, Shards};
use oarlock_client::wire::pool_refusal::Reason;
use oarlock_client::{Client, Error};
use serde_json::json;
use std::process::ExitCode;

/// Runs a verb on pools.
pub async fn run(common: &CommonArgs, verb: PoolVerb) -> Result<ExitCode, CommandError> {
    match verb {
        PoolVerb::Join(args) => join::run(common, args).await,
        PoolVerb::Drain(args) => drain::run(common, args).await,
        PoolVerb::Ls { prefix } => show::ls(common, prefix).await,
        PoolVerb::Status { pool, shards } => show::status(common, pool, shards).await,
        PoolVerb::Explain { pool, shard } => plan::explain(common, pool, shard).await,
        PoolVerb::Plan(args) => plan::plan(common, args).await,
        PoolVerb::Routes { pool, follow, key } => routes::run(common, pool, follow, key).await,
        other => {
            let client = common.connect().await?;
            let (revision, effect) = change(&client, other).await.map_err(with_not_found)?;
            print_revision(common, revision);
            if !common.is_json() {
                eprintln!("{effect}");
            }
            Ok(ExitCode::SUCCESS)
        }
    }
}

fn print_revision(common: &CommonArgs, revision: u64) {
    if common.is_json() {
        output::print_json(&json!({ "revision": revision }));
    } else {
        say!("revision {revision}");
    }
}

/// Runs a verb that changes something, and returns the revision of the change and a sentence about it.
async fn change(client: &Client, verb: PoolVerb) -> Result<(u64, String), CommandError> {
    let pools = client.pools();
    let effect = describe_effect(&verb);
    let revision = match verb {
        PoolVerb::Create(args) => {
            let shards = args.slots.map_or(Shards::Named, Shards::Slots);
            pools.create(args.pool, shards, args.policy.apply_to(Policy::default())).await?
        }
        PoolVerb::Policy { pool, policy } => {
            let (info, _) = pools.describe(pool.clone()).await?;
            let now = info.policy.as_ref().map(Policy::from).unwrap_or_default();
            pools.set_policy(pool, policy.apply_to(now)).await?
        }
        PoolVerb::Delete { pool, force } => pools.delete(pool, force).await?,
        PoolVerb::Cordon(args) => pools.cordon(args.pool, args.instance.into()).await?,
        PoolVerb::Activate(args) => pools.activate(args.pool, args.instance.into()).await?,
        PoolVerb::Move { pool, shard, to } => pools.move_shard(pool, shard.into(), to.into()).await?,
        PoolVerb::Pin { pool, shard, to } => pools.pin(pool, shard.into(), to.map(Into::into)).await?,
        PoolVerb::Pause { pool, duration, reason } => pools.pause(pool, duration, reason).await?,
        PoolVerb::Force { pool, shard } => pools.force(pool, shard.into()).await?,
        PoolVerb::Weights { pool, weights } => pools.set_weights(pool, numbers(&weights, None)?).await?,
        PoolVerb::Add { pool, shards } => pools.add_shards(pool, numbers(&shards, Some(1))?).await?,
        PoolVerb::Remove { pool, shards } => {
            pools.remove_shards(pool, shards.into_iter().map(Into::into).collect()).await?
        }
        PoolVerb::Join(_)
        | PoolVerb::Drain(_)
        | PoolVerb::Ls { .. }
        | PoolVerb::Status { .. }
        | PoolVerb::Explain { .. }
        | PoolVerb::Plan(_)
        | PoolVerb::Routes { .. } => return Err(CommandError::Usage("this verb changes nothing".into())),
    };
    Ok((revision, effect))
}

fn describe_effect(verb: &PoolVerb) -> String {
    match verb {
        PoolVerb::Create(args) => format!("the pool {} is created", args.pool),
        PoolVerb::Delete { pool, .. } => format!("the pool {pool} is deleted"),
        PoolVerb::Cordon(args) => format!("{} is cordoned, and gets no new shards", args.instance),
        PoolVerb::Activate(args) => format!("{} is active", args.instance),
        PoolVerb::Move { shard, to, .. } => format!("shard {shard} is moving to {to}"),
        PoolVerb::Pin { shard, to: Some(to), .. } => format!("shard {shard} is pinned to {to}"),
        PoolVerb::Pin { shard, to: None, .. } => format!("shard {shard} is not pinned any more"),
        _ => "the pool is changed".to_owned(),
    }
}

/// Parses words of the form `SHARD=NUMBER`. The number may be missing if there is a default.
fn numbers(words: &[String], unless: Option<u32>) -> Result<Vec<(Bytes, u32)>, CommandError> {
    words.iter().map(|word| number(word, unless)).collect()
}

fn number(word: &str, unless: Option<u32>) -> Result<(Bytes, u32), CommandError> {
    let bad = || CommandError::Usage(format!("{word:?} is not of the form SHARD=WEIGHT"));
    let (shard, number) = match (word.rsplit_once('='), unless) {
        (Some((shard, number)), _) => (shard, number.parse().map_err(|_| bad())?),
        (None, Some(number)) => (word, number),
        (None, None) => return Err(bad()),
    };
    Ok((Bytes::copy_from_slice(shard.as_bytes()), number))
}

/// Gives errors about missing pools, shards and members the exit code for that.
fn with_not_found(failure: CommandError) -> CommandError {
    match failure {
        CommandError::Client(error) if is_not_found(&error) => CommandError::NotFound(error.to_string()),
        other => other,
    }
}

fn is_not_found(error: &Error) -> bool {
    [Reason::PoolNotFound, Reason::ShardNotFound, Reason::MemberNotFound]
        .into_iter()
        .any(|reason| error.is_pool_refused(reason))
}

/// A name as text for people.
fn name_text(name: &[u8]) -> String {
    output::lossless_text(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_are_behind_the_last_equals_sign() {
        assert_eq!(number("a=b=3", None).expect("well formed"), (Bytes::from("a=b"), 3));
        assert_eq!(number("a", Some(1)).expect("well formed"), (Bytes::from("a"), 1));
        assert!(matches!(number("a", None), Err(CommandError::Usage(_))));
        assert!(matches!(number("a=x", Some(1)), Err(CommandError::Usage(_))));
    }
}
