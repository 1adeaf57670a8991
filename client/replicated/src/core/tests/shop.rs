//! Generated handlers of the service under test, and the changes that deployments make to them.
//!
//! An order takes a number from the state, and then follows a *plan* with calls, transactions, branches and early
//! errors. Each step has a name, such as "pay", that occurs at most once in a plan. So each name is a business effect,
//! whatever its step's number is. The body of a step shows what it depends on.

use super::bank;
use super::events::RaceWindow;
use super::runtime::WorldHandle;
use crate::context::Ctx;
use crate::core::run::HandlerFunction;
use crate::failed::Failed;
use crate::message::Request;
use oarlock_steps::testing::ActorId;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub(super) const EFFECTS: [&str; 5] = ["pay", "ship", "check", "mail", "book"];
pub(super) const BANK: &str = "bank";
/// Second backend, which recognises copies itself. A shim before the bank cannot notice that a step has gone there.
pub(super) const STOCK: &str = "stock";
/// Status of an order that ends with an early error.
pub(super) const SOLD_OUT: u16 = 404;

/// Code of one version of the handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    instructions: Vec<Instruction>,
    pub(super) style: PlanStyle,
}

/// Kind of the plans of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PlanStyle {
    pub(super) has_transactions: bool,
    pub(super) has_second_backend: bool,
    /// True if each step names the earlier ones, so that a change of any of them shows in the last one.
    pub(super) names_earlier_steps: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Instruction {
    /// Makes a step. Another `variant` has another body, and is the same business effect.
    Step { effect: &'static str, kind: StepKind, variant: u8 },
    /// Skips the next instruction for every other order, depending on the last answer.
    Branch,
    /// Ends every other order with an error, depending on the last answer.
    Fail,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StepKind {
    /// Call to this backend.
    Call(&'static str),
    Transaction,
}

/// Step that a plan wants to make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PlannedStep {
    pub(super) effect: &'static str,
    pub(super) kind: StepKind,
    pub(super) body: String,
}

/// Inputs of an order's run. They are also its reply, or the message of its error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Order {
    /// Number of earlier orders.
    pub(super) number: u64,
    pub(super) luck: u64,
    pub(super) answers: Vec<BankAnswer>,
}

/// Outcome of a step, as the handler understands it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum BankAnswer {
    /// The step has taken effect, and this is the number of its execution.
    Done(u64),
    /// The step has not taken effect, according to this status.
    Declined(u16),
    Unknown,
}

/// Course of a plan with the answers so far.
pub(super) struct PlanCourse {
    /// Steps for which an answer was used.
    pub(super) made: Vec<PlannedStep>,
    pub(super) next: NextAction,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NextAction {
    Step(PlannedStep),
    Reply,
    Fail,
}

/// Point at which a faulty replica differs from the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Flaw {
    #[default]
    None,
    Call,
    Reply,
    /// The replica corrupts the responses that it receives, and is the fastest.
    Response,
}

impl Plan {
    /// Returns a random plan with one to three steps.
    pub(super) fn generate(random: &mut StdRng, style: PlanStyle) -> Self {
        let mut plan = Self { instructions: Vec::new(), style };
        for _ in 0..random.random_range(1..=3) {
            plan.insert_step(random);
        }
        for _ in 0..random.random_range(0..=1) {
            plan.insert_logic(random);
        }
        plan
    }

    /// Returns this plan with one change: an instruction is inserted, removed, swapped or changed.
    pub(super) fn changed(&self, random: &mut StdRng) -> Self {
        let mut plan = self.clone();
        let length = plan.instructions.len();
        let at = random.random_range(0..length);
        match (random.random_range(0..8), &mut plan.instructions[at]) {
            (0 | 4, _) if length > 1 => drop(plan.instructions.remove(at)),
            (1, _) => plan.instructions.swap(at, random.random_range(0..length)),
            (2, Instruction::Step { variant, .. }) => *variant += 1,
            (3, _) => plan.insert_logic(random),
            (5, _) => plan.instructions.insert(at / 2, Instruction::Fail),
            _ => plan.insert_step(random),
        }
        plan
    }

    /// Returns this plan with a further step at its end, so that it fits all journals of this one.
    pub(super) fn extended(&self, random: &mut StdRng) -> Self {
        let mut plan = self.clone();
        plan.instructions.extend(self.new_step(random));
        plan
    }

    fn insert_step(&mut self, random: &mut StdRng) {
        let Some(step) = self.new_step(random) else { return };
        let at = random.random_range(0..=self.instructions.len());
        self.instructions.insert(at, step);
    }

    /// Returns a step with an effect that the plan does not have, if there is one.
    fn new_step(&self, random: &mut StdRng) -> Option<Instruction> {
        let is_used = |name: &str| {
            self.instructions
                .iter()
                .any(|used| matches!(used, Instruction::Step { effect, .. } if *effect == name))
        };
        let unused: Vec<&'static str> = EFFECTS.into_iter().filter(|name| !is_used(name)).collect();
        let effect = *unused.choose(random)?;

        let kind = match random.random_range(0..5) {
            0 if self.style.has_transactions => StepKind::Transaction,
            1 if self.style.has_second_backend => StepKind::Call(STOCK),
            _ => StepKind::Call(BANK),
        };
        Some(Instruction::Step { effect, kind, variant: 0 })
    }

