//! The command-line tool `oarlock`. Results go to standard output, messages for people to standard error.
//!
//! The crate is a library only so that tests can use [`command`], [`check_empty_names`], and the [`EXAMPLES`] in its help.

/// Replaces the standard macro in this crate, which panics if standard error cannot be written. A full disk under a
/// cron job's log must not stop the job.
macro_rules! eprintln {
    ($($part:tt)*) => { $crate::output::write_message(format_args!($($part)*)) };
}

mod args;
mod certificate_expiry;
mod child;
mod client_log;
mod commands;
mod confirm;
mod connection_flags;
mod error;
mod grant_advice;
mod guard;
mod interrupt;
mod metrics;
mod moment;
mod output;
mod output_queue;
mod read_only;
mod stop;
mod table;
mod text;
mod toml_file;
mod yaml;

use args::{Arguments, Verb};
use error::CommandError;
use futures::future::LocalBoxFuture;
use grant_advice::NeededPermission;
use read_only::ReadOnlyCommand;
use std::process::ExitCode;

pub use args::{EXAMPLES, check_empty_names, command};

/// Runs the command line of this process, and returns its exit code.
pub fn main() -> ExitCode {
    if let Some(ended) = child::keep(std::env::args_os().skip(1)) {
        return ended;
    }
    let mut arguments = match args::parse_command_line() {
        Ok(arguments) => arguments,
        Err(ended) => return ended,
    };
    let is_json = arguments.common.is_json();
    output::set_format(arguments.common.output);
    client_log::print_warnings();
    if arguments.verb.uses_cluster() {
        if let Err(failure) = arguments.common.choose_cluster() {
            return failure.report(is_json);
        }
        export(arguments.common.child_variables());
        // Only now may there be a second thread.
        if let Some(path) = arguments.common.tls.certificate_file() {
            certificate_expiry::watch(path.to_owned());
        }
    }
    let permission = NeededPermission::of(&arguments.verb);
    let read_only = ReadOnlyCommand::of(&arguments.verb);
    let outcome = match build_runtime(&arguments.verb) {
        Ok(runtime) => runtime.block_on(boxed(arguments)),
        Err(error) => Err(CommandError::Local(format!("cannot start the runtime: {error}"))),
    };
    let has_failed = outcome.is_err();
    let code = outcome.unwrap_or_else(|mut failure| {
        if let Some(permission) = permission {
            permission.advise(&mut failure);
        }
        if let Some(read_only) = read_only {
            read_only.correct(&mut failure);
        }
        failure.report(is_json)
    });
    output::flush_queues();
    if interrupt::is_due(has_failed) {
        interrupt::end_by_sigint();
    }
    code
}

fn build_runtime(verb: &Verb) -> std::io::Result<tokio::runtime::Runtime> {
    let mut builder = match verb {
        // A registration idles beside each service of a machine, and a keep-alive would wake up several threads.
        Verb::Service(args::ServiceVerb::Register(_)) => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    builder.enable_all().build()
}

/// Sets variables in this process, so that every child inherits them: commands under a lock as well as the health
/// checks that the client library runs.
#[expect(unsafe_code, reason = "the standard library has no safe way to change the environment")]
fn export(variables: Vec<args::ChildVariable>) {
    for (name, value) in variables {
        // SAFETY: the runtime has not started, so no other thread reads the environment.
        unsafe {
            match value {
                Some(value) => std::env::set_var(name, value),
                None => std::env::remove_var(name),
            }
        }
    }
}

/// Puts the future of [`run`] into a box. The runtime has several functions that poll a future, and each is
/// compiled with everything that it polls; a boxed future is compiled once.
fn boxed(arguments: Arguments) -> LocalBoxFuture<'static, Result<ExitCode, CommandError>> {
    Box::pin(run(arguments))
}

