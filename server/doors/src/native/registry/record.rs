//! The stamp in an instance's record, and the state that a client carries from call to call.
//!
//! Tools that override the health write the record without the stamp, or leave a stamp that no longer fits the health.
//! A call therefore tells their writes from its own without a watch, even if it never learned the outcome of its own.

use crate::native::composed::cut_text;
use crate::native::convert::{Form, invalid};
use oarlock_proto::registry::{Health, Instance, TEXT_BYTES_MAX};
use oarlock_proto::v1;
use oarlock_types::command::KeyValue;
use oarlock_types::{Revision, SessionId};
use serde::{Deserialize, Serialize};

/// Largest record in a request. Parsing a much larger one would delay other calls.
const RECORD_BYTES_MAX: usize = 512 * 1024;
/// Largest state: a reason in which each byte is escaped, and some numbers.
const STATE_BYTES_MAX: usize = 8 * TEXT_BYTES_MAX;

/// A process that registers an instance.
pub struct InstanceOwner {
    /// The registration's random number, as text, because many parsers of JSON lose digits.
    pub id: String,
    pub session: SessionId,
}

/// The health that somebody else has written into a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignHealth {
    health: Health,
    reason: String,
    revision: u64,
}

impl From<ForeignHealth> for v1::HealthOverride {
    fn from(ForeignHealth { health, reason, revision }: ForeignHealth) -> Self {
        Self { health: health.word().to_owned(), reason, revision }
    }
}

/// Content of `RegisterResponse.state`. Members of other releases read it, so fields are only ever added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CarriedState {
    /// The session under which the instance was last registered.
    pub session: u64,
    /// Revision of the record's last change; zero while another process has the key.
    pub revision: u64,
    pub health_override: Option<ForeignHealth>,
}

impl CarriedState {
    pub fn parse(state: &[u8]) -> Form<Self> {
        let parsed = Some(state).filter(|state| state.len() <= STATE_BYTES_MAX).map(serde_json::from_slice);
        parsed
            .and_then(Result::ok)
            .ok_or_else(|| invalid("the state is not that of a response; pass it on unchanged"))
    }
}

/// The field "registration" of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RegistrationStamp {
    id: String,
    sequence: u64,
    /// Checksum of the health and its reason, as they were written with this stamp.
    checksum: u32,
    /// A copy of the override, because the response that reports it may be lost.
    #[serde(default, rename = "override", skip_serializing_if = "Option::is_none")]
    health_override: Option<ForeignHealth>,
}

/// The value of an instance's key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StampedInstance {
    #[serde(flatten)]
    instance: Instance,
    #[serde(default)]
    registration: Option<RegistrationStamp>,
}

/// An instance's key as it was read.
pub struct StoredInstance {
    /// `None` if the value is no record.
    record: Option<StampedInstance>,
    owner: SessionId,
    pub mod_revision: Revision,
}

/// Parses and validates the record of a request.
pub fn parse_own(record: &str) -> Form<Instance> {
    if record.len() > RECORD_BYTES_MAX {
        return Err(invalid(format!("the record has more than {RECORD_BYTES_MAX} bytes")));
    }
    let instance: Instance = serde_json::from_str(record)
        .map_err(|error| invalid(format!("the record is no instance: {error}")))?;
    instance.check().map_err(invalid)?;
    Ok(instance)
}

fn health_checksum(instance: &Instance) -> u32 {
    crc32fast::hash(format!("{} {}", instance.health.word(), instance.health_reason).as_bytes())
}

impl InstanceOwner {
    /// Returns the record to write: the instance's own, with the override if that is worse.
    pub fn stamp(
        &self,
        own: &Instance,
        sequence: u64,
        health_override: Option<ForeignHealth>,
    ) -> StampedInstance {
        let mut instance = own.clone();
        if let Some(foreign) = health_override.as_ref().filter(|foreign| foreign.health > own.health) {
            instance.health = foreign.health;
            instance.health_reason.clone_from(&foreign.reason);
        }
        let checksum = health_checksum(&instance);
        let stamp = RegistrationStamp { id: self.id.clone(), sequence, checksum, health_override };
        StampedInstance { instance, registration: Some(stamp) }
    }
}

impl StoredInstance {
    pub fn of(stored: &KeyValue) -> Self {
        let value = Some(&stored.value).filter(|value| value.len() <= 2 * RECORD_BYTES_MAX);
        let record = value.and_then(|value| serde_json::from_slice(value).ok());
        Self { record, owner: stored.owner, mod_revision: stored.mod_revision }
    }

    fn stamp(&self) -> Option<&RegistrationStamp> {
        self.record.as_ref()?.registration.as_ref()
    }

    /// Returns true if the record is this registration's, perhaps with an operator's change, which keeps the owner.
    pub fn belongs_to(&self, registrant: &InstanceOwner, state: Option<&CarriedState>) -> bool {
        match (self.stamp(), state) {
            (Some(stamp), _) => stamp.id == registrant.id,
            (None, Some(state)) => self.owner == registrant.session || self.owner.get() == state.session,
            (None, None) => false,
        }
    }

    /// Returns true if a call with a lower sequence number has written the record.
    pub fn is_older_than(&self, sequence: u64) -> bool {
        self.stamp().is_some_and(|stamp| stamp.sequence < sequence)
    }

    /// Returns the override that counts after this record of the registration was read.
    pub fn latest_override(&self, carried: Option<ForeignHealth>) -> Option<ForeignHealth> {
        let Some(StampedInstance { instance, registration }) = &self.record else { return carried };
        match registration.as_ref().filter(|stamp| stamp.checksum == health_checksum(instance)) {
            Some(stamp) => {
                stamp.health_override.clone().into_iter().chain(carried).max_by_key(|one| one.revision)
            }
            None => {
                let reason = cut_text(&instance.health_reason, TEXT_BYTES_MAX).to_owned();
                Some(ForeignHealth { health: instance.health, reason, revision: self.mod_revision.get() })
            }
        }
    }

    /// Returns true if this record of the registration is as wanted, or was written by a later call.
    pub fn needs_no_write(&self, wanted: &StampedInstance, session: SessionId) -> bool {
        let (Some(stored), Some(stamp), Some(wanted_stamp)) =
            (&self.record, self.stamp(), &wanted.registration)
        else {
            return false;
        };
        let is_same = stored.instance == wanted.instance
            && stamp.checksum == wanted_stamp.checksum
            && stamp.health_override == wanted_stamp.health_override;
        stamp.sequence > wanted_stamp.sequence || (is_same && self.owner == session)
    }
}
