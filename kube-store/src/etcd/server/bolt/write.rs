//! Writes a bbolt database in one pass, one bucket at a time, from keys in sorted order.

use std::io::{self, Seek, SeekFrom, Write};

use bytes::BufMut;

use super::{
    BRANCH, FREELIST, HEADER_LEN, IS_BUCKET, LEAF, MAGIC, META, META_CHECKSUMMED_LEN, VERSION, checksum,
};

/// The freelist follows the two meta pages.
const FREELIST_PAGE_ID: u64 = 2;
const FIRST_TREE_PAGE_ID: u64 = FREELIST_PAGE_ID + 1;
const PAGE_SIZE: usize = 4096;
/// The size up to which a leaf is filled, with overflow pages. Values are often about as large as a page, so leaves of
/// one page would be up to half padding.
const LEAF_SIZE: usize = 8 * PAGE_SIZE;

/// A streaming writer of a bbolt database file.
#[derive(Debug)]
pub(in crate::etcd::server) struct BoltWriter<W> {
    out: W,
    /// The ID of the next page to write.
    next_page_id: u64,
    /// The root page of each finished bucket, under the bucket's name.
    buckets: Vec<PageRef>,
}

/// A bucket being written.
#[derive(Debug, Default)]
pub(in crate::etcd::server) struct BucketBuilder {
    page: PageBuilder,
    /// The finished pages of the tree's current level, each under its first key.
    children: Vec<PageRef>,
}

/// A written page, with the key under which its parent refers to it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PageRef {
    key: Vec<u8>,
    id: u64,
}

/// The elements of a page that is being filled.
#[derive(Debug, Default)]
struct PageBuilder {
    elements: Vec<UnwrittenPageElement>,
    bytes: usize,
}

#[derive(Debug)]
struct UnwrittenPageElement {
    kind: ElementKind,
    key: Vec<u8>,
    value: Vec<u8>,
}

#[derive(Debug, Clone, Copy)]
enum ElementKind {
    Leaf { flags: u32 },
    Branch { child_id: u64 },
}

impl PageBuilder {
    /// Whether another element fits in `size` bytes. The first one always does, with overflow pages.
    fn fits(&self, key: &[u8], value: &[u8], size: usize) -> bool {
        self.elements.is_empty() || HEADER_LEN + self.bytes + HEADER_LEN + key.len() + value.len() <= size
    }

    fn push(&mut self, kind: ElementKind, key: &[u8], value: &[u8]) {
        self.bytes += HEADER_LEN + key.len() + value.len();
        self.elements.push(UnwrittenPageElement { kind, key: key.to_vec(), value: value.to_vec() });
    }

    fn encode(&self, id: u64, kind: u16) -> Vec<u8> {
        let length = (HEADER_LEN + self.bytes).next_multiple_of(PAGE_SIZE);
        let mut page = Vec::with_capacity(length);
        // At most one element exceeds `LEAF_SIZE`, so the element count fits in a `u16` and the overflow
        // page count in a `u32`.
        write_page_header(&mut page, id, kind, self.elements.len() as u16, (length / PAGE_SIZE - 1) as u32);

        // All element headers come first. Each has the offset of its key relative to itself.
        let mut data_offset = HEADER_LEN * self.elements.len();
        for (index, element) in self.elements.iter().enumerate() {
            let key_offset = (data_offset - HEADER_LEN * index) as u32;
            let key_len = element.key.len() as u32;
            match element.kind {
                ElementKind::Leaf { flags } => {
                    page.put_u32_le(flags);
                    page.put_u32_le(key_offset);
                    page.put_u32_le(key_len);
                    page.put_u32_le(element.value.len() as u32);
                }
                ElementKind::Branch { child_id } => {
                    page.put_u32_le(key_offset);
                    page.put_u32_le(key_len);
                    page.put_u64_le(child_id);
                }
            }
            data_offset += element.key.len() + element.value.len();
        }

        for element in &self.elements {
            page.extend_from_slice(&element.key);
            page.extend_from_slice(&element.value);
        }
        page.resize(length, 0);
        page
    }
}

fn write_page_header(page: &mut Vec<u8>, id: u64, kind: u16, count: u16, overflow: u32) {
    page.extend(id.to_le_bytes());
    page.extend(kind.to_le_bytes());
    page.extend(count.to_le_bytes());
    page.extend(overflow.to_le_bytes());
}

impl<W: Write + Seek> BoltWriter<W> {
    /// Starts writing a database to `out`.
    pub(in crate::etcd::server) fn new(mut out: W) -> io::Result<Self> {
        // Reserve the meta and freelist pages, which are written last.
        out.write_all(&[0; FIRST_TREE_PAGE_ID as usize * PAGE_SIZE])?;
        Ok(Self { out, next_page_id: FIRST_TREE_PAGE_ID, buckets: Vec::new() })
    }

