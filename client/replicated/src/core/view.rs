//! Functions of a handler's context that are not steps of the journal: state, time and random numbers.

use super::rules::ReplicaRule;
use super::run::{HandlerRun, RunStop};
use crate::json_text::JsonText;
use crate::records::{HandlerMismatch, StateValues};
use sha2::{Digest, Sha256};

impl HandlerRun {
    /// Returns the handler's clock in microseconds since 1970, according to the log.
    pub(crate) fn clock(&self) -> u64 {
        self.lock().clock
    }

    /// Returns the next random number of this request.
    pub(crate) fn random(&self) -> u64 {
        let mut inner = self.lock();
        inner.draws += 1;
        let digest = Sha256::new().chain_update(self.job.record.seed.to_be_bytes());
        let digest = digest.chain_update(inner.draws.to_be_bytes()).finalize();
        u64::from_be_bytes(digest[..8].try_into().expect("a digest has more than eight bytes"))
    }

    pub(crate) fn key(&self) -> &str {
        &self.place.key
    }

    pub(crate) fn request_id(&self) -> &str {
        &self.job.id
    }

    /// Returns a value of the state.
    pub(crate) fn get(&self, name: &str) -> Option<JsonText> {
        let mut inner = self.lock();
        if let Some(written) = inner.writes.get(name) {
            return written.clone();
        }
        if !self.place.engine.is_interleaved {
            return self.place.ledger.value(name);
        }
        // Values that were read since the last step are stored with the next attempt.
        let next = inner.next;
        let attempt = self
            .job
            .journal()
            .attempts
            .range(next..)
            .next()
            .map(|(_, attempt)| attempt.record.reads.get(name).cloned());
        let value = match attempt {
            Some(Some(value)) if ReplicaRule::Reads.holds() => value,
            Some(None) if ReplicaRule::Reads.holds() => {
                let aside = HandlerMismatch {
                    step: inner.next,
                    journal: "no look at this value before the step".to_owned(),
                    handler: format!("a look at {name:?} in the state"),
                    version: self.version,
                };
                inner.stop.get_or_insert(RunStop::Misfit(aside));
                None
            }
            _ => self.place.ledger.value(name),
        };
        inner.reads.insert(name.to_owned(), value.clone());
        value
    }

    /// Returns the complete state, for keys whose requests are not interleaved.
    pub(crate) fn values(&self) -> StateValues {
        let mut values = self.place.ledger.values();
        for (name, value) in &self.lock().writes {
            match value {
                Some(value) => drop(values.insert(name.clone(), value.clone())),
                None => drop(values.remove(name)),
            }
        }
        values
    }

    /// Sets or removes a value of the state.
    pub(crate) fn set(&self, name: &str, value: Option<JsonText>) {
        self.lock().writes.insert(name.to_owned(), value);
    }
}
