//! Directories that serve as persistent volumes, all inside one directory owned by the kubelet.

use std::path::{Component, Path, PathBuf};

use kube_node_host::safe_dir::SafeDir;

use super::manager::io;
use super::{blocking, dirs, local};
use crate::{Error, Result};

/// A node's directories that serve as persistent volumes, by name.
///
/// Containers write to these directories, so their contents are untrusted: removal never follows symlinks,
/// and a mount inside a volume is an error and is left intact. Both methods can be retried after a failure or
/// cancellation.
#[derive(Debug, Clone)]
pub struct VolumeFolders {
    dir: PathBuf,
}

impl VolumeFolders {
    /// Keeps volumes in `dir`, which is created on demand with no access for other users of the host.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    /// Creates an empty, world-writable volume directory and returns its path. An existing directory is left
    /// unchanged.
    ///
    /// # Errors
    /// [`Error::Invalid`] if `name` is not a single path component or starts with a dot, and [`Error::Io`] on
    /// I/O failure.
    pub async fn make(&self, name: &str) -> Result<PathBuf> {
        let dir = self.dir.clone();
        let path = self.path(name)?;
        self.record(name).await?;
        blocking(move || {
            dirs::make(&dir).map_err(io("create", &dir))?;
            local::create_volume_dir(&path, None)?;
            Ok(path)
        })
        .await
    }

    /// Removes a volume directory and its contents. Succeeds if it does not exist.
    ///
    /// # Errors
    /// [`Error::Invalid`] if `name` is not a single path component or starts with a dot, and [`Error::Io`] on
    /// I/O failure or if something is mounted inside the volume.
    pub async fn remove(&self, name: &str) -> Result<()> {
        let path = self.path(name)?;
        let record = self.record_path(name);
        blocking(move || {
            SafeDir::remove_path(&path).map_err(io("remove", &path))?;
            SafeDir::remove_path(&record).map_err(io("remove", &record))
        })
        .await
    }

    /// Like [`remove`](Self::remove) for a name from an API object, which may be that of a user's directory.
    pub(super) async fn remove_if_volume(&self, name: &str) -> Result<()> {
        let path = self.path(name)?;
        if !self.is_volume(name).await? {
            let message = format!("{} was not created as a volume: delete it by hand", path.display());
            return Err(Error::Conflict(message));
        }

        self.remove(name).await
    }

    /// Records a volume that is about to be created, with an empty file. An entry that exists already is not claimed.
    pub(super) async fn record(&self, name: &str) -> Result<()> {
        if is_generated(name) {
            return Ok(());
        }
        let path = self.path(name)?;
        let dir = self.dir.clone();
        let record = self.record_path(name);
        blocking(move || match path.symlink_metadata() {
            Ok(_) => Ok(()),
            Err(_) => {
                dirs::make(&dir).and_then(|()| std::fs::write(&record, "")).map_err(io("create", &record))
            }
        })
        .await
    }

    /// Returns whether an entry was created here, or has a name that provisioners generate.
    pub(super) async fn is_volume(&self, name: &str) -> Result<bool> {
        let record = self.record_path(name);
        Ok(is_generated(name) || blocking(move || Ok(record.exists())).await?)
    }

    fn record_path(&self, name: &str) -> PathBuf {
        // Neither a volume nor its temporary file starts with two dots.
        self.dir.join(format!("..{name}"))
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn path(&self, name: &str) -> Result<PathBuf> {
        let mut parts = Path::new(name).components();
        let is_single_component =
            matches!(parts.next(), Some(Component::Normal(part)) if part == name) && parts.next().is_none();
        // Names that start with a dot are reserved for volumes that are still being created.
        match is_single_component && !name.starts_with('.') {
            true => Ok(self.dir.join(name)),
            false => Err(Error::Invalid(format!("{name:?} is not a valid volume name"))),
        }
    }
}

/// Returns whether a name has the form `PREFIX-UUID`.
fn is_generated(name: &str) -> bool {
    let mut groups = name.rsplit('-');
    let is_hex = |group: &str| group.bytes().all(|byte| byte.is_ascii_hexdigit());
    let mut is_next = |digits| groups.next().is_some_and(|group| group.len() == digits && is_hex(group));
    [12, 4, 4, 4, 8].into_iter().all(&mut is_next) && groups.next().is_some()
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        os::unix::fs::{PermissionsExt, symlink},
    };

    use super::*;

    #[tokio::test]
    async fn volume_dir_removal_does_not_follow_symlinks() {
        let root = tempfile::tempdir().unwrap();
        let volume_dirs = VolumeFolders::new(root.path().join("volumes"));
        let outside = root.path().join("outside");
        fs::create_dir(&outside).unwrap();
        fs::write(outside.join("file"), "secret").unwrap();
        let created = volume_dirs.make("pvc-1").await.unwrap();
        assert_eq!(fs::metadata(&created).unwrap().permissions().mode() & 0o777, 0o777);
        symlink(&outside, created.join("link")).unwrap();
        fs::create_dir_all(created.join("a/b")).unwrap();
        symlink("../../../outside", created.join("a/b/link")).unwrap();
        assert_eq!(volume_dirs.make("pvc-1").await.unwrap(), created);
        assert!(created.join("a/b").exists(), "a folder that is there stays as it is");
        volume_dirs.remove("pvc-1").await.unwrap();
        volume_dirs.remove("pvc-1").await.expect("it is gone already");
        assert!(!created.exists());
        assert_eq!(fs::read_to_string(outside.join("file")).unwrap(), "secret");
    }

    #[tokio::test]
    async fn volume_dir_rejects_invalid_names() {
        let volume_dirs = VolumeFolders::new("/no/such/folder");
        for name in ["", ".", "..", "../x", "a/b", "/", "/etc", ".x", "a/"] {
            volume_dirs.make(name).await.unwrap_err();
            volume_dirs.remove(name).await.unwrap_err();
        }
        volume_dirs.remove("a").await.expect("there is nothing");
    }

    #[tokio::test]
    async fn volume_dir_removal_keeps_foreign_directory() {
        let root = tempfile::tempdir().unwrap();
        let volume_dirs = VolumeFolders::new(root.path());
        for (name, is_volume) in [("photos", false), ("pvc-0f8fad5b-d9cb-469f-a165-70867728950e", true)] {
            fs::create_dir(root.path().join(name)).unwrap();
            let path = volume_dirs.make(name).await.unwrap();
            assert_eq!(volume_dirs.remove_if_volume(name).await.is_ok(), is_volume, "{name}");
            assert_eq!(path.exists(), !is_volume, "{name}");
        }
    }
}
