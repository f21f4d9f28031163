//! Directories that serve as persistent volumes.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use kube_node_host::safe_dir::SafeDir;

use super::manager::io;
use super::{VolumeGuard, local, trash};
use crate::{
    Error, Result,
    host::{blocking::blocking, files::create_kubelet_dir},
};

/// A node's directories that serve as persistent volumes, by name.
///
/// Containers write to these directories, so their contents are untrusted: removal never follows symlinks,
/// and a mount inside a volume is an error and is left intact. Both methods can be retried after a failure or
/// cancellation.
///
/// # Example
/// Volumes stay usable after a change of directory:
///
/// ```
/// use kube_node::VolumeFolders;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let scratch = tempfile::tempdir()?;
/// # let dir = scratch.path();
/// VolumeFolders::new(dir.join("old")).make("db").await?;
///
/// let folders = VolumeFolders::new(dir.join("new")).with_former_dirs([dir.join("old")]);
/// assert_eq!(folders.make("db").await?, dir.join("old/db"));
/// assert_eq!(folders.make("cache").await?, dir.join("new/cache"));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct VolumeFolders {
    dir: PathBuf,
    former_dirs: Vec<PathBuf>,
    pub(super) guard: Option<Arc<dyn VolumeGuard>>,
}

/// Has [`LocalVolumes`](crate::LocalVolumes) ask `guard` before it mounts or deletes a volume.
#[must_use]
pub fn with_volume_guard(folders: VolumeFolders, guard: Arc<dyn VolumeGuard>) -> VolumeFolders {
    VolumeFolders { guard: Some(guard), ..folders }
}

