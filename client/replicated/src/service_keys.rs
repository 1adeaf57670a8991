//! Names of the keys under which a replicated service stores its [records](crate::records).

use crate::call::{CallId, encode_part};
use crate::records::SLOTS;
use oarlock_client::Token;
use oarlock_client::pool::{slot_name, slot_of};

/// Keys of a service's records. Shims read these records, too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServiceKeys {
    root: String,
}

impl ServiceKeys {
    pub(crate) fn new(root: &str) -> Self {
        Self { root: root.trim_end_matches('/').to_owned() }
    }

    /// Returns the keys of a service with the default root.
    pub(crate) fn of_service(name: &str) -> Self {
        Self::new(&format!("/replicated/{}", encode_part(name)))
    }

    /// Returns the name of the pool whose slots determine the owners of keys.
    pub(crate) fn pool(&self) -> &str {
        &self.root
    }

    /// Returns the token of a key's owner in an epoch. As a guard, it rejects the writes of all other replicas.
    pub(crate) fn owner(&self, key: &str, epoch: u64) -> Token {
        Token::of_shard(self.pool().to_owned(), slot_name(slot_of(key, SLOTS)), epoch)
    }

    pub(crate) fn requests(&self) -> String {
        format!("{}/requests/", self.root)
    }

    /// Returns the prefix of all requests of a key.
    pub(crate) fn requests_of(&self, key: &str) -> String {
        format!("{}/requests/{}/", self.root, encode_part(key))
    }

    pub(crate) fn request(&self, key: &str, id: &str) -> String {
        format!("{}/requests/{}/{}", self.root, encode_part(key), encode_part(id))
    }

    /// Returns the prefix of all calls of a request.
    pub(crate) fn journal(&self, key: &str, id: &str) -> String {
        format!("{}/calls/{}/{}/", self.root, encode_part(key), encode_part(id))
    }

    pub(crate) fn call(&self, call: &CallId) -> String {
        format!("{}{:06}", self.journal(&call.key, &call.request), call.step)
    }

    /// Returns the prefix of all attempts of a request.
    pub(crate) fn attempts(&self, key: &str, id: &str) -> String {
        format!("{}/attempts/{}/{}/", self.root, encode_part(key), encode_part(id))
    }

    pub(crate) fn attempt(&self, call: &CallId) -> String {
        format!("{}{:06}", self.attempts(&call.key, &call.request), call.step)
    }

    pub(crate) fn state(&self, key: &str) -> String {
        format!("{}/state/{}", self.root, encode_part(key))
    }

    /// Returns the prefix of all votes on a request.
    pub(crate) fn votes(&self, key: &str, id: &str) -> String {
        format!("{}/votes/{}/{}/", self.root, encode_part(key), encode_part(id))
    }

    pub(crate) fn vote(&self, key: &str, id: &str, replica: &str) -> String {
        format!("{}{}", self.votes(key, id), encode_part(replica))
    }

    pub(crate) fn step_vote(&self, call: &CallId, replica: &str) -> String {
        format!("{}/{:06}", self.vote(&call.key, &call.request, replica), call.step)
    }

    /// Returns the prefix of the voters' announcements.
    pub(crate) fn voters(&self) -> String {
        format!("{}/voters/", self.root)
    }

    pub(crate) fn voter(&self, replica: &str) -> String {
        format!("{}{}", self.voters(), encode_part(replica))
    }

    pub(crate) fn clock(&self) -> String {
        format!("{}/clock", self.root)
    }

    /// Returns the prefix of the wait records of all requests.
    pub(crate) fn waits(&self) -> String {
        format!("{}/waits/", self.root)
    }

    /// Returns the prefix of the wait records of a key's requests.
    pub(crate) fn waits_of(&self, key: &str) -> String {
        format!("{}/waits/{}/", self.root, encode_part(key))
    }

    pub(crate) fn wait(&self, key: &str, id: &str) -> String {
        format!("{}{}", self.waits_of(key), encode_part(id))
    }

    pub(crate) fn replies(&self) -> String {
        format!("{}/replies/", self.root)
    }

    pub(crate) fn reply(&self, key: &str, id: &str) -> String {
        format!("{}/replies/{}/{}", self.root, encode_part(key), encode_part(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_in_the_order_of_their_keys() {
        let keys = ServiceKeys::new("/s/");
        let call = |step| CallId { service: "s".into(), key: "a/b".into(), request: "r".into(), step };
        assert!(keys.call(&call(9)) < keys.call(&call(10)));
        assert_eq!(keys.call(&call(9)), "/s/calls/a%2Fb/r/000009");
    }
}
