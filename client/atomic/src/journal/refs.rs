//! The header `refs`, which names the entities that a message refers to.

use crate::message::Message;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

/// Name of the header.
pub const REFS_HEADER: &str = "refs";
/// Characters that are escaped as `%XX` in the name of an entity.
const IN_NAME: &AsciiSet = &CONTROLS.add(b'%').add(b',').add(b'@').add(b';').add(b' ');

/// Element of the header `refs`: `container/9`, `order/17@3` or `order/17@4;deleted`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntityRef {
    /// Name of the entity, such as `order/17`.
    pub entity: String,
    /// Version that the entity has after the message. Without one, the entity only has to exist.
    pub version: Option<u64>,
    /// True if this version deletes the entity.
    pub is_deleted: bool,
}

impl EntityRef {
    /// Refers to an entity that must exist.
    pub fn existing(entity: impl Into<String>) -> Self {
        Self { entity: entity.into(), version: None, is_deleted: false }
    }

    /// Refers to an entity that the message brings to this version. Later versions have higher numbers.
    pub fn changed(entity: impl Into<String>, version: u64) -> Self {
        Self { version: Some(version), ..Self::existing(entity) }
    }

    /// Refers to an entity that the message deletes.
    pub fn deleted(entity: impl Into<String>, version: u64) -> Self {
        Self { is_deleted: true, ..Self::changed(entity, version) }
    }

    /// Parses the value of the header: elements with commas between them.
    ///
    /// # Errors
    /// A message that quotes the first wrong element.
    pub fn parse_list(header: &str) -> Result<Vec<Self>, String> {
        header.split(',').map(str::trim).filter(|element| !element.is_empty()).map(str::parse).collect()
    }

    /// Returns whether a listener agrees that has this version of the entity, or none.
    pub(super) fn agrees_with(&self, held: Option<u64>) -> bool {
        match (self.version, held) {
            (_, None) => self.is_deleted,
            (None, Some(_)) => true,
            (Some(sent), Some(held)) => sent == held,
        }
    }
}

impl FromStr for EntityRef {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is none of NAME, NAME@NUMBER and NAME@NUMBER;deleted");
        let (rest, is_deleted) = text.strip_suffix(";deleted").map_or((text, false), |rest| (rest, true));
        let (name, version) = match rest.split_once('@') {
            Some((name, version)) => (name, Some(version.parse().map_err(|_| wrong())?)),
            None => (rest, None),
        };
        if name.is_empty() || name.contains(';') || (is_deleted && version.is_none()) {
            return Err(wrong());
        }
        let entity = percent_decode_str(name).decode_utf8().map_err(|_| wrong())?.into_owned();
        Ok(Self { entity, version, is_deleted })
    }
}

impl Display for EntityRef {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}", utf8_percent_encode(&self.entity, IN_NAME))?;
        if let Some(version) = self.version {
            write!(f, "@{version}")?;
        }
        f.write_str(if self.is_deleted { ";deleted" } else { "" })
    }
}

impl Message {
    /// Adds an entity to the header `refs`, which the [journal](crate::journal) compares with the listeners' data.
    pub fn refers_to(mut self, entity: &EntityRef) -> Self {
        let header = self.headers.entry(REFS_HEADER.to_owned()).or_default();
        let separator = if header.is_empty() { "" } else { "," };
        header.push_str(&format!("{separator}{entity}"));
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_survives_the_header() {
        let refs = [
            EntityRef::existing("a,b@c;deleted"),
            EntityRef::changed(" 100% ü", 3),
            EntityRef::deleted("x", 4),
        ];
        let message = refs.iter().fold(Message::new("t", ""), Message::refers_to);
        assert_eq!(EntityRef::parse_list(&message.headers[REFS_HEADER]), Ok(refs.to_vec()));
    }

    #[test]
    fn wrong_elements_are_quoted() {
        assert_eq!(EntityRef::parse_list(" a , b@1,").map(|refs| refs.len()), Ok(2));
        for wrong in ["a@", "a@v3", "@1", "a;deleted", "a@1;gone", "%ff"] {
            assert!(EntityRef::parse_list(&format!("b, {wrong}")).unwrap_err().contains(wrong), "{wrong}");
        }
    }
}
