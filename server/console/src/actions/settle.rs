//! Plan of the action that records the outcome of a call at a shim, as `oarlock work settle` does.

use super::plans::unchanged;
use super::{ActionPlan, word_to_type};
use crate::address::{FormFields, page};
use crate::error::{PageError, PageResult};
use crate::shim_records::ShimCallKeys;
use crate::text::{name, prose};
use crate::visit::Visit;
use crate::widgets::heading_below;
use axum::http::HeaderValue;
use bytes::Bytes;
use maud::{Markup, html};
use oarlock_node::core::request::WriteRequest;
use oarlock_proto::records::shim::{CallContent, RecordHeader, WrittenState};
use oarlock_types::Command;
use oarlock_types::auth::ResourceKind;
use oarlock_types::command::{KeyRange, KvOp, KvPut, KvTxn};

/// Plans to settle the call `call` at the shim below `root`, with the outcome that the form gives.
pub async fn settle_call(visit: &Visit, form: Option<&FormFields>) -> PageResult<ActionPlan> {
    let (root, call) = (visit.query.required("root")?, visit.query.required("call")?);
    let keys = ShimCallKeys::new(&root, &call);
    for key in [&keys.record, &keys.open] {
        visit.check_write(ResourceKind::Key, key).await?;
    }
    let found = keys.read(visit).await?;
    let (record, header) =
        found.ok_or_else(|| PageError::Missing("The shim has no record of this call.".to_owned()))?;
    let why = match &header.state {
        WrittenState::Unknown { why } | WrittenState::Interrupted { why } => why,
        WrittenState::Forwarding(_) => {
            let now = "A shim is sending this call, and may find out its outcome by itself.";
            return Err(PageError::Missing(now.to_owned()));
        }
        WrittenState::Replied { .. } | WrittenState::Acknowledged => {
            return Err(PageError::Missing("The call has a response already.".to_owned()));
        }
    };
    let delete =
        |key: &Bytes| KvOp::Delete { range: KeyRange::Key(key.clone()), want_previous: false, limit: 0 };
    let change = match form.map(|form| (form.text("outcome"), form)) {
        Some((outcome, form)) if outcome == "executed" => {
            KvOp::Put(KvPut { key: keys.record.clone(), value: replied(&header, form)?, ..KvPut::default() })
        }
        Some((outcome, _)) if outcome != "not-executed" => {
            return Err(PageError::Invalid("Say whether the service has executed the call.".to_owned()));
        }
        Some(_) | None => delete(&keys.record),
    };
    let compare = vec![unchanged(&keys.record, record.mod_revision)];
    let short_name =
        call.rsplit(|byte| *byte == b'/').next().filter(|_| call.starts_with(b"keys/")).unwrap_or(&call);
    Ok(ActionPlan {
        heading: heading_below("work", "Work", html! { "Settle " (name(&call)) "?" }),
        effects: fields(&header.content, why, &form.cloned().unwrap_or_default()),
        button: "Settle",
        basis: record.mod_revision.0,
        typed: Some(word_to_type(short_name)),
        write: WriteRequest::of(Command::Txn(KvTxn {
            compare,
            then: vec![change, delete(&keys.open)],
            otherwise: Vec::new(),
        })),
        back: if root.starts_with(b"/shims/") { page("work") } else { page("work").with("shim", &root) },
        command: String::new(),
    })
}

/// Returns the call's record with the response from the form.
fn replied(header: &RecordHeader, form: &FormFields) -> PageResult<Bytes> {
    let status = form.number::<u16>("status")?.filter(|status| (200..600).contains(status));
    let status =
        status.ok_or_else(|| PageError::Invalid("The status must be between 200 and 599.".to_owned()))?;
    let media_type = form.text("type");
    if !media_type.is_ascii() || HeaderValue::from_str(&media_type).is_err() {
        return Err(PageError::Invalid("The content type must be one line of ASCII.".to_owned()));
    }
    let headers = Vec::from_iter((!media_type.is_empty()).then(|| ("content-type".to_owned(), media_type)));
    let state = WrittenState::Replied { status, headers };
    let header = RecordHeader { state, content: header.content.clone(), since: header.since };
    let line = serde_json::to_string(&header).expect("text and numbers become JSON");
    // Browsers send each line break of a text area as CRLF.
    Ok(format!("{line}\n{}", form.text("body").replace("\r\n", "\n")).into())
}

fn fields(content: &CallContent, why: &str, form: &FormFields) -> Markup {
    let outcome = form.text("outcome");
    let status = form.get("status").map_or_else(|| "200".to_owned(), |_| form.text("status"));
    html! {
        p.lead { "Look in the service's own data whether it has executed this call." }
        div.card {
            p { code { (name(&content.method)) " " (name(&content.path)) } }
            p.muted { bdi { (prose(why)) } }
        }
        fieldset {
            legend { "Outcome" }
            label {
                input type="radio" name="outcome" value="not-executed" checked[outcome == "not-executed"] required;
                " Not executed. The shim forwards the call when its caller repeats it."
            }
            label {
                input type="radio" name="outcome" value="executed" checked[outcome == "executed"];
                " Executed. The caller gets this response:"
            }
            div.row {
                label { "Status" input name="status" value=(status) inputmode="numeric" size="5"; }
                label { "Content type" input name="type" value=(form.text("type")) placeholder="application/json"; }
            }
            label { "Body" textarea name="body" rows="3" { (form.text("body")) } }
        }
    }
}
