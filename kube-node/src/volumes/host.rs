//! `hostPath` and local volumes. All of this blocks.

use std::{
    fs::{self, FileType},
    io::ErrorKind,
    os::unix::fs::{DirBuilderExt, FileTypeExt, symlink},
    path::{Component, Path, PathBuf},
};

use k8s_openapi::api::core::v1::HostPathVolumeSource;

use super::{PodDirs, dirs, manager::io, ownership::Group};
use crate::{Error, Result};

/// A `hostPath` type: what is to be there in upstream's words, how to see that, and how to make it where that is wanted.
type Rule = (&'static str, fn(&FileType) -> bool, Option<fn(&Path) -> std::io::Result<()>>);

fn rule(kind: &str) -> Option<Rule> {
    Some(match kind {
        "DirectoryOrCreate" => ("a directory", FileType::is_dir, Some(make_folder)),
        "Directory" => ("a directory", FileType::is_dir, None),
        "FileOrCreate" => ("a file", FileType::is_file, Some(make_file)),
        "File" => ("a file", FileType::is_file, None),
        "Socket" => ("a socket file", FileType::is_socket, None),
        "CharDevice" => ("a character device", FileType::is_char_device, None),
        "BlockDevice" => ("a block device", FileType::is_block_device, None),
        _ => return None,
    })
}

fn make_folder(path: &Path) -> std::io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o755).create(path)
}

fn make_file(path: &Path) -> std::io::Result<()> {
    match fs::File::create_new(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// Checks a host path, or makes it, by its type. Without one a folder is made when there is nothing, as runtimes do that are told of such a path.
pub(super) fn host_path(source: &HostPathVolumeSource) -> Result<PathBuf> {
    let path = PathBuf::from(&source.path);
    if path.components().any(|part| part == Component::ParentDir) {
        return Err(Error::Invalid(format!("invalid HostPath `{}`: must not contain '..'", source.path)));
    }
    let kind = source.type_.as_deref().unwrap_or_default();
    if kind.is_empty() {
        if !path.exists() {
            make_folder(&path).map_err(io("create", &path))?;
        }
        return Ok(path);
    }
    let Some((what, is, make)) = rule(kind) else {
        return Err(Error::Invalid(format!("{kind} is an invalid volume type")));
    };
    match (fs::metadata(&path), make) {
        (Err(_), Some(make)) => make(&path).map_err(io("create", &path))?,
        (Ok(meta), _) if is(&meta.file_type()) => {}
        _ => return Err(Error::Failed(format!("hostPath type check failed: {} is not {what}", source.path))),
    }
    Ok(path)
}

/// A persistent volume that is a folder of this machine. The pod's directory says that it uses it, by a link; `group` gets the volume when nobody else
/// does.
pub(super) fn local(path: &Path, name: &str, dirs: &PodDirs, group: Option<Group>) -> Result<PathBuf> {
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
        group.give(path)?;
    }
    let place = dirs.volume(LOCAL, name);
    place.parent().map_or(Ok(()), dirs::make).map_err(io("create", &place))?;
    match symlink(path, &place) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(io("create", &place)(error)),
        _ => Ok(path.to_owned()),
    }
}

pub(super) const LOCAL: &str = "local-volume";

/// Whether another pod's directory names this volume.
fn is_used_by_others(path: &Path, dirs: &PodDirs) -> bool {
    let links = dirs.others().flat_map(|pod| fs::read_dir(pod.volume(LOCAL, ""))).flatten().flatten();
    links.filter_map(|link| fs::read_link(link.path()).ok()).any(|used| used == path)
}
