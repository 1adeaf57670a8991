//! The style sheet, the script and the icon, which are compiled in.

use crate::address::{PageAddress, page};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

/// Path, media type and content of each file.
const FILES: [(&str, &str, &str); 3] = [
    ("console.css", "text/css; charset=utf-8", include_str!("../assets/console.css")),
    ("console.js", "text/javascript; charset=utf-8", include_str!("../assets/console.js")),
    ("icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

/// Hash of all files. It is part of their addresses, so that browsers load them again after an upgrade.
static VERSION: LazyLock<String> = LazyLock::new(|| format!("{:x}", fingerprint(&FILES)));

/// Returns a hash that is the same in all processes of one program.
pub fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Returns the address of a file.
pub fn address(path: &'static str) -> PageAddress {
    page(path).with("v", &*VERSION)
}

/// Responds with a file; `None` if there is none at this path.
pub fn serve(path: &str) -> Option<Response> {
    let (_, media_type, content) = FILES.into_iter().find(|(own, ..)| *own == path)?;
    Some(
        ([(header::CONTENT_TYPE, media_type), (header::CACHE_CONTROL, "max-age=86400")], content)
            .into_response(),
    )
}
