//! Handlers in other languages. The handler is a program with an HTTP server, which is asked for each next step.
//!
//! Each request to the program contains the original request, the state, and the responses to all calls so far. The
//! program responds with the next calls, or with the reply. So the program stores nothing between two requests, and
//! runs the same function from its beginning each time.
//!
//! ```text
//! {"handler": "checkout", "key": "anna", "id": "order-1", "now_unix_ms": 1797750000000, "random": 7346872,
//!  "request": {"cents": 500}, "state": {"orders": 3}, "responses": []}
//!
//! {"calls": [{"backend": "bank", "method": "POST", "path": "/transfer", "json": {"cents": 500}}]}
//! {"reply": "payment 7", "state": {"orders": 4}}
//! {"error": "no such article", "status": 404}
//! ```

use crate::backend::shown;
use crate::caller::HttpCaller;
use crate::context::{Ctx, NoAnswer};
use crate::core::HandlerFunction;
use crate::core::runtime::SendOutcome;
use crate::failed::{Failed, Result};
use crate::json_text::{JsonText, rounded, sorted, with_numbers};
use crate::message::{Request, Response, ResponseBody, shortened};
use crate::records::{BODY_BYTES_MAX, StateValues};
use axum::body::Body;
use http::{Method, StatusCode, header};
use oarlock_client::milliseconds::to_unix_ms;
use oarlock_tls::Tls;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Number of bits of a random number that every language can read exactly.
const RANDOM_BITS: u32 = 53;
/// Maximum size of a program's response in bytes. It allows for a reply and a state of maximum size, or for calls.
const ANSWER_BYTES_MAX: usize = 16 * BODY_BYTES_MAX;

/// Address of a handler's program, and the timeout for its responses.
#[derive(Clone)]
pub(crate) struct RemoteProgram {
    pub(crate) url: String,
    pub(crate) patience: Duration,
    pub(crate) tls: Tls,
}

/// Reason why a program has returned no next step.
enum ProgramError {
    /// Temporary: the program may be corrected, and is asked again.
    Again(String),
    /// Permanent: the response is too large, and would be so again.
    TooLarge(String),
}

/// Request to the program.
#[derive(Serialize)]
struct ProgramRequest<'a> {
    handler: &'a str,
    key: &'a str,
    id: &'a str,
    /// Time at which the client's request arrived. It is the same in all requests, because the program starts from the
    /// beginning each time.
    now_unix_ms: u64,
    random: u64,
    /// Client's request, unchanged.
    request: &'a RawValue,
    state: StateValues,
    /// Responses to all calls so far, in the order of the calls.
    responses: Vec<ProgramCallResult>,
}

/// Result of a call. Its field names show which variant it is.
#[derive(Serialize)]
#[serde(untagged)]
enum ProgramCallResult {
    Response { status: u16, headers: Vec<(String, String)>, body: ResponseBody },
    Unknown { unknown: String },
    Refused { refused: String },
}

/// Response of the program: one of `calls`, `reply` and `error`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ProgramResponse {
    calls: Option<Vec<ProgramCall>>,
    #[serde(default, deserialize_with = "present")]
    reply: Option<JsonText>,
    /// New state. If it is missing, the state does not change.
    state: Option<StateValues>,
    error: Option<String>,
    status: Option<u16>,
}

/// Call that the program wants to make.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ProgramCall {
    backend: String,
    /// Default: `POST` if there is a body, otherwise `GET`.
    method: Option<String>,
    path: String,
    #[serde(default)]
    headers: CallHeaders,
    /// Body that is sent as JSON.
    #[serde(default, deserialize_with = "present")]
    json: Option<Box<RawValue>>,
    /// Body that is sent unchanged.
    body: Option<String>,
}

/// Headers as an object, or as a list of pairs, which is the form of headers in responses.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum CallHeaders {
    ByName(BTreeMap<String, String>),
    Pairs(Vec<(String, String)>),
}

impl Default for CallHeaders {
    fn default() -> Self {
        Self::Pairs(Vec::new())
    }
}

/// Deserialises a field that is present, even if its value is `null`.
fn present<'de, T, D>(from: D) -> std::result::Result<Option<T>, D::Error>
where
    T: Deserialize<'de>,
    D: serde::Deserializer<'de>,
{
    T::deserialize(from).map(Some)
}

/// Creates a handler that asks a program for each step.
pub(crate) fn handler(name: String, program: RemoteProgram) -> HandlerFunction {
    let (name, caller): (Arc<str>, HttpCaller) = (name.into(), HttpCaller::new(&program.tls, false));
    Arc::new(move |ctx, body| {
        let (name, caller, program) = (name.clone(), caller.clone(), program.clone());
        Box::pin(async move { run(&name, &caller, &program, &ctx, &body).await })
    })
}

