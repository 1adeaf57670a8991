//! Reads the buckets of a bbolt file in key order, one leaf at a time.
//!
//! The file may be damaged anywhere. A node's data is read only after its header and its elements agree about its
//! length, and a cursor reads at most as many pages as the file has.

use super::meta::{META_BYTES, MetaPage, PAGE_BYTES_MAX};
use super::{
    BRANCH_PAGE, BUCKET_FLAG, BUCKET_HEADER_BYTES, ELEMENT_BYTES, HEADER_BYTES, LEAF_PAGE, META_PAGES,
    NODE_BYTES_MAX, u16_at, u32_at, u64_at,
};
use crate::{cut_off, damaged};
use bytes::Bytes;
use std::fmt::Debug;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::{io, vec};

/// Limit for the levels of a tree. Every branch has at least two children, so no intact file reaches it.
const DEPTH_MAX: usize = 32;

/// Bytes that several threads can read at any offset.
pub trait ReadAt: Debug + Send + Sync {
    /// Fills the whole buffer.
    fn fill(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
}

impl ReadAt for File {
    fn fill(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }
}

/// The place of a bucket's root node.
#[derive(Clone, Debug)]
pub enum BucketRoot {
    Page(u64),
    /// The only leaf of a small bucket.
    Inline(Bytes),
}

/// A key and its value. Both share the memory of their whole leaf.
#[derive(Debug)]
pub struct LeafElement {
    pub key: Bytes,
    pub value: Bytes,
    flags: u32,
}

enum BoltNode {
    Branch(Vec<u64>),
    Leaf(Vec<LeafElement>),
}

/// A bbolt file at its last intact transaction.
#[derive(Debug)]
pub struct BoltReader {
    file: Box<dyn ReadAt>,
    meta: MetaPage,
    /// True if one of the two meta pages is damaged, so that a later transaction may be lost.
    pub has_damaged_meta: bool,
}

impl BoltReader {
    /// Reads the meta pages, and checks that a file of this length has all other pages.
    pub fn new(file: Box<dyn ReadAt>, length: u64) -> io::Result<Self> {
        if length < META_BYTES as u64 {
            return Err(cut_off(format_args!("it has only {length} bytes")));
        }
        let mut head = vec![0; length.min((PAGE_BYTES_MAX + META_BYTES) as u64) as usize];
        file.fill(&mut head, 0)?;

        let intact = MetaPage::find_all(&head);
        let newest = intact.iter().max_by_key(|meta| meta.transaction);
        let meta = *newest.ok_or_else(|| damaged("both meta pages are invalid"))?;
        let reader = Self { file, meta, has_damaged_meta: intact.len() == 1 };
        if length < reader.size_bytes() {
            return Err(cut_off(format_args!("it has {length} of {} bytes", reader.size_bytes())));
        }
        Ok(reader)
    }

    /// Returns the size of the allocated pages.
    pub fn size_bytes(&self) -> u64 {
        self.meta.page_count.saturating_mul(self.meta.page_bytes)
    }

    /// Looks up a bucket.
    pub fn bucket(&self, name: &str) -> io::Result<Option<BucketRoot>> {
        let mut buckets = self.cursor(BucketRoot::Page(self.meta.root));
        while let Some(element) = buckets.next_element()? {
            if element.key != name {
                continue;
            }
            if element.flags != BUCKET_FLAG || element.value.len() < BUCKET_HEADER_BYTES {
                return Err(damaged(format_args!("`{name}` is not a bucket")));
            }
            return Ok(Some(match u64_at(&element.value, 0) {
                0 => BucketRoot::Inline(element.value.slice(BUCKET_HEADER_BYTES..)),
                page => BucketRoot::Page(page),
            }));
        }
        Ok(None)
    }

    /// Returns a cursor before the first key of a bucket.
    pub fn cursor(&self, root: BucketRoot) -> BucketCursor<'_> {
        BucketCursor {
            reader: self,
            root: Some(root),
            branches: Vec::new(),
            leaf: vec::IntoIter::default(),
            previous_key: Bytes::new(),
            pages_left: self.meta.page_count,
        }
    }

    /// Returns the element with the highest key of a bucket.
    pub fn last_element(&self, root: BucketRoot) -> io::Result<Option<LeafElement>> {
        let mut cursor = self.cursor(root);
        while cursor.enter_next_node()? {
            if let Some(last) = cursor.leaf.next_back() {
                return Ok(Some(last));
            }
            if let Some(children) = cursor.branches.last_mut() {
                *children = Vec::from_iter(children.next_back()).into_iter();
            }
        }
        Ok(None)
    }
}

/// A position in a bucket.
#[derive(Debug)]
pub struct BucketCursor<'a> {
    reader: &'a BoltReader,
    /// The root, until it has been read.
    root: Option<BucketRoot>,
    /// The unread children of each branch above the current leaf.
    branches: Vec<vec::IntoIter<u64>>,
    leaf: vec::IntoIter<LeafElement>,
    previous_key: Bytes,
    pages_left: u64,
}

