//! Settings that say how a member without data founds or joins a cluster.

use super::url::{Url, texts};
use super::{ConfigError, JoinToken, Joiner, Settings};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Founding members of a cluster with their peer URLs, by name.
pub type Founders = BTreeMap<String, Vec<Url>>;

/// Way in which a member founds or joins a cluster. Used only while its data directory is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterStart {
    /// Found a new cluster, together with the members that are started with the same list.
    New {
        /// Distinguishes clusters whose members have the same addresses.
        token: String,
        /// Founding members, including this one.
        members: Founders,
    },
    /// Join as a member that was added to the running cluster beforehand.
    Existing {
        /// Members of the running cluster, and this one.
        members: Founders,
    },
    /// The settings are invalid, and ignored because the member already has its data.
    AlreadyStarted,
    /// Ask a running cluster to add this member, then join.
    Join {
        /// Client URL of any member of the cluster.
        endpoint: Url,
        /// Credentials for the request; `None` while authentication is off.
        joiner: Option<Joiner>,
    },
    /// Join the cluster that issued this invitation.
    Invited(JoinToken),
}

impl ClusterStart {
    /// Returns the way for a member that has an invitation. It overrides `--initial-cluster`, which all members of a
    /// StatefulSet share.
    pub(super) fn invited(settings: &Settings, token: JoinToken) -> Result<Self, ConfigError> {
        if settings.join.is_some() {
            let what = "cannot be given together with --join; the invitation says which cluster to join";
            return Err(ConfigError::bad("join-token-file", what.into()));
        }
        Ok(Self::Invited(token))
    }

    /// Derives the way from the settings. `name` and `advertised` are the name and the advertised peer URLs of this
    /// member.
    pub(super) fn from_settings(
        settings: &Settings,
        name: &str,
        advertised: &[Url],
    ) -> Result<Self, ConfigError> {
        if let Some(endpoint) = &settings.join {
            if settings.initial_cluster.is_some() {
                return Err(ConfigError::bad(
                    "join",
                    "cannot be given together with --initial-cluster".into(),
                ));
            }
            let joiner = Joiner::from_settings(settings)?;
            return Ok(Self::Join { endpoint: Url::parse("join", endpoint)?, joiner });
        }
        let members = match &settings.initial_cluster {
            Some(text) => founders(text)?,
            None => Founders::from([(name.to_owned(), advertised.to_vec())]),
        };
        check_own(&members, name, advertised)?;
        let token = settings.initial_cluster_token.clone().unwrap_or_else(|| "oarlock-cluster".into());
        match settings.initial_cluster_state.as_deref().unwrap_or("new") {
            "new" => Ok(Self::New { token, members }),
            "existing" if members.len() == 1 => Err(ConfigError::bad(
                "initial-cluster",
                "names this member alone, but --initial-cluster-state is existing; name the running members too"
                    .into(),
            )),
            "existing" => Ok(Self::Existing { members }),
            other => Err(ConfigError::bad(
                "initial-cluster-state",
                format!("is {other:?}; it must be new or existing"),
            )),
        }
    }
}

/// Reads `name=url,name=url,...`; a name given several times has several addresses.
///
/// # Errors
/// Fails for text of another form, a URL that is given twice, and an empty list.
pub fn founders(text: &str) -> Result<Founders, ConfigError> {
    const WHAT: &str = "initial-cluster";
    let mut members = Founders::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (name, url) = part
            .split_once('=')
            .ok_or_else(|| ConfigError::bad(WHAT, format!("has {part:?}; write NAME=http://HOST:PORT")))?;
        if name.is_empty() {
            return Err(ConfigError::bad(WHAT, format!("has {part:?}, whose name is empty")));
        }
        let url = Url::parse(WHAT, url)?;
        if let Some((owner, _)) = members.iter().find(|(_, urls)| urls.contains(&url)) {
            return Err(ConfigError::bad(WHAT, format!("gives {url} to both {owner:?} and {name:?}")));
        }
        members.entry(name.to_owned()).or_default().push(url);
    }
    if members.is_empty() {
        return Err(ConfigError::bad(WHAT, "is empty; write NAME=http://HOST:PORT,...".into()));
    }
    Ok(members)
}

