//! work settle: records whether a call was executed. work end: ends a request with an error.

use super::name::WorkName;
use super::roots::WorkOperators;
use crate::args::{CallOutcomeArgs, CommonArgs, SettleWorkArgs, WorkRootsArgs};
use crate::commands::shim;
use crate::error::CommandError;
use crate::output::{self, say};
use http::{HeaderValue, StatusCode};
use oarlock_replicated::Response;
use oarlock_replicated::operator::{CallSettlement, RequestState, UnknownCall};
use oarlock_replicated::shim::SettleEffect;
use serde_json::json;
use std::process::ExitCode;

/// Records the outcome of a call that an operator has looked up, so that its caller gets an answer.
pub async fn settle(
    common: &CommonArgs,
    roots: &WorkRootsArgs,
    args: &SettleWorkArgs,
) -> Result<ExitCode, CommandError> {
    let name: WorkName = args.work.parse()?;
    let operators = WorkOperators { client: common.connect().await?, roots };
    let effect = match &name {
        WorkName::Call { shim, id } => shim::settle::settle(&operators.shim(shim), id, &args.outcome).await?,
        WorkName::Request { service, key, id } => {
            let operator = operators.service(service);
            let requests = operator.requests().await?;
            let request = requests.into_iter().find(|request| &request.key == key && &request.id == id);
            let state = request.map(|request| request.state);
            let Some(RequestState::Unknown(call)) = state else {
                return Err(CommandError::NotFound(format!("{name} waits for no call that nobody knows of")));
            };
            if call.has_shim {
                let (shim, id) = shim_of(&operators, &call).await?;
                shim::settle::settle(&operators.shim(&shim), &id, &args.outcome).await?
            } else if operator.settle(key, id, settlement(&args.outcome)?).await? {
                SettleEffect::Stored
            } else {
                return Err(CommandError::ConditionFailed(format!(
                    "{name} has gone on meanwhile; look again"
                )));
            }
        }
        WorkName::Transaction { .. } | WorkName::Message { .. } | WorkName::Prepared { .. } => {
            return Err(wrong_kind_error(&name));
        }
    };
    print_result(common, &name, "settled", shim::settle::consequence(&args.outcome, effect));
    Ok(ExitCode::SUCCESS)
}

fn settlement(outcome: &CallOutcomeArgs) -> Result<CallSettlement, CommandError> {
    let Some(status) = outcome.executed else { return Ok(CallSettlement::NotDone) };
    let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let headers = outcome.headers.iter().map(|(name, value)| (name.to_string(), text(value))).collect();
    Ok(CallSettlement::Answered(Response { status: status.as_u16(), headers, body: outcome.body()? }))
}

/// The shim that a request's call went through, and the call's name there.
async fn shim_of(
    operators: &WorkOperators<'_>,
    call: &UnknownCall,
) -> Result<(String, String), CommandError> {
    let id = format!("calls/{}", call.call);
    for shim in operators.shim_names().await? {
        let open = operators.shim(&shim).open_calls().await?;
        if open.iter().any(|open| open.id == id) {
            return Ok((shim, id));
        }
    }
    Err(CommandError::NotFound(format!(
        "no shim lists {id}: its answer has come meanwhile, or the shim needs --shim-root"
    )))
}

/// Ends a request.
pub async fn end(
    common: &CommonArgs,
    roots: &WorkRootsArgs,
    work: &str,
    error: &str,
    status: StatusCode,
) -> Result<ExitCode, CommandError> {
    let name: WorkName = work.parse()?;
    let WorkName::Request { service, key, id } = &name else { return Err(wrong_kind_error(&name)) };
    let operators = WorkOperators { client: common.connect().await?, roots };
    if !operators.service(service).end(key, id, status.as_u16(), error).await? {
        return Err(CommandError::NotFound(format!("{name} is not open: it has its reply, or never came")));
    }
    print_result(common, &name, "ended", "its client gets this error");
    Ok(ExitCode::SUCCESS)
}

/// Usage error that names the right command for this kind of work.
pub(super) fn wrong_kind_error(name: &WorkName) -> CommandError {
    let what = match name {
        WorkName::Transaction { id } => {
            format!("`oarlock atomic abort {id}` aborts a transaction that nobody has decided")
        }
        WorkName::Message { database, number } => format!(
            "`oarlock outbox retry {number} --resource {database}` sends a message again, and `discard` removes it"
        ),
        WorkName::Prepared { .. } => "the program that prepared it has to finish it".to_owned(),
        WorkName::Call { .. } => "a call is settled: `oarlock work settle`".to_owned(),
        WorkName::Request { .. } => {
            "a request is retried or ended: `oarlock work retry`, `oarlock work end`".to_owned()
        }
    };
    CommandError::Usage(format!("this verb is not for {name}: {what}"))
}

pub(super) fn print_result(common: &CommonArgs, name: &WorkName, became: &str, consequence: &str) {
    if common.is_json() {
        output::print_json(&json!({ "work": name.to_string(), "became": became }));
    } else {
        say!("{became} {name}: {consequence}");
    }
}
