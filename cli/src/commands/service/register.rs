//! service register: keeps an instance registered until this program ends, or while a command runs.

use super::{own_address, register_args};
use crate::args::{CommandLimits, CommonArgs, RegisterArgs};
use crate::child::{CommandSpec, RunningCommand};
use crate::commands::outage;
use crate::error::CommandError;
use crate::output::{self, say};
use crate::stop::StopSignal;
use futures::{Stream, StreamExt};
use oarlock_client::Client;
use oarlock_client::registry::{Check, Instance, Register, Registration, RegistrationState};
use serde_json::json;
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::process::ExitCode;
use std::time::Duration;

/// Default of `--grace`.
const GRACE: Duration = Duration::from_secs(10);
/// Pause after the cluster has refused the instance of a command that runs already.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

/// Registers the instance, and keeps it registered.
pub(super) async fn run(common: &CommonArgs, args: RegisterArgs) -> Result<ExitCode, CommandError> {
    let stop = StopSignal::listen_as_wrapper()?;
    if !args.command.is_empty() {
        return run_command(common, &args, &stop).await.map(ExitCode::from);
    }

    let registering = outage::outlast(outage::limit(common, None), || register(common, &args));
    let (registration, _) = stop.run_unless_stopped("registering", registering).await?;
    wait_registered(&mut changes(registration.states()), &stop).await?;
    drain_all(&[&registration], args.drain, &stop).await;
    registration.deregister().await?;
    Ok(ExitCode::SUCCESS)
}

/// Makes one attempt to connect and to register, and prints the result.
async fn register(common: &CommonArgs, args: &RegisterArgs) -> Result<Registration, CommandError> {
    let mut record = register_args::record(args)?;
    let checks = register_args::checks(args)?;
    let client = common.connect().await?;
    if args.address.is_none() {
        record.address = own_address::find(&client).await?.to_string();
    }

    let registration = prepare(&client, args, record, checks).start().await?;
    print_registration(common, &registration);
    Ok(registration)
}

fn prepare(client: &Client, args: &RegisterArgs, record: Instance, checks: Vec<Check>) -> Register {
    let mut register = client.registry().register(&args.service, &args.instance, record).timeout(args.ttl);
    register = checks.into_iter().fold(register, Register::check);
    register = args.target.iter().fold(register, Register::target);
    args.remove_after.into_iter().fold(register, Register::remove_after)
}

/// Finds invalid names, addresses and checks without the cluster.
fn validate(common: &CommonArgs, args: &RegisterArgs) -> Result<(), CommandError> {
    let address = args.address.clone().unwrap_or_else(|| Ipv4Addr::LOCALHOST.to_string());
    let record = Instance { address, ..register_args::record(args)? };
    let client = common.builder()?.connect_lazy(common.endpoints.clone())?;
    Ok(prepare(&client, args, record, register_args::checks(args)?).validate()?)
}

/// Runs the command, whether or not the cluster can be reached. Returns its exit code.
async fn run_command(
    common: &CommonArgs,
    args: &RegisterArgs,
    stop: &StopSignal,
) -> Result<u8, CommandError> {
    // A refusal is the user's mistake, and starts nothing. An outage must not keep a service down.
    let mut registration = match stop.run_unless_stopped("registering", register(common, args)).await {
        Ok(registration) => Some(registration),
        Err(error) if outage::is_outage(&error) => {
            validate(common, args)?;
            eprintln!("warning: starting the command, and registering it later: {error}");
            None
        }
        Err(error) => return Err(error),
    };

    let environment =
        vec![("OARLOCK_SERVICE", args.service.clone()), ("OARLOCK_INSTANCE", args.instance.clone())];
    let limits = CommandLimits { grace: args.limits.grace.or(Some(GRACE)), ..args.limits };
    let code =
        match CommandSpec::new(&args.command, environment).with_limits(limits).forwarding(stop).spawn().await
        {
            Ok(running) => supervise(common, args, &mut registration, running, stop).await,
            Err(failure) => Err(failure),
        };

    if let Some(registration) = registration
        && let Err(error) = registration.deregister().await
    {
        eprintln!("warning: the instance disappears only with its session: {error}");
    }
    code
}

/// Registers the instance unless that has happened, and prints the changes of its state. Never completes.
async fn keep_registered(
    common: &CommonArgs,
    args: &RegisterArgs,
    registration: &mut Option<Registration>,
) -> Infallible {
    let mut states = loop {
        if let Some(registration) = registration {
            break changes(registration.states());
        }
        match outage::outlast(Duration::MAX, || register(common, args)).await {
            Ok((late, _)) => *registration = Some(late),
            Err(refusal) => {
                eprintln!("not registered: {refusal}. Trying again");
                tokio::time::sleep(REFUSED_PAUSE).await;
            }
        }
    };
    while let Some(state) = states.next().await {
        print_state(&state);
    }
    std::future::pending().await
}

