//! The lock that keeps other processes out of a directory.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use parking_lot::Mutex;
use rustix::process::Pid;

use crate::failure::{ErrorKind, about};

/// Duplicates of the locks that [`StateDir::hold_until_exit`] keeps, by the lock file's path. `None` in a process that
/// may go on after its role has ended.
static HELD_UNTIL_EXIT: Mutex<Option<BTreeMap<PathBuf, File>>> = Mutex::new(None);

/// Makes [`StateDir::hold_until_exit`] take effect. Only for a process that exits when its role ends.
pub(crate) fn enable_hold_until_exit() {
    HELD_UNTIL_EXIT.lock().get_or_insert_default();
}

/// An exclusive lock on a state directory, released on drop.
#[derive(Debug)]
pub struct StateDir {
    path: PathBuf,
    file: File,
}

impl StateDir {
    /// Locks an existing directory, and leaves its mode as it is.
    pub fn lock(dir: &Path) -> Result<Self, Failure> {
        let lock = dir.join("lock");
        if let Some(held) = &mut *HELD_UNTIL_EXIT.lock() {
            held.remove(&lock);
        }
        let file = File::options().create(true).truncate(false).write(true).open(&lock);
        let file = file.map_err(|error| about(lock.display(), &error))?;
        match file.try_lock() {
            Ok(()) => Ok(Self { path: lock, file }),
            Err(fs::TryLockError::WouldBlock) => {
                Err(ErrorKind::DataDirInUse.because(in_use_message(dir.display())))
            }
            Err(fs::TryLockError::Error(error)) => Err(format!("{}: {error}", lock.display()).into()),
        }
    }

    /// Releases the lock at once, even if a forked child has not yet closed its copy of the file.
    pub fn unlock(self) {
        let _closed_anyway = self.file.unlock();
    }

    /// In a process that exits when its role ends, keeps other processes out until then. A role's last tasks end,
    /// and its store closes, only when the tokio runtime shuts down. This process can open the directory again.
    #[must_use]
    pub fn hold_until_exit(self) -> Self {
        if let Some(held) = &mut *HELD_UNTIL_EXIT.lock()
            && let Ok(duplicate) = self.file.try_clone()
        {
            held.insert(self.path.clone(), duplicate);
        }
        self
    }
}

/// Returns the text that refuses a locked directory.
pub fn in_use_message(dir: impl Display) -> String {
    format!("another process uses {dir}: stop it first")
}

/// Returns the process that holds the state directory, found by its open lock file.
pub fn holder(dir: &Path) -> Option<Pid> {
    let lock = dir.canonicalize().ok()?.join("lock");

    for entry in fs::read_dir("/proc").ok()?.flatten() {
        // Skips `/proc/self`, which is an alias for a numbered entry.
        let Ok(pid) = entry.file_name().to_string_lossy().parse::<i32>() else { continue };
        let process = entry.path();
        if has_open(&process, &lock) && !is_other_file_for(&process, &lock) {
            return Pid::from_raw(pid);
        }
    }
    None
}

/// Whether a process, given by its directory in `/proc`, has a file open at `path`.
fn has_open(process: &Path, path: &Path) -> bool {
    // The process may have exited, or belong to another user.
    let Ok(descriptors) = fs::read_dir(process.join("fd")) else { return false };
    descriptors.flatten().any(|descriptor| fs::read_link(descriptor.path()).is_ok_and(|open| open == path))
}

/// Whether `path` is another file for a process, given by its directory in `/proc`, than for this one. Each node of
/// a named cluster has its own `/var/lib/kube`.
pub fn is_other_file_for(process: &Path, path: &Path) -> bool {
    let inode = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    let theirs = inode(&process.join("root").join(path.trim_prefix("/")));
    theirs.is_some() && theirs != inode(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_dir_holder_returns_locking_process() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(holder(dir.path()), None);
        let held = StateDir::open(dir.path()).unwrap();
        assert_eq!(holder(dir.path()), Some(rustix::process::getpid()));
        drop(held);
        assert_eq!(holder(dir.path()), None);
    }

    #[test]
    fn lock_held_until_exit_excludes_only_other_processes() {
        let dir = tempfile::tempdir().unwrap();
        enable_hold_until_exit();
        drop(StateDir::open(dir.path()).unwrap().hold_until_exit());
        assert!(File::open(dir.path().join("lock")).unwrap().try_lock().is_err());
        StateDir::open(dir.path()).unwrap();
    }

    #[test]
    fn state_dir_lock_is_exclusive() {
        let temp_dir = tempfile::tempdir().unwrap();
        let first = StateDir::open(temp_dir.path()).unwrap();
        assert!(StateDir::open(temp_dir.path()).unwrap_err().to_string().contains("another process uses"));
        drop(first);
        StateDir::open(temp_dir.path()).unwrap();
    }
}
