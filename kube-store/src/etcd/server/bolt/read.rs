//! Reads an untrusted bbolt database file.

use std::io::{Read, Seek, SeekFrom};

use super::{BRANCH, HEADER_LEN, IS_BUCKET, LEAF, MAGIC, META, META_CHECKSUMMED_LEN, VERSION, checksum};
use crate::{Error, Result};

/// The maximum tree depth. A valid tree this deep would not fit on any disk.
const MAX_DEPTH: usize = 24;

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
        source.by_ref().take((1 << 16) + 4096).read_to_end(&mut start).map_err(Error::storage)?;
        // The offset of the second meta page depends on the page size, which is not known yet, so try every
        // page size.
        let sizes = (9..=16).map(|bits| 1usize << bits);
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
            names.extend(is_bucket.then(|| key.to_vec()));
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
        let mut entries = |is_bucket: bool, key: &[u8], value: &[u8]| {
            if is_bucket { Err(corrupt_file("a nested bucket")) } else { visit(key, value) }
        };
        self.page_budget = self.pages;
        match u64_at(&found, 0).ok_or_else(|| corrupt_file("a bucket without a root"))? {
            // An inline bucket stores its page in its own value.
            0 => self.visit_page(found.get(HEADER_LEN..).unwrap_or_default(), 0, &mut entries)?,
            root => self.visit_tree(root, 0, &mut entries)?,
        }
        Ok(true)
    }

    fn visit_tree(&mut self, id: u64, depth: usize, visit: &mut LeafElementVisitor<'_>) -> Result<()> {
        let page = self.read_page(id)?;
        self.visit_page(&page, depth, visit)
    }

    fn visit_page(&mut self, page: &[u8], depth: usize, visit: &mut LeafElementVisitor<'_>) -> Result<()> {
        if depth > MAX_DEPTH {
            return Err(corrupt_file("a tree that is too deep"));
        }
        let count = u16_at(page, 10).ok_or_else(|| corrupt_file("a truncated page"))?;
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
        let mut head = [0; HEADER_LEN];
        let at = id.checked_mul(self.page_size).filter(|_| id < self.pages);
        let at = at.ok_or_else(|| corrupt_file("an out-of-bounds page"))?;
        // Most pages follow the last one, and a seek would discard the source's buffer.
        if self.source.stream_position().map_err(Error::storage)? != at {
            self.source.seek(SeekFrom::Start(at)).map_err(Error::storage)?;
        }
        self.source.read_exact(&mut head).map_err(Error::storage)?;
        let pages = u64::from(u32_at(&head, 12).unwrap_or(0)) + 1;
        if u64_at(&head, 0) != Some(id) || pages > self.pages - id {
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
    let summed = page.get(HEADER_LEN..HEADER_LEN + META_CHECKSUMMED_LEN)?;
    let valid = u16_at(page, 8)? & META != 0
        && u32_at(summed, 0)? == MAGIC
        && u32_at(summed, 4)? == VERSION
        && u64_at(page, HEADER_LEN + META_CHECKSUMMED_LEN)? == checksum(summed);
    let page_size = u64::from(u32_at(summed, 8)?);
    (valid && (512..=1 << 16).contains(&page_size)).then_some(MetaPage {
        page_size,
        root: u64_at(summed, 16)?,
        transaction: u64_at(summed, 48)?,
    })
}

fn parse_element(page: &[u8], n: usize) -> Option<PageElement<'_>> {
    let at = HEADER_LEN + HEADER_LEN * n;
    let element = page.get(at..)?;
    let field = |offset| u32_at(element, offset).map(|field| field as usize);
    match u16_at(page, 8)? {
        BRANCH => Some(PageElement::Child(u64_at(element, 8)?)),
        LEAF => {
            let position = field(4)?;
            let key = field(8)?;
            let value = field(12)?;
            let split = position.checked_add(key)?;
            let key = element.get(position..split)?;
            let value = element.get(split..split.checked_add(value)?)?;
            Some(PageElement::Entry { is_bucket: u32_at(element, 0)? & IS_BUCKET != 0, key, value })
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
