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
//!
//! Responses come without their calls, so a program that was replaced meanwhile would take them for responses to other
//! calls. Therefore no answer is acted on until the program has confirmed the earlier calls:
//!
//! * Each request has the header `Oarlock-Protocol: 2`. The program may then add `made` to its answer: the calls for
//!   which it has used responses.
//! * A program that does not is asked again for its first 16 steps, and for its previous one. This misses a change of
//!   another step, and two versions that answer in turn.
//!
//! If the program does not confirm a call, the handler runs again from its beginning. The engine compares that replay
//! with the journal, as for any handler, and sets the request aside if they differ.

use crate::backend::shown;
use crate::caller::HttpCaller;
use crate::context::{Ctx, NoAnswer};
use crate::core::HandlerFunction;
use crate::core::runtime::SendOutcome;
use crate::failed::{Failed, Result};
use crate::json_text::{JsonText, rounded, sorted, with_numbers};
use crate::message::{Request, Response, ResponseBody, shortened};
use crate::process_runtime::ReportListener;
use crate::records::{BODY_BYTES_MAX, StateValues};
use async_trait::async_trait;
use axum::body::Body;
use bytes::Bytes;
use futures::future::try_join_all;
use http::{Method, StatusCode, header};
use oarlock_client::milliseconds::to_unix_ms;
use oarlock_tls::Tls;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Once};
use std::time::Duration;

/// Number of bits of a random number that every language can read exactly.
const RANDOM_BITS: u32 = 53;
/// Maximum size of a program's first response in bytes. It allows for a reply and a state of maximum size, or for calls.
const ANSWER_BYTES_MAX: usize = 16 * BODY_BYTES_MAX;
/// Header that tells a program that it may send `made`. Releases before 0.6 refuse that field.
const PROTOCOL: (&str, &str) = ("oarlock-protocol", "2");
/// Number of first steps that a program without `made` must confirm, besides its previous step.
const CONFIRMED_STEPS_MAX: usize = 16;
/// Maximum number of concurrent questions for one request. Python's `HTTPServer` queues only five connections.
const QUESTIONS_MAX: usize = 4;

/// Rule of the protocol. Each has a test that leaves the rule out and must then find an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProgramRule {
    /// The calls in `made` are compared with those that were made.
    CompareMade,
    /// A program that sends no `made` is asked for earlier steps again.
    AskAgain,
}

oarlock_steps::switchable!(ProgramRule);

/// Connection to a program.
#[async_trait]
pub(crate) trait ProgramEndpoint: Send + Sync {
    /// Sends a question, and returns the answer, which may have at most `bytes_max` bytes. Both are JSON.
    async fn ask(&self, question: Vec<u8>, bytes_max: usize) -> std::result::Result<Bytes, ProgramError>;

    /// Returns the name of the program in messages.
    fn name(&self) -> String {
        "the program".to_owned()
    }

    /// Tells the operator that the program sends no `made`.
    fn warn_without_made(&self) {}
}

/// Address of a handler's program, and the timeout for its responses.
#[derive(Clone)]
pub(crate) struct RemoteProgram {
    pub(crate) url: String,
    pub(crate) patience: Duration,
    pub(crate) tls: Tls,
}

/// Program that is asked over HTTP.
struct HttpProgram {
    settings: RemoteProgram,
    caller: HttpCaller,
    report: ReportListener,
    warning: Once,
}

/// Reason why a program has returned no next step.
pub(crate) enum ProgramError {
    /// Temporary: the program may be corrected, and is asked again.
    Again(String),
    /// Permanent: the response is too large, and would be so again.
    TooLarge(String),
}

/// Request to the program.
#[derive(Clone, Copy, Serialize)]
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
    state: &'a StateValues,
    /// Responses to all calls so far, in the order of the calls.
    responses: &'a [ProgramCallResult],
}

