//! Volumes that the kubelet creates itself: emptyDir, configMap, secret, downwardAPI and projected. All
//! functions do blocking I/O.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, Pod, Volume};
use kube_node_host::safe_dir::{DirEntryState, FileModeAndOwner, SafeDir};

use super::atomic_writer;
use super::manager::io as during;
use super::memory::EmptyDirMedium;
use crate::{
    Error, Result,
    host::files::create_kubelet_dir,
    pod::{
        downward_api::DownwardApiContext,
        quantity,
        resources::{pod_request, pod_resources},
    },
};

/// The volume types whose files come from the API server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProjectedVolumeKind {
    ConfigMap,
    Secret,
    DownwardApi,
    Projected,
}

impl ProjectedVolumeKind {
    pub(super) fn from_volume(volume: &Volume) -> Self {
        match (&volume.config_map, &volume.secret, &volume.downward_api) {
            (Some(_), ..) => Self::ConfigMap,
            (_, Some(_), _) => Self::Secret,
            (_, _, Some(_)) => Self::DownwardApi,
            _ => Self::Projected,
        }
    }

    /// Returns the plugin name used in the volume's directory path.
    pub(super) fn plugin_name(self) -> &'static str {
        match self {
            Self::ConfigMap => "configmap",
            Self::Secret => "secret",
            Self::DownwardApi => "downward-api",
            Self::Projected => "projected",
        }
    }

    /// Returns the medium of the volume at `path`, or `None` for the node's disk.
    pub(super) fn medium(self, path: &Path, size: Option<i64>) -> Option<EmptyDirMedium> {
        match self {
            Self::ConfigMap => None,
            // Earlier releases used the disk, and running containers would not see a new mount.
            Self::DownwardApi if has_files_on_disk(path) => None,
            _ => Some(EmptyDirMedium::Memory(size)),
        }
    }
}

fn has_files_on_disk(volume: &Path) -> bool {
    let Ok(files) = volume.join("..data").symlink_metadata() else { return false };
    let Some(parent) = volume.parent() else { return false };
    parent.symlink_metadata().is_ok_and(|parent| parent.dev() == files.dev())
}

/// Writes the files of a volume. New files belong to `group`.
pub(super) fn write_files(
    target: &Path,
    medium: Option<&EmptyDirMedium>,
    files: &atomic_writer::VolumePayload,
    group: Option<u32>,
    now: Timestamp,
) -> Result<()> {
    empty_dir(target, medium, group)?;
    atomic_writer::write(target, files, group, now).map(|_| ())
}

/// Creates an emptyDir volume, which lasts as long as the pod.
pub(super) fn empty_dir(path: &Path, medium: Option<&EmptyDirMedium>, group: Option<u32>) -> Result<()> {
    create_volume_dir(path, group)?;
    if let Some(medium) = medium {
        medium.mount(path, group)?;
    }
    Ok(())
}

/// Returns the medium of an emptyDir, or `None` for the node's disk.
pub(super) fn empty_dir_medium(
    source: &EmptyDirVolumeSource,
    pod: &Pod,
    fields: &DownwardApiContext,
) -> Result<Option<EmptyDirMedium>> {
    match source.medium.as_deref().unwrap_or_default() {
        "" => Ok(None),
        "Memory" => {
            let size_limit = within_node_share(size_limit(source), pod, fields);
            Ok(Some(EmptyDirMedium::Memory(tmpfs_size(size_limit, pod, fields))))
        }
        huge if huge.starts_with("HugePages") => EmptyDirMedium::huge_pages(huge, pod).map(Some),
        other => Err(Error::Failed(format!("unknown storage medium {other:?}"))),
    }
}

/// Lowers the size of a memory-backed emptyDir so that it leaves memory to other pods. Its pages belong to no process,
/// so the OOM killer would pick those of other pods, and free nothing by picking the writer.
fn within_node_share(size_limit: Option<i64>, pod: &Pod, fields: &DownwardApiContext) -> Option<i64> {
    let Some(node) = fields.allocatable.get("memory").map(quantity::value) else { return size_limit };
    if is_limited_to_share(pod, node) {
        return size_limit;
    }

    let share = pod_share(pod, node);
    match size_limit {
        Some(size) => Some(size.min(share)),
        // The pod's volumes without a `sizeLimit` divide the share among them.
        None => Some(share / unlimited_volumes(pod)),
    }
}

/// Returns the part of a node's `allocatable` memory that emptyDirs may take without a request. It leaves 768 MiB to
/// other pods, or two thirds on a node that is too small for that.
pub(super) fn node_share(allocatable: i64) -> i64 {
    const LEFT_TO_OTHERS: i64 = 768 << 20;
    (allocatable / 3).max(allocatable - LEFT_TO_OTHERS)
}

fn pod_share(pod: &Pod, allocatable: i64) -> i64 {
    node_share(allocatable).max(pod_request(pod, "memory", quantity::value))
}

/// Returns whether a pod's memory limit already keeps its emptyDirs within their share.
pub(super) fn is_limited_to_share(pod: &Pod, allocatable: i64) -> bool {
    pod_resources(pod).memory_limit.is_some_and(|limit| limit <= pod_share(pod, allocatable))
}

pub(super) fn size_limit(source: &EmptyDirVolumeSource) -> Option<i64> {
    source.size_limit.as_ref().map(quantity::value).filter(|size| *size > 0)
}

/// Returns the number of a pod's memory-backed emptyDirs without a `sizeLimit`, and at least 1.
pub(super) fn unlimited_volumes(pod: &Pod) -> i64 {
    let empty_dirs = super::claim::declared_volumes(pod).filter_map(|volume| volume.empty_dir.as_ref());
    let unlimited =
        empty_dirs.filter(|dir| dir.medium.as_deref() == Some("Memory") && size_limit(dir).is_none());
    i64::try_from(unlimited.count().max(1)).unwrap_or(1)
}

/// Returns the smallest of a volume's `sizeLimit`, the pod's memory limit and the node's allocatable memory.
pub(super) fn tmpfs_size(size_limit: Option<i64>, pod: &Pod, fields: &DownwardApiContext) -> Option<i64> {
    let node = fields.allocatable.get("memory").map(quantity::value);
    let limits = [size_limit, pod_resources(pod).memory_limit, node].into_iter().flatten();
    limits.filter(|size| *size > 0).min()
}

/// Creates a directory that any user in the pod can write to. It appears atomically with its mode and group,
/// so an existing directory is left as containers have changed it.
pub(super) fn create_volume_dir(path: &Path, group: Option<u32>) -> Result<()> {
    create_dir_atomically(path, group).map_err(during("create", path))
}

fn create_dir_atomically(path: &Path, group: Option<u32>) -> std::io::Result<()> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
    create_kubelet_dir(parent)?;
    let parent = SafeDir::open(parent)?;
    if parent.entry_state(name)? != DirEntryState::Absent {
        return Ok(());
    }

    // The temporary name starts with a dot, which no volume name can.
    let temp_name = PathBuf::from(format!(".{}", name.display()));
    parent.remove(temp_name.as_os_str())?;

    // The setgid bit makes new files inherit the group.
    let mode = if group.is_some() { 0o2777 } else { 0o777 };
    parent.create_dir(&temp_name, FileModeAndOwner { mode, owner: None, group })?;
    Ok(rustix::fs::renameat(&parent, &temp_name, &parent, name)?)
}
