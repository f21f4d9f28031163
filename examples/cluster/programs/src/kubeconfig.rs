//! Puts a cluster into a kubeconfig file, beside those that it holds.

use std::fs;
use std::fs::{DirBuilder, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, fchown, lchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api::pki::{Identity, merge_kubeconfig, renew_kubeconfig};
use kube_cluster_compose::Failure;
use serde_json::Value;

use crate::home::Owner;

/// Writes the cluster at `server` into the file, as `kubectl config` would: the rest of it stays, as do its owner and a link to it; other
/// programs that keep to `FILE.lock` are kept out. A new file that root makes in a user's home belongs to that user, as do the
/// directories made for it.
///
/// # Errors
/// If the file holds something else, is locked, or can't be written; then it is as before.
pub fn add(path: &Path, server: &str, ca_pem: &str, identity: &Identity, user: &str) -> Result<(), Failure> {
    edit(path, |existing| Ok(Some(merge_kubeconfig(existing, server, ca_pem, identity, user)?)))
}

/// Updates the credentials that [`add`] wrote, and leaves the current context as it is.
#[doc(hidden)]
pub fn renew(
    path: &Path,
    server: &str,
    ca_pem: &str,
    identity: &Identity,
    user: &str,
) -> Result<(), Failure> {
    edit(path, |existing| Ok(renew_kubeconfig(existing, server, ca_pem, identity, user)?))
}

/// Sets `tls-server-name` of the cluster with this CA to what `change` makes of it.
#[doc(hidden)]
pub fn change_server_name(
    path: &Path,
    ca_pem: &str,
    change: impl Fn(Option<&str>) -> Option<String>,
) -> Result<(), Failure> {
    const FIELD: &str = "tls-server-name";
    edit(path, |existing| {
        let before: Value = kube_api_compat::yaml::from_str(existing)?;
        let mut config = before.clone();
        let entries = config.get_mut("clusters").and_then(Value::as_array_mut).into_iter().flatten();
        for cluster in entries.filter_map(|entry| entry.get_mut("cluster")?.as_object_mut()) {
            if cluster.get("certificate-authority-data").is_some_and(|ca| *ca == STANDARD.encode(ca_pem)) {
                match change(cluster.get(FIELD).and_then(Value::as_str)) {
                    Some(name) => cluster.insert(FIELD.into(), name.into()),
                    None => cluster.remove(FIELD),
                };
            }
        }
        Ok((config != before).then(|| serde_saphyr::to_string(&config)).transpose()?)
    })
}

fn edit(path: &Path, change: impl Fn(&str) -> Result<Option<String>, Failure>) -> Result<(), Failure> {
    let failed = |error: &dyn std::fmt::Display| Failure::from(format!("{}: {error}", path.display()));
    // A file that is a link stays one.
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let owner = Owner::of_new_file(&path);
    create_parents(&path, owner).map_err(|error| failed(&error))?;
    let _lock = Lock::take(&path)?;
    let existing = match kube_api_compat::text::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        text => text.map_err(|error| failed(&error))?,
    };
    let text =
        change(&existing).map_err(|error| format!("{}: {error}; it was left as it is", path.display()))?;
    let Some(text) = text.filter(|text| *text != existing) else { return Ok(()) };
    replace_as(&path, &text, owner).map_err(|error| failed(&error))
}

fn create_parents(path: &Path, owner: Option<Owner>) -> std::io::Result<()> {
    let missing = path.ancestors().skip(1).take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists());
    for dir in Vec::from_iter(missing).into_iter().rev() {
        DirBuilder::new().mode(0o700).create(dir)?;
        if let Some(Owner { uid, gid }) = owner {
            lchown(dir, Some(uid), Some(gid))?;
        }
    }
    Ok(())
}

/// Writes a file that only its owner reads. There is the old one or the new one at any time, also after a power cut.
#[doc(hidden)]
pub fn replace(path: &Path, text: &str) -> std::io::Result<()> {
    replace_as(path, text, None)
}

/// `owner` is for a new file. An existing one keeps its own: with sudo it would become root's, and its user would be locked out.
fn replace_as(path: &Path, text: &str, owner: Option<Owner>) -> std::io::Result<()> {
    let fresh = beside(path, ".new");
    let _ = fs::remove_file(&fresh);
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&fresh)?;
    if let Some(Owner { uid, gid }) = fs::metadata(path).ok().as_ref().map(Owner::of).or(owner) {
        fchown(&file, Some(uid), Some(gid))?;
    }
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(fresh, path)
}

fn beside(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(ending);
    name.into()
}

/// The file by which client-go's programs keep each other out.
struct Lock(PathBuf);

impl Lock {
    fn take(path: &Path) -> Result<Self, Failure> {
        let lock = beside(path, ".lock");
        if fs::metadata(&lock).and_then(|lock| lock.modified()).is_ok_and(is_stale) {
            tracing::warn!(lock = %lock.display(), "removing a stale kubeconfig lock");
            let _ = fs::remove_file(&lock);
        }
        match File::options().write(true).create_new(true).open(&lock) {
            Ok(_) => Ok(Self(lock)),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                Err(format!("{} exists: another program is writing the kubeconfig", lock.display()).into())
            }
            Err(error) => Err(format!("{}: {error}", lock.display()).into()),
        }
    }
}

/// Whoever writes a kubeconfig is done in milliseconds.
fn is_stale(made: SystemTime) -> bool {
    let now = SystemTime::from(jiff::Timestamp::now());
    now.duration_since(made).is_ok_and(|age| age > Duration::from_secs(60))
}

impl Drop for Lock {
    fn drop(&mut self) {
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
    fn security_47_other_clusters_and_the_link_stay() {
        let folder = tempfile::tempdir().unwrap();
        let (file, link) = (folder.path().join("config"), folder.path().join("link"));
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
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2, "nothing is left behind");
    }

    #[test]
    fn what_is_no_kubeconfig_stays_as_it_is() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("notes");
        fs::write(&file, "buy milk").unwrap();
        assert!(add_to(&file).unwrap_err().to_string().contains("not a kubeconfig"));
        assert_eq!(fs::read_to_string(&file).unwrap(), "buy milk");
        fs::write(folder.path().join("new.lock"), "").unwrap();
        assert!(add_to(&folder.path().join("new")).unwrap_err().to_string().contains("another program"));
    }
}