async fn run(
    name: &str,
    caller: &HttpCaller,
    program: &RemoteProgram,
    ctx: &Ctx,
    body: &str,
) -> Result<String> {
    let now_unix_ms = to_unix_ms(ctx.now());
    let mut question = ProgramRequest {
        handler: name,
        key: ctx.key(),
        id: ctx.request_id(),
        now_unix_ms,
        random: ctx.random() >> (u64::BITS - RANDOM_BITS),
        request: serde_json::from_str(body)?,
        state: ctx.run.values(),
        responses: Vec::new(),
    };
    loop {
        let next = ask(caller, program, &question).await.map_err(|said| match said {
            ProgramError::Again(why) => Failed::again(format!(
                "the program at {} does not say what to do: {why}",
                shown(&program.url)
            )),
            ProgramError::TooLarge(why) => {
                Failed::new(500, format!("the program's answer is too large: {why}"))
            }
        })?;
        match next {
            ProgramResponse { calls: Some(calls), .. } => {
                for call in calls {
                    question.responses.push(call.make(ctx).await?);
                }
            }
            ProgramResponse { error: Some(error), status, .. } => {
                return Err(Failed::new(status.unwrap_or(500), error));
            }
            ProgramResponse { reply, state, .. } => {
                if let Some(state) = state {
                    replace(ctx, &question.state, state);
                }
                return Ok(reply.map_or_else(|| "null".to_owned(), |reply| reply.as_str().to_owned()));
            }
        }
    }
}

/// Sends one request to the program.
async fn ask(
    caller: &HttpCaller,
    program: &RemoteProgram,
    question: &ProgramRequest<'_>,
) -> std::result::Result<ProgramResponse, ProgramError> {
    let again = ProgramError::Again;
    let body = serde_json::to_vec(question).map_err(|error| again(error.to_string()))?;
    let request = http::Request::post(&program.url).header(header::CONTENT_TYPE, "application/json");
    let request = request.body(Body::from(body)).map_err(|error| again(error.to_string()))?;
    let sent = caller.send(request, program.patience, ANSWER_BYTES_MAX).await;
    let answer = sent.map_err(|sent| match sent {
        SendOutcome::TooLarge(why) => ProgramError::TooLarge(why),
        SendOutcome::Unreached(why) | SendOutcome::Broken(why) => again(why),
        other => again(format!("{other:?}")),
    })?;
    let said = || shortened(&String::from_utf8_lossy(answer.body()));
    if answer.status() != StatusCode::OK {
        return Err(again(format!("status {}, {:?}", answer.status().as_u16(), said())));
    }
    let next = serde_json::from_slice(answer.body()).map_err(|error| error.to_string());
    let next = next.and_then(|next: ProgramResponse| next.check().map_err(str::to_owned));
    next.map_err(|why| again(format!("{why}, in {:?}", said())))
}

impl ProgramResponse {
    fn check(self) -> std::result::Result<Self, &'static str> {
        let kinds = [self.calls.is_some(), self.reply.is_some(), self.error.is_some()];
        if kinds.into_iter().filter(|is_there| *is_there).count() != 1 {
            return Err("an answer has one of calls, reply and error");
        }
        if self.calls.as_ref().is_some_and(Vec::is_empty) {
            return Err("there is no call in calls");
        }
        if self.state.is_some() && self.reply.is_none() {
            return Err("the state changes with the reply only");
        }
        Ok(self)
    }
}

impl ProgramCall {
    /// Makes the call. An invalid call is a mistake in the program, which can be corrected.
    async fn make(self, ctx: &Ctx) -> Result<ProgramCallResult> {
        let request = self.request().map_err(Failed::again)?;
        Ok(match ctx.call(&self.backend, request).await {
            Ok(response) => ProgramCallResult::of(response),
            Err(NoAnswer::Unknown(unknown)) => ProgramCallResult::Unknown { unknown },
            Err(NoAnswer::Refused(refused)) => ProgramCallResult::Refused { refused },
        })
    }