async fn run(arguments: Arguments) -> Result<ExitCode, CommandError> {
    let Arguments { common, verb } = arguments;
    use commands::{agent, atomic, auth, barrier, certs, cluster, dev, elect, ephemeral, history, kv};
    use commands::{lock, outbox, pool, queue, quota, service, session, shim, snapshot, status, txn};
    use commands::{upgrade, watch, work};
    match verb {
        Verb::Put(put) => kv::put(&common, put).await,
        Verb::Get(get) => kv::get(&common, get).await,
        Verb::Delete(delete) => kv::delete(&common, delete).await,
        Verb::Ls(range) => kv::ls(&common, range).await,
        Verb::Cas(cas) => kv::cas(&common, cas).await,
        Verb::Add(add) => kv::add(&common, add).await,
        Verb::Txn(txn) => txn::run(&common, txn).await,
        Verb::Watch(watch) => watch::run(&common, watch).await,
        Verb::Render(render) => commands::render::run(&common, render).await,
        Verb::Export(args) => commands::key_file::export::run(&common, args).await,
        Verb::Import(args) => commands::key_file::import::run(&common, args).await,
        Verb::History(of) => history::run(&common, of).await,
        Verb::Restore(restore) => commands::restore::run(&common, restore).await,
        Verb::Session(verb) => session::run(&common, verb).await,
        Verb::Ephemeral(ephemeral) => ephemeral::run(&common, ephemeral).await,
        Verb::Lock(lock) => lock::run(&common, lock).await,
        Verb::Once(once) => commands::once::run(&common, once).await,
        Verb::Semaphore(semaphore) => lock::semaphore(&common, semaphore).await,
        Verb::Elect(verb) => elect::run(&common, verb).await,
        Verb::Pool(verb) => pool::run(&common, verb).await,
        Verb::Service(verb) => service::run(&common, verb).await,
        Verb::Name(verb) => commands::name::run(&common, verb).await,
        Verb::Agent(agent) => agent::run(&common, agent).await,
        Verb::Atomic(atomic) => atomic::run(&common, atomic).await,
        Verb::Outbox(outbox) => outbox::run(&common, outbox).await,
        Verb::Journal(verb) => commands::journal::run(&common, verb).await,
        Verb::Work(work) => work::run(&common, work).await,
        Verb::Shim(shim) => shim::run(&common, *shim).await,
        Verb::Queue(verb) => queue::run(&common, verb).await,
        Verb::Barrier(verb) => barrier::run(&common, verb).await,
        Verb::Status(status) => status::run(&common, status).await,
        Verb::Doctor(doctor) => commands::doctor::run(&common, doctor).await,
        Verb::Member(verb) => cluster::member(&common, verb).await,
        Verb::Site(verb) => commands::site::run(&common, verb).await,
        Verb::Monitor(verb) => commands::monitor::run(&common, verb).await,
        Verb::Runbook(verb) => commands::runbook::run(&common, verb).await,
        Verb::Upgrade(upgrade) => upgrade::run(&common, upgrade).await,
        Verb::Auth(verb) => auth::run(&common, verb).await,
        Verb::Quota(verb) => quota::run(&common, verb).await,
        Verb::Certs(verb) => certs::run(&common, verb),
        Verb::Plan(plan) => commands::plan::run(&common, plan).await,
        Verb::MoveLeader(target) => cluster::move_leader(&common, target).await,
        Verb::Compact(compact) => cluster::compact(&common, compact).await,
        Verb::Snapshot(verb) => snapshot::run(&common, verb).await,
        Verb::Archive(verb) => commands::archive::run(&common, verb).await,
        Verb::Etcd(verb) => commands::etcd::run(&common, verb).await,
        Verb::Zookeeper(verb) => commands::zookeeper::run(&common, verb).await,
        Verb::Znode(verb) => commands::znode::run(&common, verb).await,
        Verb::Bench(args) => bench(&common, args).await,
        Verb::Dev(dev) => dev::run(&common, dev).await,
        Verb::Version => {
            output::print_version(common.is_json());
            Ok(ExitCode::SUCCESS)
        }
        Verb::Completions { shell } => {
            args::print_completions(shell);
            Ok(ExitCode::SUCCESS)
        }
    }
}

async fn bench(common: &args::CommonArgs, args: oarlock_bench::BenchArgs) -> Result<ExitCode, CommandError> {
    let caller = oarlock_bench::Caller { credentials: common.login.credentials()?, tls: common.tls.tls()? };
    oarlock_bench::run(args, &common.endpoints, caller, common.is_json(), output::write_report).await?;
    Ok(ExitCode::SUCCESS)
}
