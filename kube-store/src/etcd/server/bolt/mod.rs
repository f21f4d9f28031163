//! The file format of bbolt, etcd's database: pages that hold one B+ tree per bucket and a root tree of
//! buckets. [`write`] creates a whole file in one pass; [`read`] parses an untrusted file.
//!
//! | page | content |
//! |---|---|
//! | 0, 1 | two checksummed meta pages that point to the root bucket |
//! | 2 | the freelist, which is written empty |
//! | 3… | branch and leaf pages |
//!
//! Each page starts with its ID (8 bytes), type flags (2), element count (2) and overflow page count (4). An
//! element stores its key's offset relative to itself. Integers are little-endian.

pub(super) mod read;
pub(super) mod write;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// The size in bytes of a page header, and also of each element header.
const HEADER_LEN: usize = 16;

/// The number of bytes of a meta page that its checksum covers.
const META_CHECKSUMMED_LEN: usize = 56;

/// The bbolt page type flags.
const BRANCH: u16 = 0x01;
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREELIST: u16 = 0x10;

/// The flag that marks a leaf element as a bucket.
const IS_BUCKET: u32 = 0x01;

/// Computes the FNV-1a checksum of a [`META`] page.
fn checksum(bytes: &[u8]) -> u64 {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x100_0000_01b3;

    bytes.iter().fold(OFFSET_BASIS, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME))
}

#[cfg(test)]
mod tests;
