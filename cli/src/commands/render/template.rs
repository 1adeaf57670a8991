//! The template and its functions.
//!
//! The template engine is synchronous, so it runs on a thread of its own. Its functions send their requests to the task
//! that reads the cluster, and wait for the answers.

use super::filters::invalid;
use super::view::{TemplateData, TemplateInput};
use super::{filters, jinja};
use crate::error::CommandError;
use crate::text;
use minijinja::syntax::SyntaxConfig;
use minijinja::value::Kwargs;
use minijinja::{AutoEscape, Environment, Error, ErrorKind, UndefinedBehavior, Value};
use oarlock_client::Client;
use oarlock_client::wire::ErrorCode;
use std::env::VarError;
use std::path::Path;
use tokio::sync::{mpsc, oneshot};

/// Largest number of the engine's instructions in one rendering. It ends a template that would run for very long.
const FUEL: u64 = 10_000_000;
/// Largest number of attempts to see one revision.
const ATTEMPTS_MAX: usize = 10;

/// Request of a template's function, with the channel for what was found.
type InputRequest = (TemplateInput, oneshot::Sender<Option<Value>>);

/// Marks the error of a function that found nothing.
#[derive(Debug, thiserror::Error)]
#[error("nothing was found")]
struct InputMissing;

/// A template whose syntax is valid.
pub struct FileTemplate {
    environment: Environment<'static>,
    name: String,
}

impl FileTemplate {
    /// Reads and compiles a template. Windows line ends count as plain ones.
    pub fn load(path: &Path) -> Result<Self, CommandError> {
        let source = text::read_file_or_stdin(Some(path))?.replace("\r\n", "\n");
        let name = path.display().to_string();
        if source.is_empty() {
            return Err(CommandError::Usage(format!("the template {name} is empty")));
        }
        let mut syntax = SyntaxConfig::builder();
        syntax.trim_blocks(true).lstrip_blocks(true).keep_trailing_newline(true);
        let mut environment = Environment::new();
        environment.set_syntax(syntax.build().map_err(|error| failure(&error))?);
        environment.set_undefined_behavior(UndefinedBehavior::Strict);
        // By default, the name of a file such as `app.json` would turn on escaping.
        environment.set_auto_escape_callback(|_| AutoEscape::None);
        environment.set_fuel(Some(FUEL));
        filters::add_to(&mut environment);
        jinja::add_to(&mut environment);
        environment.add_function("env", variable);
        for line in jinja::lines_that_compare_text(&source) {
            eprintln!(
                "warning: {name}, line {line}: a text is compared with a number; convert it with `| int`"
            );
        }
        if let Err(error) = environment.add_template_owned(name.clone(), source.clone()) {
            // Text that was copied from a web page often has these, and they look like spaces.
            let line = error.line().and_then(|line| source.lines().nth(line.saturating_sub(1)));
            if line.is_some_and(|line| line.contains('\u{a0}')) {
                return Err(CommandError::Usage(format!(
                    "{}. The line has a no-break space",
                    failure(&error)
                )));
            }
            return Err(failure(&error));
        }
        Ok(Self { environment, name })
    }

    /// Renders the template with the data of one revision. Returns that data also if the template fails, because a
    /// change of it may repair the failure.
    ///
    /// # Errors
    /// The data cannot be read.
    pub async fn render(
        &self,
        client: &Client,
    ) -> Result<(TemplateData, Result<String, CommandError>), CommandError> {
        let mut elections = Vec::new();
        for _ in 0..ATTEMPTS_MAX {
            let mut view = TemplateData::begin(client.clone(), &elections).await?;
            match self.render_view(&mut view).await {
                Ok(rendered) if view.is_consistent => return Ok((view, rendered)),
                Ok(_) => {}
                Err(CommandError::Client(error)) if error.code() == Some(ErrorCode::Compacted) => {}
                Err(error) => return Err(error),
            }
            elections = view.leaders.into_keys().collect();
        }
        Err(CommandError::ConditionFailed(format!(
            "in each of {ATTEMPTS_MAX} attempts to read one revision, a leader changed or the history was compacted"
        )))
    }

    async fn render_view(
        &self,
        view: &mut TemplateData,
    ) -> Result<Result<String, CommandError>, CommandError> {
        let (sender, mut requests) = mpsc::channel(1);
        let mut environment = self.environment.clone();
        add_functions(&mut environment, &sender);
        let name = self.name.clone();
        let mut engine = tokio::task::spawn_blocking(move || environment.get_template(&name)?.render(()));
        let rendered = loop {
            tokio::select! {
                Some((input, answer)) = requests.recv() => {
                    let _ = answer.send(view.read(input).await?);
                }
                rendered = &mut engine => break rendered,
            }
        };
        view.finish().await?;
        let rendered = rendered.map_err(|error| CommandError::Local(format!("{}: {error}", self.name)))?;
        Ok(rendered.map_err(|error| failure(&error)))
    }
}

