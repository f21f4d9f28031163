//! Creates files and directories that only their owner can access, for container state whose environment
//! variables contain secrets.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Creates a directory and its parents, and sets its mode to 0700 even if it already exists.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o700))
}

/// Creates or truncates a file, and sets its mode to 0600.
pub fn create_private_file(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.set_permissions(Permissions::from_mode(0o600))?;
    Ok(file)
}

/// Replaces a file atomically: after a crash it has either the old or the new content. Callers must serialize
/// writes to the same file.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    kube_shared_base::file::replace(path, 0o600, content)
}

/// Replaces a file like [`replace`], but without waiting for the disk, so a power loss may leave it empty. Its
/// directory must be private.
pub fn replace_unsynced(path: &Path, content: &[u8]) -> io::Result<()> {
    let temp = path.with_file_name(format!(".{}.tmp", path.file_name().unwrap_or_default().display()));
    let written = create_private_file(&temp)?.write_all(content);
    let replaced = written.and_then(|()| fs::rename(&temp, path));
    if replaced.is_err() {
        // The first error is the one to report, and the next call overwrites a file that is left behind.
        let _ = fs::remove_file(&temp);
    }
    replaced
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn security_existing_paths_get_owner_only_permissions() {
        let dir = tempfile::tempdir().unwrap();
        let subdir = dir.path().join("a/b");
        let file = dir.path().join("a/b/c.json");
        fs::create_dir_all(&subdir).unwrap();
        create_private_dir(&subdir).unwrap();
        for replace in [replace, replace_unsynced] {
            fs::write(&file, "old").unwrap();
            fs::write(subdir.join(".c.json.tmp"), "left over").unwrap();
            replace(&file, b"new").unwrap();
            assert_eq!(fs::read(&file).unwrap(), b"new");
            let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
            assert_eq!((mode(&subdir), mode(&file)), (0o700, 0o600));
            assert_eq!(fs::read_dir(&subdir).unwrap().count(), 1);
        }
    }
}
