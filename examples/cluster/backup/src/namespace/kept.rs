//! The files of kept namespaces: `NAMESPACE-TIME-ID.tar.gz`, plus `.age` if encrypted.

use std::io;
use std::path::{Path, PathBuf};

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use crate::internal::PartialFile;
use crate::{Error, Result};

/// The subdirectory of the backup directory that holds the files.
pub(super) const DIRECTORY: &str = "namespaces";
/// How long a namespace is kept, which is as long as a node keeps its volumes.
pub(super) const RETENTION: SignedDuration = SignedDuration::from_hours(3 * 24);
const MAX_TOTAL_BYTES: u64 = 1 << 30;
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

/// Deletes the files that are too old, or beyond the limits for all together. Performs blocking I/O.
pub(super) fn expire(backup_dir: &Path, now: Timestamp) -> Result<()> {
    PartialFile::remove_abandoned(&backup_dir.join(DIRECTORY));

    // A file that cannot be deleted does not keep the others.
    let mut outcome = Ok(());
    for file in expired(&KeptNamespace::list(backup_dir)?, now) {
        match std::fs::remove_file(&file.path) {
            Ok(()) => tracing::info!(file = %file.path.display(), "deleted an expired namespace's objects"),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => outcome = Err(Error::io_at(&file.path)(error)),
        }
    }
    outcome
}

/// Returns the oldest of `files`, which are ordered by time, that must go.
fn expired(files: &[KeptNamespace], now: Timestamp) -> &[KeptNamespace] {
    let mut total_bytes = 0_u64;
    for (index, file) in files.iter().enumerate().rev() {
        total_bytes = total_bytes.saturating_add(file.bytes);
        let is_over_limit = total_bytes > MAX_TOTAL_BYTES || files.len() - index > MAX_FILES;
        if is_over_limit || now.duration_since(file.time) >= RETENTION {
            return &files[..=index];
        }
    }
    &[]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_namespaces_expire_by_age_size_and_number() {
        let now: Timestamp = "2026-01-10T00:00:00Z".parse().unwrap();
        let check = |files: &[(i64, u64)], expected: usize| {
            let mut kept = Vec::new();
            for &(hours, mebibytes) in files {
                let name = file_name("my-shop", "0a-1b", now - SignedDuration::from_hours(hours));
                kept.push(KeptNamespace::parse(name.into(), mebibytes << 20).unwrap());
            }
            assert!(kept.iter().all(|file| file.name == "my-shop"));
            assert_eq!(expired(&kept, now), &kept[..expected]);
        };

        check(&[], 0);
        check(&[(73, 1), (72, 1), (71, 1), (-5, 1)], 2);
        check(&[(4, 1), (3, 500), (2, 500), (1, 500)], 2);
        check(&[(1, 0); MAX_FILES + 3], 3);
    }
}
