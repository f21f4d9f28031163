//! Selects the volumes and backups that `cluster uninstall` keeps.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use kube_cluster_backup::{BackupFileName, BackupReason};
use kube_cluster_compose::Failure;
use serde_json::Value;

use super::admin::volume::{VolumeInfo, stored};
use crate::components::health::observe::within;
use crate::components::maintenance::backups::{SnapshotSource, create_temp_file};
use crate::config::CustomBackends;

const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

/// Keeps manual backups, and each volume that is not known to have the reclaim policy `Delete`. The default knows no
/// PersistentVolume, and so keeps all volumes.
#[derive(Debug, Default)]
pub(super) struct KeptData {
    persistent_volumes: BTreeMap<String, Value>,
}

impl KeptData {
    /// Reads the PersistentVolumes from a snapshot, which unlike the API also works on a stopped machine.
    pub(super) async fn read(dir: &Path, backends: CustomBackends) -> Result<Self, Failure> {
        let source = SnapshotSource::of(dir, backends)?;
        let snapshot = create_temp_file(dir)?;
        let file = snapshot.as_file().try_clone()?;
        within(SNAPSHOT_TIMEOUT, source.save(dir, file)).await?;

        Ok(Self { persistent_volumes: stored::read_snapshot(snapshot).await? })
    }

    /// Whether a file or tree of the cluster in `data_dir` stays.
    pub(super) fn contains(&self, data_dir: &Path, path: &Path) -> bool {
        let Some(parent) = path.parent().filter(|parent| *parent != data_dir) else { return false };
        let name = path.file_name().unwrap_or_default().to_string_lossy();

        if parent.ends_with("backups") {
            return name.parse::<BackupFileName>().is_ok_and(|backup| backup.reason == BackupReason::Manual);
        }

        // A volume's record is named like the volume, with leading dots, and is kept or deleted with it.
        let volume = name.trim_start_matches('.');
        parent.ends_with("volumes") && parent.join(volume).exists() && !self.is_disposable(volume)
    }

    /// Whether a PersistentVolume uses the volume, and all that do would delete it with their claims.
    fn is_disposable(&self, volume: &str) -> bool {
        let mut is_used = false;
        for (name, object) in &self.persistent_volumes {
            let location = VolumeInfo::new(name, object).location;
            if name != volume && !location.split('/').any(|part| part == volume) {
                continue;
            }
            if object["spec"]["persistentVolumeReclaimPolicy"] != "Delete" {
                return false;
            }
            is_used = true;
        }
        is_used
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn uninstall_keeps_manual_backups_and_volumes_unless_policy_is_delete() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["deleted", "retained", "shared", "encrypted", "unknown"] {
            std::fs::create_dir_all(dir.path().join("volumes").join(name)).unwrap();
        }

        let volume = |policy: &str, path: &str| json!({"spec": {"persistentVolumeReclaimPolicy": policy, "local": {"path": path}}});
        let volumes = json!({
            "deleted": volume("Delete", "/d/volumes/deleted"),
            "retained": volume("Retain", "/d/volumes/retained"),
            "shared": volume("Delete", "/d/volumes/shared"),
            "second": volume("Retain", "/d/volumes/shared/db"),
            "encrypted": null,
        });
        let kept = KeptData { persistent_volumes: serde_json::from_value(volumes).unwrap() };

        for (path, expected) in [
            ("volumes/deleted", false),
            ("volumes/..deleted", false),
            ("volumes/.unfinished", false),
            ("volumes/retained", true),
            ("volumes/..retained", true),
            ("volumes/shared", true),
            ("volumes/encrypted", true),
            ("volumes/unknown", true),
            ("backups/manual-n-20260101T000000Z.tar.gz", true),
            ("backups/scheduled-n-20260101T000000Z.tar.gz", false),
            ("backups/namespaces/manual-20260101T000000Z-0a1b2c3d.tar.gz", false),
            ("pki/ca.key", false),
        ] {
            assert_eq!(kept.contains(dir.path(), &dir.path().join(path)), expected, "{path}");
        }
    }
}
