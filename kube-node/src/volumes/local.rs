//! Volumes that the node makes itself. All of this blocks.

use std::path::{Path, PathBuf};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, Pod, Volume};
use kube_node_host::folder::{Access, Folder, Presence};

use super::manager::io as during;
use super::memory::Medium;
use super::{atomic, dirs};
use crate::{
    Error, Result,
    pod::{fields::FieldContext, quantity, resources::pod_resources},
};

/// The kinds of volumes whose files come from the API server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    ConfigMap,
    Secret,
    DownwardApi,
    Projected,
}

impl Kind {
    pub(super) fn of(volume: &Volume) -> Self {
        match (&volume.config_map, &volume.secret, &volume.downward_api) {
            (Some(_), ..) => Self::ConfigMap,
            (_, Some(_), _) => Self::Secret,
            (_, _, Some(_)) => Self::DownwardApi,
            _ => Self::Projected,
        }
    }

    /// As in the names of directories.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::ConfigMap => "configmap",
            Self::Secret => "secret",
            Self::DownwardApi => "downward-api",
            Self::Projected => "projected",
        }
    }

    /// Whether the files may be secrets, which belong on no disk.
    pub(super) fn is_secret(self) -> bool {
        matches!(self, Self::Secret | Self::Projected)
    }
}

/// Writes the files of a volume; every new one belongs to the group.
pub(super) fn files(
    target: &Path,
    kind: Kind,
    files: &atomic::Payload,
    group: Option<u32>,
    now: Timestamp,
) -> Result<()> {
    make(target, group)?;
    if kind.is_secret() {
        Medium::Memory(None).mount(target, group)?;
    }
    atomic::write(target, files, group, now).map(|_| ())
}

/// Makes an empty directory that is kept for as long as the pod.
pub(super) fn empty_dir(path: &Path, medium: Option<&Medium>, group: Option<u32>) -> Result<()> {
    make(path, group)?;
    medium.map_or(Ok(()), |medium| medium.mount(path, group))
}

/// What an empty directory is made of when that is not the disk. In memory it holds at most what the least of its own limit, the pod's and
/// the node's allows.
pub(super) fn medium(
    source: &EmptyDirVolumeSource,
    pod: &Pod,
    fields: &FieldContext,
) -> Result<Option<Medium>> {
    match source.medium.as_deref().unwrap_or_default() {
        "" => Ok(None),
        "Memory" => {
            let own = source.size_limit.as_ref().map(quantity::value);
            let node = fields.allocatable.get("memory").map(quantity::value);
            let limits = [own, pod_resources(pod).memory_limit, node].into_iter().flatten();
            Ok(Some(Medium::Memory(limits.filter(|size| *size > 0).min())))
        }
        huge if huge.starts_with("HugePages") => Medium::huge_pages(huge, pod).map(Some),
        other => Err(Error::Failed(format!("unknown storage medium {other:?}"))),
    }
}

/// Makes a directory that any user of the pod may write to. It appears with its mode and its group: one that is there has both, and what a
/// container has changed since then is the container's.
pub(super) fn make(path: &Path, group: Option<u32>) -> Result<()> {
    let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(()) };
    let appear = || -> std::io::Result<()> {
        dirs::make(parent)?;
        let parent = Folder::open(parent)?;
        if parent.presence(name)? != Presence::Absent {
            return Ok(());
        }
        // No volume is called so.
        let fresh = PathBuf::from(format!(".{}", name.display()));
        parent.remove(fresh.as_os_str())?;
        let mode = if group.is_some() { 0o2777 } else { 0o777 };
        parent.make(&fresh, Access { mode, owner: None, group })?;
        Ok(rustix::fs::renameat(&parent, &fresh, &parent, name)?)
    };
    appear().map_err(during("create", path))
}
