//! Simulated program in another language, which follows a plan. A deployment can replace it between two questions.

use super::runtime::{World, WorldHandle};
use super::shop::{BankAnswer, NextAction, Order, Plan, PlannedStep, SOLD_OUT, StepKind};
use crate::core::run::HandlerFunction;
use crate::remote::{self, ProgramEndpoint, ProgramError};
use async_trait::async_trait;
use bytes::Bytes;
use oarlock_steps::testing::{ActorId, EffectKind};
use serde_json::{Value, json};
use std::sync::Arc;

/// Protocol that a program speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProgramProtocol {
    /// The program says only what comes next.
    First,
    /// The program also lists the calls for which it has used responses.
    Second,
}

/// Program that a replica has configured for one version of its handler.
struct SimulatedProgram {
    world: WorldHandle,
    replica: ActorId,
    version: u32,
    protocol: ProgramProtocol,
}

pub(super) fn handler(
    world: &WorldHandle,
    replica: ActorId,
    version: u32,
    protocol: ProgramProtocol,
) -> HandlerFunction {
    let program = SimulatedProgram { world: world.clone(), replica, version, protocol };
    remote::handler_with("buy".to_owned(), Arc::new(program))
}

#[async_trait]
impl ProgramEndpoint for SimulatedProgram {
    async fn ask(&self, question: Vec<u8>, _: usize) -> Result<Bytes, ProgramError> {
        let Self { replica, version, protocol, .. } = *self;
        let question: Value = serde_json::from_slice(&question).expect("a question is JSON");
        let respond = move |world: &mut World| {
            answer(&world.model.deployed[&replica][&version], protocol, &question).to_string().into()
        };
        let answered = self.world.effect(EffectKind::Read, "asks its program", respond).await;
        answered.ok_or_else(|| ProgramError::Again("lost".to_owned()))
    }
}

fn answer(plan: &Plan, protocol: ProgramProtocol, question: &Value) -> Value {
    let understood = |response: &Value| match response["status"].as_u64() {
        Some(status) => {
            let status = u16::try_from(status).expect("a status is small");
            BankAnswer::of_response(status, response["body"].as_str().expect("the bank answers with text"))
        }
        None => BankAnswer::Unknown,
    };
    let order = Order {
        number: question["state"]["count"].as_u64().unwrap_or(0),
        luck: question["random"].as_u64().expect("a question has a random number") % 1000,
        answers: question["responses"].as_array().expect("a list").iter().map(understood).collect(),
    };

    let course = plan.follow(&order);
    let call = |step: &PlannedStep| {
        let StepKind::Call(backend) = step.kind else { unreachable!("a program has no transactions") };
        json!({ "backend": backend, "path": format!("/{}", step.effect), "body": step.body })
    };
    let mut answer = match &course.next {
        NextAction::Step(step) => json!({ "calls": [call(step)] }),
        NextAction::Reply => json!({ "reply": order, "state": { "count": order.number + 1 } }),
        NextAction::Fail => json!({ "error": json!(order).to_string(), "status": SOLD_OUT }),
    };
    if protocol == ProgramProtocol::Second {
        answer["made"] = course.made.iter().map(call).collect();
    }
    answer
}
