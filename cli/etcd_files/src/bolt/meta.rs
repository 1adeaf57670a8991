//! The two meta pages, which bbolt overwrites in turn to commit a transaction.

use super::{HEADER_BYTES, META_PAGE, u32_at, u64_at};

const MAGIC: u32 = 0xED0C_DAED;
const FORMAT_VERSION: u32 = 2;

const MAGIC_AT: usize = HEADER_BYTES;
const VERSION_AT: usize = 20;
const PAGE_BYTES_AT: usize = 24;
const ROOT_AT: usize = 32;
const FREELIST_AT: usize = 48;
const PAGE_COUNT_AT: usize = 56;
const TRANSACTION_AT: usize = 64;
const CHECKSUM_AT: usize = 72;
/// Length of the used part of a meta page.
pub const META_BYTES: usize = 80;

/// Largest page size. bbolt takes that of the machine on which it creates the file.
pub const PAGE_BYTES_MAX: usize = 64 << 10;

/// The fields of a meta page.
#[derive(Clone, Copy, Debug)]
pub struct MetaPage {
    pub page_bytes: u64,
    /// Root page of the tree of buckets.
    pub root: u64,
    /// Number of allocated pages. The file may be longer.
    pub page_count: u64,
    pub transaction: u64,
}

impl MetaPage {
    /// Returns the intact meta pages in the first bytes of a file.
    pub fn find_all(head: &[u8]) -> Vec<Self> {
        // Page 0 may be damaged, so the offset of page 1 is not taken from it.
        let second = page_sizes().find_map(|offset| {
            Self::decode(head.get(offset..)?).filter(|meta| meta.page_bytes == offset as u64)
        });
        Self::decode(head).into_iter().chain(second).collect()
    }

    fn decode(page: &[u8]) -> Option<Self> {
        let page = page.get(..META_BYTES)?;
        let page_bytes = u32_at(page, PAGE_BYTES_AT);
        let is_intact = u32_at(page, MAGIC_AT) == MAGIC
            && u32_at(page, VERSION_AT) == FORMAT_VERSION
            && u64_at(page, CHECKSUM_AT) == checksum(page)
            && page_sizes().any(|size| size == page_bytes as usize);
        is_intact.then(|| Self {
            page_bytes: page_bytes.into(),
            root: u64_at(page, ROOT_AT),
            page_count: u64_at(page, PAGE_COUNT_AT),
            transaction: u64_at(page, TRANSACTION_AT),
        })
    }

    pub fn encode(&self, page_id: u64) -> [u8; META_BYTES] {
        let mut page = [0; META_BYTES];
        let mut set = |offset: usize, bytes: &[u8]| page[offset..][..bytes.len()].copy_from_slice(bytes);
        set(0, &page_id.to_le_bytes());
        set(8, &META_PAGE.to_le_bytes());
        set(MAGIC_AT, &MAGIC.to_le_bytes());
        set(VERSION_AT, &FORMAT_VERSION.to_le_bytes());
        set(PAGE_BYTES_AT, &(self.page_bytes as u32).to_le_bytes());
        set(ROOT_AT, &self.root.to_le_bytes());
        // No list of free pages is stored, as in etcd's own files. bbolt computes it when it opens the file.
        set(FREELIST_AT, &u64::MAX.to_le_bytes());
        set(PAGE_COUNT_AT, &self.page_count.to_le_bytes());
        set(TRANSACTION_AT, &self.transaction.to_le_bytes());

        set_checksum(&mut page);
        page
    }
}

/// Returns true if these first bytes of a file come from bbolt, even if they are damaged.
pub fn has_magic(head: &[u8]) -> bool {
    head.get(MAGIC_AT..VERSION_AT) == Some(&MAGIC.to_le_bytes()) || !MetaPage::find_all(head).is_empty()
}

/// Stores the checksum of the other fields.
pub fn set_checksum(page: &mut [u8; META_BYTES]) {
    let sum = checksum(page);
    page[CHECKSUM_AT..].copy_from_slice(&sum.to_le_bytes());
}

/// Returns the FNV-1a hash of the fields.
fn checksum(page: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    page[MAGIC_AT..CHECKSUM_AT].iter().fold(0xcbf2_9ce4_8422_2325, step)
}

/// Returns the powers of two that can be the size of a page.
fn page_sizes() -> impl Iterator<Item = usize> {
    (META_BYTES.ilog2() + 1..=PAGE_BYTES_MAX.ilog2()).map(|exponent| 1 << exponent)
}
