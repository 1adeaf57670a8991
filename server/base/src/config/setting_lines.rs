//! Finds the line of the settings file that an error is about.

use super::joiner::SECRETS;
use super::setting_sources::{GivenSetting, SettingNames, SettingSource};

/// The settings that come from the settings file, and that no flag or variable overrides.
#[derive(Clone, Debug, Default)]
pub struct SettingLines(Vec<GivenSetting>);

impl SettingLines {
    /// Selects them from all settings, of which the last one of a name counts.
    pub(super) fn of(all: &[GivenSetting], names: &SettingNames) -> Self {
        let mut lines: Vec<GivenSetting> = Vec::new();
        for one in all {
            let name = names.main_name(&one.name);
            lines.retain(|earlier| earlier.name != name);
            if matches!(one.source, SettingSource::File(..)) {
                let value = if SECRETS.contains(&name) { String::new() } else { one.value.clone() };
                lines.push(GivenSetting { name: name.to_owned(), value, source: one.source.clone() });
            }
        }
        Self(lines)
    }

    /// Puts file and line in front of an error message that mentions one of these settings, by its flag or by the path
    /// that it names. The first one mentioned counts. `None` if the message mentions none.
    pub fn locate(&self, message: &str) -> Option<String> {
        let mention = |one: &GivenSetting| {
            let is_path = (one.name.ends_with("-file") || one.name == "data-dir") && !one.value.is_empty();
            let path = if is_path { find_word(message, &one.value) } else { None };
            find_word(message, &format!("--{}", one.name)).into_iter().chain(path).min()
        };
        let mentioned = self.0.iter().filter_map(|one| Some((mention(one)?, one)));
        match &mentioned.min_by_key(|(at, _)| *at)?.1.source {
            SettingSource::File(path, Some(line)) => {
                Some(format!("{}, line {line}: {message}", path.display()))
            }
            SettingSource::File(path, None) => Some(format!("{}: {message}", path.display())),
            SettingSource::Line | SettingSource::Variable(_) => None,
        }
    }
}

/// Returns the position of a flag or path in a message, unless it is only a part of a longer one.
fn find_word(message: &str, word: &str) -> Option<usize> {
    let belongs = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '/');
    let is_whole =
        |at: &usize| !message[..*at].ends_with(belongs) && !message[at + word.len()..].starts_with(belongs);
    message.match_indices(word).map(|(at, _)| at).find(is_whole)
}