/// Calls that one run has made for a program.
#[derive(Default)]
struct CallHistory {
    /// Backend and request of each call.
    calls: Vec<(String, Request)>,
    responses: Vec<ProgramCallResult>,
    /// Indexes of the calls that the program has asked for, for each of its answers.
    steps: Vec<Range<usize>>,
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
    /// Calls for which the program has used responses, in their order.
    made: Option<Vec<ProgramCall>>,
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

impl RemoteProgram {
    /// Creates the endpoint that asks this program over HTTP.
    pub(crate) fn connect(self, report: ReportListener) -> Arc<dyn ProgramEndpoint> {
        let caller = HttpCaller::new(&self.tls, false);
        Arc::new(HttpProgram { settings: self, caller, report, warning: Once::new() })
    }
}

/// Creates a handler that asks a program for each step.
pub(crate) fn handler_with(name: String, program: Arc<dyn ProgramEndpoint>) -> HandlerFunction {
    let name: Arc<str> = name.into();
    Arc::new(move |ctx, body| {
        let (name, program) = (name.clone(), program.clone());
        Box::pin(async move { run(&name, &*program, &ctx, &body).await })
    })
}

async fn run(name: &str, program: &dyn ProgramEndpoint, ctx: &Ctx, body: &str) -> Result<String> {
    let state_before = ctx.run.values();
    let first_question = ProgramRequest {
        handler: name,
        key: ctx.key(),
        id: ctx.request_id(),
        now_unix_ms: to_unix_ms(ctx.now()),
        random: ctx.random() >> (u64::BITS - RANDOM_BITS),
        request: serde_json::from_str(body)?,
        state: &state_before,
        responses: &[],
    };

    let mut history = CallHistory::default();
    loop {
        match next_step(program, first_question, &history).await? {
            ProgramResponse { calls: Some(calls), .. } => {
                history.steps.push(history.calls.len()..history.calls.len() + calls.len());
                for call in calls {
                    // An invalid call is a mistake in the program, which can be corrected.
                    let request = call.request().map_err(Failed::again)?;
                    let result = ctx.call(&call.backend, request.clone()).await;
                    history.calls.push((call.backend, request));
                    history.responses.push(ProgramCallResult::from(result));
                }
            }
            ProgramResponse { error: Some(error), status, .. } => {
                return Err(Failed::new(status.unwrap_or(500), error));
            }
            ProgramResponse { reply, state, .. } => {
                if let Some(state) = state {
                    replace(ctx, &state_before, state);
                }
                return Ok(reply.map_or_else(|| "null".to_owned(), |reply| reply.as_str().to_owned()));
            }
        }
    }
}

/// Asks a program for its next step, and has it confirm the calls that the step builds on.
async fn next_step(
    program: &dyn ProgramEndpoint,
    first_question: ProgramRequest<'_>,
    history: &CallHistory,
) -> Result<ProgramResponse> {
    let CallHistory { calls, responses, .. } = history;
    assert_eq!(calls.len(), responses.len(), "the program is asked only when every call has its result");
    let mut next = ask(program, ProgramRequest { responses, ..first_question }).await?;

    let difference = match next.made.take() {
        Some(made) if ProgramRule::CompareMade.holds() => first_difference(calls, &made),
        // These questions come second. If the program is replaced at any time before the answer above, then the new
        // program answers here, too.
        None if !calls.is_empty() && ProgramRule::AskAgain.holds() => {
            program.warn_without_made();
            ask_again(program, first_question, history).await?
        }
        Some(_) | None => None,
    };

    match difference {
        None => Ok(next),
        Some(step) => Err(Failed::again(format!(
            "{} does not confirm its call in step {step}: it was replaced, is not deterministic, or has a mistake in \
             `made`",
            program.name()
        ))),
    }
}

/// Asks a program again for earlier steps. Returns the index of the first call that it does not confirm.
async fn ask_again(
    program: &dyn ProgramEndpoint,
    first_question: ProgramRequest<'_>,
    history: &CallHistory,
) -> Result<Option<usize>> {
    let Some((previous, earlier)) = history.steps.split_last() else { return Ok(None) };
    let mut steps: Vec<&Range<usize>> = earlier.iter().take(CONFIRMED_STEPS_MAX).collect();
    steps.push(previous);

    for batch in steps.chunks(QUESTIONS_MAX) {
        let mut questions = Vec::new();
        for step in batch {
            let responses = &history.responses[..step.start];
            questions.push(ask(program, ProgramRequest { responses, ..first_question }));
        }
        let answers = try_join_all(questions).await?;

        for (step, answer) in batch.iter().zip(answers) {
            let made = &history.calls[step.start..step.end];
            if let Some(index) = first_difference(made, &answer.calls.unwrap_or_default()) {
                return Ok(Some(step.start + index));
            }
        }
    }
    Ok(None)
}

/// Returns the first index at which the calls that a program names differ from those that were made.
fn first_difference(made: &[(String, Request)], named: &[ProgramCall]) -> Option<usize> {
    let is_same = |index: &usize| match (made.get(*index), named.get(*index)) {
        (Some((backend, request)), Some(call)) => {
            *backend == call.backend && call.request().is_ok_and(|other| other == *request)
        }
        _ => false,
    };
    (0..made.len().max(named.len())).find(|index| !is_same(index))
}

/// Sends one question to a program, and reads its answer.
async fn ask(program: &dyn ProgramEndpoint, question: ProgramRequest<'_>) -> Result<ProgramResponse> {
    let no_step = |why: String| Failed::again(format!("{} does not say what to do: {why}", program.name()));

    // In `made`, an answer repeats the calls of all earlier answers.
    let bytes_max = ANSWER_BYTES_MAX.saturating_mul(question.responses.len() + 1);
    let answer = match program.ask(serde_json::to_vec(&question)?, bytes_max).await {
        Ok(answer) => answer,
        Err(ProgramError::Again(why)) => return Err(no_step(why)),
        Err(ProgramError::TooLarge(why)) => {
            return Err(Failed::new(500, format!("the program's answer is too large: {why}")));
        }
    };

    let next = serde_json::from_slice(&answer).map_err(|error| error.to_string());
    let next = next.and_then(|next: ProgramResponse| next.check().map_err(str::to_owned));
    next.map_err(|why| no_step(format!("{why}, in {:?}", excerpt(&answer))))
}

/// Returns the beginning of a program's answer, for a message.
fn excerpt(answer: &[u8]) -> String {
    shortened(&String::from_utf8_lossy(answer))
}

#[async_trait]
impl ProgramEndpoint for HttpProgram {
    async fn ask(&self, question: Vec<u8>, bytes_max: usize) -> std::result::Result<Bytes, ProgramError> {
        let request = http::Request::post(&self.settings.url)
            .header(header::CONTENT_TYPE, "application/json")
            .header(PROTOCOL.0, PROTOCOL.1)
            .body(Body::from(question))
            .map_err(|error| ProgramError::Again(error.to_string()))?;

        let sent = self.caller.send(request, self.settings.patience, bytes_max).await;
        let answer = sent.map_err(|sent| match sent {
            SendOutcome::TooLarge(why) => ProgramError::TooLarge(why),
            SendOutcome::Unreached(why) | SendOutcome::Broken(why) => ProgramError::Again(why),
            other => ProgramError::Again(format!("{other:?}")),
        })?;
        if answer.status() != StatusCode::OK {
            let why = format!("status {}, {:?}", answer.status().as_u16(), excerpt(answer.body()));
            return Err(ProgramError::Again(why));
        }
        Ok(answer.into_body())
    }