    /// Appends an entry to `bucket`. Its key must sort after all earlier keys.
    pub(in crate::etcd::server) fn add(
        &mut self,
        bucket: &mut BucketBuilder,
        key: &[u8],
        value: &[u8],
    ) -> io::Result<()> {
        if !bucket.page.fits(key, value, LEAF_SIZE) {
            self.finish_page(bucket, LEAF)?;
        }
        bucket.page.push(ElementKind::Leaf { flags: 0 }, key, value);
        Ok(())
    }

    /// Finishes a bucket and registers it under `name`.
    pub(in crate::etcd::server) fn finish_bucket(
        &mut self,
        name: &[u8],
        bucket: BucketBuilder,
    ) -> io::Result<()> {
        let root = self.finish_tree(bucket)?;
        self.buckets.push(PageRef { key: name.to_vec(), id: root });
        Ok(())
    }

    /// Writes the root bucket, the meta pages and the freelist, and returns the output.
    pub(in crate::etcd::server) fn finish(mut self) -> io::Result<W> {
        self.buckets.sort();
        let mut buckets = BucketBuilder::default();
        for PageRef { key: name, id: root } in std::mem::take(&mut self.buckets) {
            // A bucket's value is its root page and its sequence.
            let value = [root.to_le_bytes(), 0u64.to_le_bytes()].concat();
            if !buckets.page.fits(&name, &value, PAGE_SIZE) {
                self.finish_page(&mut buckets, LEAF)?;
            }
            buckets.page.push(ElementKind::Leaf { flags: IS_BUCKET }, &name, &value);
        }
        let root = self.finish_tree(buckets)?;

        self.out.seek(SeekFrom::Start(0))?;
        for id in [0, 1] {
            self.out.write_all(&encode_meta(id, root, self.next_page_id))?;
        }

        let mut free = Vec::with_capacity(PAGE_SIZE);
        write_page_header(&mut free, FREELIST_PAGE_ID, FREELIST, 0, 0);
        free.resize(PAGE_SIZE, 0);
        self.out.write_all(&free)?;
        self.out.flush()?;
        Ok(self.out)
    }

    fn finish_page(&mut self, bucket: &mut BucketBuilder, kind: u16) -> io::Result<()> {
        let page = std::mem::take(&mut bucket.page);
        let bytes = page.encode(self.next_page_id, kind);
        self.out.write_all(&bytes)?;
        let first = page.elements.into_iter().next().map(|element| element.key).unwrap_or_default();
        bucket.children.push(PageRef { key: first, id: self.next_page_id });
        self.next_page_id += (bytes.len() / PAGE_SIZE) as u64;
        Ok(())
    }

    /// Writes the last leaf and all branch levels. Returns the root page's ID.
    fn finish_tree(&mut self, mut bucket: BucketBuilder) -> io::Result<u64> {
        if !bucket.page.elements.is_empty() || bucket.children.is_empty() {
            self.finish_page(&mut bucket, LEAF)?;
        }

        // Each round writes the branches above one level, until a level has only one page.
        loop {
            let level = std::mem::take(&mut bucket.children);
            if let [root] = level.as_slice() {
                return Ok(root.id);
            }
            for child in &level {
                if !bucket.page.fits(&child.key, &[], PAGE_SIZE) {
                    self.finish_page(&mut bucket, BRANCH)?;
                }
                bucket.page.push(ElementKind::Branch { child_id: child.id }, &child.key, &[]);
            }
            self.finish_page(&mut bucket, BRANCH)?;
        }
    }
}

fn encode_meta(id: u64, root: u64, pages: u64) -> Vec<u8> {
    let mut page = Vec::with_capacity(PAGE_SIZE);
    write_page_header(&mut page, id, META, 0, 0);

    // Readers use the meta page with the higher transaction ID.
    let transaction_id = id + 2;
    page.put_u32_le(MAGIC);
    page.put_u32_le(VERSION);
    page.put_u32_le(PAGE_SIZE as u32);
    page.put_u32_le(0); // Flags.
    page.put_u64_le(root);
    page.put_u64_le(0); // The root bucket's sequence.
    page.put_u64_le(FREELIST_PAGE_ID);
    page.put_u64_le(pages);
    page.put_u64_le(transaction_id);

    let sum = checksum(page.get(HEADER_LEN..HEADER_LEN + META_CHECKSUMMED_LEN).unwrap_or_default());
    page.extend(sum.to_le_bytes());
    page.resize(PAGE_SIZE, 0);
    page
}
