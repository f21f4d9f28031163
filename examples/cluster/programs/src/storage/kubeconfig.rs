//! Merges a cluster into a kubeconfig file, preserving its other entries.

use std::fs;
use std::fs::{DirBuilder, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, fchown, lchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api::pki::Identity;
use kube_api_pki::pki::{kubeconfig_yaml, merge_kubeconfig, renew_kubeconfig};
use kube_cluster_compose::Failure;
use serde_json::Value;

use crate::system::home::FileOwner;

const SERVER_NAME_FIELD: &str = "tls-server-name";
/// Linux follows as many symlinks in one path.
const MAX_SYMLINKS: usize = 40;
/// Writing a kubeconfig takes milliseconds, so a lock of this age was abandoned.
const STALE_LOCK_AGE: Duration = Duration::from_secs(60);
const LOCK_RETRIES: usize = 40;
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The reason why a kubeconfig cannot be edited.
#[derive(Debug, thiserror::Error)]
enum EditError {
    #[error("{}: not a regular file", path.display())]
    NotRegularFile { path: PathBuf },
    #[error("{}: {cause}", path.display())]
    Io { path: PathBuf, cause: std::io::Error },
    /// The change cannot be applied to the file's text.
    #[error("{}: {cause}; it was left as it is", path.display())]
    Rejected { path: PathBuf, cause: Failure },
    #[error("{} exists: another program is writing the kubeconfig", lock.display())]
    Locked { lock: PathBuf },
}

/// Adds the cluster at `server` to a kubeconfig, like `kubectl config`. Other entries, the file's owner and
/// symlinks are preserved, and `FILE.lock` excludes other writers. If root creates the file in a user's home,
/// the file and any new directories belong to that user.
///
/// # Errors
/// Fails if the file is not a kubeconfig, or if it needs other values and is locked or cannot be written. The file
/// is then unchanged.
pub fn add(path: &Path, server: &str, ca_pem: &str, identity: &Identity, user: &str) -> Result<(), Failure> {
    let merge = |existing: &str| merge_kubeconfig(existing, server, ca_pem, identity, user);
    let Err(error) = edit(path, |existing| Ok(Some(merge(existing)?))) else { return Ok(()) };

    // kubectl and `change_server_name` order the keys differently, which must not fail a start on a full disk.
    let existing = read(path)?;
    let is_current = merge(&existing).is_ok_and(|merged| has_same_values(&existing, &merged));
    if is_current { Ok(()) } else { Err(error) }
}

/// Updates the credentials that [`add`] wrote, and leaves the current context as it is.
pub fn renew(
    path: &Path,
    server: &str,
    ca_pem: &str,
    identity: &Identity,
    user: &str,
) -> Result<(), Failure> {
    edit(path, |existing| Ok(renew_kubeconfig(existing, server, ca_pem, identity, user)?))
}

/// Applies `change` to the `tls-server-name` of the kubeconfig cluster entry that has this CA.
pub fn change_server_name(
    path: &Path,
    ca_pem: &str,
    change: impl Fn(Option<&str>) -> Option<String>,
) -> Result<(), Failure> {
    edit(path, |existing| with_server_name(existing, ca_pem, &change))
}

/// Returns a kubeconfig's text with the changed `tls-server-name`, or `None` if no value changes.
fn with_server_name(
    text: &str,
    ca_pem: &str,
    change: &impl Fn(Option<&str>) -> Option<String>,
) -> Result<Option<String>, Failure> {
    // The document stays untyped, so that the user's other entries are written back with all their fields.
    let before: Value = kube_api_values::yaml::from_str(text)?;
    let mut config = before.clone();
    let Some(entries) = config.get_mut("clusters").and_then(Value::as_array_mut) else { return Ok(None) };

    let ca_data = Value::String(STANDARD.encode(ca_pem));
    for entry in entries {
        let Some(cluster) = entry.get_mut("cluster").and_then(Value::as_object_mut) else { continue };
        if cluster.get("certificate-authority-data") != Some(&ca_data) {
            continue;
        }

        match change(cluster.get(SERVER_NAME_FIELD).and_then(Value::as_str)) {
            Some(name) => cluster.insert(SERVER_NAME_FIELD.into(), name.into()),
            None => cluster.remove(SERVER_NAME_FIELD),
        };
    }

    if config == before {
        return Ok(None);
    }
    Ok(Some(kubeconfig_yaml(&config)?))
}

/// Returns a notice for the user if kubectl is not on `PATH`.
pub fn missing_kubectl_notice() -> Option<&'static str> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    if std::env::split_paths(&path).any(|dir| dir.join("kubectl").is_file()) {
        return None;
    }
    Some("kubectl is not on PATH; to install it, see https://kubernetes.io/docs/tasks/tools/")
}

