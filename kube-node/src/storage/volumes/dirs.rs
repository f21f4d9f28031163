//! The layout of a pod's directory, and the permissions that hide it from other users of the host.

use std::{
    ffi::OsStr,
    fs::Permissions,
    io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

use kube_node_host::files::holds_only;

use super::manager::io as during;
use crate::{
    Result,
    config::{Config, PodFilesMode},
    host::{blocking::blocking, files::readable_entries},
};

/// The mode bit of a directory that several users share, such as `/tmp`.
const STICKY_BIT: u32 = 0o1000;
const GROUP_AND_OTHER_BITS: u32 = 0o077;
const OWNER_ONLY_MODE: u32 = 0o700;

/// The entries of a root directory that nothing but a kubelet uses.
const ROOT_ENTRIES: [&str; 10] = [
    "pods",
    "plugins",
    "plugins_registry",
    "owners",
    "device-plugins",
    "pod-resources",
    "pods-api",
    "image-pulls",
    "checkpoints",
    "lost+found",
];

/// The paths in one pod's directory, `<root>/pods/<uid>`.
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

    /// Returns the directory of another pod on this node.
    pub(super) fn sibling(&self, uid: &OsStr) -> Self {
        Self { root: self.root.with_file_name(uid) }
    }

    /// Returns the directories of all other pods on this node.
    pub(super) fn others(&self) -> impl Iterator<Item = Self> {
        let pods = self.root.parent().unwrap_or(&self.root);
        readable_entries(pods).map(|entry| Self { root: entry.path() }).filter(move |dirs| dirs != self)
    }

    pub(crate) fn volumes(&self) -> PathBuf {
        self.root.join("volumes")
    }

    pub(crate) fn volume(&self, plugin: &str, name: &str) -> PathBuf {
        self.volumes().join(format!("kubernetes.io~{plugin}")).join(name)
    }

    /// Returns the directory that maps the pod's volume names to the directories of their PersistentVolumes.
    pub(super) fn volume_names(&self) -> PathBuf {
        self.root.join("volume-names")
    }

    /// Returns the directory where pods of earlier releases mount `local` volumes that have mount options.
    pub(super) fn legacy_mounts(&self) -> PathBuf {
        self.root.join("volume-mounts")
    }

    /// Returns the directory where `subPath` bind mounts are created.
    pub(crate) fn subpaths(&self) -> PathBuf {
        self.root.join("volume-subpaths")
    }

    pub(crate) fn hosts(&self) -> PathBuf {
        self.root.join("etc-hosts")
    }

    /// Returns the directory for per-container files. It exists once the pod's first container has been started.
    pub(crate) fn containers(&self) -> PathBuf {
        self.root.join("containers")
    }

    /// Returns the termination message file of a container instance.
    pub(crate) fn termination_log(&self, container: &str, attempt: u32) -> PathBuf {
        self.containers().join(container).join(attempt.to_string())
    }
}

/// Restricts access to the kubelet's root directory at startup, before anything else can fail.
pub(crate) async fn keep_private(config: &Config) {
    let root = config.root_dir.clone();
    if config.files == PodFilesMode::Write
        && let Err(error) = blocking(move || restrict_root_dir(&root)).await
    {
        // Only log the failure to restrict the root directory: pods with volumes hit it again when they
        // mount, and wait.
        tracing::error!(%error, "the kubelet's directory is visible to other users of this host");
    }
}

/// Creates the kubelet's root directory and restricts it to its owner, even if it already exists, because it
/// holds ServiceAccount tokens, environments and world-writable volumes. A directory that is sticky or holds
/// other files keeps its mode, and only the kubelet's subdirectories are restricted.
pub(super) fn restrict_root_dir(root: &Path) -> Result<()> {
    std::fs::create_dir_all(root).map_err(during("create", root))?;
    let is_dedicated = holds_only(root, |name| ROOT_ENTRIES.contains(&name));

    restrict_dir(&root.join("pods"))?;
    restrict_dir(&root.join("plugins/kubernetes.io"))?;
    if is_dedicated {
        restrict_dir(root)?;
    }
    Ok(())
}

/// Restricts a directory to its owner, unless it is missing or sticky.
fn restrict_dir(path: &Path) -> Result<()> {
    let mode = match std::fs::metadata(path) {
        Ok(meta) => meta.mode(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(during("look at", path)(error)),
    };

    let is_sticky = mode & STICKY_BIT != 0;
    let is_open_to_others = mode & GROUP_AND_OTHER_BITS != 0;
    if is_open_to_others && !is_sticky {
        std::fs::set_permissions(path, Permissions::from_mode(OWNER_ONLY_MODE))
            .map_err(during("close", path))?;
    }
    Ok(())
}
