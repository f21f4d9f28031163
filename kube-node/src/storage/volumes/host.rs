//! `hostPath` and `local` volumes. All functions do blocking I/O.

use std::{
    fs::{self, FileType},
    io::ErrorKind,
    os::fd::AsFd,
    os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, symlink},
    path::{Component, Path, PathBuf},
};

use k8s_openapi::api::core::v1::HostPathVolumeSource;
use kube_node_host::safe_dir::SafeDir;
use kube_node_host::sys::{self, Propagation};

use super::{PodDirs, fs_group::FsGroup, manager::io};
use crate::{Error, Result, host::files::make_private};

/// The rule for a `hostPath` type: upstream's description of the expected file, a check of the file type, and
/// for `…OrCreate` types a function that creates it.
type HostPathTypeCheck = (&'static str, fn(&FileType) -> bool, Option<fn(&Path) -> std::io::Result<()>>);

fn host_path_rule(kind: &str) -> Option<HostPathTypeCheck> {
    Some(match kind {
        "DirectoryOrCreate" => ("a directory", FileType::is_dir, Some(create_dir)),
        "Directory" => ("a directory", FileType::is_dir, None),
        "FileOrCreate" => ("a file", FileType::is_file, Some(create_file)),
        "File" => ("a file", FileType::is_file, None),
        "Socket" => ("a socket file", FileType::is_socket, None),
        "CharDevice" => ("a character device", FileType::is_char_device, None),
        "BlockDevice" => ("a block device", FileType::is_block_device, None),
        _ => return None,
    })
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
    let Some((description, has_type, create)) = host_path_rule(kind) else {
        return Err(Error::Invalid(format!("{kind} is an invalid volume type")));
    };
    match (fs::metadata(&path), create) {
        (Err(_), Some(create)) => create(&path).map_err(io("create", &path))?,
        (Ok(meta), _) if has_type(&meta.file_type()) => {}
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
    let bind = || -> std::io::Result<()> {
        make_private(target)?;
        if !is_same_dir(path, target) {
            sys::bind(SafeDir::open(path)?.as_fd(), target)?;
            // Otherwise unmounting below `target` would also unmount below `path`.
            sys::propagate(target, Propagation::Private)?;
        }
        Ok(())
    };
    match bind() {
        Err(error) if error.kind() == ErrorKind::PermissionDenied && fs::remove_dir(target).is_ok() => {
            ensure_symlink(path, target)
        }
        result => result.map_err(io("mount", path)),
    }
}

/// Records the use of a directory or device with a symlink in the pod's directory.
pub(super) fn ensure_symlink(path: &Path, link: &Path) -> Result<()> {
    link.parent().map_or(Ok(()), make_private).map_err(io("create", link))?;
    // The volume may have moved with the node's directories.
    if link.read_link().is_ok_and(|target| target != path) {
        fs::remove_file(link).map_err(io("remove", link))?;
    }
    match symlink(path, link) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(io("create", link)(error)),
        _ => Ok(()),
    }
}

pub(super) const LOCAL_PLUGIN: &str = "local-volume";

/// Returns whether another pod's directory has a mount of this volume, or a link to it.
fn is_used_by_others(path: &Path, dirs: &PodDirs) -> bool {
    let mut used =
        dirs.others().flat_map(|pod| fs::read_dir(pod.volume(LOCAL_PLUGIN, ""))).flatten().flatten();
    used.any(|entry| is_same_dir(path, &entry.path()))
}

fn is_same_dir(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|meta| (meta.dev(), meta.ino()));
    identity(one).is_some_and(|one| Some(one) == identity(other))
}