fn print_registration(common: &CommonArgs, registration: &Registration) {
    let (service, instance) = (registration.service(), registration.instance());
    let record = registration.record();
    if let RegistrationState::Registered { session, revision } = registration.state() {
        if common.is_json() {
            output::print_json(&json!({
                "service": service, "instance": instance, "session": output::session_id(session), "revision": revision,
                "address": record.address,
            }));
        } else {
            say!("{service}/{instance} is registered at {} by session {session}", record.authority());
            if record.port == 0 {
                eprintln!(
                    "warning: {service}/{instance} has port 0, to which no caller can connect; add --port"
                );
            }
        }
    }
}

/// True if two states are the same to a reader. Each change of an instance's health gives its record a new revision.
pub(crate) fn is_same_state(one: &RegistrationState, other: &RegistrationState) -> bool {
    use RegistrationState::Registered;
    match (one, other) {
        (Registered { session: one, .. }, Registered { session: other, .. }) => one == other,
        _ => one == other,
    }
}

/// Leaves out the first state if it is `Registered`, which was printed, and states that repeat the one before.
fn changes(
    states: impl Stream<Item = RegistrationState> + Unpin,
) -> impl Stream<Item = RegistrationState> + Unpin {
    let mut last: Option<RegistrationState> = None;
    states.filter(move |state| {
        let is_known = match last.replace(state.clone()) {
            Some(last) => is_same_state(&last, state),
            None => matches!(state, RegistrationState::Registered { .. }),
        };
        futures::future::ready(!is_known)
    })
}

/// Drains instances, and waits until their callers had time to notice. A second signal ends the wait.
pub(crate) async fn drain_all(registrations: &[&Registration], drain: Duration, stop: &StopSignal) {
    if drain.is_zero() {
        return;
    }
    eprintln!("draining for {drain:?}");
    let drains = registrations.iter().map(|registration| registration.drain());
    // While the cluster is out of reach, instances cannot be drained. They disappear with their sessions.
    let drained_all = futures::future::join_all(drains);
    let drained = async {
        let _ = tokio::time::timeout(drain, drained_all).await;
        tokio::time::sleep(drain).await;
    };
    tokio::select! {
        () = drained => {}
        () = stop.requested_twice() => {}
    }
}

/// Waits until this program is told to stop (`Ok`), or until the registration has ended.
async fn wait_registered(
    states: &mut (impl Stream<Item = RegistrationState> + Unpin),
    stop: &StopSignal,
) -> Result<(), CommandError> {
    loop {
        tokio::select! {
            () = stop.requested() => return Ok(()),
            state = states.next() => match state {
                Some(RegistrationState::Ended { cause }) => return Err(CommandError::ConditionFailed(cause)),
                Some(state) => print_state(&state),
                None => return Err(CommandError::ConditionFailed("the registration is over".into())),
            },
        }
    }
}

fn print_state(state: &RegistrationState) {
    match state {
        RegistrationState::Pending { cause } => eprintln!("not registered: {cause}. Trying again"),
        RegistrationState::Registered { session, .. } => eprintln!("registered again, by session {session}"),
        RegistrationState::Withdrawn => {
            eprintln!("deregistered until its checks pass: it was critical for too long")
        }
        RegistrationState::Ended { cause } => eprintln!("not registered any more: {cause}"),
    }
}

/// Waits for the command, whatever happens to the registration. Ends the command when this program is told to
/// stop.
async fn supervise(
    common: &CommonArgs,
    args: &RegisterArgs,
    registration: &mut Option<Registration>,
    mut running: RunningCommand,
    stop: &StopSignal,
) -> Result<u8, CommandError> {
    tokio::select! {
        code = running.wait() => return code,
        () = stop.requested() => {}
        never = keep_registered(common, args, registration) => match never {},
    }

    if let Some(registration) = registration {
        let draining = [&*registration];
        tokio::select! {
            code = running.wait() => return code,
            () = drain_all(&draining, args.drain, stop) => {}
        }
    }
    running.interrupt(stop).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_change_of_health_is_not_a_new_registration() {
        let by = |session, revision| RegistrationState::Registered { session, revision };
        let states =
            [by(1, 1), by(1, 2), by(1, 3), by(2, 4), RegistrationState::Withdrawn, by(2, 6), by(2, 7)];
        let printed: Vec<_> = changes(futures::stream::iter(states)).collect().await;
        assert_eq!(printed, [by(2, 4), RegistrationState::Withdrawn, by(2, 6)]);
    }
}
