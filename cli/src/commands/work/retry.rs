//! work retry: has requests and messages tried again that were set aside.

use super::name::WorkName;
use super::roots::WorkOperators;
use super::settle::{print_result, wrong_kind_error};
use crate::args::{CommonArgs, WorkArgs};
#[cfg(feature = "atomic")]
use crate::commands::{atomic, outbox};
use crate::error::{CommandError, ExitResult};
use std::process::ExitCode;

/// Retries one request or message.
pub async fn retry(common: &CommonArgs, args: &WorkArgs, work: &str) -> ExitResult {
    let name: WorkName = work.parse()?;
    #[cfg(feature = "atomic")]
    if let WorkName::Message { database, number } = &name {
        let (_, known) = atomic::known_databases(&args.databases)?;
        return outbox::retry_message(common, &known, database, *number).await;
    }
    let WorkName::Request { service, key, id } = &name else { return Err(wrong_kind_error(&name)) };

    let operators = WorkOperators { client: common.connect().await?, roots: &args.roots };
    if !operators.service(service).retry(key, id).await? {
        return Err(CommandError::NotFound(format!("{name} is not set aside; see `oarlock work`")));
    }
    print_retried(common, &name);
    Ok(ExitCode::SUCCESS)
}

/// Retries all requests and messages that were set aside. A source that fails does not stop the others: the command
/// names it at its end, and fails.
pub async fn retry_all(common: &CommonArgs, args: &WorkArgs) -> ExitResult {
    let operators = WorkOperators { client: common.connect().await?, roots: &args.roots };
    let mut failures = Vec::new();
    let mut count = 0;
    let services = operators.service_names().await.unwrap_or_else(|error| {
        failures.push(format!("requests to services: {error}"));
        Vec::new()
    });
    for service in services {
        match operators.service(&service).retry_all().await {
            Ok(requests) => {
                count += requests.len();
                for request in requests {
                    let name =
                        WorkName::Request { service: service.clone(), key: request.key, id: request.id };
                    print_retried(common, &name);
                }
            }
            Err(error) => failures.push(format!("requests to {service}: {error}")),
        }
    }
    if count == 0 && failures.is_empty() && !common.is_json() {
        eprintln!("no request is set aside");
    }

    #[cfg(feature = "atomic")]
    {
        let (_, known) = atomic::known_databases(&args.databases)?;
        if let Err(error) = outbox::retry_all_messages(common, &known).await {
            failures.push(format!("messages: {error}"));
        }
    }

    if failures.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    Err(CommandError::ConditionFailed(format!("not everything was retried:\n{}", failures.join("\n"))))
}

fn print_retried(common: &CommonArgs, name: &WorkName) {
    print_result(common, name, "retried", "it is set aside again if the handler still does not fit");
}
