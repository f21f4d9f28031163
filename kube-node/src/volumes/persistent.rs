//! Folders that are persistent volumes, beside each other in one that is the kubelet's.

use std::{
    ffi::OsStr,
    io::ErrorKind,
    path::{Component, Path, PathBuf},
};

use kube_node_host::folder::Folder;

use super::manager::io;
use super::{blocking, dirs, local};
use crate::{Error, Result};

/// Folders of a node that serve as persistent volumes, by name.
///
/// Containers write into them, so that nothing in there is believed: a folder is removed without following a link, and what somebody has mounted in
/// it is an error and stays. Both methods may be called again after they have failed or were given up.
#[derive(Debug, Clone)]
pub struct VolumeFolders {
    dir: PathBuf,
}

impl VolumeFolders {
    /// Folders in `dir`, which is made when it is needed, closed to other users of the machine.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    /// Makes an empty folder that every user of a container may write to, or finds it as it is; answers where it is.
    ///
    /// # Errors
    /// [`Error::Invalid`] when the name is more than one; [`Error::Io`].
    pub async fn make(&self, name: &str) -> Result<PathBuf> {
        let (dir, path) = (self.dir.clone(), self.path(name)?);
        blocking(move || {
            dirs::make(&dir).map_err(io("create", &dir))?;
            local::make(&path, None)?;
            Ok(path)
        })
        .await
    }

    /// Removes a folder with everything in it; that there is none is fine.
    ///
    /// # Errors
    /// [`Error::Invalid`] when the name is more than one; [`Error::Io`] also when something is mounted in it.
    pub async fn remove(&self, name: &str) -> Result<()> {
        let (dir, path, name) = (self.dir.clone(), self.path(name)?, name.to_owned());
        blocking(move || match Folder::open(&dir).and_then(|dir| dir.remove(OsStr::new(&name))) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(io("remove", &path)(error)),
            _ => Ok(()),
        })
        .await
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn path(&self, name: &str) -> Result<PathBuf> {
        let mut parts = Path::new(name).components();
        let is_one =
            matches!(parts.next(), Some(Component::Normal(part)) if part == name) && parts.next().is_none();
        // Names with a dot in front are those of unfinished folders.
        match is_one && !name.starts_with('.') {
            true => Ok(self.dir.join(name)),
            false => Err(Error::Invalid(format!("{name:?} is not a valid volume name"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        os::unix::fs::{PermissionsExt, symlink},
    };

    use super::*;

    #[tokio::test]
    async fn what_containers_leave_leads_nowhere() {
        let root = tempfile::tempdir().unwrap();
        let folders = VolumeFolders::new(root.path().join("volumes"));
        let outside = root.path().join("outside");
        fs::create_dir(&outside).unwrap();
        fs::write(outside.join("file"), "secret").unwrap();
        let made = folders.make("pvc-1").await.unwrap();
        assert_eq!(fs::metadata(&made).unwrap().permissions().mode() & 0o777, 0o777);
        symlink(&outside, made.join("link")).unwrap();
        fs::create_dir_all(made.join("a/b")).unwrap();
        symlink("../../../outside", made.join("a/b/link")).unwrap();
        assert_eq!(folders.make("pvc-1").await.unwrap(), made);
        assert!(made.join("a/b").exists(), "a folder that is there stays as it is");
        folders.remove("pvc-1").await.unwrap();
        folders.remove("pvc-1").await.expect("it is gone already");
        assert!(!made.exists());
        assert_eq!(fs::read_to_string(outside.join("file")).unwrap(), "secret");
    }

    #[tokio::test]
    async fn only_names_are_names() {
        let folders = VolumeFolders::new("/no/such/folder");
        for name in ["", ".", "..", "../x", "a/b", "/", "/etc", ".x", "a/"] {
            folders.make(name).await.unwrap_err();
            folders.remove(name).await.unwrap_err();
        }
        folders.remove("a").await.expect("there is nothing");
    }
}
