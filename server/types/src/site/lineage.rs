//! The lineage: a name of a cluster's data that failovers, restores and forced recoveries keep.

use std::fmt;
use std::str::FromStr;

/// Number of hexadecimal digits in the text of a lineage.
const DIGITS: usize = 32;

/// Name of a cluster's data. Unlike cluster ids, the lineages of two clusters differ even if their settings are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lineage(pub u128);

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0DIGITS$x}", self.0)
    }
}

impl FromStr for Lineage {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_whole = text.len() == DIGITS && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        match u128::from_str_radix(text, 16) {
            Ok(bits) if is_whole => Ok(Self(bits)),
            Ok(_) | Err(_) => Err(format!("a lineage has {DIGITS} hexadecimal digits")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_text_is_a_lineage() {
        let text = Lineage(0xab).to_string();
        assert_eq!(text.parse(), Ok(Lineage(0xab)));
        assert_eq!(text.to_uppercase().parse(), Ok(Lineage(0xab)));
        for wrong in ["", &text[1..], &text.replacen('0', "+", 1), &format!("0{text}")] {
            assert!(wrong.parse::<Lineage>().is_err(), "{wrong}");
        }
    }
}
