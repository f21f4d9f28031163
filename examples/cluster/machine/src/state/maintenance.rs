//! The `maintenance.json` file, which keeps the certificate and backup settings for admin commands.

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use kube_cluster_programs::state_dir::make_private;

use crate::config::{BackupTarget, MaintenanceConfig};

/// The file that persists the effective maintenance settings, for admin commands and for restarts of a joined
/// machine.
const MAINTENANCE_FILE: &str = "maintenance.json";

impl BackupTarget {
    /// Returns these settings, with unset fields taken from the last start.
    pub(crate) fn or_stored(self, dir: &Path) -> Result<MaintenanceConfig, Failure> {
        MaintenanceConfig { target: self, ..MaintenanceConfig::default() }.or_stored(dir)
    }

    fn or(self, stored: Self) -> Self {
        Self {
            backup_dir: self.backup_dir.or(stored.backup_dir),
            backup_recipient: non_empty_or(self.backup_recipient, stored.backup_recipient),
            backup_s3_url: self.backup_s3_url.or(stored.backup_s3_url),
            backup_s3_region: self.backup_s3_region.or(stored.backup_s3_region),
        }
    }
}

fn non_empty_or<T>(configured: Vec<T>, stored: Vec<T>) -> Vec<T> {
    if configured.is_empty() { stored } else { configured }
}

impl MaintenanceConfig {
    /// Loads the maintenance settings of the last start.
    pub(crate) fn stored(dir: &Path) -> Result<Self, Failure> {
        Ok(json_file::read(&dir.join(MAINTENANCE_FILE))?.unwrap_or_default())
    }

    pub(crate) fn store(&self, dir: &Path) -> Result<(), Failure> {
        if *self == Self::stored(dir)? {
            return Ok(());
        }
        make_private(dir)?;
        json_file::write(&dir.join(MAINTENANCE_FILE), self)
    }

    pub(crate) fn or_stored(self, dir: &Path) -> Result<Self, Failure> {
        let stored = Self::stored(dir)?;
        Ok(Self {
            addons_dir: stored.addons_dir,
            tls_san: non_empty_or(self.tls_san, stored.tls_san),
            target: self.target.or(stored.target),
            backup_interval: self.backup_interval.or(stored.backup_interval),
            backup_retention: self.backup_retention.or(stored.backup_retention),
            maintenance_metrics_address: self
                .maintenance_metrics_address
                .or(stored.maintenance_metrics_address),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn maintenance_settings_match_snapshot_and_persist() {
        let dir = tempfile::tempdir().unwrap();
        let snapshot = include_str!("../../snapshots/maintenance.json");
        std::fs::write(dir.path().join("maintenance.json"), snapshot).unwrap();
        assert_eq!(
            json!(MaintenanceConfig::stored(dir.path()).unwrap()),
            snapshot.parse::<serde_json::Value>().unwrap()
        );
        let configured = MaintenanceConfig { backup_retention: Some(3), ..MaintenanceConfig::default() };
        let merged = configured.or_stored(dir.path()).unwrap();
        assert_eq!((merged.sans().0, merged.schedule().retention), (vec!["api.test"], 3));
    }
}
