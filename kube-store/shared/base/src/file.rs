//! Replaces files atomically: readers, and a restart after a crash, see either the old or the new content.
//!
//! The new content is written to `.NAME.tmp` first, so callers must serialize writes to the same file. The
//! fixed name means that crashes leave at most one temporary file behind.

use std::ffi::OsString;
use std::fs;
use std::fs::File;
use std::io::{Result, Write};
use std::path::Path;

/// Replaces a file, with the Unix permissions `mode` less the umask. After a power loss it may have its old content.
/// A file that [is current](is_current) is kept, which needs no free space.
///
/// # Errors
/// Returns the first I/O error, and leaves the file unchanged.
pub fn replace(path: &Path, mode: u32, content: &[u8]) -> Result<()> {
    // A current file is synced too, because its writer may not have done that.
    if is_current(path, mode, content) && File::open(path).and_then(|file| file.sync_all()).is_ok() {
        return Ok(());
    }
    replace_with(path, mode, |file| file.write_all(content))
}

/// Whether `path` is a regular file with this content, and with no Unix permissions beyond `mode`.
#[cfg_attr(not(unix), expect(unused_variables, reason = "only Unix has permission bits"))]
pub fn is_current(path: &Path, mode: u32, content: &[u8]) -> bool {
    let Ok(file) = fs::symlink_metadata(path) else { return false };
    #[cfg(unix)]
    if std::os::unix::fs::MetadataExt::mode(&file) & 0o7777 & !mode != 0 {
        return false;
    }
    file.is_file() && file.len() == content.len() as u64 && fs::read(path).is_ok_and(|found| found == content)
}

/// Replaces a file like [`replace`], and syncs its directory so that the new content survives a power loss.
///
/// # Errors
/// Returns the first I/O error.
pub fn replace_durably(path: &Path, mode: u32, content: &[u8]) -> Result<()> {
    replace(path, mode, content)?;

    // The parent of a bare file name is the empty path, which cannot be opened.
    let dir = path.parent().filter(|dir| !dir.is_empty()).unwrap_or(Path::new("."));
    File::open(dir)?.sync_all()
}

/// Replaces a file like [`replace`], with the content that `write` produces.
///
/// # Errors
/// Returns the first I/O error, and leaves the file unchanged.
pub fn replace_with(path: &Path, mode: u32, write: impl FnOnce(&mut File) -> Result<()>) -> Result<()> {
    let mut temp_name = OsString::from(".");
    temp_name.push(path.file_name().unwrap_or_default());
    temp_name.push(".tmp");
    let temp_path = path.with_file_name(temp_name);

    // A leftover file may have other permissions, or be a symlink. If it cannot be removed, `create_new` fails.
    let _ = fs::remove_file(&temp_path);
    let mut file = create_new(&temp_path, mode)?;

    // Sync first, or the rename could reach the disk before the data.
    let result = write(&mut file).and_then(|()| file.sync_all()).and_then(|()| fs::rename(&temp_path, path));
    if result.is_err() {
        // On a full disk the temporary file would take up space that is needed for recovery. The caller gets the
        // first error, even if this fails too.
        let _ = fs::remove_file(&temp_path);
    }
    result
}

#[cfg_attr(not(unix), expect(unused_variables, reason = "only Unix has permission bits"))]
fn create_new(path: &Path, mode: u32) -> Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    options.write(true).create_new(true).open(path)
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn replace_sets_mode_and_does_not_follow_leftover_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.json");
        let other = dir.path().join("other");
        fs::write(&other, "other").unwrap();
        symlink(&other, dir.path().join(".a.json.tmp")).unwrap();
        replace_durably(&path, 0o600, b"new").unwrap();
        assert_eq!([&path, &other].map(|path| fs::read_to_string(path).unwrap()), ["new", "other"]);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn failed_replace_keeps_old_content_and_removes_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.json");
        fs::write(&path, "old").unwrap();
        replace_with(&path, 0o600, |_| Err(std::io::ErrorKind::StorageFull.into())).unwrap_err();
        assert_eq!(fs::read_to_string(&path).unwrap(), "old");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn replace_writes_only_if_content_or_mode_differs() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.json");
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        // A directory in the temporary file's place makes every write fail.
        fs::create_dir(dir.path().join(".a.json.tmp")).unwrap();

        replace_durably(&path, 0o644, b"old").unwrap();
        replace(&path, 0o644, b"new").unwrap_err();
        replace(&path, 0o600, b"old").unwrap_err();
    }
}
