//! Confirmation of dangerous commands at the terminal.

use crate::error::CommandError;

/// Asks at the terminal, and fails unless the answer is yes.
pub fn confirm(question: &str) -> Result<(), CommandError> {
    let terminal = console::Term::stderr();
    if !terminal.is_term() {
        return Err(CommandError::Usage(format!("{question} There is no terminal to ask at; --yes does it")));
    }
    let asked =
        terminal.write_str(&format!("{question} Type yes to do it: ")).and_then(|()| terminal.read_line());
    let answer = asked.map_err(|error| CommandError::Local(format!("cannot ask: {error}")))?;
    match answer.trim() {
        "yes" => Ok(()),
        _ => Err(CommandError::ConditionFailed("nothing was done".into())),
    }
}
