//! Writes a new bbolt file from sorted keys. Only one unfinished node of each level of a tree is held in memory.

use super::meta::MetaPage;
use super::{BRANCH_PAGE, BUCKET_FLAG, ELEMENT_BYTES, HEADER_BYTES, LEAF_PAGE, META_PAGES, NODE_BYTES_MAX};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;

/// Pages that a leaf is filled up to. With one page, values of 2 to 3 KiB would waste a third of etcd's quota.
const LEAF_PAGES: usize = 8;

/// Fewest elements of a node below the root. bbolt panics when it deletes a key below a branch with only one child.
const ELEMENTS_MIN: usize = 2;

/// bbolt's limit for a key.
const KEY_BYTES_MAX: usize = 32 << 10;

#[derive(Debug)]
struct PendingElement {
    key: Vec<u8>,
    /// Empty in a branch.
    value: Vec<u8>,
    /// Zero in a leaf.
    child: u64,
}

impl PendingElement {
    fn size_bytes(&self) -> usize {
        ELEMENT_BYTES + self.key.len() + self.value.len()
    }
}

#[derive(Debug, Default)]
struct PendingNode {
    elements: Vec<PendingElement>,
    /// Sum of the elements' sizes.
    size_bytes: usize,
}

/// The unwritten part of one bucket.
#[derive(Debug, Default)]
pub struct BucketBuilder {
    /// The last node of each level, beginning with the leaves.
    levels: Vec<PendingNode>,
    /// Flags of all leaf elements.
    flags: u32,
}

impl BucketBuilder {
    /// Appends a key, which must be above all earlier ones.
    pub fn add(&mut self, writer: &mut BoltWriter, key: Vec<u8>, value: Vec<u8>) -> io::Result<()> {
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
            return Err(invalid_input(format!("etcd cannot store a name of {} bytes", key.len())));
        }
        let previous = self.levels.first().and_then(|leaf| leaf.elements.last());
        if previous.is_some_and(|previous| previous.key >= key) {
            return Err(invalid_input(format!(
                "the record {} is repeated or out of order",
                key.escape_ascii()
            )));
        }
        self.push(writer, 0, PendingElement { key, value, child: 0 })
    }

    fn push(&mut self, writer: &mut BoltWriter, level: usize, element: PendingElement) -> io::Result<()> {
        if level == self.levels.len() {
            self.levels.push(PendingNode::default());
        }
        let node = &mut self.levels[level];
        let capacity = writer.page_bytes * if level == 0 { LEAF_PAGES } else { 1 };
        let was_overfull = HEADER_BYTES + node.size_bytes > capacity;
        node.size_bytes += element.size_bytes();
        node.elements.push(element);
        if !was_overfull || node.elements.len() < 2 * ELEMENTS_MIN {
            return Ok(());
        }

        // The node is split one element late, so that the next node has enough even if no more follow.
        let rest = node.elements.split_off(node.elements.len() - ELEMENTS_MIN);
        node.size_bytes = rest.iter().map(PendingElement::size_bytes).sum();
        let full = std::mem::replace(&mut node.elements, rest);
        self.write_child(writer, level, full)
    }

    /// Writes a node, and adds it to its parent.
    fn write_child(
        &mut self,
        writer: &mut BoltWriter,
        level: usize,
        mut elements: Vec<PendingElement>,
    ) -> io::Result<()> {
        assert!(elements.len() >= ELEMENTS_MIN, "every split leaves enough elements on both sides");
        let child = writer.write_node(level, self.flags, &elements)?;
        let key = elements.swap_remove(0).key;
        self.push(writer, level + 1, PendingElement { key, value: Vec::new(), child })
    }

    /// Writes the remaining nodes, and returns the root page.
    fn finish(mut self, writer: &mut BoltWriter) -> io::Result<u64> {
        let mut level = 0;
        while level + 1 < self.levels.len() {
            let node = std::mem::take(&mut self.levels[level]);
            self.write_child(writer, level, node.elements)?;
            level += 1;
        }
        writer.write_node(level, self.flags, &self.levels.pop().unwrap_or_default().elements)
    }
}

