//! The databases that a command knows: from flags, from a variable and from the agent's file.

use crate::args::ResourceArg;
use crate::commands::agent_file::Resource as InFile;
use crate::error::CommandError;
use oarlock_atomic::id::is_resource_name;
use oarlock_atomic::{Participant, Resource, connect};
use std::collections::BTreeMap;
use std::sync::Arc;

const VARIABLE: &str = "OARLOCK_RESOURCES";

/// A database with its name.
pub type NamedDatabase = (String, Arc<dyn Resource>);

/// Databases that a command knows, and the names of those that its flags select.
pub struct KnownDatabases {
    urls: BTreeMap<String, String>,
    named: Vec<String>,
}

impl KnownDatabases {
    /// Collects databases from a file, the variable and flags. Flags win over the variable, and the variable
    /// over the file.
    ///
    /// # Errors
    /// A name is not allowed or has no URL, or a URL shows a password to others.
    fn new(
        files: Vec<InFile>,
        variable: Option<String>,
        flags: &[ResourceArg],
    ) -> Result<Self, CommandError> {
        let mut known = Self { urls: BTreeMap::new(), named: Vec::new() };
        for InFile { name, url } in files {
            known.add(name, url)?;
        }
        for word in variable.unwrap_or_default().split_whitespace() {
            let wrong = |why: String| CommandError::Usage(format!("{VARIABLE}: {why}"));
            let ResourceArg { name, url } = word.parse::<ResourceArg>().map_err(wrong)?;
            let url = url.ok_or_else(|| wrong(format!("{name:?} has no address; write NAME=URL")))?;
            known.add(name, url)?;
        }
        for ResourceArg { name, url } in flags {
            if let Some(url) = url {
                if has_password(url) {
                    let ways = format!("?password_file=FILE, ?password_env=VARIABLE or {VARIABLE}");
                    return Err(database_error(
                        name,
                        &format!("has a password that others on this machine can see; use {ways}"),
                    ));
                }
                known.add(name.clone(), url.clone())?;
            }
            if !known.urls.contains_key(name) {
                return Err(database_error(name, "is not known; write --resource NAME=URL"));
            }
            known.named.push(name.clone());
        }
        Ok(known)
    }

    /// Like [`new`](Self::new), with the variable of this process.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn from_environment(files: Vec<InFile>, flags: &[ResourceArg]) -> Result<Self, CommandError> {
        Self::new(files, std::env::var(VARIABLE).ok(), flags)
    }

    fn add(&mut self, name: String, url: String) -> Result<(), CommandError> {
        if !is_resource_name(&name) {
            return Err(database_error(
                &name,
                "cannot have this name: letters, digits, - _ and . can be, up to 64 of them",
            ));
        }
        self.urls.insert(name, url);
        Ok(())
    }

    /// True if the command concerns this database: flags name it, or none at all.
    pub fn is_selected(&self, name: &str) -> bool {
        self.named.is_empty() || self.named.iter().any(|named| named == name)
    }

    /// True if flags name any database.
    pub fn has_names(&self) -> bool {
        !self.named.is_empty()
    }

    /// Returns the one database that flags name.
    ///
    /// # Errors
    /// Flags name none, or several.
    pub fn only_named(&self) -> Result<&str, CommandError> {
        match self.named.as_slice() {
            [one] => Ok(one),
            _ => Err(CommandError::Usage("say which branch: --resource NAME, once".into())),
        }
    }

    /// Returns all known participants with their names.
    ///
    /// # Errors
    /// No database is known, or a URL is wrong.
    pub fn all(&self) -> Result<Vec<(String, Participant)>, CommandError> {
        if self.urls.is_empty() {
            let ways = format!("--resource NAME=URL, {VARIABLE} or --config");
            return Err(CommandError::Usage(format!("no database is known; name them by {ways}")));
        }
        self.participants().collect()
    }

    /// Returns all known participants with their names. A wrong address is an error for its participant only.
    fn participants(&self) -> impl Iterator<Item = Result<(String, Participant), CommandError>> {
        self.urls.iter().map(|(name, url)| match connect(url) {
            Ok(participant) => Ok((name.clone(), participant)),
            Err(error) => Err(database_error(name, &format!("has a wrong address: {error}"))),
        })
    }

    /// Returns the participant with this name.
    ///
    /// # Errors
    /// The name is not known, or its URL is wrong.
    pub fn participant(&self, name: &str) -> Result<Participant, CommandError> {
        let url =
            self.urls.get(name).ok_or_else(|| database_error(name, "is not known; add a [[resource]]"))?;
        connect(url).map_err(|error| database_error(name, &format!("has a wrong address: {error}")))
    }

    /// Returns the databases that vote.
    ///
    /// # Errors
    /// As [`all`](Self::all).
    pub fn databases(&self) -> Result<Vec<NamedDatabase>, CommandError> {
        Ok(self.all()?.into_iter().filter_map(voting_database).collect())
    }

    /// Returns the databases that keep receipts: those that vote, and files of SQLite.
    ///
    /// # Errors
    /// As [`all`](Self::all).
    pub fn with_receipts(&self) -> Result<Vec<NamedDatabase>, CommandError> {
        let with_receipts = |(name, participant)| match participant {
            Participant::Database(database) => Some((name, database)),
            Participant::Follower(follower) => Some((name, follower.with_receipts()?)),
        };
        Ok(self.all()?.into_iter().filter_map(with_receipts).collect())
    }

    /// Returns the databases that vote and have a usable address, and the errors for wrong addresses.
    pub fn usable_databases(&self) -> (Vec<NamedDatabase>, Vec<CommandError>) {
        let (mut databases, mut errors) = (Vec::new(), Vec::new());
        for opened in self.participants() {
            match opened {
                Ok(participant) => databases.extend(voting_database(participant)),
                Err(error) => errors.push(error),
            }
        }
        (databases, errors)
    }

    /// Returns the URLs by name. Some contain passwords.
    pub fn urls(&self) -> &BTreeMap<String, String> {
        &self.urls
    }
}

