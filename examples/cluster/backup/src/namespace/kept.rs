//! The files of kept namespaces: `NAMESPACE-TIME-ID.tar.gz`, plus `.age` if encrypted.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use kube_node::internal::TRASH_RETENTION;

use super::disk_space::DiskSpace;
use crate::internal::PartialFile;
use crate::{Error, Result};

/// The subdirectory of the backup directory that holds the files.
pub(super) const DIRECTORY: &str = "namespaces";
const MAX_FILES: usize = 1000;
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
/// The number of characters of a namespace's UID that tell two deletions within a second apart.
const ID_LENGTH: usize = 8;

/// The file of a deleted namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeptNamespace {
    /// The namespace's name.
    pub name: String,
    /// The time at which its deletion began.
    pub time: Timestamp,
    /// The file's path.
    pub path: PathBuf,
    /// The file's size in bytes.
    pub bytes: u64,
}

impl KeptNamespace {
    /// Lists the kept namespaces of a backup directory, oldest first. Performs blocking I/O.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if the directory exists but cannot be read.
    pub fn list(backup_dir: &Path) -> Result<Vec<Self>> {
        let dir = backup_dir.join(DIRECTORY);
        let entries = match dir.read_dir() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(Error::io_at(&dir))?,
        };

        let mut kept = Vec::new();
        for entry in entries {
            let entry = entry.map_err(Error::io_at(&dir))?;
            // Another node that shares the directory may have deleted the file meanwhile.
            if let Ok(metadata) = entry.metadata()
                && metadata.is_file()
                && let Some(file) = Self::parse(entry.path(), metadata.len())
            {
                kept.push(file);
            }
        }
        kept.sort_by(|a, b| a.time.cmp(&b.time).then_with(|| a.path.cmp(&b.path)));
        Ok(kept)
    }

    fn parse(path: PathBuf, bytes: u64) -> Option<Self> {
        let stem = path.file_name()?.to_str()?.trim_suffix(".age").strip_suffix(".tar.gz")?;
        let (rest, _id) = stem.rsplit_once('-')?;
        let (name, time) = rest.rsplit_once('-')?;

        let time = TimeZone::UTC.to_timestamp(DateTime::strptime(TIME_FORMAT, time).ok()?).ok()?;
        Some(Self { name: name.to_owned(), time, path, bytes })
    }
}

/// Returns the name of a deletion's unencrypted file. It is the same on every node and after a restart, so that a
/// deletion is kept once in a directory.
pub(super) fn file_name(namespace: &str, uid: &str, deleted_at: Timestamp) -> String {
    let id: String = uid.chars().filter(char::is_ascii_alphanumeric).take(ID_LENGTH).collect();
    format!("{namespace}-{}-{id}.tar.gz", deleted_at.strftime(TIME_FORMAT))
}

/// Deletes the files that are as old as a node keeps volumes, and then evicts those beyond the limits for all together.
/// Returns the evicted ones. Performs blocking I/O.
pub(super) fn expire(backup_dir: &Path, now: Timestamp) -> Result<Vec<KeptNamespace>> {
    let dir = backup_dir.join(DIRECTORY);
    PartialFile::remove_abandoned(&dir);

    let mut files = KeptNamespace::list(backup_dir)?;
    for file in files.extract_if(.., |file| now.duration_since(file.time) >= TRASH_RETENTION) {
        if remove(&file) {
            tracing::info!(file = %file.path.display(), "deleted an expired namespace's objects");
        }
    }
    if files.is_empty() {
        return Ok(Vec::new());
    }

    let max_bytes = DiskSpace::of(&dir)?.share();
    let mut evicted = Vec::new();
    while let Some(index) = next_eviction(&files, max_bytes) {
        let file = files.remove(index);
        if remove(&file) {
            evicted.push(file);
        }
    }
    Ok(evicted)
}

/// Returns the index of a file to evict, if `files` exceed a limit. It is the largest file of the namespace that takes
/// the most of that limit, so that one namespace cannot push out the others. Among equals it is the oldest.
fn next_eviction(files: &[KeptNamespace], max_bytes: u64) -> Option<usize> {
    let total_bytes = files.iter().map(|file| file.bytes).fold(0, u64::saturating_add);
    let is_too_large = total_bytes > max_bytes;
    if !is_too_large && files.len() <= MAX_FILES {
        return None;
    }

    let cost = |file: &KeptNamespace| if is_too_large { file.bytes } else { 1 };
    let mut usage: HashMap<&str, u64> = HashMap::new();
    for file in files {
        let used = usage.entry(&file.name).or_default();
        *used = used.saturating_add(cost(file));
    }

    (0..files.len()).max_by_key(|&index| {
        let file = &files[index];
        (usage[file.name.as_str()], cost(file), Reverse(file.time))
    })
}

/// Deletes a file, and returns whether it did. A file that cannot be deleted does not keep the others.
fn remove(file: &KeptNamespace) -> bool {
    match std::fs::remove_file(&file.path) {
        Ok(()) => true,
        Err(error) if error.kind() == io::ErrorKind::NotFound => false,
        Err(error) => {
            tracing::warn!(file = %file.path.display(), %error, "failed to delete a kept namespace; trying again in an hour");
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks files with these names and sizes, oldest first, against a limit of 100 bytes.
    #[track_caller]
    fn check(files: &[(&str, u64)], expected: Option<usize>) {
        let mut kept = Vec::new();
        for (second, &(name, bytes)) in (0..).zip(files) {
            let path = file_name(name, "0a-1b", Timestamp::from_second(second).unwrap());
            kept.push(KeptNamespace::parse(path.into(), bytes).unwrap());
            assert_eq!(kept.last().unwrap().name, name);
        }
        assert_eq!(next_eviction(&kept, 100), expected);
    }

    #[test]
    fn eviction_takes_from_the_namespace_that_uses_the_most() {
        check(&[], None);
        check(&[("my-shop", 1), ("b", 99)], None);
        check(&[("a", 1), ("b", 70), ("c", 30)], Some(1));
        check(&[("a", 40), ("b", 30), ("b", 30), ("b", 30)], Some(1));

        let mut many = vec![("b", 0); MAX_FILES];
        check(&many, None);
        many.insert(0, ("a", 50));
        check(&many, Some(1));
    }
}