impl BucketCursor<'_> {
    /// Returns the next element, whose key is not empty and is above all earlier ones.
    pub fn next_element(&mut self) -> io::Result<Option<LeafElement>> {
        loop {
            if let Some(element) = self.leaf.next() {
                if element.key <= self.previous_key {
                    return Err(damaged("the records of a bucket are out of order"));
                }
                self.previous_key = element.key.clone();
                return Ok(Some(element));
            }
            if !self.enter_next_node()? {
                return Ok(None);
            }
        }
    }

    /// Reads the next node, depth first. Returns false at the end of the bucket.
    fn enter_next_node(&mut self) -> io::Result<bool> {
        let node = match self.root.take() {
            Some(BucketRoot::Inline(leaf)) => inline_leaf(&leaf)?,
            Some(BucketRoot::Page(page)) => self.read_node(page)?,
            None => match self.next_child() {
                Some(page) => self.read_node(page)?,
                None => return Ok(false),
            },
        };

        match node {
            BoltNode::Leaf(elements) => self.leaf = elements.into_iter(),
            BoltNode::Branch(_) if self.branches.len() == DEPTH_MAX => {
                return Err(damaged("its pages form a cycle"));
            }
            BoltNode::Branch(children) => self.branches.push(children.into_iter()),
        }
        Ok(true)
    }

    fn next_child(&mut self) -> Option<u64> {
        loop {
            if let Some(page) = self.branches.last_mut()?.next() {
                return Some(page);
            }
            self.branches.pop();
        }
    }

    fn read_node(&mut self, page: u64) -> io::Result<BoltNode> {
        let MetaPage { page_bytes, page_count, .. } = self.reader.meta;
        let invalid = |detail: &str| damaged(format_args!("page {page} {detail}"));
        if !(META_PAGES..page_count).contains(&page) {
            return Err(invalid("does not exist"));
        }

        let mut node = Vec::new();
        self.read_up_to(page, &mut node, page_bytes)?;
        let pages = u64::from(u32_at(&node, 12)) + 1;
        let capacity = pages * page_bytes;
        let table_end = table_end(&node) as u64;
        if u64_at(&node, 0) != page || pages > page_count - page || table_end > capacity {
            return Err(invalid("has an invalid header"));
        }
        let may_be_empty = self.branches.is_empty() && kind(&node) == LEAF_PAGE;
        if table_end == HEADER_BYTES as u64 && !may_be_empty {
            return Err(invalid("is empty"));
        }
        self.pages_left =
            self.pages_left.checked_sub(pages).ok_or_else(|| damaged("its pages form a cycle"))?;

        self.read_up_to(page, &mut node, table_end)?;
        let length = node_length(&node).filter(|length| *length <= capacity);
        let length = length.ok_or_else(|| invalid("has invalid elements"))?;
        if length > NODE_BYTES_MAX {
            return Err(invalid(&format!("has {length} bytes of data, and the limit is {NODE_BYTES_MAX}")));
        }

        if kind(&node) == BRANCH_PAGE {
            return Ok(BoltNode::Branch(
                element_offsets(&node).map(|offset| u64_at(&node, offset + 8)).collect(),
            ));
        }
        self.read_up_to(page, &mut node, length)?;
        Ok(leaf(&node.into()))
    }

    /// Extends the bytes of the node that begins at `page` to at least `length`.
    fn read_up_to(&self, page: u64, node: &mut Vec<u8>, length: u64) -> io::Result<()> {
        let present = node.len();
        node.resize(present.max(length as usize), 0);
        self.reader.file.fill(&mut node[present..], page * self.reader.meta.page_bytes + present as u64)
    }
}

fn kind(node: &[u8]) -> u16 {
    u16_at(node, 8)
}

fn table_end(node: &[u8]) -> usize {
    HEADER_BYTES + usize::from(u16_at(node, 10)) * ELEMENT_BYTES
}

fn element_offsets(node: &[u8]) -> impl Iterator<Item = usize> {
    (HEADER_BYTES..table_end(node)).step_by(ELEMENT_BYTES)
}

/// Computes a node's length from its table. Returns `None` unless each element's data follows that of the one before.
fn node_length(node: &[u8]) -> Option<u64> {
    let mut end = table_end(node) as u64;
    for offset in element_offsets(node) {
        let number = |index: usize| u64::from(u32_at(node, offset + 4 * index));
        let (position, length) = match kind(node) {
            BRANCH_PAGE => (number(0), number(1)),
            LEAF_PAGE => (number(1), number(2) + number(3)),
            _ => return None,
        };
        if offset as u64 + position != end {
            return None;
        }
        end += length;
    }
    Some(end)
}

fn inline_leaf(node: &Bytes) -> io::Result<BoltNode> {
    let is_intact = node.len() >= HEADER_BYTES
        && kind(node) == LEAF_PAGE
        && node.len() >= table_end(node)
        && node_length(node) == Some(node.len() as u64);
    if is_intact { Ok(leaf(node)) } else { Err(damaged("an inline bucket is invalid")) }
}

/// Splits a leaf that has at least its [`node_length`].
fn leaf(node: &Bytes) -> BoltNode {
    let element = |offset: usize| {
        let key_start = offset + u32_at(node, offset + 4) as usize;
        let value_start = key_start + u32_at(node, offset + 8) as usize;
        let value_end = value_start + u32_at(node, offset + 12) as usize;
        LeafElement {
            key: node.slice(key_start..value_start),
            value: node.slice(value_start..value_end),
            flags: u32_at(node, offset),
        }
    };
    BoltNode::Leaf(element_offsets(node).map(element).collect())
}