    fn insert_logic(&mut self, random: &mut StdRng) {
        let logic = *[Instruction::Branch, Instruction::Fail].choose(random).expect("two");
        let at = random.random_range(0..=self.instructions.len());
        self.instructions.insert(at, logic);
    }

    /// Follows the plan as far as the order's answers lead.
    pub(super) fn follow(&self, order: &Order) -> PlanCourse {
        let mut course = PlanCourse { made: Vec::new(), next: NextAction::Reply };
        let mut last = None;
        let mut instructions = self.instructions.iter();
        while let Some(instruction) = instructions.next() {
            let execution = if let Some(BankAnswer::Done(execution)) = last { execution } else { 0 };
            let is_odd = (order.luck + execution) % 2 == 1;
            match *instruction {
                Instruction::Branch if is_odd => drop(instructions.next()),
                Instruction::Fail if is_odd => return PlanCourse { next: NextAction::Fail, ..course },
                Instruction::Branch | Instruction::Fail => {}
                Instruction::Step { effect, kind, variant } => {
                    let named = course.made.iter().filter(|_| self.style.names_earlier_steps);
                    let earlier: Vec<&str> = named.flat_map(|step| [step.effect, &step.body]).collect();
                    let body = match kind {
                        StepKind::Call(_) => {
                            let earlier = crate::records::asked("", &earlier.join(" "));
                            format!("{} {} {variant} {last:?} {}", order.number, order.luck, &earlier[..8])
                        }
                        // The journal knows only the name of a transaction.
                        StepKind::Transaction => String::new(),
                    };
                    let step = PlannedStep { effect, kind, body };
                    let Some(answer) = order.answers.get(course.made.len()) else {
                        return PlanCourse { next: NextAction::Step(step), ..course };
                    };
                    course.made.push(step);
                    last = Some(*answer);
                }
            }
        }
        course
    }
}

impl BankAnswer {
    pub(super) fn of_response(status: u16, body: &str) -> Self {
        match status {
            200 => Self::Done(body.parse().expect("the bank answers with a number")),
            status => Self::Declined(status),
        }
    }
}

/// Returns the name in the state under which a handler in Rust notes the effect that it is about to have in a step.
pub(super) fn reservation(request: &str, step: usize) -> String {
    format!("{request}{step}")
}

/// Returns a handler in Rust that follows a plan.
pub(super) fn handler(world: &WorldHandle, replica: ActorId, plan: Plan, flaw: Flaw) -> HandlerFunction {
    let (world, plan) = (world.clone(), Arc::new(plan));
    Arc::new(move |ctx: Ctx, _| {
        let (world, plan) = (world.clone(), plan.clone());
        Box::pin(async move {
            let result = run_order(&world, &plan, flaw, &ctx).await;
            world.lock().model.window = Some((RaceWindow::HandlerReturned, replica));
            result
        })
    })
}

async fn run_order(world: &WorldHandle, plan: &Plan, flaw: Flaw, ctx: &Ctx) -> Result<String, Failed> {
    let number = ctx.state().get("count")?.unwrap_or(0);
    let luck = ctx.random() % 1000 + if flaw == Flaw::Call { 1000 } else { 0 };
    let mut order = Order { number, luck, answers: Vec::new() };

    // Two versions may make the same steps, and still leave different states.
    ctx.state().set("plan", &plan.instructions.len());

    loop {
        let next = plan.follow(&order).next;
        if let NextAction::Step(step) = &next {
            ctx.state().set(&reservation(ctx.request_id(), order.answers.len()), &step.effect);
        }
        let answer = match next {
            NextAction::Reply => break,
            NextAction::Fail => return Err(Failed::new(SOLD_OUT, serde_json::to_string(&order)?)),
            NextAction::Step(PlannedStep { effect, kind: StepKind::Transaction, .. }) => {
                BankAnswer::Done(bank::transact(world, ctx, effect).await?)
            }
            NextAction::Step(PlannedStep { effect, kind: StepKind::Call(backend), body }) => {
                let request = Request::new(http::Method::POST, format!("/{effect}")).body(body);
                let response = ctx.call(backend, request).await;
                response
                    .map_or(BankAnswer::Unknown, |said| BankAnswer::of_response(said.status, &said.text()))
            }
        };
        order.answers.push(answer);
    }

    // Interleaved orders may have been counted since.
    let count: u64 = ctx.state().get("count")?.unwrap_or(0);
    ctx.state().set("count", &(count + 1));
    if flaw == Flaw::Reply {
        order.luck += 1000;
    }
    Ok(serde_json::to_string(&order)?)
}
