//! Locates a pod's volumes for disk usage measurement, and queries CSI volume stats.

use std::path::PathBuf;

use k8s_openapi::api::core::v1::{Pod, Volume};

use super::{PodDirs, StoragePlugins, dir_names::volume_name, host::LOCAL_PLUGIN, vol_data};
use crate::{
    Result,
    host::{blocking::blocking, files::readable_entries},
    seam::{VolumeRef, VolumeStats},
};

/// The timeout for `NodeGetVolumeStats`.
const STATS_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);
/// Volume plugins whose files the kubelet does not walk: CSI drivers report their own stats, and NFS exports
/// are remote.
const UNMEASURED_PLUGINS: [&str; 2] = ["kubernetes.io~csi", "kubernetes.io~nfs"];

/// Returns the names and paths of the pod's volumes whose usage the kubelet measures itself.
pub(crate) fn measured_volume_paths(dirs: &PodDirs) -> Vec<(String, PathBuf)> {
    let mut volumes = Vec::new();
    for plugin_dir in readable_entries(&dirs.volumes()) {
        if UNMEASURED_PLUGINS.iter().any(|name| plugin_dir.file_name() == *name) {
            continue;
        }

        let plugin_dir = plugin_dir.path();
        let is_named_after_pv = plugin_dir == dirs.volume(LOCAL_PLUGIN, "");
        for volume in readable_entries(&plugin_dir) {
            let name = if is_named_after_pv {
                volume_name(dirs, &volume.file_name())
            } else {
                let Ok(name) = volume.file_name().into_string() else { continue };
                name
            };
            // A directory whose name starts with a dot is still being created.
            if !name.starts_with('.') {
                volumes.push((name, volume.path()));
            }
        }
    }
    volumes
}

/// Returns whether a volume counts towards the pod's ephemeral storage usage.
pub(crate) fn is_ephemeral_storage(volume: &Volume) -> bool {
    let empty = volume.empty_dir.as_ref();
    volume.config_map.is_some()
        || empty.is_some_and(|dir| dir.medium.as_deref().unwrap_or_default().is_empty())
}

/// Returns the paths of the volumes that count towards the pod's ephemeral storage usage.
pub(crate) fn ephemeral_volume_paths(pod: &Pod, dirs: &PodDirs) -> Vec<PathBuf> {
    super::used_volumes(pod)
        .filter(|volume| is_ephemeral_storage(volume))
        .map(|volume| {
            let plugin = if volume.config_map.is_some() { "configmap" } else { "empty-dir" };
            dirs.volume(plugin, &volume.name)
        })
        .collect()
}

/// Returns the stats of a pod's CSI volumes by name. A volume whose driver fails or times out is omitted.
pub(crate) async fn csi_volume_stats(plugins: &StoragePlugins, dirs: &PodDirs) -> Vec<(String, VolumeStats)> {
    let dirs = dirs.clone();
    let volumes = match blocking(move || recorded_csi_volumes(&dirs)).await {
        Ok(volumes) => volumes,
        Err(error) => {
            tracing::debug!(%error, "failed to list a pod's CSI volumes, omitting their stats");
            return Vec::new();
        }
    };

    let queries = volumes.into_iter().map(|volume| query_stats(plugins, volume));
    futures::future::join_all(queries).await.into_iter().flatten().collect()
}

struct RecordedCsiVolume {
    /// The volume's name in the pod.
    name: String,
    target: PathBuf,
    vol_data: vol_data::CsiVolumeData,
}

fn recorded_csi_volumes(dirs: &PodDirs) -> Result<Vec<RecordedCsiVolume>> {
    let volumes = vol_data::in_pod(&dirs.volumes())?.into_iter().map(|(dir, vol_data)| RecordedCsiVolume {
        name: volume_name(dirs, dir.file_name().unwrap_or_default()),
        target: dir.join(vol_data::TARGET_DIR),
        vol_data,
    });
    Ok(volumes.collect())
}

async fn query_stats(plugins: &StoragePlugins, recorded: RecordedCsiVolume) -> Option<(String, VolumeStats)> {
    let RecordedCsiVolume { name, target, vol_data } = recorded;
    // A volume stays mounted while its driver is not registered, for example during the driver's restart.
    let driver = plugins.get(&vol_data.driver_name).ok()?;
    let volume = VolumeRef { id: vol_data.volume_handle, ..VolumeRef::default() };

    match tokio::time::timeout(STATS_TIMEOUT, driver.plugin.stats(&volume, &target)).await {
        Ok(Ok(stats)) => Some((name, stats)),
        // Reporting stats is optional for a driver.
        Ok(Err(crate::Error::Unsupported(_))) => None,
        Ok(Err(error)) => {
            tracing::debug!(volume = name, %error, "failed to get a CSI volume's stats, omitting them");
            None
        }
        Err(_elapsed) => {
            tracing::debug!(volume = name, "timed out getting a CSI volume's stats, omitting them");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use kube_node_host::usage::measure_dir;

    use super::*;

    #[test]
    fn measured_volume_paths_exclude_csi_volumes() {
        let root = tempfile::tempdir().unwrap();
        let dirs = PodDirs::new(root.path(), "uid");
        let dir = root.path().join("folder");
        assert!(measured_volume_paths(&dirs).is_empty());
        for path in [&dirs.volume("empty-dir", "scratch"), &dirs.volume("csi", "data"), &dir] {
            fs::create_dir_all(path).unwrap();
        }
        fs::create_dir_all(dirs.volume("local-volume", "")).unwrap();
        symlink(&dir, dirs.volume("local-volume", "disk")).unwrap();
        let mut found = measured_volume_paths(&dirs);
        found.sort();
        let [(_, disk), (_, scratch)] = found.try_into().expect("a driver's volume is not among them");
        assert_eq!(measure_dir(&disk).unwrap().files, 1, "a link of the kubelet's leads to the volume");
        assert_eq!(scratch, dirs.volume("empty-dir", "scratch"));
    }
}
