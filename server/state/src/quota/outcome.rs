//! The stored form of rejections by quotas, so that a repeated request gets the same.

use crate::codec::impl_codec;
use crate::codec::outcome::TruncatedName;
use oarlock_types::quota::{QuotaRejection, QuotaResource, QuotaScope};

impl_codec! { enum QuotaRejection: "refusal of a quota" {
    0 => Exceeded { of, counted, limit, used, more },
    1 => NotFound { of },
    2 => TooMany,
    3 => Nameless,
} }

impl_codec! { enum QuotaScope: "quota" {
    0 => Prefix(prefix as TruncatedName),
    1 => User(user),
    2 => Znodes(path as TruncatedName),
} }

impl_codec! { number QuotaResource: "what a quota counts" => QuotaResource::from_number }