    fn name(&self) -> String {
        format!("the program at {}", shown(&self.settings.url))
    }

    fn warn_without_made(&self) {
        self.warning.call_once(|| {
            (self.report)(&format!(
                "{} answers without `made`, so a deployment can make it repeat a call, such as a payment. Send `made`, \
                 as the guide to durable execution shows",
                self.name()
            ));
        });
    }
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

impl From<std::result::Result<Response, NoAnswer>> for ProgramCallResult {
    fn from(result: std::result::Result<Response, NoAnswer>) -> Self {
        match result {
            Ok(Response { status, headers, body }) => {
                Self::Response { status, headers, body: ResponseBody(body) }
            }
            Err(NoAnswer::Unknown(unknown)) => Self::Unknown { unknown },
            Err(NoAnswer::Refused(refused)) => Self::Refused { refused },
        }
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
    use futures::executor::block_on;
    use oarlock_steps::testing::LeaveOut;
    use serde_json::{Value, json};

    fn next(text: &str) -> std::result::Result<ProgramResponse, String> {
        let next: ProgramResponse = serde_json::from_str(text).map_err(|error| error.to_string())?;
        next.check().map_err(str::to_owned)
    }

    /// Program that calls these paths one after another, and then replies.
    struct PathsProgram {
        paths: &'static [&'static str],
        sends_made: bool,
    }

