//! service register: keeps an instance registered until this program ends, or while a command runs.

use super::{own_address, register_args};
use crate::args::{CommonArgs, RegisterArgs};
use crate::child::{CommandSpec, RunningCommand};
use crate::error::CommandError;
use crate::output::{self, say};
use crate::stop::StopSignal;
use futures::{Stream, StreamExt};
use oarlock_client::registry::{Registration, RegistrationState};
use serde_json::json;
use std::process::ExitCode;
use std::time::Duration;

/// Time between SIGTERM and SIGKILL for the command.
const GRACE: Duration = Duration::from_secs(10);

/// Registers the instance, and keeps it registered.
pub(super) async fn run(common: &CommonArgs, args: RegisterArgs) -> Result<ExitCode, CommandError> {
    let mut record = register_args::record(&args)?;
    let checks = register_args::checks(&args)?;
    let stop = StopSignal::listen()?;
    let client = stop.run_unless_stopped("connecting", common.connect()).await?;
    if args.address.is_none() {
        record.address = stop.run_unless_stopped("connecting", own_address::find(&client)).await?.to_string();
    }
    let registry = client.registry();
    let mut register = registry.register(&args.service, &args.instance, record).timeout(args.ttl);
    for check in checks {
        register = register.check(check);
    }
    if let Some(target) = &args.target {
        register = register.target(target);
    }
    if let Some(critical) = args.remove_after {
        register = register.remove_after(critical);
    }
    let start = async { Ok(register.start().await?) };
    let registration = stop.run_unless_stopped("registering", start).await?;
    print_registration(common, &registration);
    let mut states = changes(registration.states());
    if args.command.is_empty() {
        let kept = wait_registered(&mut states, &stop).await;
        if kept.is_ok() {
            drain_all(&[&registration], args.drain, &stop).await;
            registration.deregister().await?;
        }
        return kept.map(|()| ExitCode::SUCCESS);
    }
    let environment =
        vec![("OARLOCK_SERVICE", args.service.clone()), ("OARLOCK_INSTANCE", args.instance.clone())];
    let code = match CommandSpec::new(&args.command, environment).spawn().await {
        Ok(running) => supervise(&registration, running, &mut states, &stop, args.drain).await,
        Err(failure) => Err(failure),
    };
    registration.deregister().await?;
    code.map(ExitCode::from)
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
    registration: &Registration,
    mut running: RunningCommand,
    states: &mut (impl Stream<Item = RegistrationState> + Unpin),
    stop: &StopSignal,
    drain: Duration,
) -> Result<u8, CommandError> {
    loop {
        tokio::select! {
            code = running.wait() => return code,
            () = stop.requested() => break,
            Some(state) = states.next() => print_state(&state),
        }
    }
    let draining = [registration];
    tokio::select! {
        code = running.wait() => return code,
        () = drain_all(&draining, drain, stop) => {}
    }
    running.end(GRACE, stop.requested_twice()).await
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
