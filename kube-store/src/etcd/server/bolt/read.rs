//! Reads an untrusted bbolt database file.

use std::io::{Read, Seek, SeekFrom};

use super::{BRANCH, HEADER_LEN, IS_BUCKET, LEAF, MAGIC, META, META_CHECKSUMMED_LEN, VERSION, checksum};
use crate::{Error, Result};

/// The maximum tree depth. A valid tree this deep would not fit on any disk.
const MAX_DEPTH: usize = 24;

/// The supported page sizes, in bytes.
const MIN_PAGE_SIZE: u64 = 512;
const MAX_PAGE_SIZE: u64 = 64 << 10;
/// The number of bytes at the start of a file that contain both meta pages, whatever the page size is.
const META_SEARCH_LEN: u64 = MAX_PAGE_SIZE + 4096;

/// The offsets of the fields in a page header.
const PAGE_ID_OFFSET: usize = 0;
const PAGE_FLAGS_OFFSET: usize = 8;
const PAGE_COUNT_OFFSET: usize = 10;
const PAGE_OVERFLOW_OFFSET: usize = 12;

/// A bbolt reader that loads pages on demand. A traversal reads no more pages than the file has.
#[derive(Debug)]
pub(in crate::etcd::server) struct BoltReader<R> {
    source: R,
    page_size: u64,
    pages: u64,
    root: u64,
    /// The number of pages that may still be read. A cyclic tree exhausts it.
    page_budget: u64,
}

/// A callback for each key and value of a bucket.
pub(in crate::etcd::server) type BucketEntryVisitor<'a> = dyn FnMut(&[u8], &[u8]) -> Result<()> + 'a;

/// A callback for each leaf element: whether it is a bucket, its key and its value.
type LeafElementVisitor<'a> = dyn FnMut(bool, &[u8], &[u8]) -> Result<()> + 'a;

/// A branch or leaf element of a page.
enum PageElement<'a> {
    Child(u64),
    Entry { is_bucket: bool, key: &'a [u8], value: &'a [u8] },
}

impl<R: Read + Seek> BoltReader<R> {
    /// Opens a bbolt file of `length` bytes.
    pub(in crate::etcd::server) fn open(mut source: R, length: u64) -> Result<Self> {
        let mut start = Vec::new();
        source.seek(SeekFrom::Start(0)).map_err(Error::storage)?;
        source.by_ref().take(META_SEARCH_LEN).read_to_end(&mut start).map_err(Error::storage)?;

        // The offset of the second meta page depends on the page size, which is not known yet, so try every
        // page size.
        let sizes = (MIN_PAGE_SIZE.ilog2()..=MAX_PAGE_SIZE.ilog2()).map(|bits| 1usize << bits);
        let metas = std::iter::once(0).chain(sizes).filter_map(|at| parse_meta(start.get(at..)?));
        let newest =
            metas.max_by_key(|meta| meta.transaction).ok_or_else(|| corrupt_file("no valid meta page"))?;
        let pages = length / newest.page_size;
        Ok(Self { source, page_size: newest.page_size, pages, root: newest.root, page_budget: 0 })
    }

    /// Returns the names of all buckets.
    #[cfg(any(test, feature = "testing"))]
    pub(in crate::etcd::server) fn buckets(&mut self) -> Result<Vec<Vec<u8>>> {
        let mut names = Vec::new();
        self.page_budget = self.pages;
        self.visit_tree(self.root, 0, &mut |is_bucket, key, _| {
            if is_bucket {
                names.push(key.to_vec());
            }
            Ok(())
        })?;
        Ok(names)
    }

    /// Calls `visit` with each entry of `bucket` in key order. Returns whether the bucket exists.
    pub(in crate::etcd::server) fn visit(
        &mut self,
        bucket: &[u8],
        visit: &mut BucketEntryVisitor<'_>,
    ) -> Result<bool> {
        let mut found: Option<Vec<u8>> = None;
        self.page_budget = self.pages;
        self.visit_tree(self.root, 0, &mut |is_bucket, key, value| {
            if is_bucket && key == bucket {
                found = Some(value.to_vec());
            }
            Ok(())
        })?;
        let Some(found) = found else { return Ok(false) };

        self.page_budget = self.pages;
        self.visit_bucket(&found, &mut |is_bucket, key, value| {
            if is_bucket {
                return Err(corrupt_file("a nested bucket"));
            }
            visit(key, value)
        })?;
        Ok(true)
    }

    /// Visits the elements of a bucket, given its value in the root tree.
    fn visit_bucket(&mut self, bucket: &[u8], visit: &mut LeafElementVisitor<'_>) -> Result<()> {
        match u64_at(bucket, 0).ok_or_else(|| corrupt_file("a bucket without a root"))? {
            // An inline bucket stores its page in its own value.
            0 => self.visit_page(bucket.get(HEADER_LEN..).unwrap_or_default(), 0, visit),
            root => self.visit_tree(root, 0, visit),
        }
    }

