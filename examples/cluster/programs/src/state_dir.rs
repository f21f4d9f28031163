//! The folder in which a program keeps its state: nobody else's to read, and one process's at a time.

use std::fs;
use std::fs::{DirBuilder, File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use rustix::process::Pid;

/// Entries that tell a state folder of this workspace's programs.
const OURS: [&str; 14] = [
    "backups",
    "lock",
    "pki",
    "store",
    "rocksdb",
    "kubelet",
    "pods",
    "images",
    "registries.yaml",
    "layers",
    "sandboxes",
    "network",
    "logs",
    "member",
];

/// The right to use a state folder, for as long as it lives.
#[derive(Debug)]
pub struct StateDir {
    _lock: File,
}

impl StateDir {
    /// Makes the folder, or takes an existing one, and keeps other processes out for as long as the value lives.
    ///
    /// # Errors
    /// As [`make_private`]; if another process uses it.
    pub fn open(dir: &Path) -> Result<Self, Failure> {
        make_private(dir)?;
        let lock = dir.join("lock");
        let file = File::options().create(true).truncate(false).write(true).open(&lock);
        let file = file.map_err(|error| format!("{}: {error}", lock.display()))?;
        match file.try_lock() {
            Ok(()) => Ok(Self { _lock: file }),
            Err(fs::TryLockError::WouldBlock) => {
                Err(format!("another process uses {}: stop it first", dir.display()).into())
            }
            Err(fs::TryLockError::Error(error)) => Err(format!("{}: {error}", lock.display()).into()),
        }
    }
}

/// Makes a folder that only this user can look into, or closes an existing one to others: it holds tokens, Secret values, and images'
/// programs that run as root for whoever starts them.
///
/// # Errors
/// If it can't be made, or if it is open to others and holds what is not a cluster's: closing it might lock somebody out.
pub fn make_private(dir: &Path) -> Result<(), Failure> {
    let failed = |error: std::io::Error| format!("{}: {error}", dir.display());
    if let Some(parent) = dir.parent() {
        fs::create_dir_all(parent).map_err(failed)?;
    }
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        made => return Ok(made.map_err(failed)?),
    }
    if fs::metadata(dir).map_err(failed)?.permissions().mode() & 0o077 == 0 {
        return Ok(());
    }
    let entries =
        fs::read_dir(dir).map_err(failed)?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let entries: Vec<_> = entries.collect();
    let ours = |name: &String| {
        OURS.contains(&name.as_str()) || name.ends_with(".kubeconfig") || name.ends_with(".log")
    };
    if entries.is_empty() || entries.iter().any(ours) {
        return Ok(fs::set_permissions(dir, Permissions::from_mode(0o700)).map_err(failed)?);
    }
    let (dir, other) = (dir.display(), entries.first().map_or("", String::as_str));
    Err(format!(
        "{dir} is accessible to other users and contains an unrelated file ({other}): use a dedicated directory, or chmod 700 this one"
    )
    .into())
}

/// The process that has the folder: it keeps the lock open.
#[doc(hidden)]
pub fn holder(dir: &Path) -> Option<Pid> {
    let lock = dir.canonicalize().ok()?.join("lock");
    let has = |process: &PathBuf| {
        let files = std::fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
        files.into_iter().any(|file| std::fs::read_link(file.path()).is_ok_and(|open| open == lock))
    };
    // Not `self`, which is one of them under another name.
    let is_process = |path: &PathBuf| {
        path.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.parse::<u32>().is_ok())
    };
    let mut processes =
        std::fs::read_dir("/proc").ok()?.flatten().map(|entry| entry.path()).filter(is_process);
    Pid::from_raw(processes.find(has)?.file_name()?.to_str()?.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(dir: &Path) -> u32 {
        fs::metadata(dir).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn others_see_nothing_also_in_a_folder_that_was_open() {
        let folder = tempfile::tempdir().unwrap();
        let (fresh, old) = (folder.path().join("a/b"), folder.path().join("old"));
        make_private(&fresh).unwrap();
        fs::create_dir_all(old.join("pki")).unwrap();
        fs::set_permissions(&old, Permissions::from_mode(0o755)).unwrap();
        make_private(&old).unwrap();
        assert_eq!((mode(&fresh), mode(&old)), (0o700, 0o700));
    }

    #[test]
    fn a_folder_of_other_things_is_not_closed() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("somebody's"), "").unwrap();
        fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).unwrap();
        let error = make_private(folder.path()).unwrap_err().to_string();
        assert!(error.contains("(somebody's)") && mode(folder.path()) == 0o755, "{error}");
        fs::set_permissions(folder.path(), Permissions::from_mode(0o700)).unwrap();
        make_private(folder.path()).unwrap();
    }

    #[test]
    fn whoever_has_the_folder_is_found() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(holder(dir.path()), None);
        let held = StateDir::open(dir.path()).unwrap();
        assert_eq!(holder(dir.path()), Some(rustix::process::getpid()));
        drop(held);
        assert_eq!(holder(dir.path()), None);
    }

    #[test]
    fn a_folder_is_one_processs() {
        let folder = tempfile::tempdir().unwrap();
        let first = StateDir::open(folder.path()).unwrap();
        assert!(StateDir::open(folder.path()).unwrap_err().to_string().contains("another process uses"));
        drop(first);
        StateDir::open(folder.path()).unwrap();
    }
}
