//! Fuzz target `json_text`: the normal form of JSON.

use crate::json_text::{JsonText, rounded, sorted, with_numbers};

/// Checks that normalizing twice gives the same as once, and that the form of release 0.2.0 is JSON, too.
pub fn check(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    let Ok(in_order) = sorted(text) else { return };
    assert_eq!(sorted(&in_order).as_ref(), Ok(&in_order));
    let once = JsonText::parse(text).expect("sorted text is JSON");
    assert_eq!(JsonText::parse(once.as_str()).as_ref(), Ok(&once));
    sorted(&with_numbers(&in_order, rounded)).expect("rounded numbers are JSON");
}

/// Returns the first inputs of [`check`].
pub fn seeds() -> Vec<Vec<u8>> {
    let texts = [
        r#" {"b": "1.50 \"2.50\\", "a": [1.50, true, {"ü": null}], "b": "\u00fc\ud83c\udf89"} "#,
        "[210000000003139471430009017, 31.245270191439438, -9223372036854775809, 1844674407370955161.987]",
        "[1e999, -0, -0.0, 1E+2, 12345678901234567e-330]",
    ];
    texts.map(Vec::from).to_vec()
}

#[test]
fn the_seeds_pass() {
    seeds().iter().for_each(|seed| check(seed));
}