/// Returns the indented lines that tell the user how to point kubectl to a kubeconfig.
pub fn export_hint(path: &Path) -> String {
    let notice = missing_kubectl_notice().map(|notice| format!("  # {notice}\n")).unwrap_or_default();
    format!("{notice}  export KUBECONFIG={}", crate::output::shell::quote(path))
}

/// Reads a kubeconfig that is to be edited. A missing file is empty.
pub fn read(path: &Path) -> Result<String, Failure> {
    // An edit would replace a device such as /dev/null.
    if path.exists() && !path.is_file() {
        return Err(EditError::NotRegularFile { path: path.to_owned() }.into());
    }

    match kube_shared_base::text::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        text => text.map_err(|error| file_error(path, error)),
    }
}

/// Replaces a kubeconfig's text as [`add`] does, unless `change` returns `None`.
pub fn edit(path: &Path, change: impl Fn(&str) -> Result<Option<String>, Failure>) -> Result<(), Failure> {
    let target = link_target(path);

    // An edit without effect must succeed on a full disk, where even the lock file cannot be created.
    if matches!(changed_text(&target, &change), Ok(None)) {
        return Ok(());
    }

    let owner = FileOwner::for_new_file(&target);
    create_parents(&target, owner).map_err(|error| file_error(path, error))?;

    // Another writer may have changed the file before the lock was taken, so it is read again.
    let _lock = KubeconfigLock::acquire(&target)?;
    let Some(text) = changed_text(&target, &change)? else { return Ok(()) };
    replace_as(&target, &text, owner).map_err(|error| file_error(path, error))
}

fn file_error(path: &Path, cause: std::io::Error) -> Failure {
    EditError::Io { path: path.to_owned(), cause }.into()
}

/// Returns the file's text after `change`, or `None` if it stays the same.
fn changed_text(
    path: &Path,
    change: &impl Fn(&str) -> Result<Option<String>, Failure>,
) -> Result<Option<String>, Failure> {
    let existing = read(path)?;
    let text = change(&existing).map_err(|cause| EditError::Rejected { path: path.to_owned(), cause })?;
    Ok(text.filter(|text| *text != existing))
}

/// Returns whether two YAML documents differ at most in their formatting.
fn has_same_values(left: &str, right: &str) -> bool {
    let Ok(left) = kube_api_values::yaml::from_str::<Value>(left) else { return false };
    let Ok(right) = kube_api_values::yaml::from_str::<Value>(right) else { return false };
    left == right
}

/// Follows symlinks, even to a missing file, so that the target is replaced instead of the link.
fn link_target(path: &Path) -> PathBuf {
    let mut path = path.to_owned();
    for _ in 1..MAX_SYMLINKS {
        let Some(dir) = path.parent() else { break };
        let Ok(target) = path.read_link() else { break };
        path = dir.join(target);
    }
    path
}

fn create_parents(path: &Path, owner: Option<FileOwner>) -> std::io::Result<()> {
    let missing: Vec<&Path> =
        path.ancestors().skip(1).take_while(|dir| !dir.is_empty() && !dir.exists()).collect();
    for dir in missing.into_iter().rev() {
        match DirBuilder::new().mode(0o700).create(dir) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => continue,
            created => created?,
        }
        if let Some(FileOwner { uid, gid }) = owner {
            lchown(dir, Some(uid), Some(gid))?;
        }
    }
    Ok(())
}

/// Atomically replaces a file, readable only by its owner. Even a power loss leaves either the old or the new
/// content. An unchanged file is not written.
pub fn replace(path: &Path, text: &str) -> std::io::Result<()> {
    if kube_shared_base::file::is_current(path, 0o600, text.as_bytes()) {
        return Ok(());
    }
    replace_as(path, text, None)
}

