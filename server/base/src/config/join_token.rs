//! Join tokens: one line of text that an invited member needs to join a cluster. It contains the cluster's addresses,
//! the hash of its certificate authority, and a secret.

use super::joiner::SecretSource;
use super::url::{Url, texts};
use super::{ConfigError, Settings};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use oarlock_proto::unstable::peer as pb;
use prost::Message;
use std::fmt;
use std::path::PathBuf;

/// Prefix of the text, by which people recognize a join token.
pub(super) const TOKEN_PREFIX: &str = "oarlock-join-";
/// Length of the checksum at the end of the encoded token, in bytes.
pub(super) const SUM_BYTES: usize = 4;

/// Invitation of one new member to a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinToken {
    /// Id of the cluster.
    pub cluster_id: u64,
    /// Name of the invited member.
    pub name: String,
    /// Peer URLs of the invited member.
    pub peer_urls: Vec<Url>,
    /// Client URLs of the cluster's members.
    pub client_urls: Vec<Url>,
    /// [SHA-256](sha256) of the certificate authority that signed the members' certificates; `None` if it is unknown.
    pub authority: Option<[u8; 32]>,
    /// Secret that proves the invitation.
    pub secret: JoinSecret,
}

/// Secret of an invitation. Its `Debug` output hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinSecret(pub [u8; 16]);

impl fmt::Debug for JoinSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

impl JoinSecret {
    /// Generates a random secret.
    pub fn generate() -> Self {
        Self(rand::random())
    }

    /// Returns the hash of the secret, which the cluster stores instead of the secret.
    pub fn hash(&self) -> [u8; 32] {
        sha256(&self.0)
    }
}

/// Returns the SHA-256 of `bytes`.
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    let mut hash = [0; 32];
    hash.copy_from_slice(digest.as_ref());
    hash
}

impl JoinToken {
    /// Reads the join token that the settings contain or name, if any.
    ///
    /// # Errors
    /// Fails if the token's file cannot be read, or the text is not a valid token.
    fn from_settings(settings: &Settings) -> Result<Option<Self>, ConfigError> {
        let what = if settings.join_token.is_some() { "join-token" } else { "join-token-file" };
        let Some(proof) = SecretSource::of(settings.join_token.as_ref(), settings.join_token_file.as_ref())?
        else {
            return Ok(None);
        };
        let needed = "a member without data needs the invitation that `oarlock member invite` or `oarlock member \
                      replace` prints";
        let token =
            proof.read().map_err(|why| format!("{why}; {needed}")).and_then(|text| Self::parse(&text));
        token.map(Some).map_err(|why| ConfigError::bad(what, format!("cannot be used: {why}")))
    }

    /// Removes `--join-token-file` from the settings and returns its path, if the file does not exist and
    /// `--initial-cluster` can take its place. A file that is there but unusable remains an error.
    pub(super) fn take_missing_file(settings: &mut Settings) -> Result<Option<PathBuf>, ConfigError> {
        match SecretSource::of(settings.join_token.as_ref(), settings.join_token_file.as_ref())? {
            Some(SecretSource::File(path))
                if settings.initial_cluster.is_some() && matches!(path.try_exists(), Ok(false)) =>
            {
                settings.join_token_file = None;
                Ok(Some(path))
            }
            Some(_) | None => Ok(None),
        }
    }

    /// Reads the join token, and fills in the settings that it provides. The inner result is an error if the token is
    /// unusable but the settings identify the member without it: a member that has already joined does not need it.
    ///
    /// # Errors
    /// Fails if the token is unusable, and the settings do not identify the member without it.
    pub(super) fn read_and_apply(
        settings: &mut Settings,
    ) -> Result<Result<Option<Self>, ConfigError>, ConfigError> {
        match Self::from_settings(settings) {
            Ok(token) => {
                token.iter().for_each(|token| token.complete(settings));
                Ok(Ok(token))
            }
            Err(error) if identifies_member(settings) => Ok(Err(error)),
            Err(ConfigError::Bad { setting, what }) => {
                let what = format!(
                    "{what}. A member that has joined starts without it, if --name and --initial-advertise-peer-urls \
                     say what it took from there"
                );
                Err(ConfigError::bad(setting, what))
            }
            Err(error) => Err(error),
        }
    }

    /// Fills in the name and the peer URLs, unless the operator has set them.
    fn complete(&self, settings: &mut Settings) {
        settings.name.get_or_insert_with(|| self.name.clone());
        if settings.initial_advertise_peer_urls.is_none() {
            let urls = texts(&self.peer_urls).join(",");
            settings.listen_peer_urls.get_or_insert_with(|| urls.clone());
            settings.initial_advertise_peer_urls = Some(urls);
        }
    }

    /// Encodes the token as one line of text.
    pub fn to_text(&self) -> String {
        let token = pb::JoinToken {
            cluster_id: self.cluster_id,
            name: self.name.clone(),
            peer_urls: texts(&self.peer_urls),
            client_urls: texts(&self.client_urls),
            authority: self.authority.map(|hash| hash.to_vec().into()).unwrap_or_default(),
            secret: self.secret.0.to_vec().into(),
        };
        with_checksum(token.encode_to_vec())
    }

