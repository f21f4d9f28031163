//! `hostPath` and `local` volumes. All functions do blocking I/O.

use std::{
    fs::{self, FileType},
    io::ErrorKind,
    os::fd::AsFd,
    os::unix::fs::{DirBuilderExt, FileTypeExt, symlink},
    path::{Component, Path, PathBuf},
};

use k8s_openapi::api::core::v1::HostPathVolumeSource;
use kube_node_host::safe_dir::SafeDir;
use kube_node_host::sys::{self, Propagation};

use super::{PodDirs, fs_group::FsGroup, manager::io};
use crate::{
    Error, Result,
    host::files::{create_kubelet_dir, create_parent_dir, is_same_file, readable_entries},
};

/// The plugin name in the directories of `local` volumes.
pub(super) const LOCAL_PLUGIN: &str = "local-volume";

/// The file that a `hostPath` type asks for.
struct ExpectedFile {
    /// Upstream's words for it in an error.
    description: &'static str,
    has_type: fn(&FileType) -> bool,
}

impl ExpectedFile {
    fn for_type(kind: &str) -> Option<Self> {
        Some(match kind {
            "Directory" | "DirectoryOrCreate" => {
                Self { description: "a directory", has_type: FileType::is_dir }
            }
            "File" | "FileOrCreate" => Self { description: "a file", has_type: FileType::is_file },
            "Socket" => Self { description: "a socket file", has_type: FileType::is_socket },
            "CharDevice" => Self { description: "a character device", has_type: FileType::is_char_device },
            "BlockDevice" => Self { description: "a block device", has_type: FileType::is_block_device },
            _ => return None,
        })
    }
}

fn create_dir(path: &Path) -> std::io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o755).create(path)
}

fn create_file(path: &Path) -> std::io::Result<()> {
    match fs::File::create_new(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// Checks or creates a host path according to its type. Without a type, a missing path is created as a
/// directory, as container runtimes do.
pub(super) fn host_path(source: &HostPathVolumeSource) -> Result<PathBuf> {
    let path = PathBuf::from(&source.path);
    if path.components().any(|part| part == Component::ParentDir) {
        return Err(Error::Invalid(format!("invalid HostPath `{}`: must not contain '..'", source.path)));
    }
    let kind = source.type_.as_deref().unwrap_or_default();
    if kind.is_empty() {
        if !path.exists() {
            create_dir(&path).map_err(io("create", &path))?;
        }
        return Ok(path);
    }

    let Some(ExpectedFile { description, has_type }) = ExpectedFile::for_type(kind) else {
        return Err(Error::Invalid(format!("{kind} is an invalid volume type")));
    };
    match fs::metadata(&path) {
        Ok(meta) if has_type(&meta.file_type()) => {}
        Err(_) if kind == "DirectoryOrCreate" => create_dir(&path).map_err(io("create", &path))?,
        Err(_) if kind == "FileOrCreate" => create_file(&path).map_err(io("create", &path))?,
        _ => {
            return Err(Error::Failed(format!(
                "hostPath type check failed: {} is not {description}",
                source.path
            )));
        }
    }
    Ok(path)
}

/// Checks a `local` PersistentVolume that is a directory on this host. `group` is applied only if no other pod
/// uses the volume.
pub(super) fn prepare_local_dir(path: &Path, dirs: &PodDirs, group: Option<FsGroup>) -> Result<()> {
    match fs::metadata(path) {
        Ok(meta) if meta.is_dir() => {}
        Ok(_) => {
            return Err(Error::Unsupported("a local volume that is neither a directory nor a block device"));
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(Error::Failed(format!("path {:?} does not exist", path.display())));
        }
        Err(error) => return Err(io("look at", path)(error)),
    }
    if let Some(group) = group
        && !is_used_by_others(path, dirs)
    {
        group.apply(path)?;
    }
    Ok(())
}

/// Bind-mounts a `local` directory at `target` in the pod's directory. A symlink would dangle for backup tools,
/// which run in containers; it is used only if this process may not mount.
pub(super) fn bind_local_dir(path: &Path, target: &Path) -> Result<()> {
    if !rustix::process::geteuid().is_root() || target.is_symlink() {
        return ensure_symlink(path, target);
    }

    let Err(error) = bind_privately(path, target) else { return Ok(()) };
    if error.kind() == ErrorKind::PermissionDenied {
        // The symlink takes the place of the unused mount point.
        let removed = fs::remove_dir(target);
        if removed.is_ok() {
            return ensure_symlink(path, target);
        }
    }
    Err(io("mount", path)(error))
}

fn bind_privately(path: &Path, target: &Path) -> std::io::Result<()> {
    create_kubelet_dir(target)?;
    if !is_same_file(path, target) {
        sys::bind(SafeDir::open(path)?.as_fd(), target)?;
        // Otherwise unmounting below `target` would also unmount below `path`.
        sys::propagate(target, Propagation::Private)?;
    }
    Ok(())
}

/// Records the use of a directory or device with a symlink in the pod's directory.
pub(super) fn ensure_symlink(path: &Path, link: &Path) -> Result<()> {
    create_parent_dir(link).map_err(io("create", link))?;
    // The volume may have moved with the node's directories.
    if link.read_link().is_ok_and(|target| target != path) {
        fs::remove_file(link).map_err(io("remove", link))?;
    }
    match symlink(path, link) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(io("create", link)(error)),
        _ => Ok(()),
    }
}

/// Returns whether another pod's directory has a mount of this volume, or a link to it.
fn is_used_by_others(path: &Path, dirs: &PodDirs) -> bool {
    dirs.others()
        .flat_map(|pod| readable_entries(&pod.volume(LOCAL_PLUGIN, "")))
        .any(|entry| is_same_file(path, &entry.path()))
}
