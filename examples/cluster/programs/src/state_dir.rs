//! A component's state directory, private to its owner and locked by one process at a time.

use std::collections::BTreeMap;
use std::fs;
use std::fs::{DirBuilder, File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use parking_lot::Mutex;
use rustix::process::Pid;

/// Entries that identify a state directory created by this workspace's binaries.
const STATE_ENTRIES: [&str; 15] = [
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

/// Entries that a user or the filesystem may put in a new state directory. They neither block its use nor
/// identify it as a state directory.
const PREPARED_ENTRIES: [&str; 8] =
    ["addons", "manifests", "lost+found", ".snapshot", ".snapshots", ".zfs", ".keep", ".gitkeep"];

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
    /// Creates or opens the state directory and locks it against other processes.
    ///
    /// # Errors
    /// Fails if [`make_private`] fails or another process holds the lock.
    pub fn open(dir: &Path) -> Result<Self, Failure> {
        make_private(dir)?;
        let lock = dir.join("lock");
        if let Some(held) = &mut *HELD_UNTIL_EXIT.lock() {
            held.remove(&lock);
        }
        let file = File::options().create(true).truncate(false).write(true).open(&lock);
        let file = file.map_err(|error| format!("{}: {error}", lock.display()))?;
        match file.try_lock() {
            Ok(()) => Ok(Self { path: lock, file }),
            Err(fs::TryLockError::WouldBlock) => {
                Err(format!("another process uses {}: stop it first", dir.display()).into())
            }
            Err(fs::TryLockError::Error(error)) => Err(format!("{}: {error}", lock.display()).into()),
        }
    }

    /// In a process that exits when its role ends, keeps other processes out until then. A role's last tasks end,
    /// and its store closes, only when the tokio runtime shuts down. This process can open the directory again.
    #[doc(hidden)]
    #[must_use]
    pub fn hold_until_exit(self) -> Self {
        if let (Some(held), Ok(duplicate)) = (&mut *HELD_UNTIL_EXIT.lock(), self.file.try_clone()) {
            held.insert(self.path.clone(), duplicate);
        }
        self
    }
}

/// Creates a directory with mode 0700, or restricts an existing one. It holds tokens, Secret values, and
/// setuid-root binaries from images.
///
/// # Errors
/// Fails if the directory cannot be created, or if other users can access it and it holds unrelated files,
/// because restricting it could lock them out.
pub fn make_private(dir: &Path) -> Result<(), Failure> {
    let failed = |error: std::io::Error| format!("{}: {error}", dir.display());
    if let Some(parent) = dir.parent() {
        fs::create_dir_all(parent).map_err(failed)?;
    }
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        result => return Ok(result.map_err(failed)?),
    }
    check(dir)?;
    if is_accessible_to_others(&fs::metadata(dir).map_err(failed)?) {
        fs::set_permissions(dir, Permissions::from_mode(0o700)).map_err(failed)?;
    }
    Ok(())
}

/// Runs the checks of [`make_private`] without changing anything.
#[doc(hidden)]
pub fn check(dir: &Path) -> Result<(), Failure> {
    let failed = |error: std::io::Error| format!("{}: {error}", dir.display());
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(failed)?,
    };
    let names =
        Vec::from_iter(entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()));
    let is_state_entry = |name: &String| {
        STATE_ENTRIES.contains(&name.as_str()) || name.ends_with(".kubeconfig") || name.ends_with(".log")
    };
    if !is_accessible_to_others(&fs::metadata(dir).map_err(failed)?) || names.iter().any(is_state_entry) {
        return Ok(());
    }
    let Some(other) = names.iter().find(|name| !is_prepared(name)) else { return Ok(()) };
    Err(format!(
        "{} is accessible to other users and contains an unrelated file ({other}): use a dedicated directory, or chmod 700 this one",
        dir.display()
    )
    .into())
}

fn is_accessible_to_others(dir: &fs::Metadata) -> bool {
    dir.permissions().mode() & 0o077 != 0
}

/// Whether an entry may exist in a new state directory, including editor backup and swap files of the config files.
fn is_prepared(name: &str) -> bool {
    let name = name.to_lowercase();
    let files = ["config.yaml", "config.yml", "registries.yaml", "registries.yml"];
    PREPARED_ENTRIES.contains(&name.as_str())
        || files.iter().any(|file| name.trim_start_matches(['.', '#']).starts_with(file))
}

/// Returns the process that holds the state directory, found by its open lock file.
#[doc(hidden)]
pub fn holder(dir: &Path) -> Option<Pid> {
    let lock = dir.canonicalize().ok()?.join("lock");
    let has_lock_open = |process: &PathBuf| {
        let files = std::fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
        files.into_iter().any(|file| std::fs::read_link(file.path()).is_ok_and(|open| open == lock))
    };
    // Skips `/proc/self`, which is an alias for a numbered entry.
    let is_process = |path: &PathBuf| {
        path.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.parse::<u32>().is_ok())
    };
    let mut processes =
        std::fs::read_dir("/proc").ok()?.flatten().map(|entry| entry.path()).filter(is_process);
    Pid::from_raw(processes.find(has_lock_open)?.file_name()?.to_str()?.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(dir: &Path) -> u32 {
        fs::metadata(dir).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn make_private_restricts_new_and_existing_state_dirs() {
        let temp_dir = tempfile::tempdir().unwrap();
        let (fresh, old) = (temp_dir.path().join("a/b"), temp_dir.path().join("old"));
        make_private(&fresh).unwrap();
        fs::create_dir_all(old.join("pki")).unwrap();
        fs::set_permissions(&old, Permissions::from_mode(0o755)).unwrap();
        make_private(&old).unwrap();
        assert_eq!((mode(&fresh), mode(&old)), (0o700, 0o700));
    }

    #[test]
    fn make_private_rejects_shared_dir_with_unrelated_files() {
        let temp_dir = tempfile::tempdir().unwrap();
        fs::write(temp_dir.path().join("somebody's"), "").unwrap();
        fs::set_permissions(temp_dir.path(), Permissions::from_mode(0o755)).unwrap();
        let error = make_private(temp_dir.path()).unwrap_err().to_string();
        assert!(error.contains("(somebody's)") && mode(temp_dir.path()) == 0o755, "{error}");
        fs::set_permissions(temp_dir.path(), Permissions::from_mode(0o700)).unwrap();
        make_private(temp_dir.path()).unwrap();
    }

    #[test]
    fn make_private_accepts_new_dir_with_only_config_files() {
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
