//! Reads the files that a backup holds beside the snapshot.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use kube_shared_base::bounded;

use super::{Error, Result};

/// The limit for all files together, in bytes.
const MAX_TOTAL_BYTES: u64 = 256 << 20;

#[derive(Default)]
pub(super) struct SettingsFiles {
    /// The contents by name in the archive.
    pub(super) contents: BTreeMap<String, Vec<u8>>,
    total_bytes: u64,
    /// The canonical paths of the directories that are being read.
    ancestors: Vec<PathBuf>,
}

impl SettingsFiles {
    /// Adds a file, or all files below a directory, and follows symlinks. Pipes, sockets and devices have no
    /// content to back up.
    pub(super) fn add(&mut self, name: &str, path: &Path) -> Result<()> {
        let metadata = path.metadata().map_err(Error::io_at(path))?;
        if metadata.is_dir() {
            self.add_dir(name, path)?;
        } else if metadata.is_file() {
            self.add_file(name, path, metadata.len()).map_err(Error::io_at(path))?;
        }
        Ok(())
    }

    fn add_file(&mut self, name: &str, path: &Path, size: u64) -> io::Result<()> {
        self.total_bytes += size;
        if self.total_bytes > MAX_TOTAL_BYTES {
            let limit = MAX_TOTAL_BYTES >> 20;
            let cause =
                format!("the settings and addons are larger than the limit of {limit} MiB for a backup");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, cause));
        }
        self.contents.insert(name.to_owned(), bounded::read(path, MAX_TOTAL_BYTES)?);
        Ok(())
    }

    fn add_dir(&mut self, name: &str, path: &Path) -> Result<()> {
        let io_error = Error::io_at(path);
        // A symlink to an ancestor adds no file, and would wait forever for the lock that this call holds.
        let canonical = path.canonicalize().map_err(io_error)?;
        if self.ancestors.contains(&canonical) {
            return Ok(());
        }

        // `Pki` holds this directory lock while it writes a key and its certificate, so the pair is read
        // consistently.
        let _lock = File::open(path).and_then(|dir| dir.lock().map(|()| dir)).map_err(io_error)?;
        self.ancestors.push(canonical);
        for entry in path.read_dir().map_err(io_error)? {
            let entry = entry.map_err(io_error)?;
            self.add(&format!("{name}/{}", entry.file_name().display()), &entry.path())?;
        }
        self.ancestors.pop();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn backup_skips_symlink_loops_and_devices_and_refuses_huge_files() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a.yaml"), "a").unwrap();
        symlink(".", dir.path().join("loop")).unwrap();
        symlink("/dev/zero", dir.path().join("zero")).unwrap();

        let mut files = SettingsFiles::default();
        files.add("addons", dir.path()).unwrap();
        assert_eq!(files.contents, BTreeMap::from([("addons/a.yaml".to_owned(), b"a".to_vec())]));

        File::create(dir.path().join("huge")).unwrap().set_len(1 << 30).unwrap();
        let error = SettingsFiles::default().add("addons", dir.path()).unwrap_err().to_string();
        assert!(
            error.contains("huge: the settings and addons are larger than the limit of 256 MiB"),
            "{error}"
        );
    }
}
