//! Safe removal of directories with untrusted content.

use std::{ffi::OsStr, io, path::Path};

use rustix::{
    fs::{AtFlags, renameat, unlinkat},
    io::Errno,
};

use super::SafeDir;

/// The maximum number of removal passes over a directory before assuming that another process keeps refilling
/// it. A tree too deep for this limit needs several calls.
const MAX_PASSES: usize = 100_000;

impl SafeDir {
    /// Removes a trusted `path` like [`remove`](Self::remove). A missing parent is not an error either.
    pub fn remove_path(path: &Path) -> io::Result<()> {
        let Some(parent) = path.parent() else { return Ok(()) };
        let Some(name) = path.file_name() else { return Ok(()) };

        match Self::open(parent).and_then(|parent| parent.remove(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// Removes `name` recursively; a missing entry is not an error. A mount point causes an error and keeps
    /// its content.
    ///
    /// Nested directories are moved up and emptied there, so unbounded nesting exhausts neither the stack nor
    /// file descriptors.
    pub fn remove(&self, name: &OsStr) -> io::Result<()> {
        if self.unlink(name)? || self.rmdir(name)? {
            return Ok(());
        }
        let dir = self.open_dir(Path::new(name))?;
        let mut name_counter = 0;
        for _ in 0..MAX_PASSES {
            dir.remove_pass(&mut name_counter)?;
            if self.rmdir(name)? {
                return Ok(());
            }
        }
        Err(Errno::NOTEMPTY.into())
    }

    /// Removes the top two levels of this directory, and moves the non-empty directories of the second level
    /// up into it.
    fn remove_pass(&self, name_counter: &mut u64) -> io::Result<()> {
        for name in self.entry_names()? {
            let name = name?;
            if self.unlink(&name)? || self.rmdir(&name)? {
                continue;
            }
            let subdir = self.open_dir(Path::new(&name))?;
            for inner in subdir.entry_names()? {
                let inner = inner?;
                if !subdir.unlink(&inner)? && !subdir.rmdir(&inner)? {
                    self.move_up(&subdir, &inner, name_counter)?;
                }
            }
            // If an entry was added to the subdirectory concurrently, the next removal pass deletes it.
            self.rmdir(&name)?;
        }
        Ok(())
    }

    /// Moves a directory from the subdirectory `from` up into this directory, under an unused name.
    fn move_up(&self, from: &Self, name: &OsStr, name_counter: &mut u64) -> io::Result<()> {
        loop {
            *name_counter += 1;
            match renameat(from, name, self, format!(".{name_counter}")) {
                Err(Errno::EXIST | Errno::NOTEMPTY | Errno::NOTDIR) => {}
                Err(Errno::NOENT) => return Ok(()),
                moved => return Ok(moved?),
            }
        }
    }

    /// Unlinks a non-directory entry. Returns false if the entry is a directory.
    fn unlink(&self, name: &OsStr) -> io::Result<bool> {
        match unlinkat(self, name, AtFlags::empty()) {
            Err(Errno::ISDIR) => Ok(false),
            Ok(()) | Err(Errno::NOENT) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    /// Removes an empty directory. Returns false if the directory is not empty.
    fn rmdir(&self, name: &OsStr) -> io::Result<bool> {
        match unlinkat(self, name, AtFlags::REMOVEDIR) {
            Err(Errno::NOTEMPTY | Errno::EXIST) => Ok(false),
            Ok(()) | Err(Errno::NOENT) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }
}
