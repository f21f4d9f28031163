//! Where the files of a pod are, and that nobody else on the machine sees them.

use std::{
    ffi::OsStr,
    fs::{DirBuilder, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

use super::{blocking, manager::io as during};
use crate::{
    Result,
    config::{Config, Files},
};

/// The directory of one pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PodDirs {
    root: PathBuf,
}

impl PodDirs {
    pub(crate) fn new(root: &Path, uid: &str) -> Self {
        Self { root: root.join("pods").join(uid) }
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// That of another pod of the node.
    pub(super) fn sibling(&self, uid: &OsStr) -> Self {
        Self { root: self.root.with_file_name(uid) }
    }

    /// Those of the node's other pods.
    pub(super) fn others(&self) -> impl Iterator<Item = Self> {
        let pods = self.root.parent().and_then(|pods| std::fs::read_dir(pods).ok());
        let all = pods.into_iter().flatten().flatten().map(|entry| Self { root: entry.path() });
        all.filter(move |dirs| dirs != self)
    }

    pub(crate) fn volumes(&self) -> PathBuf {
        self.root.join("volumes")
    }

    pub(crate) fn volume(&self, plugin: &str, name: &str) -> PathBuf {
        self.volumes().join(format!("kubernetes.io~{plugin}")).join(name)
    }

    /// Where parts of volumes are mounted for containers.
    pub(crate) fn subpaths(&self) -> PathBuf {
        self.root.join("volume-subpaths")
    }

    pub(crate) fn hosts(&self) -> PathBuf {
        self.root.join("etc-hosts")
    }

    /// What the containers have of their own; there from the first start of one.
    pub(crate) fn containers(&self) -> PathBuf {
        self.root.join("containers")
    }

    /// The file for the termination message of an instance of a container.
    pub(crate) fn termination_log(&self, container: &str, attempt: u32) -> PathBuf {
        self.containers().join(container).join(attempt.to_string())
    }
}

/// Makes a directory of the kubelet's own, with those above it. Others do not get in.
pub(crate) fn make(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o750).create(path)
}

/// Closes the kubelet's directory when the kubelet starts, before anything else is known to work.
pub(crate) async fn keep_private(config: &Config) {
    let root = config.root_dir.clone();
    if config.files == Files::Write
        && let Err(error) = blocking(move || close(&root)).await
    {
        // Pods with volumes are told the same, and wait.
        tracing::error!(%error, "the kubelet's directory is visible to other users of this host");
    }
}

/// Makes the kubelet's directory and closes it to everybody else, also where it has been open before: below it are tokens of service accounts,
/// environments and volumes that anybody may write to. A place that is everybody's (`/`, `/tmp`) stays so; then what the kubelet has there is closed.
pub(super) fn close(root: &Path) -> Result<()> {
    std::fs::create_dir_all(root).map_err(during("create", root))?;
    let top = std::fs::metadata("/").map_err(during("look at", Path::new("/")))?;
    for path in [root.to_owned(), root.join("pods"), root.join("plugins")] {
        let meta = match std::fs::metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            meta => meta.map_err(during("look at", &path))?,
        };
        let is_everybodys = meta.mode() & 0o1000 != 0 || (meta.dev(), meta.ino()) == (top.dev(), top.ino());
        if !is_everybodys && meta.mode() & 0o077 != 0 {
            std::fs::set_permissions(&path, Permissions::from_mode(0o700)).map_err(during("close", &path))?;
        }
    }
    Ok(())
}
