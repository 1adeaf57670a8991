//! Join tokens in the fuzz target `tokens`.

use super::join_token::{SUM_BYTES, TOKEN_PREFIX, with_checksum};
use super::{JoinSecret, JoinToken, Url};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// Checks that a text gives the issued token or none. Then adds a checksum to the input, so that it reaches the parser
/// behind the checksum, and checks that an accepted token is the same after it is printed and read again.
pub fn check(input: &[u8]) {
    if let Ok(token) = JoinToken::parse(&String::from_utf8_lossy(input)) {
        assert_eq!(token, issued());
    }
    if let Ok(token) = JoinToken::parse(&with_checksum(input.to_vec())) {
        assert_eq!(JoinToken::parse(&token.to_text()), Ok(token));
    }
}

/// Returns the first inputs of [`check`].
pub fn seeds() -> Vec<Vec<u8>> {
    let text = issued().to_text();
    let mut message = URL_SAFE_NO_PAD.decode(&text[TOKEN_PREFIX.len()..]).expect("base64");
    message.truncate(message.len() - SUM_BYTES);
    let (start, end) = text.split_at(70);
    vec![message, format!("\u{feff}JOIN=\"{start}\r\n {end}\"").into(), text.into()]
}

fn issued() -> JoinToken {
    let urls = |text| Url::parse_list("urls", text).expect("valid URLs");
    JoinToken {
        cluster_id: 7,
        name: "n4".into(),
        peer_urls: urls("http://n4:2380"),
        client_urls: urls("https://[::1]:2379,https://10.0.0.2:2379"),
        authority: Some([9; 32]),
        secret: JoinSecret([8; 16]),
    }
}

#[test]
fn the_seeds_pass() {
    seeds().iter().for_each(|seed| check(seed));
}
