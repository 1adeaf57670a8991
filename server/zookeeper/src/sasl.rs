//! The server's side of SASL's mechanism DIGEST-MD5 (RFC 2831), without integrity or privacy.

use md5::{Digest, Md5};
use std::collections::BTreeMap;

/// The realm that ZooKeeper's clients expect.
const REALM: &str = "zk-sasl-md5";
/// Limit of the RFC on the bytes of a response.
const RESPONSE_BYTES_MAX: usize = 4_096;

/// Returns the first message of the server.
pub(crate) fn challenge(nonce: &str) -> String {
    format!(r#"realm="{REALM}",nonce="{nonce}",qop="auth",charset=utf-8,algorithm=md5-sess"#)
}

/// Checks the client's response. Returns the name that it proves, and the server's last message.
pub(crate) fn verify(
    response: &[u8],
    nonce: &str,
    passwords: &BTreeMap<String, String>,
) -> Option<(String, String)> {
    if response.len() > RESPONSE_BYTES_MAX {
        return None;
    }
    let directives = directives(str::from_utf8(response).ok()?)?;
    let get = |name: &str| directives.get(name).map(String::as_str);
    let user = get("username")?;
    let authzid = get("authzid");
    let is_first_use = get("nonce")? == nonce && get("nc")? == "00000001";
    // A user cannot act as another one.
    if !is_first_use || get("qop").unwrap_or("auth") != "auth" || authzid.is_some_and(|other| other != user) {
        return None;
    }
    let login = [user, get("realm").unwrap_or(""), passwords.get(user)?];
    let exchange = DigestExchange { nonce, cnonce: get("cnonce")?, uri: get("digest-uri")?, authzid };
    let proof = get("response")?;
    // The RFC wants ISO 8859-1 where that is possible. Java does so, and other clients use UTF-8.
    let encodings = [login.map(latin1_if_possible), login.map(|text| text.as_bytes().to_vec())];
    let mut secrets = encodings.iter().map(|parts| md5(&parts.join(&b':')));
    let secret = secrets.find(|secret| exchange.digest(secret, "AUTHENTICATE") == proof)?;
    Some((user.to_owned(), format!("rspauth={}", exchange.digest(&secret, ""))))
}

/// The values of one login that both sides put into their digests.
struct DigestExchange<'a> {
    nonce: &'a str,
    cnonce: &'a str,
    uri: &'a str,
    authzid: Option<&'a str>,
}

impl DigestExchange<'_> {
    fn digest(&self, secret: &[u8; 16], method: &str) -> String {
        let Self { nonce, cnonce, uri, authzid } = self;
        let authzid = authzid.map(|name| format!(":{name}")).unwrap_or_default();
        let first = hex(&md5(&[secret, format!(":{nonce}:{cnonce}{authzid}").as_bytes()].concat()));
        let second = hex(&md5(format!("{method}:{uri}").as_bytes()));
        hex(&md5(format!("{first}:{nonce}:00000001:{cnonce}:auth:{second}").as_bytes()))
    }
}

/// Parses `name=value` and `name="value"`, separated by commas. Returns `None` if that fails, or a name is repeated.
fn directives(mut text: &str) -> Option<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    loop {
        text = text.trim_start_matches([',', ' ', '\t', '\r', '\n']);
        if text.is_empty() {
            return Some(all);
        }
        let (name, rest) = text.split_once('=')?;
        let (value, rest) = match rest.trim_start().strip_prefix('"') {
            Some(quoted) => unquote(quoted)?,
            None => {
                let (value, rest) = rest.split_once(',').unwrap_or((rest, ""));
                (value.trim().to_owned(), rest)
            }
        };
        if all.insert(name.trim().to_ascii_lowercase(), value).is_some() {
            return None;
        }
        text = rest;
    }
}

/// Returns the text up to the closing quote without its backslashes, and the text after the quote.
fn unquote(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut characters = text.chars();
    loop {
        match characters.next()? {
            '"' => return Some((value, characters.as_str())),
            '\\' => value.push(characters.next()?),
            other => value.push(other),
        }
    }
}

fn latin1_if_possible(text: &str) -> Vec<u8> {
    text.chars().map(u8::try_from).collect::<Result<_, _>>().unwrap_or_else(|_| text.as_bytes().to_vec())
}

fn md5(bytes: &[u8]) -> [u8; 16] {
    Md5::digest(bytes).into()
}

pub(crate) fn hex(bytes: &[u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values of the example in section 4 of RFC 2831.
    const RESPONSE: &str = r#"charset=utf-8,username="chris",realm="elwood.innosoft.com",nonce="OA6MG9tEQGm2hh",
        nc=00000001,cnonce="OA6MHXh6VqTrRk",digest-uri="imap/elwood.innosoft.com",
        response=d388dad90d4bbd760a152321f2143af7,qop=auth"#;

    #[test]
    fn only_the_right_password_and_nonce_prove_a_name() {
        let verify = |response: &str, nonce, password: &str| {
            verify(response.as_bytes(), nonce, &BTreeMap::from([("chris".to_owned(), password.to_owned())]))
        };
        let proved = ("chris".to_owned(), "rspauth=ea40f60335c427b5527b84dbabcdfffd".to_owned());
        assert_eq!(verify(RESPONSE, "OA6MG9tEQGm2hh", "secret"), Some(proved));
        assert_eq!(verify(RESPONSE, "OA6MG9tEQGm2hh", "other"), None);
        assert_eq!(verify(RESPONSE, "another nonce", "secret"), None);
        for addition in [r#",username="root""#, r#",authzid="root""#, r#",open="quote"#] {
            assert_eq!(
                verify(&format!("{RESPONSE}{addition}"), "OA6MG9tEQGm2hh", "secret"),
                None,
                "{addition}"
            );
        }
    }
}