    /// Parses a token from copied text: surrounded by spaces and quotes, broken into several lines, or in the middle of
    /// other text.
    ///
    /// # Errors
    /// Describes the problem without quoting the text, which is secret.
    pub fn parse(text: &str) -> Result<Self, String> {
        let plain = text.replace('\u{2014}', "--").replace(['\u{2010}', '\u{2011}', '\u{2013}'], "-");
        let is_noise = |c: char| c.is_whitespace() || c.is_control() || matches!(c, '\u{feff}' | '\u{200b}');
        let whole: String = plain.chars().filter(|c| !is_noise(*c)).collect();
        if whole.is_empty() {
            return Err("it is empty; it should hold the line that `oarlock member invite` printed".into());
        }
        let words = plain.split(is_noise).chain([whole.as_str()]);
        let mut found = words.filter_map(after_prefix).peekable();
        if found.peek().is_none() {
            return Err(format!(
                "it holds no invitation: the line that `oarlock member invite` printed begins with {TOKEN_PREFIX}"
            ));
        }
        found.find_map(decode).ok_or_else(|| {
            "the invitation is damaged: a part is missing, or was changed. Copy the whole line once more"
                .into()
        })
    }
}

/// Returns whether the settings identify this member without a join token.
fn identifies_member(settings: &Settings) -> bool {
    let places = [&settings.initial_advertise_peer_urls, &settings.listen_peer_urls];
    settings.name.is_some() && places.iter().any(|urls| urls.is_some())
}

/// Returns the characters after the first prefix in a text that can belong to a token.
fn after_prefix(text: &str) -> Option<&str> {
    let at = text.to_ascii_lowercase().find(TOKEN_PREFIX)? + TOKEN_PREFIX.len();
    let belongs = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let rest = &text[at..];
    Some(rest.split(|c| !belongs(c)).next().unwrap_or(rest))
}

/// Returns the text of a token with this encoded message.
pub(super) fn with_checksum(mut bytes: Vec<u8>) -> String {
    bytes.extend_from_slice(&sha256(&bytes)[..SUM_BYTES]);
    format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
}

fn decode(text: &str) -> Option<JoinToken> {
    let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
    let (token, sum) = bytes.split_at_checked(bytes.len().checked_sub(SUM_BYTES)?)?;
    if sha256(token)[..SUM_BYTES] != *sum {
        return None;
    }
    let token = pb::JoinToken::decode(token).ok()?;
    let urls = |texts: &[String]| Url::parse_list("join-token", &texts.join(",")).ok();
    let authority = match token.authority.len() {
        0 => None,
        _ => Some(token.authority.as_ref().try_into().ok()?),
    };
    let client_urls = urls(&token.client_urls)?;
    // A token with an authority is for members that speak TLS. Its secret must not be sent in clear text.
    if authority.is_some() && !client_urls.iter().all(Url::is_secure) {
        return None;
    }
    Some(JoinToken {
        cluster_id: token.cluster_id,
        name: token.name,
        peer_urls: urls(&token.peer_urls)?,
        client_urls,
        authority,
        secret: JoinSecret(token.secret.as_ref().try_into().ok()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> JoinToken {
        let urls = |text| Url::parse_list("test", text).expect("good");
        JoinToken {
            cluster_id: 7,
            name: "n4".into(),
            peer_urls: urls("https://10.0.0.4:2380"),
            client_urls: urls("https://10.0.0.1:2379,https://10.0.0.2:2379"),
            authority: Some([9; 32]),
            secret: JoinSecret([8; 16]),
        }
    }

    #[test]
    fn it_is_read_as_people_copy_it() {
        let text = token().to_text();
        let (one, two) = text.split_at(70);
        for copy in [
            text.clone(),
            format!("\u{feff}  {text}\r\n\r\n"),
            format!("\"{text}\"\n"),
            format!("{one}\r\n  {two}\n"),
            format!("n4 can join with it:\n\n{text}\n\nKeep it secret."),
            format!("{{\"invitation\":\"{text}\",\"name\":\"n4\"}}"),
            format!("JOIN={text}"),
            text.replacen("oarlock", "Oarlock", 1),
            text.replace("--", "\u{2014}").replacen('-', "\u{2013}", 1),
        ] {
            assert_eq!(JoinToken::parse(&copy), Ok(token()), "{copy:?}");
        }
        assert!(!format!("{:?}", token()).contains("8, 8"), "{:?}", token());
    }

    #[test]
    fn what_is_wrong_is_said_without_the_secret() {
        let text = token().to_text();
        let mut changed = text.clone();
        changed.replace_range(60..61, if &text[60..61] == "A" { "B" } else { "A" });
        for (copy, why) in [
            ("", "is empty"),
            (" \r\n", "is empty"),
            ("http://10.0.0.1:2379", "begins with oarlock-join-"),
            ("\u{1f600}", "begins with oarlock-join-"),
            ("oarlock-join-", "damaged"),
            (&text[..text.len() - 1], "damaged"),
            (&text[..40], "damaged"),
            (&changed, "damaged"),
            (&text.to_lowercase(), "damaged"),
        ] {
            let error = JoinToken::parse(copy).expect_err(copy);
            assert!(error.contains(why) && !error.contains(&text[20..30]), "{copy}: {error}");
        }
    }
}