    #[async_trait]
    impl ProgramEndpoint for PathsProgram {
        async fn ask(&self, question: Vec<u8>, _: usize) -> std::result::Result<Bytes, ProgramError> {
            let question: Value = serde_json::from_slice(&question).expect("JSON");
            let answered = question["responses"].as_array().expect("a list").len();
            let mut calls = self.paths.iter().map(|path| json!({ "backend": "bank", "path": path }));
            let made: Vec<Value> = calls.by_ref().take(answered).collect();
            let mut answer = calls.next().map_or(json!({ "reply": 1 }), |call| json!({ "calls": [call] }));
            if self.sends_made {
                answer["made"] = made.into();
            }
            Ok(answer.to_string().into())
        }
    }

    /// Returns whether a program may go on after another one has called `/check` and `/pay`.
    fn goes_on(paths: &'static [&'static str], sends_made: bool) -> bool {
        let history = CallHistory {
            calls: ["/check", "/pay"].map(|path| ("bank".to_owned(), Request::get(path))).into(),
            responses: [(); 2].map(|()| Ok(Response::default()).into()).into(),
            steps: vec![0..1, 1..2],
        };
        let question = ProgramRequest {
            handler: "buy",
            key: "anna",
            id: "1",
            now_unix_ms: 0,
            random: 0,
            request: RawValue::NULL,
            state: &StateValues::default(),
            responses: &[],
        };
        let next = block_on(next_step(&PathsProgram { paths, sends_made }, question, &history));
        next.inspect_err(|failed| assert!(failed.again.is_some(), "the replay decides")).is_ok()
    }

    #[test]
    fn a_replaced_program_goes_on_only_if_it_confirms_the_calls() {
        for sends_made in [false, true] {
            assert!(goes_on(&["/check", "/pay"], sends_made));
            assert!(goes_on(&["/check", "/pay", "/ship"], sends_made), "a later step may change");
            assert!(!goes_on(&["/check", "/reserve", "/pay"], sends_made), "it would pay again");
            assert!(!goes_on(&["/check"], sends_made), "its reply would ignore the payment");
            assert!(!goes_on(&["/other", "/pay", "/check"], sends_made), "it would repeat its first call");
        }
    }

    #[test]
    fn caught_believing_a_replaced_program() {
        for (rule, sends_made) in [(ProgramRule::AskAgain, false), (ProgramRule::CompareMade, true)] {
            ProgramRule::leave_out(&[rule]);
            assert!(goes_on(&["/check", "/reserve", "/pay"], sends_made), "{rule:?}");
        }
        ProgramRule::leave_out(&[]);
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
            ProgramCallResult::from(Ok(Response {
                status: 200,
                headers: vec![("a".into(), "b".into())],
                body: body.into(),
            }))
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
