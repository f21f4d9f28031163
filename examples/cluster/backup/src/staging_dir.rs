//! Temporary directories and files that a later process can recognize and remove after a crash.

use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use jiff::{SignedDuration, Timestamp};
use tempfile::{NamedTempFile, TempDir};

/// The file that identifies a staging directory by its content. The directory's owner holds a lock on it.
const MARKER_FILE: &str = ".staging";
const MARKER: &str = "kube-cluster staging directory\n";

/// The purpose of a staging directory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StagingKind {
    prefix: &'static str,
    /// The age before which an unlocked directory may still be in use.
    min_age: SignedDuration,
}

impl StagingKind {
    pub(crate) const RESTORE: Self = Self { prefix: ".restore-", min_age: SignedDuration::MIN };
    /// Machines may share a backup directory on a file system that does not share their locks.
    const PARTIAL: Self = Self { prefix: ".partial-", min_age: SignedDuration::from_hours(1) };
}

/// A private temporary directory among a user's files. It is removed on drop or, if its process is killed, when a
/// later one is created beside it.
#[derive(Debug)]
pub(crate) struct StagingDir {
    /// Closed first, because NFS cannot remove a directory with an open file.
    _marker: File,
    dir: TempDir,
}

impl StagingDir {
    pub(crate) fn create(parent: &Path, kind: StagingKind) -> io::Result<Self> {
        // A leftover directory only wastes space.
        let _ = Self::remove_abandoned(parent, kind);

        let private = Permissions::from_mode(0o700);
        let dir = tempfile::Builder::new().prefix(kind.prefix).permissions(private).tempdir_in(parent)?;
        let mut marker = File::create_new(dir.path().join(MARKER_FILE))?;
        // On a file system without locks, no directory ever counts as abandoned.
        let _ = marker.lock();
        marker.write_all(MARKER.as_bytes())?;
        marker.sync_all()?;
        Ok(Self { _marker: marker, dir })
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn remove_abandoned(parent: &Path, kind: StagingKind) -> io::Result<()> {
        for entry in parent.read_dir()? {
            let entry = entry?;
            let is_candidate =
                entry.file_name().to_string_lossy().starts_with(kind.prefix) && entry.file_type()?.is_dir();
            if is_candidate && is_abandoned(&entry.path(), kind).unwrap_or(false) {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }
}

/// A temporary file for a snapshot or an incomplete backup, in a staging directory of its own.
#[derive(Debug)]
pub struct PartialFile {
    pub(crate) file: NamedTempFile,
    _dir: StagingDir,
}

impl PartialFile {
    /// Creates an empty file below `parent`, and removes those that killed processes left there.
    ///
    /// # Errors
    /// Returns the I/O error.
    pub fn create(parent: &Path) -> io::Result<Self> {
        let dir = StagingDir::create(parent, StagingKind::PARTIAL)?;
        Ok(Self { file: NamedTempFile::new_in(dir.path())?, _dir: dir })
    }

    /// Removes the files that killed processes left below `parent`, as far as it can.
    pub fn remove_abandoned(parent: &Path) {
        let _ = StagingDir::remove_abandoned(parent, StagingKind::PARTIAL);
    }

    /// Returns the file's path.
    pub fn path(&self) -> &Path {
        self.file.path()
    }

    /// Returns the file, which is open for reading and writing.
    pub fn as_file(&self) -> &File {
        self.file.as_file()
    }
}

fn is_abandoned(dir: &Path, kind: StagingKind) -> io::Result<bool> {
    let path = dir.join(MARKER_FILE);
    let metadata = path.symlink_metadata()?;
    let created = Timestamp::try_from(metadata.modified()?).map_err(io::Error::other)?;
    if !metadata.is_file() || Timestamp::now().duration_since(created) < kind.min_age {
        return Ok(false);
    }

    let marker = File::open(path)?;
    let text = io::read_to_string((&marker).take(MARKER.len() as u64))?;
    Ok(text == MARKER && marker.try_lock_shared().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sweep_removes_only_abandoned_staging_directories() {
        for kind in [StagingKind::RESTORE, StagingKind::PARTIAL] {
            let parent = tempfile::tempdir().unwrap();
            let [running, killed, foreign] =
                [(); 3].map(|()| StagingDir::create(parent.path(), kind).unwrap());
            fs::write(foreign.path().join(MARKER_FILE), "notes").unwrap();
            for dir in [&running, &killed, &foreign] {
                dir._marker.set_modified(std::time::UNIX_EPOCH).unwrap();
            }
            let [killed, foreign] = [killed, foreign].map(|staging| staging.dir.keep());

            StagingDir::create(parent.path(), kind).unwrap();
            assert_eq!([running.path(), &killed, &foreign].map(Path::exists), [true, false, true]);
        }
    }
}