/// A bbolt file that is being written. It is invalid until it is finished.
#[derive(Debug)]
pub struct BoltWriter {
    output: BufWriter<File>,
    page_bytes: usize,
    page_count: u64,
    bucket_roots: BTreeMap<&'static str, u64>,
}

impl BoltWriter {
    /// Begins with an empty file.
    pub fn new(file: File, page_bytes: usize) -> io::Result<Self> {
        if file.metadata()?.len() != 0 {
            return Err(invalid_input("the file is not empty".to_owned()));
        }
        let mut output = BufWriter::with_capacity(1 << 20, file);
        output.write_all(&vec![0; META_PAGES as usize * page_bytes])?;
        Ok(Self { output, page_bytes, page_count: META_PAGES, bucket_roots: BTreeMap::new() })
    }

    /// Writes the rest of a bucket.
    pub fn finish_bucket(&mut self, name: &'static str, bucket: BucketBuilder) -> io::Result<()> {
        let root = bucket.finish(self)?;
        self.bucket_roots.insert(name, root);
        Ok(())
    }

    /// Writes a whole bucket from keys and values in any order.
    pub fn write_bucket(
        &mut self,
        name: &'static str,
        records: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
    ) -> io::Result<()> {
        let mut records = Vec::from_iter(records);
        records.sort_unstable();

        let mut bucket = BucketBuilder::default();
        for (key, value) in records {
            bucket.add(self, key, value)?;
        }
        self.finish_bucket(name, bucket)
    }

    /// Writes the tree of buckets and the meta pages.
    pub fn finish(mut self) -> io::Result<File> {
        let mut buckets = BucketBuilder { levels: Vec::new(), flags: BUCKET_FLAG };
        for (name, root) in std::mem::take(&mut self.bucket_roots) {
            let sequence = 0;
            buckets.add(&mut self, name.into(), [root, sequence].map(u64::to_le_bytes).concat())?;
        }
        let root = buckets.finish(&mut self)?;

        let file = self.output.into_inner()?;
        let page_bytes = self.page_bytes as u64;
        for page in 0..META_PAGES {
            // bbolt keeps even transactions in page 0, and odd ones in page 1.
            let meta = MetaPage { page_bytes, root, page_count: self.page_count, transaction: 2 + page };
            file.write_all_at(&meta.encode(page), page * page_bytes)?;
        }
        Ok(file)
    }

    /// Appends a node, which is a leaf at level 0, and returns its first page.
    fn write_node(&mut self, level: usize, flags: u32, elements: &[PendingElement]) -> io::Result<u64> {
        let length = HEADER_BYTES + elements.iter().map(PendingElement::size_bytes).sum::<usize>();
        if length as u64 > NODE_BYTES_MAX {
            return Err(invalid_input(format!(
                "{length} bytes of values are too large for one page of etcd"
            )));
        }
        let page = self.page_count;
        let pages = length.div_ceil(self.page_bytes);
        self.page_count += pages as u64;

        let kind = if level == 0 { LEAF_PAGE } else { BRANCH_PAGE };
        let count = u16::try_from(elements.len()).expect("a full node is split");
        self.output.write_all(&page.to_le_bytes())?;
        self.output.write_all([kind, count].map(u16::to_le_bytes).as_flattened())?;
        self.output.write_all(&(pages as u32 - 1).to_le_bytes())?;

        let mut position = (elements.len() * ELEMENT_BYTES) as u32;
        for element in elements {
            let key_length = element.key.len() as u32;
            let value_length = element.value.len() as u32;
            let fields = match kind {
                LEAF_PAGE => [flags, position, key_length, value_length],
                _ => [position, key_length, element.child as u32, (element.child >> 32) as u32],
            };
            self.output.write_all(fields.map(u32::to_le_bytes).as_flattened())?;
            position = position + key_length + value_length - ELEMENT_BYTES as u32;
        }

        for element in elements {
            self.output.write_all(&element.key)?;
            self.output.write_all(&element.value)?;
        }
        self.output.write_all(&vec![0; pages * self.page_bytes - length])?;
        Ok(page)
    }
}

fn invalid_input(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, reason)
}
