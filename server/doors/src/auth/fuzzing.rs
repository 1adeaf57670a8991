//! Login tokens in the fuzz target `tokens`.

use super::jwt::Jwt;
use super::simple::{SimpleTokens, signed_bytes};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use oarlock_base::config::JwtOptions;
use oarlock_state::auth::AuthSettings;
use oarlock_types::Caller;
use oarlock_types::auth::AuthSecret;
use ring::hmac;
use std::sync::LazyLock;
use std::time::Duration;

const NOW_MS: u64 = 1_700_000_000_000;
const TTL: Duration = Duration::from_secs(60);
const CLUSTER_ID: u64 = 1;
const SECRET: &[u8] = &[b'7'; 32];

/// Valid tokens of the user `etcd`. They are constants, so that an input means the same in every run.
const SIMPLE: &str = "AQAAAAAAAAAFAAABi8_laAAAAAAAAAAAAGV0Y2TwRAjbtscF0c0pHryYDG75QDN5ofQgy7oydBc5TZIs1A";
const HS256: &str = "eyJhbGciOiJIUzI1NiJ9.eyJ1c2VybmFtZSI6ImV0Y2QiLCJyZXZpc2lvbiI6NSwiZXhwIjoxNzAwMDAwMDYwfQ.\
    ginzRcg1gfxbBkYaYcN6SLKL119boWR2GtwxNGGXRN8";
const RS256: &str = include_str!("testdata/rs256.token").trim_ascii();

static HS256_CHECKER: LazyLock<Jwt> = LazyLock::new(|| jwt("HS256", SECRET));
static RS256_CHECKER: LazyLock<Jwt> = LazyLock::new(|| jwt("RS256", include_bytes!("testdata/rsa.pub")));

/// Checks that no token but the issued one is accepted, also when that one is in the cache. Then signs the input, so
/// that it reaches the parsers behind the signatures.
pub fn check(input: &[u8]) {
    let tokens = SimpleTokens::new(TTL, TTL);
    let settings = AuthSettings {
        enabled: true,
        revision: 9,
        secret: AuthSecret(Bytes::from_static(SECRET)),
        ..AuthSettings::default()
    };
    let simple = |token: &str| tokens.check(token, &settings, CLUSTER_ID, NOW_MS);
    let hs256 = |token: &str| HS256_CHECKER.check(token, NOW_MS);
    accepts_only(SIMPLE, input, simple);
    accepts_only(HS256, input, hs256);
    accepts_only(RS256, input, |token| RS256_CHECKER.check(token, NOW_MS));

    let key = hmac::Key::new(hmac::HMAC_SHA256, SECRET);
    let tag = hmac::sign(&key, &signed_bytes(input, CLUSTER_ID));
    let token = URL_SAFE_NO_PAD.encode([input, tag.as_ref()].concat());
    assert_eq!(simple(&token), simple(&token), "the cache changes the result");

    let (header, _) = HS256.split_once('.').expect("three parts");
    let signed = format!("{header}.{}", URL_SAFE_NO_PAD.encode(input));
    let token = format!("{signed}.{}", URL_SAFE_NO_PAD.encode(hmac::sign(&key, signed.as_bytes())));
    assert_eq!(hs256(&token), hs256(&token), "the cache changes the result");
}

/// Returns the first inputs of [`check`].
pub fn seeds() -> Vec<Vec<u8>> {
    let claims = r#"{"username":"root","revision":7,"nbf":1699999999,"exp":1700000002}"#;
    let mut seeds = [SIMPLE, HS256, RS256, claims, "\0\0A"].map(Vec::from).to_vec();
    seeds.push([&[1][..], &7_u64.to_be_bytes(), &NOW_MS.to_be_bytes(), &[0; 8], b"root"].concat());
    seeds
}

/// Tries the input as a token, and as an edit of the issued one: the distance from the end, the number of bytes to
/// remove, and the bytes to insert.
fn accepts_only(issued: &str, input: &[u8], check: impl Fn(&str) -> Option<Caller>) {
    assert_eq!(check(issued), Some(Caller::user("etcd", 5)));
    let mut edited = Vec::from(issued);
    if let [distance, removed, inserted @ ..] = input {
        let end = issued.len().saturating_sub((*distance).into());
        edited.splice(end.saturating_sub((*removed).into())..end, inserted.iter().copied());
    }
    for token in [input, &edited].map(String::from_utf8_lossy) {
        assert_eq!(check(&token).is_some(), token == issued, "{token:?}");
    }
}

/// Creates a checker. Its key must be in a file for a moment.
fn jwt(method: &str, key: &[u8]) -> Jwt {
    let path = std::env::temp_dir().join(format!("oarlock-fuzz-key-{:x}", rand::random::<u64>()));
    std::fs::write(&path, key).expect("a temporary file");
    let mut options = JwtOptions { method: method.into(), public_key: None, private_key: None, ttl: TTL };
    let setting = if key == SECRET { &mut options.private_key } else { &mut options.public_key };
    *setting = Some(path.clone());
    let jwt = Jwt::new(&options).expect("a valid key");
    std::fs::remove_file(path).expect("a temporary file");
    jwt
}

#[test]
fn the_seeds_pass() {
    seeds().iter().for_each(|seed| check(seed));
}
