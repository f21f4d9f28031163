//! A program's state directory: private to its owner, and used by one process at a time.

use std::fs;
use std::fs::{DirBuilder, File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use rustix::process::Pid;

/// Entries that tell a state folder of this workspace's programs.
const OURS: [&str; 15] = [
    "backups",
    "config.yaml",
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

/// Entries that a user or a file system may put into a new state directory. They are no evidence against other entries.
const PREPARED: [&str; 8] =
    ["addons", "manifests", "lost+found", ".snapshot", ".snapshots", ".zfs", ".keep", ".gitkeep"];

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
    check(dir)?;
    if is_open(&fs::metadata(dir).map_err(failed)?) {
        fs::set_permissions(dir, Permissions::from_mode(0o700)).map_err(failed)?;
    }
    Ok(())
}

/// Refuses what [`make_private`] would, and changes nothing.
#[doc(hidden)]
pub fn check(dir: &Path) -> Result<(), Failure> {
    let failed = |error: std::io::Error| format!("{}: {error}", dir.display());
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(failed)?,
    };
    let names =
        Vec::from_iter(entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()));
    let is_ours = |name: &String| {
        OURS.contains(&name.as_str()) || name.ends_with(".kubeconfig") || name.ends_with(".log")
    };
    if !is_open(&fs::metadata(dir).map_err(failed)?) || names.iter().any(is_ours) {
        return Ok(());
    }
    let Some(other) = names.iter().find(|name| !is_prepared(name)) else { return Ok(()) };
    Err(format!(
        "{} is accessible to other users and contains an unrelated file ({other}): use a dedicated directory, or chmod 700 this one",
        dir.display()
    )
    .into())
}

fn is_open(dir: &fs::Metadata) -> bool {
    dir.permissions().mode() & 0o077 != 0
}

/// Editors' backups and swap files have the file's name within theirs.
fn is_prepared(name: &str) -> bool {
    let name = name.to_lowercase();
    let files = ["config.yaml", "config.yml", "registries.yaml", "registries.yml"];
    PREPARED.contains(&name.as_str())
        || files.iter().any(|file| name.trim_start_matches(['.', '#']).starts_with(file))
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
    fn prepared_directory_is_accepted_and_closed() {
        for (names, is_accepted) in [
            ("config.yaml audit-policy.yaml", true),
            ("addons manifests lost+found", true),
            ("config.yaml~ .config.yaml.swp #config.yaml# registries.yaml.bak", true),
            ("lost+found photos", false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            names.split(' ').for_each(|name| fs::write(dir.path().join(name), "").unwrap());
            fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
            assert_eq!((check(dir.path()).is_ok(), mode(dir.path())), (is_accepted, 0o755), "{names}");
            match make_private(dir.path()) {
                Ok(()) => assert!(is_accepted && mode(dir.path()) == 0o700, "{names}"),
                Err(error) => assert!(!is_accepted && error.to_string().contains("(photos)"), "{error}"),
            }
        }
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