fn voting_database((name, participant): (String, Participant)) -> Option<NamedDatabase> {
    match participant {
        Participant::Database(database) => Some((name, database)),
        Participant::Follower(_) => None,
    }
}

fn database_error(name: &str, why: &str) -> CommandError {
    CommandError::Usage(format!("the database {name:?} {why}"))
}

/// True if a URL contains a password, which others could see in a command line.
pub fn has_password(url: &str) -> bool {
    let behind = url.split_once("://").map_or("", |(_, rest)| rest);
    // A / or ? in the password should be written as %2F or %3F. Otherwise the password is just as visible.
    let place = behind.split('?').next().filter(|place| place.contains('@')).unwrap_or(behind);
    let user = place.rsplit_once('@').map_or("", |(user, _)| user);
    user.contains(':') || url.contains("?password=") || url.contains("&password=")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(file: &[&str], variable: &str, flags: &[&str]) -> Result<KnownDatabases, String> {
        let files = file.iter().map(|url| InFile { name: "bank".into(), url: (*url).into() }).collect();
        let flags: Vec<ResourceArg> = flags.iter().map(|flag| flag.parse().expect(flag)).collect();
        KnownDatabases::new(files, Some(variable.into()), &flags).map_err(|failure| failure.to_string())
    }

    #[test]
    fn flags_win_and_names_choose() {
        let all =
            known(&["postgres://a/b"], "shop=mysql://a/b\n bank=postgres://c/d", &[]).expect("well-formed");
        assert_eq!((&*all.urls["bank"], all.urls.len()), ("postgres://c/d", 2));
        assert!(all.is_selected("bank") && all.is_selected("shop") && all.only_named().is_err());
        let one = known(&["postgres://a/b"], "shop=mysql://a/b", &["shop"]).expect("well-formed");
        assert!(one.is_selected("shop") && !one.is_selected("bank") && one.urls.len() == 2);
        assert_eq!(one.only_named().expect("one"), "shop");
        let other = known(&["postgres://a/b"], "", &["bank=postgres://e/f"]).expect("well-formed");
        assert_eq!(other.urls["bank"], "postgres://e/f");
    }

    #[test]
    fn mistakes_are_named_and_passwords_are_not() {
        for (variable, flag, named) in [
            ("", "bank", "not known"),
            ("bank", "", "no address"),
            ("a/b=postgres://c/d", "", "a/b"),
            ("", "bank=postgres://app:secret@c/d", "password_file"),
            ("", "bank=postgres://app@c/d?password=secret", "password_file"),
            ("", "bank=postgres://app:sec/secret@c/d", "password_file"),
            ("", "bank=postgres://app:sec?secret@c/d", "password_file"),
        ] {
            let flags: Vec<&str> = [flag].into_iter().filter(|flag| !flag.is_empty()).collect();
            let why = known(&[], variable, &flags).err().expect(named);
            assert!(why.contains(named) && !why.contains("secret"), "{why}");
        }
        assert!(!has_password("postgres://app@c:5432/d?x=a:b@") && has_password("mysql://app:@c/d"));
        let none = known(&[], "", &[]).expect("nothing is wrong yet").all();
        assert!(none.err().expect("none is known").to_string().contains("--resource"));
        let odd = known(&[], "bank=oracle://app:secret@c/d", &[]).expect("looked at later").all();
        let why = odd.err().expect("not ours").to_string();
        assert!(why.contains("oracle") && !why.contains("secret"), "{why}");
    }

    #[test]
    fn a_wrong_address_hides_no_other_database() {
        let both = known(&["oracle://a/b"], "shop=mysql://app@c/d", &[]).expect("looked at later");
        let (databases, errors) = both.usable_databases();
        assert!(databases.len() == 1 && databases[0].0 == "shop");
        assert!(errors.len() == 1 && errors[0].to_string().contains("\"bank\""), "{errors:?}");
    }
}