impl VolumeFolders {
    /// Keeps volumes in `dir`, which is created on demand with no access for other users of the host.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into(), former_dirs: Vec::new(), guard: None }
    }

    /// Also finds and removes the volumes in `dirs`, but creates none there. Any use of a name that exists in two
    /// directories fails with [`Error::Conflict`], because either copy may be the stale one.
    #[must_use]
    pub fn with_former_dirs(mut self, dirs: impl IntoIterator<Item = PathBuf>) -> Self {
        self.former_dirs.extend(dirs);
        self
    }

    /// Creates an empty, world-writable volume directory and returns its path. An existing directory is left
    /// unchanged.
    ///
    /// # Errors
    /// [`Error::Invalid`] if `name` is not a single path component or starts with a dot, and [`Error::Io`] on
    /// I/O failure.
    pub async fn make(&self, name: &str) -> Result<PathBuf> {
        let dir = self.dir.clone();
        let path = self.locate(name).await?;
        self.mark(name).await?;
        blocking(move || {
            create_kubelet_dir(&dir).map_err(io("create", &dir))?;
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
        let path = self.locate(name).await?;
        let mark = mark_path(&path);
        blocking(move || {
            SafeDir::remove_path(&path).map_err(io("remove", &path))?;
            SafeDir::remove_path(&mark).map_err(io("remove", &mark))
        })
        .await
    }

    /// Like [`remove`](Self::remove) for a name from an API object, which may be that of a user's directory.
    pub(super) async fn remove_if_volume(&self, name: &str) -> Result<()> {
        Self::check_is_volume(&self.locate(name).await?).await?;
        self.remove(name).await
    }

    pub(super) async fn check_is_volume(path: &Path) -> Result<()> {
        if Self::is_volume(path).await? {
            return Ok(());
        }
        Err(Error::Conflict(format!("{} was not created as a volume: delete it by hand", path.display())))
    }

    /// Fails if the guard keeps a volume from being deleted.
    pub(super) async fn release(&self, name: &str) -> Result<()> {
        let Some(guard) = self.guard.clone() else { return Ok(()) };
        let path = match self.locate(name).await {
            Err(Error::Invalid(_)) => return Ok(()),
            path => path?,
        };

        let name = name.to_owned();
        blocking(move || guard.release(&name, &path)).await
    }

    /// Marks a volume that is about to be created, with an empty file. An entry that exists already is not claimed.
    pub(super) async fn mark(&self, name: &str) -> Result<()> {
        if is_generated(name) {
            return Ok(());
        }
        let path = self.locate(name).await?;
        let dir = self.dir.clone();
        blocking(move || {
            if path.symlink_metadata().is_ok() {
                return Ok(());
            }
            create_kubelet_dir(&dir).map_err(io("create", &dir))?;
            Self::mark_as_volume(&path)
        })
        .await
    }

    /// Makes [`is_volume`](Self::is_volume) true of a path. Blocks.
    pub(super) fn mark_as_volume(path: &Path) -> Result<()> {
        if is_generated(&path.file_name().unwrap_or_default().to_string_lossy()) {
            return Ok(());
        }
        let mark = mark_path(path);
        std::fs::write(&mark, "").map_err(io("create", &mark))
    }

    /// Returns whether an entry was created here, or has a name that provisioners generate.
    pub(super) async fn is_volume(path: &Path) -> Result<bool> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let mark = mark_path(path);
        Ok(is_generated(&name) || blocking(move || Ok(mark.exists())).await?)
    }

    pub(super) fn dirs(&self) -> impl Iterator<Item = &PathBuf> {
        std::iter::once(&self.dir).chain(&self.former_dirs)
    }

    pub(super) fn path(&self, name: &str) -> Result<PathBuf> {
        let mut parts = Path::new(name).components();
        let is_single_component =
            matches!(parts.next(), Some(Component::Normal(part)) if part == name) && parts.next().is_none();
        // Names that start with a dot are reserved for volumes that are still being created.
        if !is_single_component || name.starts_with('.') || name == trash::RESERVED_NAME {
            return Err(Error::Invalid(format!("{name:?} is not a valid volume name")));
        }
        Ok(self.dir.join(name))
    }

    /// Returns the path of a volume in whichever directory has it, or else the path of a new one.
    pub(super) async fn locate(&self, name: &str) -> Result<PathBuf> {
        let new_path = self.path(name)?;
        if self.former_dirs.is_empty() {
            return Ok(new_path);
        }

        let candidates = self.dirs().map(|dir| dir.join(name)).collect();
        Ok(blocking(move || only_existing(candidates)).await?.unwrap_or(new_path))
    }
}

fn only_existing(candidates: Vec<PathBuf>) -> Result<Option<PathBuf>> {
    let mut found = None;
    for path in candidates {
        let Some(id) = file_id(&path)? else { continue };
        let (first, first_id) = found.get_or_insert_with(|| (path.clone(), id));

        if *first_id != id {
            let both = format!("{} and {}", first.display(), path.display());
            return Err(Error::Conflict(format!(
                "both {both} exist: rename or delete the copy that is not in use"
            )));
        }
    }
    Ok(found.map(|(path, _)| path))
}

fn mark_path(volume: &Path) -> PathBuf {
    // Neither a volume nor its temporary file starts with two dots.
    volume.with_file_name(format!("..{}", volume.file_name().unwrap_or_default().display()))
}

/// Returns the device and inode of an entry, if it exists. Two paths may lead to the same directory.
fn file_id(path: &Path) -> Result<Option<(u64, u64)>> {
    match path.metadata() {
        Ok(found) => Ok(Some((found.dev(), found.ino()))),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(io("look at", path)(error)),
    }
}

/// Returns whether a name has the form `PREFIX-UUID`.
fn is_generated(name: &str) -> bool {
    const UUID_GROUP_DIGITS: [usize; 5] = [8, 4, 4, 4, 12];

    // Match from the end, because the prefix may contain dashes.
    let mut groups = name.rsplit('-');
    for digits in UUID_GROUP_DIGITS.into_iter().rev() {
        let Some(group) = groups.next() else { return false };
        if group.len() != digits || !group.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return false;
        }
    }
    groups.next().is_some()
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
