//! Reasons why a page, or a part of one, cannot be shown.

use crate::text::prose;
use crate::widgets::{Tone, notice};
use axum::http::StatusCode;
use maud::{Markup, html};
use oarlock_node::core::request::{Certainty, Refusal};
use oarlock_types::Rejection;
use oarlock_types::auth::{AuthRejection, Denial};

/// Words before the command with which a denial ends.
pub const BEFORE_COMMAND: &str = ", run: ";

/// Content of a page, or the reason why it has none.
pub type PageResult<T> = Result<T, PageError>;

/// Reason why a page cannot be shown, or an action was not done.
#[derive(Debug)]
pub enum PageError {
    /// The member refused a request.
    Refused(Box<Refusal>),
    /// The subject of the page does not exist.
    Missing(String),
    /// The address or the form is wrong.
    Invalid(String),
    /// The console offers no actions now, with this status and for this reason.
    Closed(StatusCode, &'static str),
    /// The member's reply does not fit the request, which is a bug.
    UnexpectedReply,
}

impl From<Refusal> for PageError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(Box::new(refusal))
    }
}

impl From<Denial> for PageError {
    fn from(denial: Denial) -> Self {
        Refusal::Rejected(Rejection::Denied(Box::new(denial))).into()
    }
}

impl PageError {
    /// The state's rejection, if that is the reason.
    pub fn rejection(&self) -> Option<&Rejection> {
        let Self::Refused(refusal) = self else { return None };
        if let Refusal::Rejected(rejection) = refusal.as_ref() { Some(rejection) } else { None }
    }

    /// Returns whether the caller lacks a permission.
    pub fn is_denied(&self) -> bool {
        self.rejection().and_then(Rejection::auth) == Some(AuthRejection::PermissionDenied)
    }

    /// Returns whether a write may have happened in spite of the error.
    pub fn is_uncertain(&self) -> bool {
        matches!(self, Self::Refused(refusal) if refusal.certainty() == Certainty::Unknown)
    }

    /// HTTP status of a page that has nothing but this error.
    pub fn status(&self) -> StatusCode {
        match self {
            _ if self.is_denied() => StatusCode::FORBIDDEN,
            _ if self.rejection().is_some() => StatusCode::NOT_FOUND,
            Self::Refused(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Missing(_) => StatusCode::NOT_FOUND,
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::Closed(status, _) => *status,
            Self::UnexpectedReply => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// The error as a paragraph.
    pub fn markup(&self) -> Markup {
        if let Some(Rejection::Denied(denial)) = self.rejection() {
            return notice(Tone::Plain, "Not permitted", explanation(denial));
        }
        let (tone, word, text) = match self {
            Self::Refused(refusal) if self.is_denied() => (Tone::Plain, "Not permitted", refusal.to_string()),
            Self::Refused(refusal) if self.is_uncertain() => (Tone::Warning, "Unknown", refusal.to_string()),
            Self::Refused(refusal) => (Tone::Warning, "Refused", refusal.to_string()),
            Self::Missing(text) => (Tone::Plain, "Not found", text.clone()),
            Self::Invalid(text) => (Tone::Warning, "Invalid", text.clone()),
            Self::Closed(_, text) => (Tone::Warning, "Closed", (*text).to_owned()),
            Self::UnexpectedReply => {
                (Tone::Bad, "Bug", "The member gave another request's reply. Please report this.".to_owned())
            }
        };
        notice(tone, word, html! { (prose(&text)) })
    }
}

/// Shows who lacks which permission, and the command that grants it.
pub fn explanation(denial: &Denial) -> Markup {
    let text = denial.to_string();
    let text = text.replacen("permission denied: the", "The", 1);
    html! {
        @match text.split_once(BEFORE_COMMAND) {
            Some((reason, command)) => { (prose(reason)) (BEFORE_COMMAND) code { (prose(command)) } }
            None => { (prose(&text)) "." }
        }
    }
}
