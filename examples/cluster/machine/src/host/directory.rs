//! Lists directories that may be missing or unreadable.

use std::fs::{self, DirEntry};
use std::path::Path;

/// Returns the entries of `dir` that can be read. A directory that cannot be opened counts as empty.
pub(crate) fn readable_entries(dir: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(dir).into_iter().flatten().filter_map(Result::ok)
}
