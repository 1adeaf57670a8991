//! Adds a planned cluster to the user's settings file, without changing what the user has written.

use crate::args::{ClientSettingsFile, ClusterSettings};
use crate::commands::certs::write_private;
use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use toml::Value;

/// A context for the settings file.
pub struct NewContext {
    pub name: String,
    pub endpoints: Vec<String>,
    /// Absolute paths of the CA's certificate, the user's certificate and its key.
    pub files: [String; 3],
}

/// The state of a context that is in the settings file.
#[derive(Debug, PartialEq, Eq)]
pub struct SavedContext {
    /// False if the file had the context before.
    pub is_new: bool,
    /// True if `oarlock` uses it without `--context`.
    pub is_default: bool,
}

impl NewContext {
    /// The context as a section of the settings file.
    pub fn section(&self) -> String {
        let is_bare = self.name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
        // Unlike TOML's writer, JSON's never makes a multi-line string, which a key cannot be.
        let key = if is_bare { self.name.clone() } else { serde_json::Value::from(&*self.name).to_string() };
        let endpoints = Value::from(self.endpoints.clone());
        let [cacert, cert, cert_key] = self.files.clone().map(Value::from);
        format!(
            "[contexts.{key}]\nendpoints = {endpoints}\ncacert = {cacert}\ncert = {cert}\ncert-key = {cert_key}\n"
        )
    }

    /// Adds a number to the name if the file has another cluster under it.
    pub fn choose_free_name(&mut self, file: &ClientSettingsFile) {
        let wanted = self.name.clone();
        for number in 2.. {
            if file.contexts.get(&self.name).is_none_or(|existing| self.is_same_cluster(existing)) {
                return;
            }
            self.name = format!("{wanted}-{number}");
        }
    }

    /// Appends the context to the file at `path`, which is created if necessary. In a file without other clusters
    /// it becomes the default.
    ///
    /// # Errors
    /// The reason why the user has to add the context by hand.
    pub fn save(&self, path: &Path) -> Result<SavedContext, String> {
        let shown = path.display();
        let before = match std::fs::metadata(path) {
            Ok(found) if !found.is_file() => return Err(format!("{shown} is not a regular file")),
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            _ => std::fs::read_to_string(path).map_err(|error| format!("cannot read {shown}: {error}"))?,
        };
        let before = before.trim_start_matches('\u{feff}');
        let file = ClientSettingsFile::parse(path, before).map_err(|error| error.to_string())?;
        if let Some(existing) = file.contexts.get(&self.name) {
            if !self.is_same_cluster(existing) {
                return Err(format!("{shown} has a context {:?} with other settings", self.name));
            }
            let is_default = file.default_context.as_ref() == Some(&self.name);
            return Ok(SavedContext { is_new: false, is_default });
        }
        let is_default = file.contexts.is_empty() && file.unnamed == ClusterSettings::default();
        let mut added = if before.is_empty() { String::new() } else { "\n".to_owned() };
        if is_default {
            added += &format!("context = {}\n\n", Value::from(&*self.name));
        }
        added += &self.section();
        if before.contains("\r\n") {
            added = added.replace('\n', "\r\n");
        }
        // A section cannot be added to `contexts = { … }`.
        ClientSettingsFile::parse(path, &format!("{before}{added}"))
            .map_err(|_| format!("{shown} is written so that no section can be appended"))?;
        append(path, &added).map_err(|error| format!("cannot write {shown}: {error}"))?;
        Ok(SavedContext { is_new: true, is_default })
    }

    /// Gives the context the current endpoints, if its lines are still as `oarlock plan` wrote them for `old`.
    ///
    /// # Errors
    /// The reason why the user has to change the endpoints by hand.
    pub fn update_endpoints(&self, path: &Path, old: &[String]) -> Result<(), String> {
        let lines = |endpoints: &[String]| {
            let cacert = Value::from(&*self.files[0]);
            format!("\nendpoints = {}\ncacert = {cacert}\n", Value::from(endpoints.to_vec()))
        };
        // The file may be a link into a repository of settings.
        let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let text =
            if path.is_file() { std::fs::read_to_string(&path).unwrap_or_default() } else { String::new() };
        if !text.contains(&lines(old)) {
            return Err(format!("{} has no unchanged context of this plan", path.display()));
        }
        write_private(&path, text.replace(&lines(old), &lines(&self.endpoints)))
            .map_err(|error| error.to_string())
    }

    /// True if `existing` reaches this cluster. The user may have changed its login.
    fn is_same_cluster(&self, existing: &ClusterSettings) -> bool {
        existing.endpoints == self.endpoints && existing.cacert.as_deref() == Some(Path::new(&self.files[0]))
    }
}

fn append(path: &Path, text: &str) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    }
    let mut file = File::options().create(true).append(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn context(name: &str, endpoint: &str) -> NewContext {
        let files = ["/it's \"a\"/ca.crt", "/me.crt", "/me.key"].map(str::to_owned);
        NewContext { name: name.into(), endpoints: vec![endpoint.into()], files }
    }

    #[test]
    fn another_cluster_with_the_same_name_gets_a_number() {
        let text = [context("prod", "a:1").section(), context("prod-2", "b:1").section()].concat();
        let file = ClientSettingsFile::parse("/o.toml".as_ref(), &text).expect("good");
        for (endpoint, name) in [("a:1", "prod"), ("b:1", "prod-2"), ("c:1", "prod-3")] {
            let mut new = context("prod", endpoint);
            new.choose_free_name(&file);
            assert_eq!(new.name, name);
        }
    }

    #[test]
    fn the_first_context_is_the_default_and_none_is_replaced() {
        let directory = tempfile::tempdir().expect("made");
        let path = directory.path().join("new/oarlock.toml");
        let saved = |is_new, is_default| Ok(SavedContext { is_new, is_default });
        assert_eq!(context("prod", "a:1").save(&path), saved(true, true));
        assert_eq!(context("eu.test 2", "b:1").save(&path), saved(true, false));
        let before = std::fs::read(&path).expect("written");
        assert_eq!(context("prod", "a:1").save(&path), saved(false, true));
        assert_eq!(context("eu.test 2", "b:1").save(&path), saved(false, false));
        assert!(context("prod", "c:1").save(&path).expect_err("taken").contains("other settings"));
        assert_eq!(std::fs::read(&path).expect("written"), before);
    }

    #[test]
    fn what_the_user_wrote_stays() {
        let directory = tempfile::tempdir().expect("made");
        let path = directory.path().join("oarlock.toml");
        for (text, is_added) in [
            ("\u{feff}# mine\r\nendpoints = 'x:1'", true),
            ("wrong", false),
            ("contexts = { a = {} }", false),
        ] {
            std::fs::write(&path, text).expect("written");
            let saved = context("prod", "a:1").save(&path);
            assert_eq!(saved.ok(), is_added.then_some(SavedContext { is_new: true, is_default: false }));
            let after = std::fs::read_to_string(&path).expect("written");
            assert!(after.starts_with(text) && (after != text) == is_added, "{after}");
        }
    }
}
