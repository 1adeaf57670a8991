//! Asks the cluster whether the runner's user may do what a run will do, without doing it.

use crate::text::shell_word;
use oarlock_client::wire::ErrorCode;
use oarlock_client::wire::permission::Kind;
use oarlock_client::{Client, Error, key, prefix};

/// Something that a run reads or writes.
pub(super) enum RunbookNeed {
    /// The role `operator`.
    Operator,
    /// To read and write a key.
    Key(String),
    /// To read and write all keys with a prefix.
    Keys(String),
    /// To read all keys with a prefix.
    #[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the journal needs it"))]
    ReadKeys(String),
    Lock(String),
    #[cfg_attr(not(feature = "atomic"), allow(dead_code, reason = "only the journal needs it"))]
    Election(String),
}

/// The user as whom a client acts.
pub(super) struct RunbookUser<'a> {
    client: &'a Client,
    /// Empty while authentication is off.
    name: String,
}

impl<'a> RunbookUser<'a> {
    /// Finds the user by the owner of a new session, because a client with a certificate or a token knows no name.
    pub async fn of(client: &'a Client) -> Result<Self, Error> {
        if !client
            .is_auth_enabled()
            .await
            .or_else(|error| if is_denied(&error) { Ok(true) } else { Err(error) })?
        {
            return Ok(Self { client, name: String::new() });
        }
        let session = client.session().open().await?;
        let record = client.session_record(session.id()).await;
        let id = session.id();
        crate::commands::lock::close_quickly(session).await;
        let ended = || Error::SessionLost { session: id, cause: "it ended at once".to_owned() };
        Ok(Self { client, name: record?.ok_or_else(ended)?.principal })
    }

    /// Returns what the user lacks for a need, with the command that grants it.
    pub async fn lacks(&self, need: &RunbookNeed) -> Result<Option<String>, Error> {
        if self.name.is_empty() {
            return Ok(None);
        }
        let (kind, name, what, flags) = match need {
            RunbookNeed::Operator => return self.lacks_operator().await,
            RunbookNeed::Key(name) => (Kind::Key, name, "the key", ""),
            RunbookNeed::Keys(name) | RunbookNeed::ReadKeys(name) => {
                (Kind::Key, name, "the keys below", " --prefix")
            }
            RunbookNeed::Lock(name) => (Kind::Lock, name, "the lock", " --kind lock"),
            RunbookNeed::Election(name) => (Kind::Election, name, "the election", " --kind election"),
        };
        let is_prefix = matches!(need, RunbookNeed::Keys(_) | RunbookNeed::ReadKeys(_));
        let range = if is_prefix { prefix(name.clone()) } else { key(name.clone()) };
        let access = self.client.explain_access(&self.name, kind, range).await?;
        let only_reads = matches!(need, RunbookNeed::ReadKeys(_));
        let verb = if access.reading_roles.is_empty() {
            "read"
        } else if access.writing_roles.is_empty() && !only_reads {
            "write"
        } else {
            return Ok(None);
        };
        let right = if only_reads { "read" } else { "readwrite" };
        let name = shell_word(name);
        Ok(Some(format!(
            "{} may not {verb} {what} {name}. To allow it, run: oarlock auth grant ROLE {right} {name}{flags}",
            self.name
        )))
    }

    /// Lists the invitations, which is a read that needs the same role as the orders to sites.
    async fn lacks_operator(&self) -> Result<Option<String>, Error> {
        match self.client.invitations().await {
            Ok(_) => Ok(None),
            Err(error) if is_denied(&error) => Ok(Some(error.to_string())),
            Err(error) => Err(error),
        }
    }
}

pub(super) fn is_denied(error: &Error) -> bool {
    error.code() == Some(ErrorCode::PermissionDenied) && !error.wants_login()
}
