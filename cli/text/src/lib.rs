//! Parsing of times, ids and lists, in the same way for flags, variables and files, and for `oarlock bench`.

use std::time::Duration;

/// Parses a time such as `5s`, `1500ms` or `1h 30m`. A bare number is seconds.
pub fn time(word: &str) -> Result<Duration, String> {
    let plain = unquoted(word);
    if plain.split(|character: char| !character.is_alphabetic()).any(|unit| unit == "M") {
        eprintln!("warning: in the time {plain}, M means months; for minutes, write m");
    }
    let seconds = plain.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    seconds
        .or_else(|| humantime::parse_duration(plain).ok())
        .ok_or_else(|| format!("{word:?} is not a time such as 5s, 1500ms or 2m; a bare number is seconds"))
}

/// Parses the id of a session or lease: decimal, or hexadecimal after `0x`. Quotes around it are ignored,
/// because ids in JSON have them.
pub fn id(word: &str) -> Result<u64, String> {
    let plain = unquoted(word);
    let id = match plain.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => plain.parse(),
    };
    id.map_err(|_| format!("{word:?} is no id, which is a number, or hexadecimal after 0x"))
}

/// Splits a list at commas, spaces and line breaks. Empty pieces are left out.
pub fn list(words: &str) -> Vec<String> {
    let parts = unquoted(words).split(|c: char| c == ',' || c.is_whitespace()).map(unquoted);
    parts.filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// Strips what surrounds a word: spaces, the CR of a file from Windows, and quotes. A shell removes quotes,
/// but a file of environment variables keeps them.
pub fn unquoted(word: &str) -> &str {
    let word = word.trim();
    let within = |quote: char| {
        let inner = word.strip_prefix(quote)?.strip_suffix(quote)?;
        Some(inner).filter(|inner| !inner.contains(quote))
    };
    within('"').or_else(|| within('\'')).map_or(word, str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        let ms = Duration::from_millis;
        for (word, expected) in [
            ("5", ms(5_000)),
            ("0", ms(0)),
            ("1.5", ms(1_500)),
            ("5s", ms(5_000)),
            (" 250ms\r", ms(250)),
            ("\"2m\"", ms(120_000)),
            ("1h 30m", ms(5_400_000)),
        ] {
            assert_eq!(time(word), Ok(expected), "{word:?}");
        }
        for bad in ["", "soon", "-5", "5 apples", "inf"] {
            assert!(time(bad).expect_err(bad).contains("seconds"), "{bad:?}");
        }
    }

    #[test]
    fn ids_are_read_with_and_without_quotes() {
        for word in ["9007199254740993", "\"9007199254740993\"", "0x20000000000001"] {
            assert_eq!(id(word), Ok((1 << 53) + 1), "{word}");
        }
        assert!(id("x").is_err() && id("-1").is_err());
    }

    #[test]
    fn lists_have_any_separator_and_no_empty_pieces() {
        for words in ["a,b", " a , b ", "a,,b,", "a b\r\n", "\"a,b\"", "'a', 'b'", "a\nb"] {
            assert_eq!(list(words), ["a", "b"], "{words:?}");
        }
        assert!(list("").is_empty() && list(" , ").is_empty());
    }
}
