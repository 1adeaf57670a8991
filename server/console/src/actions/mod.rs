//! The forms that change something.
//!
//! An action has one function, which computes an [`ActionPlan`] from the state. A GET shows the plan. A POST computes
//! it again, and executes it only if it rests on the same state as the form that the user saw.

mod plans;
mod settle;

use crate::address::{FormFields, PageAddress, page};
use crate::error::{PageError, PageResult};
use crate::text::printable;
use crate::visit::Visit;
use crate::widgets::{PageContent, Tone, heading, notice};
use crate::{frame, login};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};
use oarlock_node::core::request::{MemberReply, MemberRequest, WriteRequest};
use oarlock_types::Rejection;
use oarlock_types::command::{CommandReply, ReplyBody};

/// Length of the longest name that the user is asked to type.
const TYPED_BYTES_MAX: usize = 64;
/// Cookie that names the browser's last action for a moment.
const DONE_COOKIE: &str = "oarlock-done";

/// A change that the console can make.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ConsoleAction {
    /// Ends a session.
    EndSession,
    /// Takes a lock away from its holder.
    RevokeLock,
    /// Drains a member of a pool.
    DrainMember,
    /// Puts an old value of a key back.
    RestoreValue,
    /// Records the outcome of a call at a shim.
    SettleCall,
}

/// Path of each action, and the message after it.
const ACTIONS: [(ConsoleAction, &str, &str); 5] = [
    (ConsoleAction::EndSession, "sessions/end", "The session has ended."),
    (ConsoleAction::RevokeLock, "locks/revoke", "The lock was taken away."),
    (
        ConsoleAction::DrainMember,
        "pools/drain",
        "The member is draining. It keeps the shards that no other can take.",
    ),
    (ConsoleAction::RestoreValue, "keys/restore", "The old value is back."),
    (ConsoleAction::SettleCall, "work/settle", "The call is settled."),
];

/// An action as it would be executed in the present state.
struct ActionPlan {
    heading: Markup,
    /// Description of the present state and of what will happen, with further fields of the form.
    effects: Markup,
    button: &'static str,
    /// Revision, token or hash of the state that the plan rests on.
    basis: u64,
    /// Word that the user must type, because the action cannot be undone.
    typed: Option<String>,
    write: WriteRequest,
    /// Page that shows the result.
    back: PageAddress,
    command: String,
}

/// Returns the word that confirms an action: the name, unless that is hard to type.
fn word_to_type(name: &[u8]) -> String {
    let is_easy =
        |name: &&str| name.len() <= TYPED_BYTES_MAX && name.bytes().all(|byte| byte.is_ascii_graphic());
    printable(name).filter(is_easy).unwrap_or("yes").to_owned()
}

/// Returns the message after an action, if the address asks for one. Anybody can write such an address, so the cookie
/// must show that this browser has just done the action.
pub fn confirmation(headers: &HeaderMap, query: &FormFields) -> Option<&'static str> {
    let done = login::cookie(headers, DONE_COOKIE)?;
    ACTIONS
        .iter()
        .find(|(_, path, _)| done == *path && query.text("done") == *path)
        .map(|(.., message)| *message)
}

/// Leads to the page that shows an action's result.
fn redirect_to_result(back: PageAddress, path: &str) -> Response {
    let cookie =
        format!("{DONE_COOKIE}={path}; Path={}; Max-Age=20; HttpOnly; SameSite=Strict", page("").as_str());
    ([(header::SET_COOKIE, cookie)], Redirect::to(back.with("done", path).as_str())).into_response()
}

impl ConsoleAction {
    /// Returns the action at a path.
    pub fn at(path: &str) -> Option<Self> {
        ACTIONS.iter().find(|(_, own, _)| *own == path).map(|(action, ..)| *action)
    }

    /// Responds with the form, or executes the posted one.
    pub async fn respond(self, visit: &Visit, path: &str, form: Option<&FormFields>) -> Response {
        let outcome = match form {
            Some(form) => self.execute(visit, path, form).await,
            None => self.plan(visit, None).await.map(|plan| plan.show(visit, path, StatusCode::OK, html! {})),
        };
        outcome.unwrap_or_else(|error| {
            let title = if error.is_uncertain() { "The outcome is unknown" } else { "Nothing was done" };
            // The subject of a posted form existed when the form was shown.
            let is_conflict = form.is_some() && error.status() == StatusCode::NOT_FOUND;
            let content = PageContent {
                heading: heading(&[], html! { (title) }),
                body: error.markup(),
                command: String::new(),
            };
            frame::whole(
                visit,
                path,
                if is_conflict { StatusCode::CONFLICT } else { error.status() },
                content,
                false,
            )
        })
    }

    async fn plan(self, visit: &Visit, form: Option<&FormFields>) -> PageResult<ActionPlan> {
        visit.check_actions_open()?;
        match self {
            Self::EndSession => plans::end_session(visit).await,
            Self::RevokeLock => plans::revoke_lock(visit).await,
            Self::DrainMember => plans::drain_member(visit).await,
            Self::RestoreValue => plans::restore_value(visit).await,
            Self::SettleCall => settle::settle_call(visit, form).await,
        }
    }

    async fn execute(self, visit: &Visit, path: &str, form: &FormFields) -> PageResult<Response> {
        let plan = self.plan(visit, Some(form)).await?;
        let changed = |plan: ActionPlan| {
            let text = html! { "Something has changed since you opened the form. This is the state now." };
            plan.show(visit, path, StatusCode::CONFLICT, notice(Tone::Warning, "Nothing was done", text))
        };
        if form.required_number("seen")? != plan.basis {
            return Ok(changed(plan));
        }
        if plan.typed.as_ref().is_some_and(|word| form.text("typed").trim() != word) {
            let problem = notice(Tone::Warning, "Nothing was done", html! { "You have typed another name." });
            return Ok(plan.show(visit, path, StatusCode::BAD_REQUEST, problem));
        }
        let written = visit.console.handle.call_as(&visit.caller, MemberRequest::Write(plan.write)).await;
        match written.map_err(PageError::from) {
            Ok(MemberReply::Written(CommandReply { body: ReplyBody::Txn(txn), .. })) if !txn.succeeded => {}
            Ok(_) => return Ok(redirect_to_result(plan.back, path)),
            Err(error) if matches!(error.rejection(), Some(Rejection::Fenced { .. })) => {}
            Err(error) => return Err(error),
        }
        // Another write came between the plan and its execution.
        Ok(changed(self.plan(visit, Some(form)).await?))
    }
}

impl ActionPlan {
    fn show(self, visit: &Visit, path: &str, status: StatusCode, problem: Markup) -> Response {
        let body = html! {
            // Without `action`, the form posts to its own address, which names the subject.
            form.action method="post" {
                (problem)
                (self.effects)
                input type="hidden" name="seen" value=(self.basis);
                @if let Some(word) = &self.typed {
                    label {
                        "You cannot undo this. To confirm, type " code { (word) }
                        input name="typed" autocomplete="off" autocapitalize="none" spellcheck="false" required;
                    }
                }
                div.row {
                    button class=(if self.typed.is_some() { "danger" } else { "primary" }) { (self.button) }
                    a.button href=(self.back) { "Cancel" }
                }
            }
        };
        frame::whole(
            visit,
            path,
            status,
            PageContent { heading: self.heading, body, command: self.command },
            false,
        )
    }
}
