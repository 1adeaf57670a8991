//! The file format of bbolt, etcd's storage engine: named buckets, each a B+tree of pages. Numbers are little endian.
//!
//! A node of a tree fills one page and any number of overflow pages. It has a header, a table of elements, and then
//! their keys and values without gaps. An element's position counts from the element.
//!
//! | part | fields |
//! | --- | --- |
//! | header | page `u64`, kind `u16`, elements `u16`, overflow pages `u32` |
//! | element of a leaf | flags, position, key length, value length: `u32` each |
//! | element of a branch | position `u32`, key length `u32`, child page `u64` |
//! | value of a bucket | root page `u64`, sequence `u64`; with root 0, its only leaf follows |
//!
//! Pages 0 and 1 are meta pages. Only they have checksums.

mod meta;
mod reader;
mod writer;

#[cfg(any(test, fuzzing))]
pub use meta::{META_BYTES, set_checksum};
pub use meta::{PAGE_BYTES_MAX, has_magic};
#[cfg(any(test, fuzzing))]
pub use reader::ReadAt;
pub use reader::{BoltReader, BucketCursor, BucketRoot};
pub use writer::{BoltWriter, BucketBuilder};

const HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
const BUCKET_HEADER_BYTES: usize = 16;
const META_PAGES: u64 = 2;

const BRANCH_PAGE: u16 = 1;
const LEAF_PAGE: u16 = 2;
const META_PAGE: u16 = 4;

/// Flag of a leaf element whose value is a bucket.
const BUCKET_FLAG: u32 = 1;

/// Limit for one node. A leaf has at most four large values, and etcd advises against values above 10 MiB.
const NODE_BYTES_MAX: u64 = 256 << 20;

/// Returns the bytes of a number. The caller has checked the length.
fn field<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    *bytes[offset..].first_chunk().expect("the field is inside the checked length")
}

fn u16_at(bytes: &[u8], offset: usize) -> u16 {
    u16::from_le_bytes(field(bytes, offset))
}

fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(field(bytes, offset))
}

fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(field(bytes, offset))
}