/// Returns whether `--initial-cluster` lists this member at its advertised addresses, except for `http` and `https`.
/// That is so after a cluster has moved to TLS.
pub(super) fn has_moved_to_tls(settings: &Settings, name: &str, advertised: &[Url]) -> bool {
    let places = |urls: &[Url]| urls.iter().map(Url::authority).collect::<BTreeSet<_>>();
    let members =
        settings.initial_cluster.as_deref().and_then(|text| founders(text).ok()).unwrap_or_default();
    members.get(name).is_some_and(|listed| listed != advertised && places(listed) == places(advertised))
}

/// Adds to an error about `--initial-cluster` that the file with the invitation is missing.
pub(super) fn without_invitation(error: ConfigError, missing: Option<&Path>) -> ConfigError {
    match (error, missing) {
        (ConfigError::Bad { setting, what }, Some(file)) => {
            let file = file.display();
            let advice =
                "To add this member to a running cluster, put the output of `oarlock member invite` into";
            ConfigError::bad(setting, format!("{what}. {advice} {file}, which does not exist"))
        }
        (error, _) => error,
    }
}

/// Checks that the list has this member with exactly its advertised URLs. Founders derive the cluster id from the list,
/// so a member with other URLs would compute another id and never find the rest.
fn check_own(members: &Founders, name: &str, advertised: &[Url]) -> Result<(), ConfigError> {
    let Some(listed) = members.get(name) else {
        let names: Vec<&str> = members.keys().map(String::as_str).collect();
        return Err(ConfigError::bad(
            "initial-cluster",
            format!("has no member {name:?} (this member's --name); it has {}", names.join(", ")),
        ));
    };
    let sorted = |urls: &[Url]| {
        let mut urls = urls.to_vec();
        urls.sort();
        urls
    };
    if sorted(listed) == sorted(advertised) {
        return Ok(());
    }
    Err(ConfigError::bad(
        "initial-cluster",
        format!(
            "gives {name:?} the address {}, but --initial-advertise-peer-urls is {}; they must be the same",
            texts(listed).join(","),
            texts(advertised).join(",")
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(settings: &Settings) -> Result<ClusterStart, ConfigError> {
        let own = Url::parse_list("test", "http://127.0.0.1:1").expect("good");
        ClusterStart::from_settings(settings, "a", &own)
    }

    fn cluster(text: &str) -> Settings {
        Settings { initial_cluster: Some(text.into()), ..Settings::default() }
    }

    #[test]
    fn a_member_alone_founds_its_own_cluster() {
        let ClusterStart::New { members, token } = start(&Settings::default()).expect("good") else {
            panic!("not new")
        };
        assert_eq!((members.len(), token.as_str()), (1, "oarlock-cluster"));
    }

    #[test]
    fn wrong_lists_say_what_is_wrong() {
        for (text, why) in [
            ("b=http://127.0.0.1:1", "no member \"a\""),
            ("a=http://127.0.0.1:2", "must be the same"),
            ("a=http://127.0.0.1:1,b=http://127.0.0.1:1", "both"),
            ("a", "NAME=http"),
            ("=http://127.0.0.1:1", "name is empty"),
            ("", "is empty"),
        ] {
            let error = start(&cluster(text)).expect_err(text).to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
    }

    #[test]
    fn joining_excludes_a_list_and_existing_needs_one() {
        let join = Settings { join: Some("http://127.0.0.1:9".into()), ..Settings::default() };
        assert!(matches!(start(&join), Ok(ClusterStart::Join { .. })));
        assert!(start(&Settings { join: join.join, ..cluster("a=http://127.0.0.1:1") }).is_err());
        let existing = Settings { initial_cluster_state: Some("existing".into()), ..Settings::default() };
        assert!(start(&existing).is_err());
        let odd = Settings { initial_cluster_state: Some("old".into()), ..Settings::default() };
        assert!(start(&odd).expect_err("odd").to_string().contains("new or existing"));
    }
}
