//! Recognizes the names that the image store generates. Its directories may also hold a user's files, which
//! it never deletes or renames.

use std::fs::{self, DirEntry};
use std::path::Path;

/// The purposes of the directories in `tmp/`.
const SCRATCH_PREFIXES: [&str; 4] = ["build", "garbage", "import", "layer"];

/// The number of a digest's hex digits that name a layer or an image record.
pub(super) const SHORT_DIGEST_DIGITS: usize = 24;
const UUID_DIGITS: usize = 32;
const SHA256_DIGITS: usize = 64;
const SHA512_DIGITS: usize = 128;

/// Generates a unique name for a directory in `tmp/`.
pub(super) fn scratch_name(purpose: &str) -> String {
    debug_assert!(SCRATCH_PREFIXES.contains(&purpose), "{purpose} would never be cleaned up");
    format!("{purpose}-{}", uuid::Uuid::new_v4().simple())
}

/// Matches `PURPOSE-UUID`, in `tmp/`.
pub(crate) fn is_scratch_dir(name: &str) -> bool {
    let Some((purpose, uuid)) = name.split_once('-') else { return false };
    SCRATCH_PREFIXES.contains(&purpose) && is_hex(uuid, UUID_DIGITS)
}

/// Matches `ALGORITHM-DIGEST-SIZE`, in `downloads/`.
pub(crate) fn is_download(name: &str) -> bool {
    let Some((digest, size)) = name.rsplit_once('-') else { return false };
    let is_digest = match digest.split_once('-') {
        Some(("sha256", hex)) => is_hex(hex, SHA256_DIGITS),
        Some(("sha512", hex)) => is_hex(hex, SHA512_DIGITS),
        _ => false,
    };
    is_digest && size.parse::<u64>().is_ok()
}

/// Matches a shortened digest, in `layers/`.
pub(crate) fn is_layer(name: &str) -> bool {
    is_hex(name, SHORT_DIGEST_DIGITS)
}

/// Matches a shortened image ID with `.json`, in `records/`.
pub(crate) fn is_record(name: &str) -> bool {
    name.strip_suffix(".json").is_some_and(|id| is_hex(id, SHORT_DIGEST_DIGITS))
}

/// Returns whether `text` consists of exactly this many lowercase hex digits.
pub(crate) fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Lists a directory for a best-effort scan. A missing or unreadable directory counts as empty, and unreadable
/// entries are skipped.
pub(crate) fn dir_entries(dir: &Path) -> Vec<DirEntry> {
    match fs::read_dir(dir) {
        Ok(entries) => entries.filter_map(Result::ok).collect(),
        Err(_) => Vec::new(),
    }
}