/// Atomically replaces a file. `owner` applies only to a new file: an existing file keeps its owner, so that
/// sudo does not lock the user out.
fn replace_as(path: &Path, text: &str, owner: Option<FileOwner>) -> std::io::Result<()> {
    let owner = fs::metadata(path).ok().as_ref().map(FileOwner::from_metadata).or(owner);
    kube_shared_base::file::replace_with(path, 0o600, |file| {
        if let Some(FileOwner { uid, gid }) = owner {
            // A user cannot give a file to a foreign group, which the mode excludes anyway.
            fchown(&*file, Some(uid), Some(gid)).or_else(|_| fchown(&*file, Some(uid), None))?;
        }
        file.write_all(text.as_bytes())
    })
}

/// The `FILE.lock` lock file that client-go uses for kubeconfig writes.
struct KubeconfigLock(PathBuf);

impl KubeconfigLock {
    fn acquire(path: &Path) -> Result<Self, Failure> {
        let lock = path.with_added_extension("lock");
        if fs::metadata(&lock).and_then(|lock| lock.modified()).is_ok_and(is_stale) {
            tracing::warn!(lock = %lock.display(), "removing a stale kubeconfig lock");
            // A lock that stays is reported below.
            let _ = fs::remove_file(&lock);
        }

        match create_when_absent(&lock) {
            Ok(_) => Ok(Self(lock)),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(EditError::Locked { lock }.into()),
            Err(error) => Err(file_error(&lock, error)),
        }
    }
}

/// Waits briefly for another writer, such as a cluster that is being created at the same time.
#[expect(clippy::disallowed_methods, reason = "it waits for another process, in synchronous code")]
fn create_when_absent(lock: &Path) -> std::io::Result<File> {
    for _ in 0..LOCK_RETRIES {
        match File::create_new(lock) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => std::thread::sleep(LOCK_RETRY_INTERVAL),
            created => return created,
        }
    }
    File::create_new(lock)
}

fn is_stale(modified: SystemTime) -> bool {
    let now = SystemTime::from(jiff::Timestamp::now());
    now.duration_since(modified).is_ok_and(|age| age > STALE_LOCK_AGE)
}

impl Drop for KubeconfigLock {
    fn drop(&mut self) {
        // A lock that is left behind becomes stale, and a later edit removes it.
        let _ = fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add_to(path: &Path) -> Result<(), Failure> {
        let identity = Identity { cert_pem: "cert".into(), key_pem: "key".into() };
        add(path, "https://127.0.0.1:6443", "ca", &identity, "admin")
    }

    #[test]
    fn security_kubeconfig_merge_keeps_other_clusters_and_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("config");
        let link = dir.path().join("link");
        let other =
            "apiVersion: v1\nkind: Config\nclusters: [{name: work, cluster: {server: https://work}}]\n";
        fs::write(&file, other).unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        add_to(&link).unwrap();
        add_to(&link).unwrap();
        let text = fs::read_to_string(&file).unwrap();
        assert!(
            text.contains("https://work") && text.matches("https://127.0.0.1:6443").count() == 1,
            "{text}"
        );
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "nothing is left behind");
    }

    #[test]
    fn unwritable_kubeconfig_is_accepted_only_with_current_values() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("config");
        add_to(&file).unwrap();
        change_server_name(&file, "ca", |_| Some("restored".into())).unwrap();
        let text = fs::read_to_string(&file).unwrap();

        // A lock that cannot be removed fails every write, even for root.
        fs::create_dir(dir.path().join("config.lock")).unwrap();
        add_to(&file).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), text);

        fs::write(&file, text.replace(":6443", ":7443")).unwrap();
        add_to(&file).unwrap_err();
    }

    #[test]
    fn kubeconfig_merge_rejects_non_kubeconfig_or_locked_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("notes");
        for text in ["buy milk", "kind: Cluster\nnodes: []\n", "node-name: one\n"] {
            fs::write(&file, text).unwrap();
            assert!(add_to(&file).unwrap_err().to_string().contains("not a kubeconfig"));
            assert_eq!(fs::read_to_string(&file).unwrap(), text);
        }
        fs::write(dir.path().join("new.lock"), "").unwrap();
        assert!(add_to(&dir.path().join("new")).unwrap_err().to_string().contains("another program"));
    }
}
