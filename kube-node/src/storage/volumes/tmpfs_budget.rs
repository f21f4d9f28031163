//! Divides a small node's share for memory-backed emptyDirs without a `sizeLimit` among the pods of a namespace.
//!
//! A tmpfs fills faster than any eviction, so the sizes must add up to the share at all times. Each volume keeps what
//! it uses, and the rest is divided anew whenever one is set up or removed. All methods do blocking I/O.

use std::{
    collections::BTreeMap,
    ffi::CString,
    io,
    path::{Path, PathBuf},
};

use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, Pod};
use kube_node_host::sys;
use parking_lot::Mutex;

use super::{local, memory::EmptyDirMedium};
use crate::{
    host::availability::disk_availability,
    pod::{downward_api::DownwardApiContext, quantity, resources::pod_request},
};

/// The most allocatable memory that counts as scarce. A larger node keeps upstream's sizes for each pod.
const MAX_SCARCE_BYTES: i64 = 2 << 30;
/// The size that every volume gets, which is enough for sockets and generated configuration files.
const MIN_BYTES: u64 = 256 << 10;
/// The least change that is worth a remount. The kernel rounds a size to pages, which have at most 64 KiB.
const MIN_CHANGE_BYTES: u64 = 64 << 10;
/// The number of attempts at dividing a share. The kernel refuses a size that a volume has outgrown meanwhile.
const MAX_ATTEMPTS: usize = 5;

/// A volume that takes part of its namespace's share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SharedTmpfs {
    namespace: String,
    /// The bytes for all such volumes of the namespace.
    share: u64,
    /// The size that the pod's memory request pays for.
    min_bytes: u64,
    /// The size that the volume would have in the namespace's only pod.
    max_bytes: u64,
}

impl SharedTmpfs {
    /// Returns `None` for a volume that keeps the size of its `medium`.
    pub(super) fn new(
        source: &EmptyDirVolumeSource,
        medium: Option<&EmptyDirMedium>,
        pod: &Pod,
        fields: &DownwardApiContext,
    ) -> Option<Self> {
        let Some(EmptyDirMedium::Memory(Some(size))) = medium else { return None };
        let node = quantity::value(fields.allocatable.get("memory")?);
        if node > MAX_SCARCE_BYTES
            || local::size_limit(source).is_some()
            || local::is_limited_to_share(pod, node)
        {
            return None;
        }

        let requested = pod_request(pod, "memory", quantity::value) / local::unlimited_volumes(pod);
        Some(Self {
            namespace: pod.metadata.namespace.clone().unwrap_or_default(),
            share: local::node_share(node).unsigned_abs(),
            min_bytes: requested.unsigned_abs().max(MIN_BYTES),
            max_bytes: size.unsigned_abs(),
        })
    }
}

/// The mounted volumes that take part of a share, by path.
#[derive(Debug, Default)]
pub(super) struct TmpfsBudget(Mutex<BTreeMap<PathBuf, SharedTmpfs>>);

impl TmpfsBudget {
    /// Adds a mounted volume, before a container writes to it.
    pub(super) fn add(&self, path: &Path, volume: &SharedTmpfs) {
        // Only root has mounted a tmpfs.
        if !rustix::process::geteuid().is_root() {
            return;
        }
        let mut volumes = self.0.lock();
        volumes.insert(path.to_owned(), volume.clone());
        // A known volume counts too: its pod's periodic sync hands out the space that others have freed.
        divide(&volumes, &volume.namespace);
    }

    /// Gives the sizes of the volumes in a pod's directory to the other pods.
    pub(super) fn remove_below(&self, dir: &Path) {
        let mut volumes = self.0.lock();
        let removed = volumes.extract_if(.., |path, _| path.starts_with(dir)).last();
        if let Some((_, volume)) = removed {
            divide(&volumes, &volume.namespace);
        }
    }
}

fn divide(volumes: &BTreeMap<PathBuf, SharedTmpfs>, namespace: &str) {
    for attempt in 1..=MAX_ATTEMPTS {
        let Err(error) = try_divide(volumes, namespace) else { return };
        if attempt == MAX_ATTEMPTS {
            tracing::warn!(namespace, %error, "failed to resize a memory-backed emptyDir, which keeps its size");
        }
    }
}

struct MeasuredTmpfs<'v> {
    path: &'v Path,
    volume: &'v SharedTmpfs,
    size: u64,
    used: u64,
}

fn try_divide(volumes: &BTreeMap<PathBuf, SharedTmpfs>, namespace: &str) -> io::Result<()> {
    let mut measured = Vec::new();
    for (path, volume) in volumes.iter().filter(|(_, volume)| volume.namespace == namespace) {
        let bytes = disk_availability(path).bytes;
        let used = bytes.capacity.saturating_sub(bytes.available);
        measured.push(MeasuredTmpfs { path, volume, size: bytes.capacity, used });
    }
    let all_used: u64 = measured.iter().map(|tmpfs| tmpfs.used).sum();

    let mut result = Ok(());
    for &MeasuredTmpfs { path, volume, size, used } in &measured {
        let headroom = volume.share.saturating_sub(all_used) / measured.len() as u64;
        // A volume from before an upgrade may hold more than its maximum.
        let desired = (used + headroom).max(volume.min_bytes).min(volume.max_bytes).max(used);
        if desired.abs_diff(size) >= MIN_CHANGE_BYTES {
            result = result.and(resize(path, desired));
        }
    }
    result
}

fn resize(path: &Path, bytes: u64) -> io::Result<()> {
    // The kernel wants `noswap` repeated if the volume was mounted with it.
    let resized = sys::remount(path, &CString::new(format!("noswap,size={bytes}"))?);
    if resized.is_err() {
        sys::remount(path, &CString::new(format!("size={bytes}"))?)?;
    }
    Ok(())
}