    fn visit_tree(&mut self, id: u64, depth: usize, visit: &mut LeafElementVisitor<'_>) -> Result<()> {
        let page = self.read_page(id)?;
        self.visit_page(&page, depth, visit)
    }

    fn visit_page(&mut self, page: &[u8], depth: usize, visit: &mut LeafElementVisitor<'_>) -> Result<()> {
        if depth > MAX_DEPTH {
            return Err(corrupt_file("a tree that is too deep"));
        }
        let count = u16_at(page, PAGE_COUNT_OFFSET).ok_or_else(|| corrupt_file("a truncated page"))?;
        for n in 0..usize::from(count) {
            match parse_element(page, n).ok_or_else(|| corrupt_file("a corrupt page element"))? {
                PageElement::Child(id) => self.visit_tree(id, depth + 1, visit)?,
                PageElement::Entry { is_bucket, key, value } => visit(is_bucket, key, value)?,
            }
        }
        Ok(())
    }

    /// Reads a page, including its overflow pages.
    fn read_page(&mut self, id: u64) -> Result<Vec<u8>> {
        let at = match id.checked_mul(self.page_size) {
            Some(at) if id < self.pages => at,
            _ => return Err(corrupt_file("an out-of-bounds page")),
        };
        // Most pages follow the last one, and a seek would discard the source's buffer.
        if self.source.stream_position().map_err(Error::storage)? != at {
            self.source.seek(SeekFrom::Start(at)).map_err(Error::storage)?;
        }

        let mut head = [0; HEADER_LEN];
        self.source.read_exact(&mut head).map_err(Error::storage)?;
        let pages = u64::from(u32_at(&head, PAGE_OVERFLOW_OFFSET).unwrap_or(0)) + 1;
        if u64_at(&head, PAGE_ID_OFFSET) != Some(id) || pages > self.pages - id {
            return Err(corrupt_file("a page with a wrong ID or overflow count"));
        }
        self.page_budget =
            self.page_budget.checked_sub(pages).ok_or_else(|| corrupt_file("a cycle in a tree"))?;

        let mut page = head.to_vec();
        let rest = pages * self.page_size - HEADER_LEN as u64;
        self.source.by_ref().take(rest).read_to_end(&mut page).map_err(Error::storage)?;
        Ok(page)
    }
}

struct MetaPage {
    page_size: u64,
    root: u64,
    transaction: u64,
}

/// Parses a meta page. Returns `None` if it is invalid.
fn parse_meta(page: &[u8]) -> Option<MetaPage> {
    let fields = page.get(HEADER_LEN..HEADER_LEN + META_CHECKSUMMED_LEN)?;
    let magic = u32_at(fields, 0)?;
    let version = u32_at(fields, 4)?;
    let page_size = u64::from(u32_at(fields, 8)?);
    let root = u64_at(fields, 16)?;
    let transaction = u64_at(fields, 48)?;
    let stored_checksum = u64_at(page, HEADER_LEN + META_CHECKSUMMED_LEN)?;

    let is_valid = u16_at(page, PAGE_FLAGS_OFFSET)? & META != 0
        && magic == MAGIC
        && version == VERSION
        && stored_checksum == checksum(fields)
        && (MIN_PAGE_SIZE..=MAX_PAGE_SIZE).contains(&page_size);
    if !is_valid {
        return None;
    }
    Some(MetaPage { page_size, root, transaction })
}

/// Parses the element at `index` of a branch or leaf page. Returns `None` if it is invalid.
fn parse_element(page: &[u8], index: usize) -> Option<PageElement<'_>> {
    let element = page.get(HEADER_LEN + HEADER_LEN * index..)?;
    match u16_at(page, PAGE_FLAGS_OFFSET)? {
        BRANCH => {
            let child_id = u64_at(element, 8)?;
            Some(PageElement::Child(child_id))
        }
        LEAF => {
            let flags = u32_at(element, 0)?;
            let key_start = u32_at(element, 4)? as usize;
            let key_len = u32_at(element, 8)? as usize;
            let value_len = u32_at(element, 12)? as usize;

            let value_start = key_start.checked_add(key_len)?;
            let key = element.get(key_start..value_start)?;
            let value = element.get(value_start..value_start.checked_add(value_len)?)?;
            Some(PageElement::Entry { is_bucket: flags & IS_BUCKET != 0, key, value })
        }
        _ => None,
    }
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn corrupt_file(what: &str) -> Error {
    Error::corrupt(format!("the database file has {what}"))
}