    fn request(&self) -> std::result::Result<Request, String> {
        let Self { method, path, headers, json, body, .. } = self;
        let default = if json.is_some() || body.is_some() { Method::POST } else { Method::GET };
        let method = method.as_ref().map_or(Ok(default), |method| method.parse());
        let method =
            method.map_err(|_| format!("the program makes a call with the method {:?}", self.method))?;
        let mut request = Request::new(method, path);
        let pairs: Vec<(&String, &String)> = match headers {
            CallHeaders::ByName(headers) => headers.iter().collect(),
            CallHeaders::Pairs(headers) => headers.iter().map(|(name, value)| (name, value)).collect(),
        };
        for (name, value) in pairs {
            request = request.header(name, value);
        }
        if let Some(json) = json {
            let earlier = sorted(json.get()).map(|json| with_numbers(&json, rounded));
            let json = JsonText::parse(json.get()).and_then(|json| Ok((json, earlier?)));
            let (json, earlier) =
                json.map_err(|why| format!("the program makes a call with wrong JSON: {why}"))?;
            request = request.json_text(json.as_str().to_owned(), earlier);
        }
        if let Some(body) = body {
            request = request.body(body.clone());
        }
        Ok(request)
    }
}

impl ProgramCallResult {
    fn of(response: Response) -> Self {
        let Response { status, headers, body } = response;
        Self::Response { status, headers, body: ResponseBody(body) }
    }
}

/// Replaces the state by that in the program's response.
fn replace(ctx: &Ctx, before: &StateValues, after: StateValues) {
    before.keys().filter(|name| !after.contains_key(*name)).for_each(|name| ctx.state().remove(name));
    for (name, value) in after.iter().filter(|(name, value)| before.get(*name) != Some(value)) {
        ctx.state().set(name, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(text: &str) -> std::result::Result<ProgramResponse, String> {
        let next: ProgramResponse = serde_json::from_str(text).map_err(|error| error.to_string())?;
        next.check().map_err(str::to_owned)
    }

    #[test]
    fn an_answer_says_one_thing() {
        let null = next(r#"{"reply": null}"#).expect("a reply may be null").reply;
        assert_eq!(null.expect("a reply").as_str(), "null");
        let calls = next(r#"{"calls": [{"backend": "bank", "path": "/", "json": null}]}"#).expect("a call");
        let request = calls.calls.expect("calls")[0].request().expect("a call");
        assert_eq!((request.method, &request.body[..]), (Method::POST, &b"null"[..]));
        for (text, why) in [
            ("{}", "one of"),
            (r#"{"reply": 1, "error": "x"}"#, "one of"),
            (r#"{"calls": []}"#, "no call"),
            (r#"{"error": "x", "state": {}}"#, "with the reply"),
            (r#"{"replay": 1}"#, "replay"),
        ] {
            let said = next(text).expect_err(text);
            assert!(said.contains(why), "{text}: {said}");
        }
    }

    #[test]
    fn responses_are_told_apart_by_their_fields() {
        let response = |body: &'static [u8]| {
            ProgramCallResult::of(Response {
                status: 200,
                headers: vec![("a".into(), "b".into())],
                body: body.into(),
            })
        };
        let told = [
            response(b"paid"),
            response(b""),
            response(b"%PDF\xff"),
            ProgramCallResult::Unknown { unknown: "it died".into() },
            ProgramCallResult::Refused { refused: "too large".into() },
        ];
        let text = serde_json::to_string(&told).expect("JSON");
        let response = |body| format!(r#"{{"status":200,"headers":[["a","b"]],"body":{body}}}"#);
        let texts = [r#""paid""#, r#""""#, r#"{"base64":"JVBERv8="}"#].map(response).join(",");
        assert_eq!(text, format!(r#"[{texts},{{"unknown":"it died"}},{{"refused":"too large"}}]"#));
    }

    #[test]
    fn calls_are_as_the_program_writes_them() {
        let call = |text: &str| serde_json::from_str::<ProgramCall>(text).expect(text).request();
        let json = r#"{"b": 210000000003139471430009017, "a": [31.245270191439438, 1.50]}"#;
        let request =
            call(&format!(r#"{{"backend": "bank", "path": "/", "json": {json}}}"#)).expect("a call");
        assert_eq!(request.body, r#"{"a":[31.245270191439438,1.5],"b":210000000003139471430009017}"#);
        // Form of the same call in a journal of release 0.2.0.
        let earlier = r#"{"a":[31.24527019143944,1.5],"b":2.100000000031395e+26}"#;
        let earlier =
            Request::new(Method::POST, "/").header("content-type", "application/json").body(earlier);
        assert_eq!(request.hash(), earlier.hash());
        for headers in [r#"{"X-A": "b"}"#, r#"[["X-A", "b"]]"#] {
            let request = call(&format!(r#"{{"backend": "bank", "path": "/", "headers": {headers}}}"#));
            assert_eq!(request.expect("a call").headers, [("x-a".to_owned(), "b".to_owned())]);
        }
        assert!(call(r#"{"backend": "bank", "path": "/", "method": "P OST"}"#).is_err());
    }
}
