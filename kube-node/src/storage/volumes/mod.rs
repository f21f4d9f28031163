//! Pod volumes, and the files that the kubelet mounts into every container.
//!
//! As upstream, a volume's directory is `<root>/pods/<uid>/volumes/kubernetes.io~<plugin>/<name>`, so that
//! existing tools find it. For a PVC, `<name>` is that of the PersistentVolume.
//!
//! # What is trusted
//! The directories above a volume belong to the kubelet and are closed to other users of the host. A volume's
//! contents are untrusted, even if containers cannot currently write to it: no name, symlink or file type
//! found there is relied on. All access goes through `SafeDir`, which makes the kernel confine path
//! resolution to the volume, reads only regular files, and reads no more than the expected size.
//!
//! # What is applied once
//! A new directory appears atomically with its mode and `fsGroup`. For volumes with existing files, `fsGroup`
//! is applied only until the pod's first container starts. Later changes by containers are preserved.

mod atomic_writer;
mod attached;
mod backed;
mod call_backoff;
mod certificate;
mod claim;
mod csi_context;
mod csi_node;
mod dir_names;
mod dirs;
mod drivers;
mod error;
mod expansion;
mod files;
mod filesystem;
mod fs_group;
mod guard;
mod host;
mod local;
mod manager;
mod memory;
mod mount_points;
mod mounts;
mod payload;
mod persistent;
mod plugins;
mod pod_size;
mod policy;
mod projected;
mod propagation;
mod provisioned;
mod publishing;
mod read_write_once_pod;
mod reserve;
mod selinux;
mod sources;
mod subpath;
mod teardown;
#[cfg(test)]
mod tests;
mod tmpfs_budget;
mod token;
mod tracker;
mod trash;
mod trust_bundle;
mod usage;
mod userns;
mod vol_data;
mod volume_limit;

pub(crate) use attached::AttachedVolumes;
pub(crate) use claim::{claim_name, mounted_volume, used_volumes, writes_to_claim};
pub(crate) use dirs::{PodDirs, keep_private};
pub(crate) use error::MountError;
pub use guard::VolumeGuard;
pub(crate) use manager::{MountedVolumes, VolumeManager};
pub(crate) use mounts::{HostsFileInputs, container_devices, container_mounts, image_source};
pub(crate) use payload::{references, uses_downward_api};
pub use persistent::{VolumeFolders, with_volume_guard};
pub(crate) use plugins::StoragePlugins;
pub(crate) use propagation::propagation_warning;
pub use provisioned::LocalVolumes;
pub(crate) use tracker::{LocalVolumeTracker, StoppedVolume, TrackedVolume, VolumeShortage, capacity_bytes};
pub(crate) use trash::{EraseCause, ErasedVolume, Trash};
pub use trash::{TRASH_RETENTION, TrashedVolume};
pub(crate) use usage::{
    csi_volume_stats, ephemeral_volume_paths, is_ephemeral_storage, measured_volume_paths,
};
pub(crate) use vol_data::in_use;
