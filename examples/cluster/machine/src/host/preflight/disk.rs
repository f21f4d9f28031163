//! Detects unsupported file systems and disk pressure.

use std::path::Path;

use rustix::fs::{statfs, statvfs};

use super::PreflightCheckResult;
use crate::config::ResolvedSettings;

/// The magic numbers of file systems that cannot be the upper layer of an overlayfs mount.
const UNSUPPORTED_FILE_SYSTEMS: [(u32, &str); 3] =
    [(0x6969, "NFS"), (0x794c_7630, "overlayfs"), (0x6573_5546, "FUSE")];
pub(crate) const GIB: f64 = (1 << 30) as f64;

/// Returns the data directory, or its nearest existing ancestor.
pub(crate) fn nearest_existing_dir(data_dir: &Path) -> &Path {
    data_dir.ancestors().find(|dir| dir.exists()).unwrap_or(data_dir)
}

pub(crate) fn unsupported_file_system(dir: &Path) -> Option<&'static str> {
    let kind = u32::try_from(statfs(dir).ok()?.f_type).ok()?;
    UNSUPPORTED_FILE_SYSTEMS.iter().find(|(magic, _)| *magic == kind).map(|(_, name)| *name)
}

/// Returns a human-readable explanation if the node would report DiskPressure.
pub(crate) fn pressure(data_dir: &Path, cluster: &ResolvedSettings) -> Option<String> {
    check_eviction_threshold(data_dir, cluster)
        .map(|finding| format!("{}; {}", finding.message, finding.remedy))
}

/// Returns a failure if the free space is below the kubelet's eviction threshold. Returns `None` if it is not, or if
/// either value is unknown.
pub(crate) fn check_eviction_threshold(
    data_dir: &Path,
    cluster: &ResolvedSettings,
) -> Option<PreflightCheckResult> {
    let space = statvfs(nearest_existing_dir(data_dir)).ok()?;
    let mut config = kube_node::Config::default();
    cluster.apply_to_kubelet(&serde_json::json!({}), &mut config).ok()?;

    let free = space.f_bavail.saturating_mul(space.f_frsize);
    let size = space.f_blocks.saturating_mul(space.f_frsize);
    let threshold = config.eviction_hard.disk_shortage(free, size)?;

    let message = format!(
        "{:.1} GiB are free at {} and the eviction threshold is {:.1} GiB: the node runs no pods",
        free as f64 / GIB,
        nearest_existing_dir(data_dir).display(),
        threshold as f64 / GIB,
    );
    let remedy = "make room, or lower it: --eviction-hard 'memory.available<100Mi,nodefs.available<1Gi' --image-gc-high-threshold 100";
    Some(PreflightCheckResult::failure(message, remedy))
}
