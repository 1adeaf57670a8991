//! Tests that each message takes effect once, while all processes that handle it are killed at random.
//!
//! ```text
//! Oarlock's queue → bill: PostgreSQL and its outbox → relay: RabbitMQ → ship: MariaDB
//! ```
//! `pipeline run` starts the servers and two processes for each stage, puts numbers into the queue, kills processes,
//! and compares the numbers in both databases at the end.
//!
//! Modules in reading order: `stages`, `planted`, `run`, `kills`, `ledgers`.

mod kills;
mod ledgers;
mod planted;
mod run;
mod stages;

use clap::{Parser, Subcommand};
use std::process::ExitCode;

/// Exit code if a database or the broker is not installed, so that nothing was tested.
const NOTHING_TRIED: u8 = 3;

/// Error that ends the program, which prints its message.
type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// Messages through two databases and two brokers, while everything is killed at random.
#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Starts everything, kills for a while, and compares what was sent with what arrived
    Run(run::Options),
    /// One process of one stage, as `run` starts it
    #[command(hide = true)]
    Stage(stages::Options),
}

#[tokio::main]
async fn main() -> ExitCode {
    let ended = match Arguments::parse().verb {
        Verb::Run(options) => run::run(options).await,
        Verb::Stage(options) => stages::run(options).await,
    };
    match ended {
        Ok(Some(true)) => ExitCode::SUCCESS,
        Ok(Some(false)) => ExitCode::FAILURE,
        Ok(None) => ExitCode::from(NOTHING_TRIED),
        Err(trouble) => {
            eprintln!("{trouble}");
            ExitCode::from(2)
        }
    }
}