/// Adds the functions that read the cluster.
fn add_functions(environment: &mut Environment<'static>, requests: &mpsc::Sender<InputRequest>) {
    type InputOf = fn(String, &Kwargs) -> Result<TemplateInput, Error>;
    let with_name: [(&str, InputOf); 4] = [
        ("key", |name, _| Ok(TemplateInput::Key(name))),
        ("keys", |name, _| Ok(TemplateInput::Prefix(name))),
        ("service", |name, options| Ok(TemplateInput::Service { name, tag: tag(options)? })),
        ("leader", |name, _| Ok(TemplateInput::Leader(name))),
    ];
    for (function, input_of) in with_name {
        let requests = requests.clone();
        environment.add_function(function, move |name: Value, options: Kwargs| {
            let name =
                name.as_str().ok_or_else(|| invalid(format!("{function}() needs a name in quotes")))?;
            read(function, &input_of(name.to_owned(), &options)?, &options, &requests)
        });
    }

    let requests = requests.clone();
    environment.add_function("services", move |options: Kwargs| {
        read("services", &TemplateInput::Services { tag: tag(&options)? }, &options, &requests)
    });
}

/// Returns the argument `tag=`. A misspelled variable must not turn the filter off.
fn tag(options: &Kwargs) -> Result<Option<String>, Error> {
    if !options.has("tag") {
        return Ok(None);
    }
    match options.get::<Value>("tag")?.as_str() {
        Some(tag) if !tag.is_empty() => Ok(Some(tag.to_owned())),
        _ => Err(invalid("`tag=` needs a tag in quotes".into())),
    }
}

/// Asks for an input, and waits for the answer.
fn read(
    function: &str,
    input: &TemplateInput,
    options: &Kwargs,
    requests: &mpsc::Sender<InputRequest>,
) -> Result<Value, Error> {
    let default = default_value(options)?;
    input.check().map_err(invalid)?;
    let (answer, found) = oneshot::channel();
    // If the request cannot be sent, `answer` is dropped with it, and the next line fails.
    let _ = requests.blocking_send((input.clone(), answer));
    let found = found.blocking_recv().map_err(|_| invalid("the rendering was given up".into()))?;
    found.or(default).ok_or_else(|| missing(function, &input.absence()))
}

/// The function `env`, which returns a variable of this process.
fn variable(name: &str, options: Kwargs) -> Result<Value, Error> {
    let default = default_value(&options)?;
    match std::env::var(name) {
        Ok(text) => Ok(Value::from(text)),
        Err(VarError::NotPresent) => {
            default.ok_or_else(|| missing("env", &format!("the variable {name:?} is not set")))
        }
        Err(VarError::NotUnicode(_)) => Err(invalid(format!("the variable {name:?} is not UTF-8"))),
    }
}

/// Returns the argument `default=`, which must be the last one that the function has not taken yet.
fn default_value(options: &Kwargs) -> Result<Option<Value>, Error> {
    let default = if options.has("default") { Some(options.get::<Value>("default")?) } else { None };
    options.assert_all_used()?;
    Ok(default)
}

fn missing(function: &str, absence: &str) -> Error {
    invalid(format!("{absence}; to allow that, give {function}() a `default=`")).with_source(InputMissing)
}

/// Converts an error of the engine to a message that begins with its place in the template.
fn failure(error: &Error) -> CommandError {
    let kind = error.kind();
    let cause = match (kind, error.detail()) {
        (ErrorKind::InvalidOperation, Some(detail)) => detail.to_owned(),
        (ErrorKind::OutOfFuel, _) => format!("the template takes more than {FUEL} steps"),
        (ErrorKind::SyntaxError, Some(detail)) => {
            format!("{kind}: {detail} (the syntax is Jinja's, not Go's)")
        }
        (_, Some(detail)) => format!("{kind}: {detail}"),
        (_, None) => kind.to_string(),
    };
    let name = error.name().unwrap_or("the template");
    let message = match error.line() {
        Some(line) => format!("{name}, line {line}: {cause}"),
        None => format!("{name}: {cause}"),
    };
    let is_missing = std::error::Error::source(error).is_some_and(|source| source.is::<InputMissing>());
    if is_missing { CommandError::NotFound(message) } else { CommandError::Usage(message) }
}
